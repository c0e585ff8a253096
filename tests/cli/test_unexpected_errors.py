"""Unexpected errors end with exit code 3 and a message, never with a traceback or exit code 1.

Exit code 1 would tell CI that the system under test failed. 2 means bad input, and 4 an unknown verdict.
"""

import errno
import json
import os
import re
import resource
import signal
import subprocess
import sys

import pytest
import trio

from chaosctl import __main__ as entry_point
from chaosctl import cli
from chaosctl.node.messages import RUNNER
from chaosctl.recording.files.folder import LOG_FILES
from chaosctl.support.error_messages import converting_errors
from chaosctl.support.errors import BadInput, ExitCode, RunError
from tests.conftest import SHORT_PAXOS
from tests.logs import read_log, renew_digests, write_log

BUGGY_FAILOVER = """from chaosctl.patterns.composite.split_brain import Account


async def take_over(account, term):
    return term / 0


Account.take_over = take_over
"""
"""A `sitecustomize` that plants a bug in a built-in pattern. The bug is on line 5."""

RUN_FOLDERS = "ask/*Z-*"
"""Finds the runs of SHORT_PAXOS: it is called "ask", and run folders are named by time and seed."""


@pytest.fixture
def chaosctl(monkeypatch, capsys):
    """Run the program in this process as a shell does; returns exit code, stdout and stderr."""

    sigint_handler = signal.getsignal(signal.SIGINT)

    def run(*arguments: object) -> tuple[object, str, str]:
        monkeypatch.setattr(sys, "argv", ["chaosctl", *map(str, arguments)])
        with pytest.raises(SystemExit) as exit_info:
            cli.main()
        signal.signal(signal.SIGINT, sigint_handler)  # A process that ends is left without a handler.
        return exit_info.value.code, *capsys.readouterr()

    return run


@pytest.mark.rows(quick=8)
@pytest.mark.parametrize(
    ("error", "message"),
    [
        (OSError(errno.EMFILE, "Too many open files"), "Raise the limit with `ulimit -n`"),
        (
            OSError(errno.ENOSPC, "No space left on device", "x.db"),
            "x.db cannot be used: No space left on device. Free",
        ),
        (
            PermissionError(errno.EACCES, "Permission denied", "bin/python"),
            "bin/python .* denied. Check its permissions.",
        ),
        (BlockingIOError(errno.EAGAIN, "Resource temporarily unavailable"), "`ulimit -u`"),
        (RuntimeError("can't start new thread"), "`ulimit -u`"),
        (MemoryError(), "Not enough memory."),
        (ModuleNotFoundError("No module named 'msgspec'", name="msgspec"), "package msgspec is missing"),
        (EOFError(), "bug in chaosctl: EOFError"),
        (BrokenPipeError(errno.EPIPE, "Broken pipe"), "bug in chaosctl: BrokenPipeError"),
        (
            KeyError("x"),
            r"bug in chaosctl: KeyError: 'x' \(.*test_unexpected_errors\.py, line \d+\)\. Please report it, with /",
        ),
    ],
    ids=lambda value: type(value).__name__ if isinstance(value, Exception) else "",
)
@pytest.mark.parametrize("grouped", [False, True], ids=["alone", "in-a-nursery"])
def test_unexpected_error_exits_3_with_one_line(error, message, grouped, chaosctl, monkeypatch):
    async def fail() -> None:
        raise error

    async def fail_in_a_task() -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(fail)

    def find_runs(*_arguments: object) -> None:
        if grouped:
            trio.run(fail_in_a_task, strict_exception_groups=True)
        raise error

    monkeypatch.setattr("chaosctl.cli.report.find_runs", find_runs)
    code, _, stderr = chaosctl("report")
    assert code == ExitCode.RUN_ERROR
    assert re.search(message, stderr)
    assert len(stderr.splitlines()) == 1


@pytest.mark.linux
def test_error_near_the_memory_limit_blames_memory(monkeypatch):
    monkeypatch.setattr(resource, "getrlimit", lambda _kind: (2**20, 2**20))
    with pytest.raises(RunError, match="Not enough memory"), converting_errors():
        raise ValueError("field 'target' is required for AnnAssign")  # Seen when memory ran out.


