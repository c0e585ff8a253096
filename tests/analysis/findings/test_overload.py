"""The signs of an overload, each at its limit, and the advised rate. Times are in ms, and the timeout is 1 s."""

import pytest

from chaosctl.analysis.findings import overload
from chaosctl.support.text import join_sentences
from tests.analysis.checks.recording_builder import MS, RecordingBuilder
from tests.analysis.verdict.judging import assert_says
from tests.analysis.verdict.runner_events import GROWING_QUEUE, NS, cpu_used, step_ended

ERROR = "fail:crash"
TIMEOUT = "info:net-timeout"
BURST = cpu_used(100, 200, dropped=3)


def overloaded(run):
    why = overload.why_overloaded(run.recording())
    return [join_sentences(why.reason, why.detail, why.advice.text)] if why else []


def failed_when_calm(run):
    why = overload.why_fails_without_faults(run.recording())
    return [join_sentences(why.reason, why.detail, why.advice.text)] if why else []


def service(events=""):
    return RecordingBuilder(events, subject_kind="service")


@pytest.mark.parametrize(
    ("events", "default_rate", "reason"),
    [
        (
            GROWING_QUEUE,
            None,
            "until the load ended: 100 % busy, up to 1000 messages in its queue, waits of up to 2 s.",
        ),
        (BURST, None, None),
        (BURST, 50, "n1 was overloaded from 0.1 s to 0.2 s"),
        (BURST + cpu_used(100, 200, "n2", dropped=4, wait_ns=1), 50, "4 dropped. Also overloaded: n1."),
        (cpu_used(100, 200, utilization=0.49, dropped=3), 50, "cpu.queue is too short"),
        (cpu_used(100, 200, utilization=0.5, dropped=3), 50, "3 dropped. Reduce"),
        ("", 50, None),
    ],
)
def test_an_overload_that_has_ended_counts_only_at_the_default_rate(events, default_rate, reason):
    assert_says(overloaded(RecordingBuilder(events, default_rate=default_rate).calls(1)), reason)


def test_more_grace_is_advised_only_if_the_cause_of_the_overload_can_end():
    assert "grace" not in overloaded(RecordingBuilder(GROWING_QUEUE).calls(1))[0]
    assert_says(overloaded(RecordingBuilder(GROWING_QUEUE).calls(1).fault(10, 20)), "raise `grace`")
    assert_says(overloaded(RecordingBuilder(GROWING_QUEUE, load_keys=("stages",)).calls(1)), "raise `grace`")


@pytest.mark.parametrize(("successes", "reason"), [(0, None), (1, "only 1 of 11 operations succeeded in time")])
def test_the_default_rate_is_not_blamed_if_the_system_never_responds(successes, reason):
    assert_says(overloaded(RecordingBuilder(default_rate=50).calls(successes).calls(10, TIMEOUT)), reason)


@pytest.mark.parametrize(
    ("conflicts", "successes", "reason"),
    [(10, 1, None), (11, 99, None), (11, 98, "11 of 109 operations failed to acquire a lock")],
)
def test_lock_conflicts_count_above_ten_and_above_a_tenth(conflicts, successes, reason):
    run = RecordingBuilder("@650 n1 decided cause=lock-timeout;" * conflicts, default_rate=50)
    assert_says(overloaded(run.calls(successes).calls(conflicts, "fail:abort", took_ms=100)), reason)


@pytest.mark.parametrize(
    ("info", "outcome", "counts"),
    [
        ({"subject_kind": "service"}, TIMEOUT, True),
        ({"subject_kind": "service", "is_lossy": True}, TIMEOUT, False),
        ({"subject_kind": "service", "is_scripted": True}, TIMEOUT, False),
        ({"subject_kind": "node"}, TIMEOUT, False),
        ({"subject_kind": "node", "default_rate": 50}, TIMEOUT, True),
        ({"subject_kind": "node", "default_rate": 50}, ERROR, False),  # It may still be starting.
    ],
)
def test_failures_without_a_fault_count_for_a_service_or_the_default_rate(info, outcome, counts):
    assert bool(failed_when_calm(RecordingBuilder(**info).calls(10, outcome))) == counts


@pytest.mark.parametrize(
    ("successes", "failures", "row", "reason"),
    [
        (0, 9, {"outcome": TIMEOUT}, None),
        (8, 2, {"outcome": TIMEOUT}, None),
        (7, 3, {"outcome": "info:timeout"}, "only 7 of 10 operations succeeded in time"),
        (7, 3, {"took_ms": 1001}, "only 7 of 10 operations succeeded in time"),
        (5, 5, {"outcome": ERROR}, None),
        (4, 6, {"outcome": ERROR}, "only 4 of 10 operations succeeded: write through n1: crash"),
        (1, 9, {"outcome": ERROR, "node": "n2"}, None),
    ],
)
def test_a_fifth_may_be_late_and_the_best_node_must_serve_half(successes, failures, row, reason):
    assert_says(failed_when_calm(service().calls(successes).calls(failures, **row)), reason)


def test_the_quoted_error_is_one_that_a_node_gave():
    assert_says(failed_when_calm(service().calls(9, "fail:not-sent").calls(1, ERROR, from_ms=700)), "n1: crash")


