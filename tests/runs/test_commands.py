"""A `command` fault is always undone, and a command that fails makes the verdict unknown."""

import json
import signal

import pytest

from tests.conftest import HANG_TIMEOUT_S
from tests.runs.whole_program import experiment
from tests.runtimes.leftovers import left_after
from tests.waiting import wait_until

pytestmark = pytest.mark.processes


def command_fault(start, end, more=""):
    keys = f"start = {json.dumps(start)}\nend = {json.dumps(end)}"
    return f'[[faults]]\nkind = "command"\n{keys}\nat = "100ms"\n{more}\n'


@pytest.mark.parametrize("signal_number", [None, signal.SIGINT, signal.SIGTERM, signal.SIGKILL])
def test_the_end_command_runs_however_the_run_ends(program, signal_number):
    marker = program.folder / "disturbed"
    fault = command_fault(["touch", str(marker)], ["rm", str(marker)])
    file = program.write(experiment("", duration="10m" if signal_number else "300ms", more=fault))
    process = program.start("run", file)
    if signal_number:
        wait_until(marker.exists)
        process.send_signal(signal_number)
    process.communicate(timeout=HANG_TIMEOUT_S)
    assert left_after(program.mark) == []
    assert not marker.exists()
    rows = (program.newest() / "faults.jsonl").read_text()
    assert json.loads(rows.splitlines()[0])["details"]["start"] == ["touch", str(marker)]


@pytest.mark.parametrize(
    ("start", "end", "more", "why"),
    [
        (["ls", "/no-such-folder"], ["true"], "", "ended with status 2: ls: cannot access"),
        (["true"], ["sleep", "600"], 'timeout = "1s"', "did not end within 1 s"),
    ],
)
def test_a_failed_command_makes_the_verdict_unknown(run_nodes, start, end, more, why):
    run = run_nodes("", more=command_fault(start, end, more))
    assert run.verdict == "unknown"
    assert why in run.why
