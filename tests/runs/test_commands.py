"""A `command` fault is always undone, and a command that fails makes the verdict unknown."""

import json
import signal
import time

import pytest

from tests.conftest import HANGS
from tests.runs.whole_program import experiment
from tests.runtimes.leftovers import left_after

pytestmark = pytest.mark.processes


def command(start, end, more=""):
    words = f"start = {json.dumps(start)}\nend = {json.dumps(end)}"
    return f'[[faults]]\nkind = "command"\n{words}\nat = "100ms"\n{more}\n'


def wait_until(is_true):
    deadline = time.monotonic() + HANGS
    while not is_true():
        assert time.monotonic() < deadline
        time.sleep(0.01)


@pytest.mark.parametrize("how", [None, signal.SIGINT, signal.SIGTERM, signal.SIGKILL])
def test_the_end_command_runs_however_the_run_ends(program, how):
    disturbed = program.folder / "disturbed"
    fault = command(["touch", str(disturbed)], ["rm", str(disturbed)])
    file = program.write(experiment("", duration="10m" if how else "300ms", more=fault))
    process = program.start("run", file)
    if how:
        wait_until(disturbed.exists)
        process.send_signal(how)
    process.communicate(timeout=HANGS)
    assert left_after(program.mark) == []
    assert not disturbed.exists()
    rows = (program.newest() / "faults.jsonl").read_text()
    assert json.loads(rows.splitlines()[0])["details"]["start"] == ["touch", str(disturbed)]


@pytest.mark.parametrize(
    ("start", "end", "more", "why"),
    [
        (["ls", "/no-such-folder"], ["true"], "", "ended with status 2: ls: cannot access"),
        (["true"], ["sleep", "600"], 'timeout = "100ms"', "did not end within 0.1 s"),
    ],
)
def test_a_failed_command_makes_the_verdict_unknown(run_nodes, start, end, more, why):
    run = run_nodes("", more=command(start, end, more))
    assert run.verdict == "unknown"
    assert why in run.why
