"""Which operations are left out because the cluster was still starting. `duration` is 8 s, and times are in ms."""

import pytest

from chaosctl.analysis.facts.run.phases import Phases
from chaosctl.analysis.metrics.startup import find_startup
from chaosctl.recording.calls import workload_calls
from tests.analysis.metrics.run_builder import MS, RunBuilder

UNAVAILABLE = "fail:temporarily-unavailable"


def startup_of(run):
    """Return when the startup ended, and when each operation that it leaves out was due."""
    calls = workload_calls(run.recording)
    startup = find_startup(run.recording, calls, Phases.of(run.recording))
    return startup.end_ns / MS, [call.due_ns / MS for call in calls if call.invoked.index in startup.left_out]


@pytest.mark.parametrize(
    ("first_response_ms", "expected"),
    [(100, (0, [])), (200, (200, [100])), (201, (201, [100, 200])), (4000, (4000, [100, 200])), (4001, (0, []))],
)
def test_failures_before_the_first_response_are_left_out_for_up_to_half_of_the_run(first_response_ms, expected):
    run = RunBuilder().call(100, 10, UNAVAILABLE).call(200, 10, UNAVAILABLE)
    assert startup_of(run.call(first_response_ms - 10, 10).call(5000, 10)) == expected


@pytest.mark.parametrize(
    ("fault_ms", "expected"),
    [((210, 900), (210, [100])), ((211, 900), (211, [100, 200])), ((150, 150), (500, [100, 200]))],
)
def test_a_fault_that_takes_time_ends_the_startup_and_answers_for_operations_in_flight(fault_ms, expected):
    run = RunBuilder().fault(*fault_ms).call(100, 10, UNAVAILABLE).call(200, 10, UNAVAILABLE).call(490, 10)
    assert startup_of(run) == expected


def test_an_overload_ends_the_startup():
    run = RunBuilder().call(100, 10, UNAVAILABLE).call(250, 10, UNAVAILABLE)
    run.event(300, "n1", "cpu_used", role="runner", length_ns=100 * MS, busy_ns=100 * MS, queue=9, wait_ns=0, dropped=1)
    assert startup_of(run) == (200, [100])


@pytest.mark.parametrize(("rejecting_node", "expected"), [("n1", (200, [100])), ("n3", (0, []))])
def test_a_redirect_is_left_out_only_if_the_rejecting_node_then_responded_first(rejecting_node, expected):
    run = RunBuilder().call(100, 300, node="n2", refused_by={rejecting_node: 1}).call(190, 10, node="n1")
    assert startup_of(run) == expected
