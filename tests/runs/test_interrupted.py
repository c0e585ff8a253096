"""After Ctrl-C or SIGTERM, the recording is readable, all faults have ended, and no process is left."""

import json
import signal
import subprocess
import time

import pytest

from tests.conftest import HANGS
from tests.runs.whole_program import experiment
from tests.runtimes.leftovers import left_after, marked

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
    """Wait until a fault holds; returns the run's folder."""
    deadline = time.monotonic() + HANGS
    while time.monotonic() < deadline:
        for path in program.folder.glob("results/*/*Z-*/faults.jsonl"):
            if any(row["phase"] == "applied" for row in rows(path)):
                return path.parent
        time.sleep(0.01)
    raise AssertionError("no fault was applied")


@pytest.fixture(params=[signal.SIGINT, signal.SIGTERM], ids=["ctrl-c", "sigterm"])
def interrupted(request, program):
    """Interrupt a run of ten minutes while a fault holds; returns its exit code and folder, and what it printed."""
    file = program.write(experiment("", duration="10m", more=PAUSE))
    process = program.start("run", file)
    folder = wait_for_fault(program)
    assert len(marked(program.mark)) >= 4  # chaosctl, its supervisor, two nodes.
    process.send_signal(request.param)
    output, stderr = process.communicate(timeout=HANGS)
    assert left_after(program.mark, timeout_s=0) == []
    return process.returncode, folder, output, stderr


def test_an_interrupted_run_is_saved_as_incomplete(interrupted, program):
    code, folder, output, stderr = interrupted
    assert (code, stderr) == (130, "")
    assert "The recording is incomplete" in output
    about = json.loads((folder / "run.json").read_text())
    assert (about["complete"], about["interrupted"]) == (False, True)
    assert [row["phase"] for row in rows(folder / "faults.jsonl")][-2:] == ["applied", "healed"]
    assert any(row["type"] == "ok" for row in rows(folder / "history.jsonl"))
    shown = program.run("report", str(folder))
    assert (shown.returncode, shown.stderr) == (0, "")
    assert "did not finish" in shown.stdout
    judged = program.run("check", str(folder))
    assert (judged.returncode, judged.stderr) == (4, "")


def test_a_killed_run_stays_readable(program):
    process = program.start("run", program.write(experiment("", duration="10m", more=PAUSE)))
    folder = wait_for_fault(program)
    process.kill()
    process.communicate(timeout=HANGS)
    assert left_after(program.mark) == []
    shown = program.run("report", str(folder))
    assert (shown.returncode, shown.stderr) == (0, "")
    assert "NO VERDICT" in shown.stdout.splitlines()[0]


def test_an_interrupt_skips_the_remaining_experiments(program):
    first = program.write(experiment("first", duration="10m", more=PAUSE), "first.toml")
    second = program.write(experiment("second", more=""), "second.toml")
    process = program.start("run", first, second)
    wait_for_fault(program)
    process.send_signal(signal.SIGINT)
    process.communicate(timeout=HANGS)
    assert process.returncode == 130
    assert not (program.folder / "results" / "second").exists()


def test_repeated_ctrl_c_does_not_disturb_the_cleanup(program):
    process = program.start("run", program.write(experiment("", duration="10m", more=PAUSE)))
    folder = wait_for_fault(program)
    for _ in range(5):
        process.send_signal(signal.SIGINT)
        time.sleep(0.005)
    _, stderr = process.communicate(timeout=HANGS)
    assert (process.returncode, stderr) in {(130, ""), (-signal.SIGINT, "")}  # To a shell both are 130.
    assert left_after(program.mark) == []
    assert [row["phase"] for row in rows(folder / "faults.jsonl")][-1] == "healed"
    assert program.run("report", str(folder)).returncode == 0


def test_a_simulation_can_be_interrupted(program):
    process = program.start("run", "--simulate", "raft-election/leader-crash", "--set", "duration=100m")
    deadline = time.monotonic() + HANGS
    while not list(program.folder.glob("results/*/*/run.json")) and time.monotonic() < deadline:
        time.sleep(0.01)
    time.sleep(0.2)  # A while into the simulation itself.
    process.send_signal(signal.SIGINT)
    try:
        _, stderr = process.communicate(timeout=HANGS)
    except subprocess.TimeoutExpired:
        process.kill()
        raise
    assert (process.returncode, stderr) == (130, "")
    assert program.run("report").returncode == 0
