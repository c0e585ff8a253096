"""`chaosctl run` as a shell or CI job sees it: exit codes, stdout and stderr.

`echo_experiment(behaviour)` returns an echo experiment whose nodes (tests/runner/misbehaving.py) have that behaviour.
"" is correct, "wrong" fails the check, "wrong-reply" leaves it unknown, and "die-at-init" exits at the start.
`program.write` saves it as it.toml.
"""

import io
import json
import os
import pty
import re
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest

from chaosctl.recording.files.folder import LAST_COMMAND_FILE
from tests.conftest import HANG_TIMEOUT_S
from tests.runner.whole_program import Program, echo_experiment

pytestmark = pytest.mark.processes

COLOUR_ESCAPE = re.compile(r"\x1b\[(?:\d+;)*(?:3[0-7]|9[0-7])(?:;\d+)*m")


@pytest.fixture
def program(tmp_path):
    """The chaosctl CLI, in an empty folder."""
    return Program(tmp_path)


def run_on_terminal(program, *arguments, until=(), **environment):
    """Return what `chaosctl ARGUMENTS` shows on a terminal. Press Ctrl-C once it has shown each pattern in `until`."""
    controller, terminal = pty.openpty()
    inherited_environment = {key: value for key, value in os.environ.items() if key != "NO_COLOR"}
    process = subprocess.Popen(
        [sys.executable, "-m", "chaosctl", *arguments],
        cwd=program.folder,
        env=inherited_environment | {"TERM": "xterm"} | environment,
        stdin=terminal,
        stdout=terminal,
        stderr=terminal,
    )
    os.close(terminal)

    output = b""
    with suppress(OSError):  # On Linux, this means that the other end is closed.
        while chunk := os.read(controller, io.DEFAULT_BUFFER_SIZE):
            output += chunk
            if until and all(re.search(pattern, output.decode("utf-8", "replace")) for pattern in until):
                process.send_signal(signal.SIGINT)
                until = ()
    os.close(controller)
    process.wait(timeout=HANG_TIMEOUT_S)
    return output.decode("utf-8", "replace")


# Exit codes.


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("behaviour", "code", "headline"), [("correct", 0, "PASS"), ("wrong", 1, "FAIL"), ("wrong-reply", 4, "UNKNOWN")]
)
def test_exit_code_and_plain_text_report_the_verdict(program, behaviour, code, headline):
    result = program.run("run", program.write(echo_experiment(behaviour)), COLUMNS="100", TERM="xterm-256color")
    assert (result.returncode, result.stderr) == (code, "")
    assert headline in result.stdout.splitlines()[0]
    assert "\x1b" not in result.stdout
    assert max(map(len, result.stdout.splitlines())) <= 80


@pytest.mark.conformance
def test_expected_failure_exits_0(program):
    file = program.write(echo_experiment("wrong"))
    result = program.run("run", "--quiet", file, "--set", "expect.verdict=fail", "--set", 'expect.violates=["echo"]')
    assert (result.returncode, result.stderr) == (0, "")
    assert len(result.stdout.splitlines()) == 1


@pytest.mark.conformance
def test_invalid_file_exits_2_before_anything_starts(program):
    file = program.write(echo_experiment("correct").replace('kind = "echo"', 'kind = "ecko"'))
    result = program.run("run", file)
    assert (result.returncode, result.stdout) == (2, "")
    assert re.match(r'it\.toml:\d+:\d+: workload\.kind: .*"ecko".*"echo"', result.stderr)
    assert [path.name for path in (program.folder / "results").iterdir()] == [LAST_COMMAND_FILE]


@pytest.mark.conformance
def test_failed_start_exits_3_with_the_nodes_stderr(program):
    result = program.run("run", program.write(echo_experiment("die-at-init")))
    assert (result.returncode, result.stdout) == (3, "")
    assert "did not start: n1, n2 exited before responding to init (exit status 7)" in result.stderr
    assert "on fire" in result.stderr
    assert "Traceback" not in result.stderr
    assert program.run("report").returncode == 0


@pytest.mark.conformance
def test_missing_program_exits_3(program):
    result = program.run("run", program.write(echo_experiment("correct", command=["./no-such-node"])))
    assert result.returncode == 3
    assert "no such program: ./no-such-node" in result.stderr


@pytest.mark.conformance
def test_non_executable_program_is_an_input_error(program):
    (program.folder / "node.sh").write_text("#!/bin/sh\n")
    result = program.run("run", program.write(echo_experiment("correct", command=["./node.sh"])))
    assert result.returncode == 2
    assert "chmod +x" in result.stderr


