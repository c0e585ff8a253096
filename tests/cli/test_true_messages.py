"""An interrupt is not blamed on the experiment, and an error says which variant or experiment has it."""

import json
import re
import signal
from pathlib import Path
from unittest.mock import Mock

import pytest

from chaosctl.runner.runtimes.event_loop import VirtualClock
from chaosctl.support.errors import BadInput, MissingRequirement
from tests.cli.ci_results import PASSING_EXPERIMENT, red_suites
from tests.cli.commands import chaosctl, write

BLAME = re.compile(
    r"Change its|Let it last|Set \w+ =|Raise |should have failed|workload ended|but the threshold|is over\b"
    r"|end of experiment"
)

LATE_CRASH = """
duration = "10s"
seed = 1
system = { pattern = "raft", nodes = 3 }
workload.rate = 20
faults = [{ kind = "crash", target = "n3", at = "9s" }, { kind = "pause", target = "n1", at = "200ms" }]
"""


@pytest.fixture
def ctrl_c(monkeypatch):
    """Press Ctrl-C after 0.3 s of each simulation."""
    advance_to = VirtualClock._advance_to

    def advance(clock, time_ns):
        if clock.now_ns < 3e8 <= time_ns:
            signal.raise_signal(signal.SIGINT)
        advance_to(clock, time_ns)

    monkeypatch.setattr(VirtualClock, "_advance_to", advance)


@pytest.mark.thorough
@pytest.mark.rows(ci=1)
@pytest.mark.usefixtures("ctrl_c")
@pytest.mark.parametrize(
    "expect",
    [
        'thresholds = [{ metric = "throughput", min = 1000 }]',
        'verdict = "fail"\nviolates = ["election-safety"]',
        'verdict = "unknown"',
    ],
)
def test_no_report_of_an_interrupted_run_blames_its_file(expect):
    write({"a.toml": f"{LATE_CRASH}[expect]\n{expect}", "b.toml": PASSING_EXPERIMENT})
    run = chaosctl("run --simulate a.toml b.toml")
    assert run.exit_code == 130

    [junit] = chaosctl("report --junit junit.xml").stdout.split()
    assert red_suites(junit) == [True, True]
    page, _index = chaosctl("report --html").stdout.split()
    printed = [chaosctl(words).stdout for words in ("report --all", "report --markdown", "report --json", "check a")]
    for text in [run.stdout, Path(junit).read_text("utf-8"), Path(page).read_text("utf-8"), *printed]:
        assert "interrupted" in text.lower()
        assert BLAME.findall(text) == []
    assert ",unknown,incomplete," in chaosctl("report --csv").stdout
    assert "was interrupted" in str(chaosctl("replay a").exception)


@pytest.mark.thorough
def test_an_interrupted_replay_reports_no_difference(request):
    write({"good.toml": PASSING_EXPERIMENT})
    chaosctl("run --simulate -q good.toml")
    request.getfixturevalue("ctrl_c")
    result = chaosctl("replay good")
    assert (result.exit_code, result.stdout) == (130, "")


@pytest.mark.thorough
@pytest.mark.parametrize("finished", [0, 1])
@pytest.mark.parametrize("command", ["sweep --time 1h", "compare --vary workload.rate=20,30"])
def test_an_interrupted_search_claims_only_the_seeds_that_it_ran(command, finished, monkeypatch):
    def pool(work, *_):
        def run(jobs, *_):
            yield from ((job, work(job)) for _, job in zip(range(finished), jobs, strict=False))
            raise KeyboardInterrupt

        return Mock(run=run)

    for module in ("cli.compare", "search.seed_job"):
        monkeypatch.setattr(f"chaosctl.{module}.simulation_pool", pool)
    write({"good.toml": PASSING_EXPERIMENT})
    result = chaosctl(f"{command} good.toml --seeds 77 --html")
    assert result.exit_code == 130
    assert re.findall("77 seeds|--seeds|PASS|within", result.stdout) == []
    assert json.loads(chaosctl(f"{command} good.toml --json --results new").stdout)["seeds"] == finished


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize(
    ("command", "error"),
    [
        ("compare a.toml --vary system.nodes=1,3", "faults[0].target: in variant nodes=1: "),
        ("compare a.toml --vary system.nodes=1,3 --vary seed=1,2", "in variants nodes=1 seed=1 and nodes=1 seed=2: "),
        ("compare a.toml --vary system.nodes=3,x", "variant nodes=x: system.nodes: "),
        ("compare a.toml --broken nope", "variant nope: system.broken: "),
        ("compare b.toml a.toml --set system.options.heartbeat_interval=50ms", "in variant b: "),
        ("run b.toml a.toml --set system.options.heartbeat_interval=50ms", "in b.toml: "),
        ("sweep b.toml a.toml --set system.options.heartbeat_interval=50ms", "in b.toml: "),
    ],
)
def test_an_input_error_names_its_variant(command, error):
    write({"a.toml": LATE_CRASH, "b.toml": PASSING_EXPERIMENT})
    message = str(chaosctl(command).exception)
    assert error in message
    assert ("--set" in message) == ("--set" in command)


@pytest.mark.rows(quick=3)
@pytest.mark.parametrize("kind", [BadInput, MissingRequirement])
@pytest.mark.parametrize(
    ("command", "function", "name"),
    [
        ("run", "cli.run.run_one", "a.toml"),
        ("sweep", "cli.sweep.run_sweep", "a.toml"),
        ("compare --processes", "search.compare.run_on_processes", "variant a"),
    ],
)
def test_an_error_during_a_run_names_its_variant(command, function, name, kind, monkeypatch):
    monkeypatch.setattr(f"chaosctl.{function}", Mock(side_effect=[kind("no server"), kind("no server")]))
    write({"a.toml": PASSING_EXPERIMENT, "b.toml": PASSING_EXPERIMENT})
    result = chaosctl(f"{command} a.toml b.toml")
    assert f"{name}: no server" in f"{result.stderr}{result.exception}"
