"""Clients that collide from start to end are no slow start, and no outage."""

import pytest

from chaosctl.analysis.metrics.degradation import degraded_periods
from chaosctl.analysis.metrics.demand import demand_of
from chaosctl.analysis.verdict.steady_state import why_not_steady
from tests.analysis.checks.recording_builder import RecordingBuilder

CONTENTION = """
name = "contention"
duration = "1100ms"
grace = "300ms"
seed = 1
system = { pattern = "two-phase-commit", nodes = 4 }
workload = { clients = 16 }
faults = [{ kind = "delay", target = "n1", amount = "20ms", at = "1s" }]
"""


@pytest.mark.conformance
def test_lock_conflicts_are_steady_and_count_from_the_start(simulate):
    run = simulate(CONTENTION)
    demand = demand_of(run.finished.recording)
    periods = degraded_periods(run.finished.recording)

    assert run.verdict == "pass", run.why
    assert demand.startup.end_ns == 0
    assert sum(period.start_ns < 1e9 for period in periods) == 1


def test_failures_between_successes_get_no_advice_to_wait():
    run = RecordingBuilder().fault(1000, 2000)
    for at_ms in range(0, 1000, 20):
        run.call("write", at_ms, at_ms + 10, "ok" if at_ms % 60 else "fail:temporarily-unavailable")
    [why] = [gap.text for gap in why_not_steady(run.recording())]
    assert "Reduce workload." in why