@pytest.mark.conformance
def test_all_experiments_run_and_the_worst_verdict_counts(program):
    files = [
        program.write(echo_experiment(behaviour), f"{behaviour}.toml")
        for behaviour in ("die-at-init", "wrong", "wrong-reply")
    ]
    result = program.run("run", "--quiet", *files)
    assert result.returncode == 3
    assert re.findall("FAIL|UNKNOWN", result.stdout) == ["FAIL", "UNKNOWN"]


# Output to a pipe and to a terminal.


@pytest.mark.conformance
def test_json_agrees_across_commands(program):
    file = program.write(echo_experiment("wrong"))
    run_document = json.loads(program.run("run", "--json", "--all", file).stdout)
    report_document = json.loads(program.run("report", "--json", "--all").stdout)
    check_result = program.run("check", "--json")
    assert run_document["verdict"]["verdict"] == "fail"
    assert report_document == run_document
    assert (json.loads(check_result.stdout), check_result.returncode) == (run_document, 1)


@pytest.mark.conformance
@pytest.mark.parametrize("option", ["--json", "--simulate"])
def test_closed_pipe_keeps_the_exit_code(program, option):
    file = "paxos/no-fault" if option == "--simulate" else program.write(echo_experiment("correct"))
    process = program.start("run", option, file)
    process.stdout.close()
    stderr = process.stderr.read()
    process.stderr.close()
    assert (process.wait(timeout=HANG_TIMEOUT_S), stderr) == (0, "")


@pytest.mark.conformance
@pytest.mark.parametrize(("environment", "coloured"), [({}, True), ({"NO_COLOR": "1"}, False)])
def test_terminal_gets_colours_unless_disabled(program, environment, coloured):
    output = run_on_terminal(program, "run", program.write(echo_experiment("wrong")), **environment)
    assert "FAIL" in output
    assert bool(COLOUR_ESCAPE.search(output)) is coloured


@pytest.mark.conformance
def test_live_display_shows_leader_and_partitions(program):
    """A slow machine only takes longer: any node may serve alone, and the run lasts until every line was shown."""
    lines = (
        r"▲ n\d",
        r"▲ leader",
        r"operations +[1-9]\d* ok, \d+ failed, \d+ indeterminate",
        r"latency +median [\d.]+ m?s, slowest",
        r"links +none blocked",
        r"links +n\d n\d( n\d)? ╫ n\d n\d",
    )
    split = 'faults=[{ kind = "partition", groups = [["n1", "n2"], ["rest"]], at = "1s", duration = "99s" }]'
    settings = (split, "duration=100s", "workload.rate=10", "workload.timeout=20s")
    options = [f"--set={setting}" for setting in settings]
    output = run_on_terminal(program, "run", "--slowdown=1", "split-brain/no-quorum", *options, until=lines)
    assert [line for line in lines if not re.search(line, output)] == []


# Finding the user's program, and explaining input errors.


@pytest.mark.conformance
def test_command_paths_are_relative_to_the_experiment(program):
    folder = program.folder / "mine"
    folder.mkdir()
    (folder / "node.py").write_bytes(Path(__file__).parents[2].joinpath("examples", "echo", "echo.py").read_bytes())
    program.write(echo_experiment("correct", command=[sys.executable, "node.py"]), "mine/it.toml")
    assert program.run("run", "--quiet", "mine/it.toml").returncode == 0
    (folder / "node.py").rename(program.folder / "node.py")
    assert program.run("run", "--quiet", "mine/it.toml").returncode == 0  # Now it lies in the current folder.


@pytest.mark.thorough
def test_a_script_without_an_interpreter_names_the_one_to_use(program):
    (program.folder / "node.py").write_text("pass")
    result = program.run("run", program.write(echo_experiment("correct", command=["./node.py"])))
    assert result.returncode == 2
    assert "Put python3 before it" in result.stderr


@pytest.mark.conformance
def test_a_misspelt_script_gets_the_nearest_file(program):
    (program.folder / "node.py").write_text("pass")
    result = program.run("run", program.write(echo_experiment("correct", command=["python3", "nod.py"])))
    assert result.returncode == 2
    assert "Did you mean node.py?" in result.stderr


@pytest.mark.conformance
def test_github_shows_an_input_error_at_its_line(program, monkeypatch):
    summary = program.folder / "summary.md"
    monkeypatch.setenv("GITHUB_ACTIONS", "true")
    monkeypatch.setenv("GITHUB_STEP_SUMMARY", str(summary))
    (program.folder / "wrong.toml").write_text('name = "x"\ndurration = "1s"\n')
    result = program.run("run", "wrong.toml")
    assert result.returncode == 2
    assert "::error file=wrong.toml,line=2,title=chaosctl::" in result.stderr
    assert "durration" in summary.read_text("utf-8")
