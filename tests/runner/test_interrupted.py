"""After Ctrl-C or SIGTERM, the recording is readable, all faults have ended, and no process is left."""

import json
import signal
import subprocess
import time

import pytest

from chaosctl.support.errors import ExitCode
from tests.conftest import HANG_TIMEOUT_S
from tests.runner.runtimes.leftovers import marked_processes, wait_for_leftovers
from tests.runner.whole_program import echo_experiment
from tests.waiting import wait_until

pytestmark = [pytest.mark.processes, pytest.mark.thorough]

PAUSE_FAULT = """
[[faults]]
kind = "pause"
target = "n2"
at = "100ms"
"""


ENDLESS_EXPERIMENT = echo_experiment("correct", duration="10m", more=PAUSE_FAULT)
"""Its fault stays active until the test ends the run."""


def read_rows(path):
    return [json.loads(line) for line in path.read_text().splitlines()]


def wait_for_fault(program):
    """Wait until a fault is active, and return the run's folder."""
    [log] = wait_until(lambda: list(program.folder.glob("results/*/*Z-*/faults.jsonl")))
    wait_until(lambda: any(row["phase"] == "applied" for row in read_rows(log)))
    return log.parent


@pytest.mark.rows(ci=1)
@pytest.mark.parametrize("signal_number", [signal.SIGINT, signal.SIGTERM], ids=["ctrl-c", "sigterm"])
def test_an_interrupted_run_is_saved_as_incomplete(program, signal_number):
    file = program.write(ENDLESS_EXPERIMENT)
    process = program.start("run", file)
    folder = wait_for_fault(program)
    assert len(marked_processes(program.mark)) >= 4  # chaosctl, its supervisor, two nodes.

    process.send_signal(signal_number)
    output, stderr = process.communicate(timeout=HANG_TIMEOUT_S)
    assert wait_for_leftovers(program.mark, timeout_s=0) == []

    assert (process.returncode, stderr) == (ExitCode.INTERRUPTED, "")
    assert "interrupted" in output
    run_json = json.loads((folder / "run.json").read_text())
    assert (run_json["complete"], run_json["interrupted"]) == (False, True)
    assert [row["phase"] for row in read_rows(folder / "faults.jsonl")][-2:] == ["applied", "healed"]
    assert any(row["type"] == "ok" for row in read_rows(folder / "history.jsonl"))

    report = program.run("report", str(folder))
    assert (report.returncode, report.stderr) == (0, "")
    assert "interrupted" in report.stdout
    check = program.run("check", str(folder))
    assert (check.returncode, check.stderr) == (ExitCode.UNKNOWN, "")


@pytest.mark.conformance
def test_a_killed_run_stays_readable(program):
    process = program.start("run", program.write(ENDLESS_EXPERIMENT))
    folder = wait_for_fault(program)
    process.kill()
    process.communicate(timeout=HANG_TIMEOUT_S)
    assert wait_for_leftovers(program.mark) == []

    report = program.run("report", str(folder))
    assert (report.returncode, report.stderr) == (0, "")
    assert "NO VERDICT" in report.stdout.splitlines()[0]


@pytest.mark.conformance
def test_an_interrupt_skips_the_remaining_experiments(program):
    first = program.write(echo_experiment("first", duration="10m", more=PAUSE_FAULT), "first.toml")
    second = program.write(echo_experiment("second"), "second.toml")
    process = program.start("run", first, second)
    wait_for_fault(program)
    process.send_signal(signal.SIGINT)
    process.communicate(timeout=HANG_TIMEOUT_S)
    assert process.returncode == ExitCode.INTERRUPTED
    assert not (program.folder / "results" / "second").exists()


@pytest.mark.conformance
def test_repeated_ctrl_c_does_not_disturb_the_cleanup(program):
    process = program.start("run", program.write(ENDLESS_EXPERIMENT))
    folder = wait_for_fault(program)
    for _ in range(5):
        process.send_signal(signal.SIGINT)
        time.sleep(0.005)
    _, stderr = process.communicate(timeout=HANG_TIMEOUT_S)
    assert (process.returncode, stderr) in {(ExitCode.INTERRUPTED, ""), (-signal.SIGINT, "")}  # The same to a shell.
    assert wait_for_leftovers(program.mark) == []
    assert [row["phase"] for row in read_rows(folder / "faults.jsonl")][-1] == "healed"
    assert program.run("report", str(folder)).returncode == 0


@pytest.mark.conformance
def test_a_simulation_can_be_interrupted(program):
    process = program.start("run", "--simulate", "raft-election/leader-crash", "--set", "duration=40m")
    wait_until(lambda: list(program.folder.glob("results/*/*/run.json")))
    time.sleep(0.2)  # Aims at the simulation loop. An earlier signal must work too.
    process.send_signal(signal.SIGINT)
    try:
        _, stderr = process.communicate(timeout=HANG_TIMEOUT_S)
    except subprocess.TimeoutExpired:
        process.kill()
        raise
    assert (process.returncode, stderr) == (ExitCode.INTERRUPTED, "")
    assert program.run("report").returncode == 0
