"""Says why a run was not as expected, from its small files alone. `screen/answer.py` needs its logs for that."""

from chaosctl.analysis.metrics.recovery_point import ALL_DATA
from chaosctl.recording.files.measurements import RunMetrics
from chaosctl.recording.files.stored_run import RunOutline
from chaosctl.recording.files.verdict_document import ThresholdResult, Verdict, VerdictDocument
from chaosctl.reports.wording.numbers import bounds_text
from chaosctl.reports.wording.threshold_text import limits_on, missed_threshold_clause, threshold_text
from chaosctl.support.text import as_sentence, join_sentences


def reason_of(run: RunOutline) -> str:
    """Return whole sentences, or "" if the run has no verdict, or was as expected and met its baseline."""
    verdict = run.verdict
    if verdict is None:
        return ""
    if not verdict.as_expected:
        return as_sentence(join_sentences(_finding(verdict, run.metrics or RunMetrics()), verdict.detail))
    if run.baseline is None:
        return ""
    return "The system is worse than its baseline." if run.baseline.worse else run.baseline.why_unknown


def _finding(verdict: VerdictDocument, metrics: RunMetrics) -> str:
    """Return the claim of a verdict with its subject, which is the check or the threshold that has decided it."""
    has_failed = verdict.verdict is Verdict.FAIL
    if verdict.cause in verdict.checks:
        outcome = "failed" if has_failed else "was inconclusive"
        return f"The check {verdict.cause} {outcome}: {verdict.claim}"
    for threshold in verdict.thresholds:
        if threshold.metric != verdict.cause or threshold.result is not verdict.verdict:
            continue
        unit = metrics[threshold.metric].unit if threshold.metric in metrics else ""
        if not has_failed:
            return f'The threshold "{threshold_text(threshold, unit)}" could not be decided. {verdict.claim}'
        if threshold.value is None or _is_all_data(metrics, threshold.metric):
            return verdict.claim
        clause = missed_threshold_clause(threshold, unit, _value_text(threshold, unit))
        return clause[0].upper() + clause[1:]
    return verdict.claim


def _is_all_data(metrics: RunMetrics, metric: str) -> bool:
    return any(value.extra.get(ALL_DATA) for value in metrics.values_of(metric))


def _value_text(threshold: ThresholdResult, unit: str) -> str:
    assert threshold.value is not None, "the caller has handled a missing value"
    bounds = threshold.bounds or (threshold.value, threshold.value)
    return bounds_text(bounds, unit, limits_on(threshold.metric, [threshold]), is_open=threshold.is_lower_bound)