def test_error_in_the_error_handler_exits_3(monkeypatch, capsys):
    def main() -> None:
        raise MemoryError

    monkeypatch.setattr(cli, "main", main)
    with pytest.raises(SystemExit) as exit_info:
        entry_point.main()
    assert (exit_info.value.code, capsys.readouterr().err) == (3, "chaosctl had to stop: There is not enough memory.\n")


def test_input_error_wins_in_an_exception_group():
    with pytest.raises(BadInput), converting_errors():
        raise ExceptionGroup("both", [KeyError("x"), BadInput("wrong")])


def test_bug_during_a_run_keeps_the_recording(chaosctl, tmp_path, monkeypatch):
    def measure_all(*_arguments: object) -> None:
        raise KeyError("x")

    monkeypatch.setattr("chaosctl.runner.run.measure_all", measure_all)
    (tmp_path / "ask.toml").write_text(SHORT_PAXOS)
    code, _, stderr = chaosctl("run", "--simulate", tmp_path / "ask.toml", "--results", tmp_path)
    (run,) = tmp_path.glob(RUN_FOLDERS)
    assert code == ExitCode.RUN_ERROR
    assert f"the incomplete run is in {run}" in stderr
    assert "KeyError" in next(run.glob("chaosctl-traceback-*.txt")).read_text()
    assert json.loads((run / "run.json").read_text())["complete"]
    assert (run / "history.jsonl").read_text().endswith("}\n")


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize("file", ["run.json", "metrics.json", "verdict.json", "history.jsonl", "experiment.toml"])
def test_damaged_run_is_an_input_error(file, chaosctl, tmp_path):
    (tmp_path / "ask.toml").write_text(SHORT_PAXOS)
    assert chaosctl("run", "--simulate", tmp_path / "ask.toml", "--results", tmp_path)[0] == 0
    (run,) = tmp_path.glob(RUN_FOLDERS)
    too_deep = "[" * 2000 + "]" * 2000 + "\n"
    is_toml = file.endswith(".toml")
    (run / file).write_text(f"a = {too_deep}" if is_toml else too_deep)
    commands = {"check", "replay"} if is_toml else {"report"}
    for command in commands:
        code, _, stderr = chaosctl(command, run)
        assert code == ExitCode.BAD_INPUT, command
        assert file in stderr


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, None, 2))
@pytest.mark.parametrize("name", LOG_FILES)
def test_a_run_that_has_lost_rows_is_shown_but_not_judged(name, chaosctl, tmp_path):
    (tmp_path / "ask.toml").write_text(SHORT_PAXOS)
    pause = 'faults=[{ kind = "pause", target = "n1", at = "10ms", duration = "10ms" }]'
    chaosctl("run", "--simulate", tmp_path / "ask.toml", "--set", pause, "--results", tmp_path)
    (run,) = tmp_path.glob(RUN_FOLDERS)
    lines = read_log(run / name).splitlines(keepends=True)
    assert chaosctl("check", run)[0] == ExitCode.PASSED

    write_log(run / name, b"".join(lines[:-1]))

    for path in (run, run / "history.jsonl"):
        code, _, stderr = chaosctl("check", path)
        assert code == ExitCode.BAD_INPUT
        assert f"{name} has {len(lines) - 1:,} row" in stderr
    assert f"{name} has" in chaosctl("report", run)[1]
    (run / name).unlink()
    assert chaosctl("check", run)[0] == ExitCode.BAD_INPUT


