"""A `command` fault is always undone, and a command that fails makes the verdict unknown."""

import json
import signal

import pytest

from tests.conftest import HANG_TIMEOUT_S
from tests.runner.runtimes.leftovers import wait_for_leftovers
from tests.runner.whole_program import echo_experiment
from tests.waiting import wait_until

pytestmark = pytest.mark.processes


def command_fault(start, end, timeout=None):
    """Return the TOML of a fault that runs `start` after 100 ms, and `end` when the run's faults end."""
    timeout_line = f'timeout = "{timeout}"' if timeout else ""
    return f"""
        [[faults]]
        kind = "command"
        start = {json.dumps(start)}
        end = {json.dumps(end)}
        at = "100ms"
        {timeout_line}
    """


@pytest.mark.rows(ci=1)
@pytest.mark.thorough
@pytest.mark.parametrize("signal_number", [None, signal.SIGINT, signal.SIGKILL])
def test_the_end_command_runs_however_the_run_ends(program, signal_number):
    marker = program.folder / "disturbed"
    fault = command_fault(["touch", str(marker)], ["rm", str(marker)])
    file = program.write(echo_experiment("correct", duration="10m" if signal_number else "300ms", more=fault))

    process = program.start("run", file)
    if signal_number:
        wait_until(marker.exists)
        process.send_signal(signal_number)
    process.communicate(timeout=HANG_TIMEOUT_S)

    assert wait_for_leftovers(program.mark) == []
    assert not marker.exists()
    rows = (program.newest() / "faults.jsonl").read_text()
    assert json.loads(rows.splitlines()[0])["fault"]["start"] == ["touch", str(marker)]


def test_a_failed_start_command_makes_the_verdict_unknown(run_nodes):
    run = run_nodes("correct", more=command_fault(start=["ls", "/no-such-folder"], end=["true"]))

    assert run.verdict == "unknown"
    assert "exited with status 2: ls: cannot access" in run.why


@pytest.mark.thorough
def test_a_hanging_end_command_makes_the_verdict_unknown(run_nodes):
    run = run_nodes("correct", more=command_fault(start=["true"], end=["sleep", "600"], timeout="1s"))

    assert run.verdict == "unknown"
    assert "did not exit within 1 s" in run.why
