"""A system must work in the 500 ms before the first fault. Times are in ms, and most operations take 1 ms."""

import pytest

from chaosctl.analysis.verdict.steady_state import why_not_steady
from tests.analysis.checks.recording_builder import RecordingBuilder
from tests.analysis.verdict.judging import assert_says
from tests.analysis.verdict.runner_events import NS, cpu_used

ERROR = "fail:crash"
TIMEOUT = "info:net-timeout"


def started(events="", **info):
    """Return a run whose first success is at time 0."""
    return RecordingBuilder(events, **info).call("write", 0, 0)


def reasons(run, fault_ms=1000):
    recording = run.fault(fault_ms, 6000, occurrence=0).fault(7000, 8000).recording()
    return [gap.text for gap in why_not_steady(recording)]


@pytest.mark.parametrize(
    ("begin_ms", "end_ms", "outcome", "reason"),
    [
        (400, 500 - NS, ERROR, None),
        (400, 500, ERROR, "Only 0 of 1"),
        (600, 1000 - NS, ERROR, "Only 0 of 1"),
        (500, 1000, ERROR, None),
        (500 - NS, 1000, ERROR, "No operation finished"),
        (400, None, TIMEOUT, "No operation finished"),
        (400, 1200, "ok", None),
    ],
)
def test_a_failure_counts_if_it_ends_in_the_window_or_hangs_throughout(begin_ms, end_ms, outcome, reason):
    assert_says(reasons(started().call("write", begin_ms, end_ms, outcome)), reason)
    assert reasons(started().call("write", begin_ms, end_ms, outcome).calls(9)) == []


@pytest.mark.parametrize(
    ("outcome", "row", "reason"),
    [
        (ERROR, {"node": "n2"}, None),
        (TIMEOUT, {"node": "n2"}, "Only 1 of 2"),
        (ERROR, {"node": "n2", "f": "cas"}, "Only 1 of 2"),
        (ERROR, {"node": "n2", "refused_by": {"n1": 0}}, "Only 1 of 2"),
    ],
)
def test_a_follower_may_reject_what_its_leader_serves_but_not_time_out(outcome, row, reason):
    assert_says(reasons(started().calls(1).calls(1, outcome, **row)), reason)


@pytest.mark.parametrize(
    ("fault_ms", "outcomes", "advice"),
    [
        (1000, [TIMEOUT, TIMEOUT, ERROR], "Add 2 s"),  # For twice the time, and one more second.
        (3100 - NS, [ERROR], "Add 5 s"),
        (3100, [ERROR], "Remove the cause"),  # No start-up goes on for 3 s after the first success.
        (1000, [TIMEOUT], "set workload.timeout"),
        (1000, ["ok", ERROR, ERROR, "ok", ERROR, "ok"], "Add 2 s"),
        (1000, [ERROR, "ok", ERROR, "ok", ERROR], "alternate"),
        (1000, [TIMEOUT, "ok", TIMEOUT, "ok", TIMEOUT], "set workload.timeout"),
    ],
)
def test_waiting_is_advised_only_for_failures_that_a_start_up_can_explain(fault_ms, outcomes, advice):
    run = RecordingBuilder().call("write", 0, 100)
    for number, outcome in enumerate(outcomes):
        run.calls(1, outcome, from_ms=fault_ms - 100 + number)
    assert_says(reasons(run, fault_ms), advice)


def test_a_stepwise_run_has_no_time_of_a_fault_to_raise():
    assert_says(reasons(started(waits_for_recovery=True).calls(1, ERROR)), "let `ready` succeed")


@pytest.mark.parametrize(
    ("fault_ms", "armed", "elected_ms", "reason"),
    [
        (1000, None, 1000 - NS, None),
        (1000, None, 1000, "There was no leader"),
        (20, None, 5000, None),
        (20 + NS, None, 5000, "There was no leader"),
        (1000, 0, 5000, None),
        (1000, 9, 5000, "There was no leader"),  # The trigger belongs to another fault.
        (20, None, None, "No node became leader"),
    ],
)
def test_a_leader_may_come_later_only_if_the_fault_may_hit_the_start_up(fault_ms, armed, elected_ms, reason):
    run = RecordingBuilder(leader_event="became_leader", has_clients=False)
    if elected_ms:
        run.events(f"@{elected_ms} n1 became_leader term=1")
    if armed is not None:
        run.fault_row("armed", occurrence=armed)
    assert_says(reasons(run, fault_ms), reason)


@pytest.mark.parametrize(("successes", "reason"), [(0, "No operation succeeded in the whole run"), (1, "Only 1 of 2")])
def test_a_trigger_excuses_neither_a_dead_system_nor_failures_after_the_start_up(successes, reason):
    assert_says(reasons(RecordingBuilder().fault_row("armed").calls(successes).calls(1, ERROR)), reason)


@pytest.mark.parametrize(("success_ms", "reason"), [(1000 - NS, None), (1000, "Add 2 s"), (4500, "Add 5 s")])
def test_on_a_lossy_network_one_success_before_the_fault_is_enough(success_ms, reason):
    run = RecordingBuilder("@5000 n1 became_leader term=1", leader_event="became_leader", is_lossy=True)
    assert_says(reasons(run.call("write", 900, success_ms)), reason)


@pytest.mark.parametrize(
    ("span_ms", "advice"),
    [((0, 500), "Add 2 s"), ((0, 501), "cpu.message"), ((999, 1500), "cpu.message"), ((1000, 1500), "Add 2 s")],
)
def test_an_overload_in_the_window_explains_its_failures(span_ms, advice):
    overload = cpu_used(*span_ms, dropped=1)
    assert_says(reasons(started(overload).calls(1, ERROR)), advice)
    assert reasons(started(overload).calls(1)) == []


def test_a_backlog_explains_operations_that_hang():
    assert_says(reasons(started().calls(6, TIMEOUT, from_ms=100, took_ms=1000)), "The load is too high.")


def test_a_service_must_also_work_before_the_window():
    assert_says(reasons(started(subject_kind="service").calls(9, ERROR, from_ms=100)), "only 1 of 10")


@pytest.mark.parametrize(("success_ms", "reason"), [(1000 - NS, None), (1000, "Only 0 of 5"), (4500, "Add 5 s")])
def test_failures_are_a_start_up_only_if_it_ends_before_the_fault(success_ms, reason):
    assert_says(reasons(RecordingBuilder().calls(5, ERROR).calls(1, from_ms=success_ms - 1)), reason)
