"""`chaosctl run` as a shell or CI job sees it: exit codes, stdout and stderr.

`experiment(behaviour)` returns an echo experiment whose nodes (tests/runs/misbehaving.py) have that behaviour.
"" is correct, "wrong" fails the check, "wrong-reply" leaves it unknown, and "die-at-init" exits at the start.
`program.write` saves it as it.toml.
"""

import json
import os
import pty
import re
import subprocess
import sys
from pathlib import Path

import pytest

from chaosctl.history.folder import LAST_COMMAND
from tests.conftest import HANG_TIMEOUT_S
from tests.runs.whole_program import Program, experiment

pytestmark = pytest.mark.processes

COLOUR = re.compile(r"\x1b\[(?:\d+;)*(?:3[0-7]|9[0-7])(?:;\d+)*m")


@pytest.fixture
def program(tmp_path):
    """The chaosctl CLI, in an empty folder."""
    return Program(tmp_path)


@pytest.mark.parametrize(
    ("behaviour", "code", "headline"),
    [("", 0, "PASS"), ("wrong", 1, "FAIL"), ("wrong-reply", 4, "UNKNOWN")],
)
def test_exit_code_and_first_line_report_the_verdict(program, behaviour, code, headline):
    result = program.run("run", program.write(experiment(behaviour)))
    assert (result.returncode, result.stderr) == (code, "")
    assert headline in result.stdout.splitlines()[0]


def test_expected_failure_exits_0(program):
    text = experiment("wrong").replace("[expect]", '[expect]\nverdict = "fail"\nviolates = ["echo"]')
    result = program.run("run", "--quiet", program.write(text))
    assert (result.returncode, result.stderr) == (0, "")
    assert re.fullmatch(r"\S+ FAIL +wrong +\(as expected, exit code 0\)\n", result.stdout)


def test_invalid_file_exits_2_before_anything_starts(program):
    file = program.write(experiment("").replace('kind = "echo"', 'kind = "ecko"'))
    result = program.run("run", file)
    assert (result.returncode, result.stdout) == (2, "")
    assert re.match(r'it\.toml:\d+:\d+: workload\.kind: .*"ecko".*"echo"', result.stderr)
    assert [path.name for path in (program.folder / "results").iterdir()] == [LAST_COMMAND]


def test_failed_start_exits_3_with_the_nodes_stderr(program):
    result = program.run("run", program.write(experiment("die-at-init")))
    assert (result.returncode, result.stdout) == (3, "")
    assert "did not start: n1, n2 ended before answering init (exit status 7)\n" in result.stderr
    assert "on fire" in result.stderr
    assert "Traceback" not in result.stderr
    assert program.run("report").returncode == 0


def test_missing_program_exits_3(program):
    result = program.run("run", program.write(experiment("", command=["./no-such-node"])))
    assert result.returncode == 3
    assert "no such program: ./no-such-node" in result.stderr


def test_non_executable_program_is_an_input_error(program):
    (program.folder / "node.sh").write_text("#!/bin/sh\n")
    result = program.run("run", program.write(experiment("", command=["./node.sh"])))
    assert result.returncode == 2
    assert "chmod +x" in result.stderr


@pytest.mark.thorough
def test_all_experiments_run_and_the_worst_verdict_counts(program):
    files = [
        program.write(experiment(behaviour), f"{behaviour}.toml")
        for behaviour in ("die-at-init", "wrong", "wrong-reply")
    ]
    result = program.run("run", "--quiet", *files)
    assert result.returncode == 3
    assert re.findall("FAIL|UNKNOWN", result.stdout) == ["FAIL", "UNKNOWN"]


@pytest.mark.thorough
def test_json_agrees_across_commands(program):
    file = program.write(experiment("wrong"))
    ran = json.loads(program.run("run", "--json", file).stdout)
    reported = json.loads(program.run("report", "--json").stdout)
    checked = program.run("check", "--json")
    assert ran["verdict"]["verdict"] == "fail"
    assert reported == ran
    assert (json.loads(checked.stdout), checked.returncode) == (ran, 1)
    assert json.loads(program.run("validate", "--json", file).stdout)["valid"] is True
    assert "echo" in [row["name"] for row in json.loads(program.run("list", "--json").stdout)["workloads"]]


