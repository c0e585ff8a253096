"""A `command` fault is always undone, and a command that fails makes the verdict unknown."""

import json
import signal

import pytest

from chaosctl.recording.event_types.runner import CommandRan
from chaosctl.recording.events import events_of
from chaosctl.runner.cluster._command_process import MAX_OUTPUT_CHARS
from chaosctl.runner.real_time import run_on_processes
from chaosctl.support.errors import RunError
from tests.conftest import HANG_TIMEOUT_S, plan_of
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


@pytest.mark.conformance
@pytest.mark.parametrize("signal_number", [None, signal.SIGINT, signal.SIGHUP, signal.SIGKILL])
def test_the_end_command_runs_until_it_succeeds_however_the_run_ends(program, signal_number):
    marker = program.folder / "disturbed"
    fault = command_fault(["touch", str(marker)], ["sh", "-c", "! mkdir tried && rm disturbed"])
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


@pytest.mark.conformance
@pytest.mark.parametrize("signal_number", [signal.SIGKILL, signal.SIGINT])
def test_a_stopped_run_names_the_end_command_that_never_succeeded(program, signal_number):
    fault = command_fault(["touch", "disturbed"], ["rm", "no such file"])
    process = program.start(
        "run", program.write(echo_experiment("correct", duration="10m", recovery_timeout="100ms", more=fault))
    )
    wait_until((program.folder / "disturbed").exists)
    process.send_signal(signal_number)
    output, stderr = process.communicate(timeout=HANG_TIMEOUT_S)

    assert "rm 'no such file'" in output + stderr
    assert wait_for_leftovers(program.mark) == []


@pytest.mark.thorough
def test_a_run_that_ends_with_an_error_names_the_end_command_that_never_succeeded(tmp_path, capsys):
    async def fail_during_the_fault(conductor):
        await conductor.clock.wait_while(lambda: not conductor.schedule.is_busy())
        raise RunError("broken")

    fault = command_fault(["true"], ["rm", str(tmp_path / "missing")])
    plan = plan_of(echo_experiment("correct", duration="10m", recovery_timeout="100ms", more=fault))
    with pytest.raises((RunError, ExceptionGroup)):
        run_on_processes(plan, tmp_path, watch=fail_during_the_fault)
    assert f"rm {tmp_path / 'missing'}" in capsys.readouterr().err


@pytest.mark.thorough
def test_a_failed_start_command_is_undone_at_once_and_makes_the_verdict_unknown(run_nodes):
    run = run_nodes("correct", duration="10m", more=command_fault(start=["ls", "/no-such-folder"], end=["true"]))

    assert run.verdict == "unknown"
    assert "exited with status 2: ls: cannot access" in run.why
    start, end = events_of(run.finished.recording, CommandRan)
    applied, healed = run.finished.recording.faults
    assert (start.step, end.step, end.problem) == ("start", "end", "")
    assert applied.time < start.launched_ns < start.returned_ns < end.launched_ns < end.returned_ns < healed.time


@pytest.mark.thorough
def test_only_the_end_of_a_long_output_is_recorded_without_secrets(run_nodes, monkeypatch):
    monkeypatch.setenv("GAME_TOKEN", "hunter22")
    start = ["sh", "-c", "yes | head -c 5000000; echo ${GAME_TOKEN} >&2"]
    [ran] = events_of(run_nodes("correct", more=command_fault(start, end=[])).finished.recording, CommandRan)

    assert len(ran.output) == MAX_OUTPUT_CHARS
    assert ran.output.endswith("y\n${GAME_TOKEN}\n")
    assert ran.words == start


@pytest.mark.conformance
def test_a_server_that_the_end_command_starts_can_go_on_writing_its_log(program):
    server = "touch started; until test -e go; do sleep 0.05; done; echo log; touch alive"
    end = ["sh", "-c", f"setsid sh -c '{server}' & until test -e started; do sleep 0.05; done"]
    program.run("run", program.write(echo_experiment("correct", more=command_fault(["true"], end))))
    (program.folder / "go").touch()

    wait_until((program.folder / "alive").exists)
    assert wait_for_leftovers(program.mark) == []


@pytest.mark.conformance
def test_a_hanging_end_command_makes_the_verdict_unknown(run_nodes):
    fault = command_fault(start=["true"], end=["sleep", "600"], timeout="1s")
    run = run_nodes("correct", recovery_timeout="100ms", more=fault)

    assert run.verdict == "unknown"
    assert "did not exit within 1 s" in run.why
