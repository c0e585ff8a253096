"""What a user sees of `chaosctl verify`, and of its counterexamples in the other commands."""

import json
import re
import shlex
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from chaosctl.recording.files.search_documents import Step
from chaosctl.recording.files.stored_run import read_run, read_steps
from chaosctl.reports.sequence.counterexample import CAPTION
from chaosctl.reports.timeline.facts import facts_of
from chaosctl.runner.planning import load_plan
from chaosctl.search.verify.counterexample import write_run
from chaosctl.search.verify.scope import BoundedSystem
from chaosctl.support.errors import BadInput, ExitCode
from tests.cli.commands import run_chaosctl, stdout_of
from tests.cli.json_schema import schema_errors
from tests.conftest import HANG_TIMEOUT_S
from tests.logs import renew_digests
from tests.reports.printed import unwrapped

EXAMPLES = shlex.quote(str(Path(__file__).parents[2] / "examples"))

TINY_TCC = 'system.pattern = "tcc"\nverify = { timers = 0, operations = 1 }\n'

HOSTILE_PATTERN = """
from chaosctl import Message, Pattern, Role

class Hello(Message):
    text: str

class Greeter(Role):
    async def start(self):
        if self.node_id == "n1":
            await self.send("n2", Hello(text="<img>\\x1b[2J"))

    async def on_hello(self, hello: Hello):
        raise ValueError(hello.text)

GREETING = Pattern(
    name="greeting", summary="Fails", roles={"greeter": Greeter}, workloads=("unique-ids",), checks=("unique-ids",), %s
)
"""


@pytest.mark.thorough
def test_pass_says_how_far_it_holds():
    Path("tcc.toml").write_text(TINY_TCC)

    stdout_of("verify tcc.toml")
    stdout_of("report --html")

    document = json.loads(stdout_of("report --json tcc"))
    assert [bounds["operations"] for bounds in document["finished"]] == [1]
    for report in (stdout_of("report --all tcc"), Path("results/tcc/verify/verify.html").read_text()):
        for words in ("transfer", "atomic-commit", "progress", "Stalls were not tried"):
            assert words in report
    assert "tcc/verify/verify.html" in Path("results/index.html").read_text()
    assert schema_errors("verify", document) == []


def test_too_little_memory_gives_no_verdict():
    Path("tcc.toml").write_text(TINY_TCC)
    assert "--memory" in stdout_of("verify tcc.toml --memory 1MB", ExitCode.UNKNOWN)


@pytest.mark.conformance
def test_counterexample_is_a_run_without_metrics():
    Path("tcc.toml").write_text(TINY_TCC + 'system.broken = "unlogged-decision"\n')

    document = json.loads(stdout_of("verify tcc.toml --json --html", ExitCode.REGRESSED))

    assert schema_errors("verify", document) == []
    run = Path(document["counterexample"]["run"])
    assert f"../{run.name}/report.html" in Path("results/tcc/verify/verify.html").read_text()
    checked = json.loads(stdout_of(f"check {run} --write --json", ExitCode.REGRESSED))
    assert (checked["metrics"], checked["availability"]) == ({}, [])
    assert facts_of(read_run(run)) == []
    assert "byte for byte" in stdout_of(f"replay {run}")
    stdout_of("report --junit junit.xml --html")
    assert "<failure" in Path("junit.xml").read_text()
    page = re.sub(r"(?s)<(style|script)>.*?</\1>", "", (run / "report.html").read_text())
    for report in (stdout_of("report --all"), stdout_of("report --markdown"), page):
        assert CAPTION in unwrapped(report)
        assert not re.search("(?i)availability|timeline|seed", report)
    for name in (run, run / "experiment.toml"):
        with pytest.raises(BadInput, match="already minimized this run"):
            stdout_of(f"shrink {name}")

    (run / "steps.json").write_text("[1]")
    renew_digests(run)
    assert "invalid run file" in stdout_of("report")