@pytest.mark.parametrize(
    ("at_ms", "is_calm"),
    [(0, True), (999 - NS, True), (999, False), (3000 - NS, False), (3000, True), (4500, False), (6500, False)],
)
def test_calm_times_last_from_the_start_or_a_recovery_until_the_next_fault(at_ms, is_calm):
    run = service(step_ended(3000) + step_ended(6000, has_recovered=False)).fault(1000, 2000).fault(4000, 5000)
    assert bool(failed_when_calm(run.calls(9, ERROR).calls(1, ERROR, from_ms=at_ms))) == is_calm


@pytest.mark.parametrize(("fault_ms", "reason"), [(0, None), (500, None), (500 + NS, "without any fault (assertion)")])
def test_a_scenario_must_not_fail_before_the_first_fault(fault_ms, reason):
    assert_says(failed_when_calm(service("@500 !runner iteration_failed why=assertion").fault(fault_ms, 900)), reason)


@pytest.mark.parametrize(
    ("sixth", "successes", "is_lossy", "is_backlog"),
    [
        (("write", 998 - NS, 1001, ERROR), 23, False, True),
        (("write", 998 - NS, 1001, ERROR), 24, False, False),
        (("write", 998, 1001, ERROR), 1, False, False),  # It had taken only twice as long as the fastest.
        (("write", 900, 1000, ERROR), 1, False, False),
        (("write", 900, 1001, "ok"), 1, False, False),
        (("cas", 900, 1001, ERROR), 1, False, False),  # Nobody knows how long a cas takes.
        (("write", 900, 1001, ERROR), 1, True, False),
    ],
)
def test_a_backlog_is_over_five_and_over_a_fifth_stuck_before_the_fault(sixth, successes, is_lossy, is_backlog):
    run = RecordingBuilder(is_lossy=is_lossy).fault(1000, 2000).calls(successes).calls(1, from_ms=1000)
    run.calls(5, TIMEOUT, took_ms=1000).call(*sixth)
    assert bool(overload.describe_backlog(run.recording())) == is_backlog


def with_latencies(latencies_ms):
    """Return a run at the default rate with one write every 100 ms."""
    run = RecordingBuilder(default_rate=10)
    for number, latency_ms in enumerate(latencies_ms):
        run.calls(1, from_ms=100 * number, took_ms=latency_ms)
    return run


@pytest.mark.parametrize(
    ("latencies_ms", "reason"),
    [
        ([10, 20, 30, 40, 50], None),
        ([10, 20, 30, 40, 50, 60], "grew steadily, up to 60 ms"),
        ([50, 60, 70, 80, 90, 100], None),
        ([49, 60, 70, 80, 90, 100], "up to 100 ms"),
        ([1, 3, 5, 7, 9, 11], None),  # That is 2 % of the time.
        ([1, 4, 7, 10, 13, 16], "up to 16 ms"),
        ([10] * 20 + [500] * 20, None),
        ([10, 30, 20, 40, 50, 60], None),  # A correlation of 0.94 may be chance in so few.
    ],
)
def test_a_queue_more_than_doubles_the_latency_along_a_line(latencies_ms, reason):
    assert_says(overloaded(with_latencies(latencies_ms)), reason)


@pytest.mark.parametrize(("fault_ms", "reason"), [(560, None), (561, "up to 60 ms")])
def test_a_fault_that_empties_a_queue_does_not_hide_it(fault_ms, reason):
    assert_says(overloaded(with_latencies([10, 20, 30, 40, 50, 60, 10, 10]).fault(fault_ms, 590)), reason)


@pytest.mark.parametrize(
    ("events", "info", "fastest_ms", "advice"),
    [
        ("", {}, 500, "Set workload.rate = 0.8."),
        ("", {}, 0, "Set workload.rate = 1."),
        ("!runner scenario_learned request_count=4", {}, 500, "Set workload.rate = 0.2."),
        ("", {"default_rate": 2}, 500, "The rate of 2/s was chaosctl's default. Set workload.rate = 0.8."),
        ("", {"is_closed_loop": True}, 500, "Reduce workload.clients."),
        ("", {"load_keys": ("stages",)}, 500, "Reduce workload.rate or workload.stages."),
    ],
)
def test_the_advised_rate_is_at_most_40_percent_of_capacity_and_half_the_old_rate(events, info, fastest_ms, advice):
    run = RecordingBuilder(events, **info).calls(1, took_ms=fastest_ms).calls(18, took_ms=900).calls(1, ERROR)
    assert overload.rate_advice(run.recording()).text == advice


def test_a_response_of_the_warm_up_tells_the_capacity():
    recording = RecordingBuilder().call("write", 0, 0).calls(20, TIMEOUT).recording()
    request, response, *_ = recording.operations
    request.waited, response.waited = 800 * MS, 300 * MS
    assert overload.rate_advice(recording).text == "Set workload.rate = 0.8."


def test_neither_errors_nor_other_kinds_of_operation_hide_a_queue():
    run = with_latencies([10, 20, 30, 40, 50, 60]).calls(1, ERROR).calls(1, f="read")
    assert_says(overloaded(run), 'The latency of "write" grew steadily')