@pytest.mark.thorough
@pytest.mark.parametrize(("event", "fields"), [("exited", {"bug": 1}), ("machine_busy", {})])
def test_malformed_runner_event_is_an_input_error(event, fields, chaosctl, tmp_path):
    (tmp_path / "ask.toml").write_text(SHORT_PAXOS)
    chaosctl("run", "--simulate", tmp_path / "ask.toml", "--results", tmp_path)
    (file,) = tmp_path.glob(f"{RUN_FOLDERS}/events.jsonl.gz")
    lines = read_log(file).decode().splitlines()
    lines.append(json.dumps({"time": 1, "node": "n1", "role": RUNNER, "event": event, "fields": fields}))
    write_log(file, "\n".join([*lines, ""]).encode())
    renew_digests(file.parent)
    for command in ("check", "report"):
        code, _, stderr = chaosctl(command, file.parent)
        assert code == ExitCode.BAD_INPUT, command
        assert f"events.jsonl.gz:{len(lines)}:" in stderr
        assert event in stderr


@pytest.mark.conformance
@pytest.mark.processes
@pytest.mark.parametrize(("files", "nodes"), [(6, 3), (64, 20)])
def test_open_file_limit_is_reported(files, nodes, tmp_path):
    (tmp_path / "ask.toml").write_text(SHORT_PAXOS)

    def limit_open_files() -> None:
        resource.setrlimit(resource.RLIMIT_NOFILE, (files, files))

    command = [sys.executable, "-m", "chaosctl", "run", "ask.toml", "--set", f"system.nodes={nodes}", "--slowdown=1"]
    result = subprocess.run(
        command, cwd=tmp_path, preexec_fn=limit_open_files, capture_output=True, text=True, check=False
    )
    assert (result.returncode, result.stdout) == (ExitCode.RUN_ERROR, "")
    assert result.stderr.startswith(f"Too many open files: {files} are allowed.")


@pytest.mark.conformance
def test_closed_pipe_keeps_the_exit_code(tmp_path):
    (tmp_path / "ask.toml").write_text(SHORT_PAXOS)
    reader, writer = os.pipe()
    os.close(reader)
    command = [sys.executable, "-m", "chaosctl", "run", "--simulate", "ask.toml", "--set", "expect.verdict=fail"]
    result = subprocess.run(command, cwd=tmp_path, stdout=writer, stderr=subprocess.PIPE, text=True, check=False)
    os.close(writer)
    assert (result.returncode, result.stderr) == (ExitCode.REGRESSED, "")


@pytest.mark.conformance
@pytest.mark.processes
@pytest.mark.parametrize("runtime", [["--simulate"], ["--slowdown=1"]], ids=["simulation", "processes"])
def test_exception_in_a_pattern_is_reported_as_a_bug(runtime, tmp_path):
    (tmp_path / "sitecustomize.py").write_text(BUGGY_FAILOVER)  # Every Python process of the run imports it first.
    experiment = "split-brain/majority-quorum"
    command = [sys.executable, "-m", "chaosctl", "run", *runtime, experiment]
    env = os.environ | {"PYTHONPATH": str(tmp_path), "COLUMNS": "1000"}
    result = subprocess.run(command, cwd=tmp_path, env=env, capture_output=True, text=True, check=False)
    assert result.returncode == ExitCode.REGRESSED
    assert "This is a bug in chaosctl: ZeroDivisionError" in " ".join(result.stdout.split())
    verdict = next(tmp_path.rglob("verdict.json"))  # The screen cuts a path that is longer than its lines.
    assert "sitecustomize.py, line 5" in verdict.read_text()


@pytest.mark.conformance
@pytest.mark.processes
def test_exhausted_resource_in_a_node_is_not_a_bug(tmp_path):
    out_of_threads = BUGGY_FAILOVER.replace("return term / 0", """raise RuntimeError("can't start new thread")""")
    (tmp_path / "sitecustomize.py").write_text(out_of_threads)
    command = [sys.executable, "-m", "chaosctl", "run", "--slowdown=1", "split-brain/majority-quorum"]
    env = os.environ | {"PYTHONPATH": str(tmp_path)}
    result = subprocess.run(command, cwd=tmp_path, env=env, capture_output=True, text=True, check=False)
    assert (result.returncode, result.stdout) == (ExitCode.RUN_ERROR, "")
    assert re.match(r"n\d exited: Too many processes for this user\. Stop some", result.stderr)
