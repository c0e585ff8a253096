"""A timer ends when its node's clock has advanced by its length, however often the rate changes meanwhile."""

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from chaosctl.runner.run import run_in_simulation
from chaosctl.support.units import NS_PER_MS, NS_PER_S
from tests.conftest import Run, plan_of
from tests.faults import planted_timers
from tests.faults.planted_timers import TIMER_S
from tests.patterns.runs import with_faults

EXPERIMENT = f"""
duration = "15s"
grace = "100ms"
system = {{ pattern = '{planted_timers.__file__}', nodes = 1 }}
workload.rate = 1
"""
BEGINS_MS = 500
WAIT = {"kind": "operator", "command": "wait", "target": "n1", "at": f"{BEGINS_MS}ms"}

DRIFTS = st.tuples(st.integers(1, 3000), st.integers(1, 3000), st.sampled_from([-0.8, -0.5, -0.1, 0.3, 4.0]))
"""When a drift begins (ms), how long it lasts (ms), and its amount."""


def clock_fault(at_ms, duration_ms, drift):
    return {"kind": "clock", "target": "n1", "at": f"{at_ms}ms", "duration": f"{duration_ms}ms", "drift": drift}


def event_of(run, name):
    (row,) = (row for row in run.finished.recording.events if row.event == name)
    return row


def end_by_counting_ms(drifts):
    """Return the millisecond in which the timers must end, by adding up the clock's speed in each."""
    now_ms, counted_ms = BEGINS_MS, 0.0
    while counted_ms < TIMER_S * 1000:
        speed = 1.0
        for at_ms, duration_ms, drift in drifts:
            if at_ms <= now_ms < at_ms + duration_ms:
                speed *= 1 + drift
        counted_ms += speed
        now_ms += 1
    return now_ms


@pytest.mark.thorough
@settings(max_examples=20)
@given(drifts=st.lists(DRIFTS, min_size=1, max_size=3), is_paused=st.booleans())
@example(drifts=[(1000, 1000, -0.5)], is_paused=False)
@example(drifts=[(100, 900, -0.8), (1500, 3000, -0.5)], is_paused=True)
def test_running_timers_follow_each_change_of_the_rate(drifts, is_paused):
    faults = [WAIT, *(clock_fault(*drift) for drift in drifts)]
    end_ms = end_by_counting_ms(drifts)
    if is_paused:  # A pause stops the node, but not its clock.
        faults.append({"kind": "pause", "target": "n1", "at": "501ms", "duration": f"{end_ms - 503}ms"})
    run = Run(run_in_simulation(plan_of(EXPERIMENT, overrides=[with_faults(*faults)]), None))
    for name in ("slept", "timed_out"):
        assert event_of(run, name).time / NS_PER_MS == pytest.approx(end_ms, abs=1.01)
        assert event_of(run, name).fields["clock"] - event_of(run, "began").fields["clock"] == pytest.approx(TIMER_S)


def test_drift_does_not_change_the_disk_and_an_offset_moves_no_timer(simulate):
    slow_disk = {"kind": "disk", "mode": "slow", "sync": "1s", "target": "n1"}
    jump = {"kind": "clock", "target": "n1", "at": "700ms", "offset": "-5s"}
    run = simulate(EXPERIMENT, overrides=[with_faults(WAIT, slow_disk, jump, clock_fault(1000, 1000, -0.5))])
    assert event_of(run, "stored").time / NS_PER_S == pytest.approx(1.5, abs=0.01)
    assert event_of(run, "slept").time / NS_PER_S == pytest.approx(3.0)


@pytest.mark.thorough
@pytest.mark.processes
def test_running_timers_of_a_process_follow_a_slow_clock(on_processes):
    """The clock loses 0.9 s while the timers run, so timers that kept their length would end early by that clock."""
    run = on_processes(EXPERIMENT, overrides=["duration=4s", with_faults(WAIT, clock_fault(1200, 1000, -0.9))])
    for name in ("slept", "timed_out"):
        assert event_of(run, name).fields["clock"] - event_of(run, "began").fields["clock"] > TIMER_S - 0.3
