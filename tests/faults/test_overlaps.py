"""Two faults overlap on the only node of a store, and its clients show whether the node really suffers each.

The fault `first` lasts from 200 ms to 1000 ms. The fault `second` begins at 400 ms, and ends before or after it.
"""

from itertools import product

import pytest

from chaosctl.analysis.facts.run.phases import Phases
from chaosctl.recording.calls import calls_of
from chaosctl.support.units import NS_PER_MS

KEYS_BY_FAULT = {
    "pause": 'kind = "pause"',
    "crash": 'kind = "crash"',
    "wipe": 'kind = "crash", disk = "wipe"',
    "lose-tail": 'kind = "crash", disk = "lose-tail"',
    "failing-disk": 'kind = "disk", mode = "fsync-error"',
    "slow-disk": 'kind = "disk", mode = "slow", sync = "30ms"',
    "clock": 'kind = "clock", offset = "1s"',
}
STOPS = {"pause", "crash", "wipe", "lose-tail"}
SLOW_SYNC_NS = 30 * NS_PER_MS
IN_TRANSIT_NS = 10 * NS_PER_MS
"""More than a response needs from the node to its client."""


def experiment(*faults: str) -> str:
    return f"""
        duration = "1500ms"
        grace = "500ms"
        system = {{ pattern = "single", nodes = 1 }}
        workload = {{ rate = 60, timeout = "200ms" }}
        faults = [{", ".join(faults)}]
    """


def table(fault: str, name: str, start_ms: int, end_ms: int) -> str:
    times = f'at = "{start_ms}ms", duration = "{end_ms - start_ms}ms"'
    return f'{{ name = "{name}", target = "n1", {KEYS_BY_FAULT[fault]}, {times} }}'


@pytest.mark.rows(ci=1)
@pytest.mark.thorough
@pytest.mark.parametrize("second_end_ms", [600, 1300], ids=["nested", "outlasting"])
@pytest.mark.parametrize(("first", "second"), list(product(KEYS_BY_FAULT, repeat=2)))
def test_a_node_suffers_each_fault_until_that_fault_ends(simulate, first, second, second_end_ms):
    faults = {"first": (first, 200, 1000), "second": (second, 400, second_end_ms)}
    run = simulate(experiment(*(table(fault, name, *times_ms) for name, (fault, *times_ms) in faults.items())))
    recording = run.finished.recording
    successes = [call for call in calls_of(recording) if call.outcome == "ok"]

    for period in Phases.of(recording).faults:
        fault, start_ms, end_ms = faults[period.row.name]
        assert (period.start_ns, period.end_ns) == (start_ms * NS_PER_MS, end_ms * NS_PER_MS)
        served = [call for call in successes if period.start_ns + IN_TRANSIT_NS < call.ended_ns < period.end_ns]
        writes = [call for call in served if call.invoked.f == "write" and call.sent_ns > period.start_ns]
        if fault in STOPS:
            assert not served
        elif fault == "failing-disk":
            assert not writes
        elif fault == "slow-disk":
            assert all(write.elapsed_ns >= SLOW_SYNC_NS for write in writes)
        if fault == "wipe" and (first != "wipe" or period.row.name == "first"):
            assert period.touched

    assert any(start["wiped"] for start in run.events("started")) == ("wipe" in (first, second))
    assert any(call.sent_ns > recording.info.load_end_ns and not call.invoked.final for call in successes)


@pytest.mark.thorough
def test_requests_that_queued_during_a_pause_do_not_meet_a_disk_fault_that_has_ended(simulate):
    run = simulate(experiment(table("pause", "first", 200, 1000), table("failing-disk", "second", 400, 600)))
    assert not run.events("exited")


@pytest.mark.thorough
@pytest.mark.parametrize("fault", ["crash", "wipe"])
def test_a_stall_ends_with_the_process_whose_task_it_holds(simulate, fault):
    stall = '{ kind = "stall", target = "n1", when = { failpoint = "*" }, duration = "1200ms" }'
    recording = simulate(experiment(stall, table(fault, "second", 400, 600))).finished.recording
    assert Phases.of(recording).faults_end_ns == 600 * NS_PER_MS
