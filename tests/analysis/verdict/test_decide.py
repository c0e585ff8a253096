"""What a run can still prove if it was stopped, overloaded or expected to fail."""

import pytest

from chaosctl.experiment.model import ExpectTable, Threshold
from chaosctl.recording.files.measurements import MeasuredMetric, MeasuredValue
from tests.analysis.checks.recording_builder import RecordingBuilder
from tests.analysis.verdict.judging import SAFETY, verdict_of
from tests.analysis.verdict.runner_events import GROWING_QUEUE, machine_busy

ONE_VOTE = "one-vote-per-term"
VOTE = "n1 voted term=1 candidate=n1;"
ONE_LEADER = "n1 became_leader term=1;"
TWO_LEADERS = ONE_LEADER + "n2 became_leader term=1;"


def with_elections(run, count, checks=(SAFETY,), **expect):
    """Judge a run that had `count` elections, of which a threshold allows one."""
    metrics = {"leader-changes": MeasuredMetric(unit="", values=[MeasuredValue(count, samples=1)])}
    thresholds = [Threshold(metric="leader-changes", max=1)]
    return verdict_of(run.calls(1), ExpectTable(thresholds=thresholds, **expect), checks=checks, metrics=metrics)


@pytest.mark.parametrize(
    ("events", "expect", "result", "exit_code"),
    [
        (ONE_LEADER, {}, "pass", 4),
        (ONE_LEADER, {"verdict": "unknown"}, "pass", 4),
        (ONE_LEADER, {"verdict": "fail", "violates": [SAFETY]}, "unknown", 4),
        ("", {}, "unknown", 4),
        (TWO_LEADERS, {}, "fail", 1),
        (TWO_LEADERS, {"verdict": "fail", "violates": [SAFETY]}, "fail", 0),
        (TWO_LEADERS + VOTE, {"verdict": "fail", "violates": [SAFETY, ONE_VOTE]}, "fail", 4),
    ],
)
def test_a_stopped_run_proves_only_violations(events, expect, result, exit_code):
    run = RecordingBuilder(events).calls(1)
    run.complete = False
    verdict = verdict_of(run, ExpectTable(**expect))
    assert (verdict.checks[SAFETY].result, verdict.exit_code) == (result, exit_code)
    assert ("ended early" in verdict.checks[SAFETY].why) == (result == "unknown")
    assert "should have failed" not in verdict.why


@pytest.mark.parametrize("count", [1, 2])
def test_a_stopped_run_neither_meets_nor_misses_a_threshold(count):
    run = RecordingBuilder(ONE_LEADER)
    run.complete = False
    [threshold] = with_elections(run, count).thresholds
    assert (threshold.result, threshold.is_suspected) == ("unknown", False)


@pytest.mark.parametrize(
    ("events", "default_rate", "verdict"),
    [(GROWING_QUEUE, 50, "unknown"), (GROWING_QUEUE, None, "fail"), ("", 50, "fail")],
)
def test_an_overload_excuses_a_missed_threshold_only_at_the_default_rate(events, default_rate, verdict):
    assert with_elections(RecordingBuilder(events, default_rate=default_rate), 2).verdict == verdict


def test_an_overload_excuses_no_threshold_of_a_system_that_has_died():
    run = RecordingBuilder(f"{GROWING_QUEUE}; !n1 exited expected=false", default_rate=50)
    [threshold] = with_elections(run, 2, checks=["progress"]).thresholds
    assert threshold.result == "fail"


def test_a_threshold_alone_can_pass_a_run():
    assert with_elections(RecordingBuilder(), 1, checks=()).why == "1 threshold met"


@pytest.mark.parametrize(
    ("events", "count", "violates", "exit_code", "ending"),
    [
        (ONE_LEADER, 2, [], 1, "A failure was expected."),
        (TWO_LEADERS, 2, [], 1, "A threshold was not met."),
        (TWO_LEADERS, None, [SAFETY], 4, "A threshold has no result."),
        (TWO_LEADERS + VOTE, 1, [ONE_VOTE], 1, f"{ONE_VOTE} should have failed, but did not."),
    ],
)
def test_an_expected_failure_says_what_was_not_as_expected(events, count, violates, exit_code, ending):
    verdict = with_elections(RecordingBuilder(events), count, verdict="fail", violates=violates)
    assert verdict.exit_code == exit_code
    assert verdict.why.endswith(ending)
    assert "not listed" not in verdict.why


@pytest.mark.parametrize(("events", "exit_code", "reason_count"), [(ONE_LEADER, 4, 1), (TWO_LEADERS, 0, 0)])
def test_a_short_delay_is_blamed_only_if_the_expected_failure_is_missing(events, exit_code, reason_count):
    run = RecordingBuilder(machine_busy((0, 5)) + VOTE + events).calls(1)
    verdict = verdict_of(run, ExpectTable(verdict="fail"), checks=[SAFETY, ONE_VOTE])
    assert (verdict.exit_code, len(verdict.reasons)) == (exit_code, reason_count)