@pytest.mark.thorough
def test_piped_output_is_plain(program):
    for columns in ("60", "100"):
        result = program.run("run", program.write(experiment("wrong")), COLUMNS=columns, TERM="xterm-256color")
        assert result.stderr == ""
        assert "\x1b" not in result.stdout
        texts = [line for line in result.stdout.splitlines() if "chaosctl report" not in line]  # Commands stay whole.
        assert max(map(len, texts)) <= int(columns)


@pytest.mark.thorough
@pytest.mark.parametrize("option", ["--json", "--quiet", "--simulate"])
def test_closed_pipe_keeps_the_exit_code(program, option):
    file = "raft-election/leader-crash" if option == "--simulate" else program.write(experiment(""))
    process = program.start("run", option, file)
    process.stdout.close()
    stderr = process.stderr.read()
    process.stderr.close()
    assert (process.wait(timeout=HANG_TIMEOUT_S), stderr) == (0, "")


@pytest.mark.thorough
@pytest.mark.parametrize(("environment", "coloured"), [({}, True), ({"NO_COLOR": "1"}, False)])
def test_terminal_gets_colours_unless_disabled(program, environment, coloured):
    output = on_terminal(program, "run", program.write(experiment("wrong")), **environment)
    assert "FAIL" in output
    assert bool(COLOUR.search(output)) is coloured


@pytest.mark.thorough
def test_live_display_shows_leader_and_partitions(program):
    shown = on_terminal(program, "run", "--slowdown", "1", "split-brain/two-three-refuses", "--set", "grace=0s")
    assert re.search(r"▲ n\d", shown)
    assert re.search(r"operations +\d+ ok, \d+ failed, \d+ indeterminate", shown)
    assert re.search(r"links +none blocked", shown)
    assert re.search(r"links +n\d n\d( n\d)? ╫ n\d n\d", shown)


@pytest.mark.thorough
def test_command_paths_are_relative_to_the_experiment(program):
    folder = program.folder / "mine"
    folder.mkdir()
    (folder / "node.py").write_bytes(Path(__file__).parents[2].joinpath("examples", "echo.py").read_bytes())
    program.write(experiment("", command=[sys.executable, "node.py"]), "mine/it.toml")
    assert program.run("run", "--quiet", "mine/it.toml").returncode == 0
    (folder / "node.py").rename(program.folder / "node.py")
    assert program.run("run", "--quiet", "mine/it.toml").returncode == 0  # Now it lies in the current folder.


def on_terminal(program, *arguments, **environment):
    """Return what `chaosctl ARGUMENTS` shows on a terminal."""
    controller, terminal = pty.openpty()
    process = subprocess.Popen(
        [sys.executable, "-m", "chaosctl", *arguments],
        cwd=program.folder,
        env={key: value for key, value in os.environ.items() if key != "NO_COLOR"} | {"TERM": "xterm"} | environment,
        stdin=terminal,
        stdout=terminal,
        stderr=terminal,
    )
    os.close(terminal)
    shown = b""
    try:
        while chunk := os.read(controller, 1 << 16):
            shown += chunk
    except OSError:  # Linux: the other end is closed.
        pass
    os.close(controller)
    process.wait(timeout=HANG_TIMEOUT_S)
    return shown.decode("utf-8", "replace")


def test_a_script_without_an_interpreter_names_the_one_to_use(program):
    (program.folder / "node.py").write_text("pass")
    result = program.run("run", program.write(experiment("", command=["./node.py"])))
    assert result.returncode == 2
    assert "Put python3 before it" in result.stderr


def test_a_misspelt_script_gets_the_nearest_file(program):
    (program.folder / "node.py").write_text("pass")
    result = program.run("run", program.write(experiment("", command=["python3", "nod.py"])))
    assert result.returncode == 2
    assert "Did you mean node.py?" in result.stderr


def test_github_shows_an_input_error_at_its_line(program, monkeypatch):
    summary = program.folder / "summary.md"
    monkeypatch.setenv("GITHUB_ACTIONS", "true")
    monkeypatch.setenv("GITHUB_STEP_SUMMARY", str(summary))
    (program.folder / "wrong.toml").write_text('name = "x"\ndurration = "1s"\n')
    result = program.run("run", "wrong.toml")
    assert result.returncode == 2
    assert "::error file=wrong.toml,line=2,title=chaosctl::" in result.stderr
    assert "durration" in summary.read_text("utf-8")