@pytest.mark.thorough
def test_report_draws_every_step_and_no_lost_message():
    file = Path("election.toml")
    file.write_text('system = { pattern = "raft-election", nodes = 3, options = { pre_vote = false } }')
    steps = [
        Step("n1", "timer", "Voter.wait_for_deadline"),
        Step("n2", "message", "request_vote", "n1", syncs=0),
        Step("n2", "sync"),
        Step("n1", "message", "vote", "n2"),
        Step("n2", "message", "heartbeat", "n1"),
    ]
    scope = BoundedSystem(load_plan(file, seed=0, overrides=[], simulate=True))
    election, _ = write_run(scope, 0, steps, Path("election"))
    heartbeat = read_steps(election, scope.nodes)[-1]  # With its body, which a duplicate must name.
    write_run(scope, 0, [*steps, *[heartbeat] * 69, Step("n3", "crash")], Path("results"))

    report = stdout_of("report")

    assert len(re.findall("[◄►]", report)) == 72
    assert report.count("(duplicate)") == 69
    assert re.search("(?s)timer.*begin.*fsync.*finish.*fsync.*crash.*restart", report)


@pytest.mark.conformance
@pytest.mark.parametrize(
    ("claim", "exit_code"),
    [("", ExitCode.REGRESSED), ('tolerates=("loss",)', ExitCode.UNKNOWN)],
    ids=["fail", "unknown"],
)
def test_steps_are_listed_with_the_words_of_nodes_escaped(claim, exit_code):
    Path("greeting.py").write_text(HOSTILE_PATTERN % claim)
    Path("greeting.toml").write_text('system.pattern = "greeting.py"\nverify = { timers = 0, operations = 0 }')

    text = stdout_of("verify greeting.toml --html", exit_code)

    assert '1  n2 receives hello from n1: text "<img>' in text
    report = stdout_of(re.search("More +chaosctl (.*)", text)[1])
    assert "exits unexpectedly: " in " ".join(report.split())
    assert "\x1b" not in text + report
    stdout_of(re.search("Repeat +chaosctl (.*)", text)[1])
    for page in ("verify/verify.html", "latest/report.html"):
        assert "<img>" not in Path("results/greeting", page).read_text()


@pytest.mark.rows(quick=slice(0, None, 4))
@pytest.mark.parametrize(
    ("arguments", "advice"),
    [
        (f"{EXAMPLES}/echo/echo.toml", "chaosctl explore"),
        (f"{EXAMPLES}/services/cut-off-py.toml", "chaosctl explore"),
        (f"{EXAMPLES}/tickets/locked.toml", "chaosctl explore"),
        ("two-phase-commit/postgresql-server-crash", "chaosctl explore"),
        ("paxos/no-accept-quorum --memory much", "500MB"),
        ("paxos/no-accept-quorum --set verify.repeats=1", "duplicates"),
    ],
)
def test_bad_input_says_what_to_do(arguments, advice):
    with pytest.raises(BadInput, match=advice):
        run_chaosctl(f"verify {arguments}")


@pytest.mark.conformance
def test_log_shows_progress_and_sigterm_prints_what_is_known():
    Path("tcc.toml").write_text('system.pattern = "tcc"')
    program = "from chaosctl.cli import main, progress; progress.LOG_INTERVAL_S = 0; main()"
    command = [sys.executable, "-c", program, "verify", "tcc.toml", "tcc.toml"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
        progress = next(line for line in process.stderr if "finished: " in line)
        process.send_signal(signal.SIGTERM)
        stdout, _ = process.communicate(timeout=HANG_TIMEOUT_S)

    assert re.match(r"[\d,]+ states, [\d,]+ seeds; finished: operations 1", progress)
    assert process.returncode == ExitCode.INTERRUPTED
    assert stdout.count("INTERRUPTED") == 1
    assert "slow_syncs" in stdout
