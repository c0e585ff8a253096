"""Our own requests never overload a slow service, and no wait for it outlasts `recovery_timeout`.

The system is limited_notes.py, which gets the limits of a service, so that time can be virtual.
"""

from functools import partialmethod
from itertools import accumulate
from pathlib import Path

import pytest

from chaosctl.analysis.facts.run.load_pauses import load_pauses
from chaosctl.recording.calls import calls_of, workload_calls
from chaosctl.recording.records import NOT_SENT
from chaosctl.runner.subjects.deployment import Deployment
from chaosctl.runner.workloads.pacer import MAX_IN_FLIGHT
from chaosctl.runner.workloads.parts.around_faults import AroundFaults
from chaosctl.support.units import NS_PER_S

NOTES = f"""
name = "notes"
seed = 1
duration = "2s"
grace = "0s"
recovery_timeout = "4s"
system = {{ pattern = "{Path(__file__).with_name("limited_notes.py").as_posix()}", nodes = 1 }}
workload = {{ rate = 30, clients = 20, timeout = "2s", options = {{ sends = ["create", "read"], reads = 0.1 }} }}
"""


@pytest.fixture(autouse=True)
def _as_service(monkeypatch):
    monkeypatch.setattr(Deployment, "limits_own_requests", True)


@pytest.fixture
def after_one_second(monkeypatch):
    """Return a function that makes a run do something with its `Recovery` after one second of load."""

    def install(action):
        class Driver:
            def __init__(self, deployment, _schedule):
                self.recovery = deployment.recovery

            async def run(self):
                await self.recovery.clock.sleep(NS_PER_S)
                await action(self.recovery)
                await self.recovery.clock.sleep(NS_PER_S)

        monkeypatch.setattr(Deployment, "make_driver", partialmethod(Driver))

    return install


def own_calls(run):
    return [call for call in calls_of(run.finished.recording) if call.is_own and call.error != NOT_SENT]


def most_in_flight(calls):
    changes = [(call.sent_ns, 1) for call in calls] + [(call.ended_ns, -1) for call in calls]
    return max(accumulate(change for _, change in sorted(changes)))


def seconds_of_sending(calls):
    return (calls[-1].sent_ns - calls[0].sent_ns) / NS_PER_S


def has_read_all(run):
    created = {call.invoked.value[0] for call in calls_of(run.finished.recording, "create") if call.outcome == "ok"}
    return created == {call.invoked.value[0] for call in own_calls(run) if call.invoked.final and call.outcome == "ok"}


@pytest.mark.thorough
def test_final_reads_that_run_out_of_time_give_unknown_with_advice_that_helps(simulate):
    slow = "system.options.read_time=1"
    run = simulate(NOTES, overrides=[slow])
    assert (run.verdict, has_read_all(run)) == ("unknown", False)
    assert seconds_of_sending(own_calls(run)) <= 4
    assert most_in_flight(own_calls(run)) <= MAX_IN_FLIGHT

    advised = simulate(NOTES, overrides=[slow, *run.finished.verdict.settings])
    assert (advised.verdict, has_read_all(advised)) == ("pass", True)


def test_quick_final_reads_finish_however_many_there_are(simulate):
    run = simulate(NOTES, overrides=["system.options.read_time=0.02", "recovery_timeout=100ms"])
    assert seconds_of_sending(own_calls(run)) > 0.1
    assert (run.verdict, has_read_all(run)) == ("pass", True)


def test_a_record_that_stays_unreadable_is_an_outage_and_no_lack_of_time(simulate):
    run = simulate(NOTES, overrides=["system.options.read_time=0.05", "system.options.broken_from=2.1"])
    assert run.events("not_recovered")
    assert not run.events("final_reads_cut")


def test_probes_wait_for_a_place_and_are_all_sent(simulate, after_one_second):
    async def flood(recovery):
        for read in recovery.workload.part(AroundFaults).read_back():
            recovery.clients.send_probe(read, "n1")
        await recovery.clients.finish_probes()

    after_one_second(flood)
    probes = [
        call for call in own_calls(simulate(NOTES, overrides=["system.options.read_time=0.1"])) if call.invoked.probe
    ]
    assert len(probes) > 2 * MAX_IN_FLIGHT
    assert most_in_flight(probes) == MAX_IN_FLIGHT


@pytest.mark.thorough
@pytest.mark.parametrize("load", ["rate = 30, clients = 20", "clients = 3"])
def test_a_long_read_back_pauses_the_load_and_ends_at_its_deadline(simulate, after_one_second, load):
    after_one_second(lambda recovery: recovery.read_back(deadline_ns=4 * NS_PER_S))
    text = NOTES.replace("rate = 30, clients = 20", load).replace("reads = 0.1", "reads = 0.02")
    run = simulate(text, overrides=["system.options.read_time=0.7", "duration=6s"])

    probes = [call for call in own_calls(run) if call.invoked.probe]
    assert 2 < seconds_of_sending(probes) <= 3
    assert most_in_flight(probes) <= MAX_IN_FLIGHT
    due_ns = [call.due_ns for call in workload_calls(run.finished.recording)]
    assert not [time_ns for time_ns in due_ns if 2.5 * NS_PER_S < time_ns < 4 * NS_PER_S]
    assert max(due_ns) > 4 * NS_PER_S
    assert load_pauses(run.finished.recording)


@pytest.mark.thorough
def test_a_read_back_that_fails_leaves_the_load_running(simulate, after_one_second):
    after_one_second(lambda recovery: recovery.read_back(deadline_ns=6 * NS_PER_S))
    run = simulate(NOTES, overrides=["system.options.read_time=3", "duration=8s"])
    assert not load_pauses(run.finished.recording)


@pytest.mark.thorough
def test_repeats_of_writes_that_time_out_keep_the_bound(simulate):
    options = 'workload.options={ sends = ["create", "read"], reads = 0, retried = ["create"], create_retries = 2 }'
    pause = '[[faults]]\nkind = "pause"\ntarget = "n1"\nat = "1s"\nduration = "4s"'
    run = simulate(NOTES + pause, overrides=[options, "duration=7s"])
    assert most_in_flight(own_calls(run)) == MAX_IN_FLIGHT
    assert has_read_all(run)
