"""After Ctrl-C or SIGTERM, the recording is readable, all faults have ended, and no process is left."""

import json
import signal
import subprocess
import time

import pytest

from chaosctl.errors import ExitCode
from tests.conftest import HANG_TIMEOUT_S
from tests.runs.whole_program import experiment
from tests.runtimes.leftovers import left_after, marked
from tests.waiting import wait_until

pytestmark = [pytest.mark.processes, pytest.mark.thorough]

PAUSE = """
[[faults]]
kind = "pause"
target = "n2"
at = "100ms"
"""


def rows(path):
    return [json.loads(line) for line in path.read_text().splitlines()]


def wait_for_fault(program):
    """Wait until a fault is active, and return the run's folder."""
    [log] = wait_until(lambda: list(program.folder.glob("results/*/*Z-*/faults.jsonl")))
    wait_until(lambda: any(row["phase"] == "applied" for row in rows(log)))
    return log.parent


@pytest.mark.parametrize("signal_number", [signal.SIGINT, signal.SIGTERM], ids=["ctrl-c", "sigterm"])
def test_an_interrupted_run_is_saved_as_incomplete(program, signal_number):
    file = program.write(experiment("", duration="10m", more=PAUSE))
    process = program.start("run", file)
    folder = wait_for_fault(program)
    assert len(marked(program.mark)) >= 4  # chaosctl, its supervisor, two nodes.
    process.send_signal(signal_number)
    output, stderr = process.communicate(timeout=HANG_TIMEOUT_S)
    assert left_after(program.mark, timeout_s=0) == []

    assert (process.returncode, stderr) == (130, "")
    assert "The recording is incomplete" in output
    about = json.loads((folder / "run.json").read_text())
    assert (about["complete"], about["interrupted"]) == (False, True)
    assert [row["phase"] for row in rows(folder / "faults.jsonl")][-2:] == ["applied", "healed"]
    assert any(row["type"] == "ok" for row in rows(folder / "history.jsonl"))
    report = program.run("report", str(folder))
    assert (report.returncode, report.stderr) == (0, "")
    assert "did not finish" in report.stdout
    check = program.run("check", str(folder))
    assert (check.returncode, check.stderr) == (ExitCode.UNKNOWN, "")


def test_a_killed_run_stays_readable(program):
    process = program.start("run", program.write(experiment("", duration="10m", more=PAUSE)))
    folder = wait_for_fault(program)
    process.kill()
    process.communicate(timeout=HANG_TIMEOUT_S)
    assert left_after(program.mark) == []
    report = program.run("report", str(folder))
    assert (report.returncode, report.stderr) == (0, "")
    assert "NO VERDICT" in report.stdout.splitlines()[0]


def test_an_interrupt_skips_the_remaining_experiments(program):
    first = program.write(experiment("first", duration="10m", more=PAUSE), "first.toml")
    second = program.write(experiment("second", more=""), "second.toml")
    process = program.start("run", first, second)
    wait_for_fault(program)
    process.send_signal(signal.SIGINT)
    process.communicate(timeout=HANG_TIMEOUT_S)
    assert process.returncode == 130
    assert not (program.folder / "results" / "second").exists()


def test_repeated_ctrl_c_does_not_disturb_the_cleanup(program):
    process = program.start("run", program.write(experiment("", duration="10m", more=PAUSE)))
    folder = wait_for_fault(program)
    for _ in range(5):
        process.send_signal(signal.SIGINT)
        time.sleep(0.005)
    _, stderr = process.communicate(timeout=HANG_TIMEOUT_S)
    assert (process.returncode, stderr) in {(130, ""), (-signal.SIGINT, "")}  # To a shell both are 130.
    assert left_after(program.mark) == []
    assert [row["phase"] for row in rows(folder / "faults.jsonl")][-1] == "healed"
    assert program.run("report", str(folder)).returncode == 0


def test_a_simulation_can_be_interrupted(program):
    process = program.start("run", "--simulate", "raft-election/leader-crash", "--set", "duration=100m")
    wait_until(lambda: list(program.folder.glob("results/*/*/run.json")))
    time.sleep(0.2)  # Aims at the simulation loop. An earlier signal must work too.
    process.send_signal(signal.SIGINT)
    try:
        _, stderr = process.communicate(timeout=HANG_TIMEOUT_S)
    except subprocess.TimeoutExpired:
        process.kill()
        raise
    assert (process.returncode, stderr) == (130, "")
    assert program.run("report").returncode == 0
