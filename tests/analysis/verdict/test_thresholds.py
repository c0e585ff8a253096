"""A threshold is decided only if all values that the run leaves possible give the same result."""

from itertools import combinations_with_replacement

import pytest

from chaosctl.analysis.verdict.thresholds import judge_thresholds
from chaosctl.experiment.model import Threshold
from chaosctl.recording.files.measurements import MeasuredMetric, MeasuredValue, RunMetrics
from tests.analysis.checks.recording_builder import RecordingBuilder
from tests.analysis.verdict.runner_events import machine_busy


def judged(measured, *, metric="failover-time", unit="s", run=None, **keys):
    metrics = RunMetrics({metric: MeasuredMetric(unit=unit, values=[measured])})
    recording = (run or RecordingBuilder()).recording()
    [result] = judge_thresholds([Threshold(metric=metric, **keys)], metrics, recording)
    return result


def between(low, high, **extra):
    return MeasuredValue((low + high) / 2, samples=1, extra={"bounds": [low, high], **extra})


@pytest.mark.rows(quick=2)
@pytest.mark.parametrize("is_lower_bound", [False, True])
@pytest.mark.parametrize(
    ("keys", "allowed"),
    [
        ({"max": 2}, {0, 1, 2}),
        ({"max": 2, "strict": True}, {0, 1}),
        ({"min": 2}, {2, 3, 4}),
        ({"min": 2, "strict": True}, {3, 4}),
        ({"min": 1, "max": 3}, {1, 2, 3}),
    ],
)
def test_a_result_holds_for_every_value_within_the_bounds(keys, allowed, is_lower_bound):
    for low, high in combinations_with_replacement(range(5), 2):
        possible = set(range(low, 5 if is_lower_bound else high + 1))
        result = judged(between(low, high, at_least=is_lower_bound), **keys)
        assert (result.result == "pass") == (possible <= allowed), (low, high)
        assert (result.result == "fail") == possible.isdisjoint(allowed), (low, high)
        assert (result.bounds, result.is_lower_bound) == ([low, high], is_lower_bound)


@pytest.mark.parametrize(
    ("value", "unit", "keys", "why"),
    [
        (0.99999, "share", {"min": 1}, "99.99 % is below 100 %"),
        (0.57, "share", {"max": 0.5}, "57 % is above 50 %"),
        (12345.6, "s", {"max": 0.123456}, "12346 s is above 0.1235 s"),
        (2, "s", {"max": 2, "strict": True}, "2 s equals the bound, which is strict"),
        (None, "s", {"max": 2}, "The run has no value for this metric."),
        (1, "s", {"max": 2, "phase": "faults", "f": "cas"}, "The run has no value for phase = faults, f = cas."),
    ],
)
def test_a_reason_gives_the_value_without_rounding_a_ratio_up(value, unit, keys, why):
    assert judged(MeasuredValue(value, samples=1), unit=unit, **keys).why == why


@pytest.mark.parametrize(
    ("extra", "maximum", "words"),
    [
        ({}, 1, ">= 2 s is above"),
        ({}, 3, "at least 2 s, but not"),
        ({"slow_errors": 1}, 3, "at least 2 s: 1 operation took longer"),
        ({"timed_out": 2}, 3, "at least 2 s: 2 operations timed out"),
    ],
)
def test_a_lower_bound_is_marked_and_only_timeouts_call_for_a_longer_timeout(extra, maximum, words):
    why = judged(between(2, 2, at_least=True, **extra), max=maximum).why
    assert words in why
    assert ("set workload.timeout" in why) == ("timed_out" in extra)


@pytest.mark.parametrize("selection", [{"region": "eu"}, {"fault": "split"}])
def test_a_part_never_stands_for_the_whole_nor_the_whole_for_a_part(selection):
    part, whole = MeasuredValue(1, samples=1, **selection), MeasuredValue(1, samples=1)
    assert judged(part, metric="downtime", max=2, **selection).result == "pass"
    assert judged(part, metric="downtime", max=2).result == "unknown"
    assert judged(whole, metric="downtime", max=2, **selection).result == "unknown"


@pytest.mark.parametrize(
    ("keys", "is_closed_loop", "settings"),
    [
        ({"max": 2.5}, False, ("workload.rate=100",)),
        ({"min": 0.1, "max": 2.5}, False, ("workload.rate=100",)),
        ({"max": 2.5}, True, ("workload.rate=100",)),
        ({"max": 2.01}, False, ()),  # A margin of 10 ms needs 200 requests a second.
        ({"max": 2}, True, ()),
        ({"min": 2}, False, ()),
    ],
)
def test_a_rate_is_advised_only_if_the_system_can_carry_one_that_decides(keys, is_closed_loop, settings):
    one_per_second = RecordingBuilder(is_closed_loop=is_closed_loop).calls(10)
    result = judged(between(1, 3), run=one_per_second, **keys)
    assert "1.00–3.00 s" in result.why
    assert result.settings == settings
    assert bool(result.why_without_advice) == bool(settings)


@pytest.mark.parametrize(("keys", "advice"), [({"max": 0}, "set `max`"), ({"min": 0, "strict": True}, "set `min`")])
def test_no_rate_is_advised_for_a_limit_of_zero(keys, advice):
    result = judged(between(0, 3), run=RecordingBuilder().calls(10), **keys)
    assert advice in result.why
    assert result.settings == ()


@pytest.mark.parametrize(("lost_count", "settings"), [(0, ("workload.rate=100",)), (5, ())])
def test_no_rate_is_advised_that_would_make_another_limit_harder_to_meet(lost_count, settings):
    losses = MeasuredMetric(unit="", values=[MeasuredValue(lost_count, samples=10)])
    metrics = RunMetrics({"failover-time": MeasuredMetric(unit="s", values=[between(1, 3)]), "lost-writes": losses})
    thresholds = [Threshold(metric="failover-time", max=2.5), Threshold(metric="lost-writes", max=10)]
    failover, _ = judge_thresholds(thresholds, metrics, RecordingBuilder().calls(10).recording())
    assert failover.settings == settings


@pytest.mark.parametrize(
    ("metric", "measured", "keys", "result", "is_suspected"),
    [
        ("stale-reads", MeasuredValue(0.02, 100), {"max": 0}, "fail", False),
        ("stale-reads", MeasuredValue(0.02, 100), {"max": 0.01}, "unknown", True),
        ("stale-reads", MeasuredValue(0.02, 100), {"max": 0.02}, "unknown", False),
        ("stale-reads", MeasuredValue(0, 100), {"max": 0}, "pass", False),
        ("lost-writes", MeasuredValue(1, 100), {"min": 1}, "pass", False),
        ("lost-writes", MeasuredValue(0, 0), {"max": 0}, "unknown", False),
        ("failover-time", between(1, 3), {"max": 2}, "unknown", False),
    ],
)
def test_a_busy_machine_explains_close_results_but_no_forbidden_anomaly(metric, measured, keys, result, is_suspected):
    threshold = judged(measured, metric=metric, run=RecordingBuilder(machine_busy((1000, 250))), **keys)
    assert (threshold.result, threshold.is_suspected) == (result, is_suspected)
    assert (threshold.why == threshold.disturbance) == (result == "unknown")
    assert bool(threshold.advice) == (result == "unknown")


def test_even_a_delay_within_the_timeouts_can_explain_a_close_miss():
    assert judged(between(2, 2), run=RecordingBuilder(machine_busy((1000, 5))), max=1.99).result == "unknown"
