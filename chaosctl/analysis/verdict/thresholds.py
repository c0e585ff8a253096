"""Compares the measured metrics with the thresholds in the experiment file.

A threshold selects one value of a metric by phase, side, region, operation (`f`) and type, and sets a `min` or `max`:

    { metric = "availability", phase = "faults", side = "majority", min = 0.9 }

Its result is unknown in four cases:

- The selection matches no value of the run, or several.
- The run has only a lower bound, and a higher value would change the result. "At least 2 s" says nothing about max = 3.
  So a latency whose percentile has timed out misses any `max` up to the timeout, and leaves a higher one unknown.
- The metric has a `doubt` about a `max` that it meets, because a default has decided that.
- A busy machine disturbed the run by enough to explain the margin between value and threshold (see `margins.py`).
"""

from collections.abc import Sequence
from math import inf

from msgspec.structs import replace

from chaosctl.analysis.history.files.findings import ThresholdResult
from chaosctl.analysis.history.files.measurements import MeasuredValue, RunMetrics
from chaosctl.analysis.history.recording import Recording
from chaosctl.analysis.metrics import METRICS, load
from chaosctl.analysis.verdict.machine import describe_disturbance
from chaosctl.analysis.verdict.margins import idle_range, slice_of
from chaosctl.analysis.verdict.missed_thresholds import explain_missed
from chaosctl.analysis.verdict.result import Verdict
from chaosctl.experiment.model import SIDES, Threshold
from chaosctl.support.text import plural, with_unit


def judge_thresholds(
    thresholds: Sequence[Threshold], metrics: RunMetrics, recording: Recording
) -> list[ThresholdResult]:
    """Return each threshold with what was measured; unknown where the machine may have changed the result."""
    results = [_judge_threshold(threshold, metrics) for threshold in thresholds]
    disturbance = describe_disturbance(recording)
    for threshold, judged in zip(thresholds, results, strict=True):
        if judged.result == Verdict.FAIL:
            [measured] = _select(threshold, metrics)
            judged.evidence = explain_missed(judged, slice_of(measured), recording)
        elif judged.result == Verdict.PASS and (doubt := getattr(load(threshold.metric), "doubt", None)):
            [measured] = _select(threshold, metrics)
            if why := doubt(recording, slice_of(measured), threshold.max):
                judged.result, judged.why = Verdict.UNKNOWN, why
        if disturbance and _machine_may_explain(threshold, judged, metrics, recording):
            judged.is_suspected = judged.result == Verdict.FAIL  # It may still be a real failure.
            judged.result = Verdict.UNKNOWN
            judged.why = disturbance
            judged.disturbance = disturbance
    return results


def _machine_may_explain(
    threshold: Threshold, judged: ThresholdResult, metrics: RunMetrics, recording: Recording
) -> bool:
    """Return whether the result of a disturbed run could be different on an idle machine."""
    if judged.value is None or not judged.samples:
        return True
    minimum = -inf if threshold.min is None else threshold.min
    maximum = inf if threshold.max is None else threshold.max
    metric = load(threshold.metric)
    if not getattr(metric, "depends_on_time", True) or (getattr(metric, "counts_violations", False) and maximum == 0):
        # The metric counts damage, such as lost writes. Delays cause none, so `max` is decided as a check would be.
        # But an experiment can demand damage with `min`, and delays can change the order of events that leads to it.
        return judged.value < minimum
    if threshold.metric not in METRICS:
        return True  # We cannot know what a delay does to the user's own metric.

    [measured] = _select(threshold, metrics)
    low, high = idle_range(metric, measured, recording)
    is_always_met = minimum <= low and high <= maximum
    is_always_missed = high < minimum or maximum < low
    return not (is_always_met or is_always_missed)


def _judge_threshold(threshold: Threshold, metrics: RunMetrics) -> ThresholdResult:
    """Compare one threshold with its value. It is unknown unless it selects exactly one value that has samples."""
    judged = ThresholdResult(
        metric=threshold.metric,
        result=Verdict.UNKNOWN,
        phase=threshold.phase,
        side=threshold.side,
        region=threshold.region,
        f=threshold.f,
        type=threshold.type,
        min=threshold.min,
        max=threshold.max,
    )

    selected = _select(threshold, metrics)
    if len(selected) > 1:
        judged.why = f"This selection has {len(selected)} values. Add phase, side, f or type."
        return judged

    measured = selected[0] if selected else MeasuredValue(value=None)
    judged.value = measured.value
    judged.samples = measured.samples
    if judged.value is None or not judged.samples:
        judged.why = _why_no_value(threshold)
        return judged

    unit = metrics[threshold.metric].unit
    judged.is_lower_bound = measured.is_lower_bound
    judged.unanswered = _unanswered_text(measured)
    if judged.is_lower_bound and not _is_conclusive(threshold, judged.value):
        judged.why = f"At least {_amount(judged.value, unit)}: the run shows only a lower bound."
        if judged.unanswered:
            judged.why = f"At least {_amount(judged.value, unit)}, but it may be more: {judged.unanswered}."
        if "timed_out" in measured.extra:
            judged.why += " To measure it, raise `timeout` in [workload]."
        return judged
    judged.result, why = _compare(threshold, judged.value, unit)
    judged.why = f">= {why}" if judged.is_lower_bound else why
    return judged


def _select(threshold: Threshold, metrics: RunMetrics) -> list[MeasuredValue]:
    """Return the values that a threshold is about. It can be judged only if there is exactly one."""
    return _select_type(threshold, _select_slice(threshold, metrics))


def _select_slice(threshold: Threshold, metrics: RunMetrics) -> list[MeasuredValue]:
    """Return the metric's values for the threshold's phase, side and operation, of all types."""
    # In the experiment file, `side` is either a side of a partition or the name of a node.
    if threshold.side in SIDES:
        side, node = threshold.side, ""
    else:
        side, node = "", threshold.side or ""
    wanted = (threshold.phase, side, node, threshold.region or "", threshold.f or "")
    values = metrics.values_of(threshold.metric)
    return [value for value in values if (value.phase, value.side, value.node, value.region, value.f) == wanted]


def _select_type(threshold: Threshold, values: Sequence[MeasuredValue]) -> list[MeasuredValue]:
    """Select the values of the threshold's `type`, such as one cause of aborts. Without a type, prefer the totals."""
    if threshold.type is None:
        totals = [value for value in values if not value.extra]
        return totals or list(values)

    of_type = [value for value in values if value.type == threshold.type]
    if of_type:
        return of_type
    # A metric that has a total lists only the types that occurred. So this type is 0, with the samples of the total.
    return [replace(total, value=0) for total in values if not total.type]


def _why_no_value(threshold: Threshold) -> str:
    """Explain that the run has no value for a threshold."""
    phase = None if threshold.phase == "all" else threshold.phase
    selectors = {
        "phase": phase,
        "side": threshold.side,
        "region": threshold.region,
        "f": threshold.f,
        "type": threshold.type,
    }
    selection = ", ".join(f"{key} = {value}" for key, value in selectors.items() if value)
    return f"The run has no value for {selection or 'this metric'}."


def _unanswered_text(measured: MeasuredValue) -> str:
    """Return how a latency has counted the operations without an answer, or "" if there were none."""
    phrases = {
        "timed_out": "timed out, which counts as slower than the timeout",
        "slow_errors": "waited longer for an error than answers took, and that wait counts",
        "left_out": "failed sooner or went unsent, which leaves no latency to count",
    }
    counts = {phrase: measured.extra.get(key) for key, phrase in phrases.items()}
    return "; ".join(f"{count} {plural(count, 'operation')} {phrase}" for phrase, count in counts.items() if count)


def _is_conclusive(threshold: Threshold, lower_bound: float) -> bool:
    """Return whether every value from `lower_bound` upwards gives the same verdict."""
    if threshold.max is not None:
        return lower_bound > threshold.max
    return threshold.min is not None and lower_bound >= threshold.min


def _compare(threshold: Threshold, value: float, unit: str) -> tuple[Verdict, str]:
    """Return the verdict on a value, and its reason. The comparisons are negated so that NaN fails."""
    measured = _amount(value, unit)
    if threshold.min is not None and not value >= threshold.min:
        return Verdict.FAIL, f"{measured} is below {_amount(threshold.min, unit)}"
    if threshold.max is not None and not value <= threshold.max:
        return Verdict.FAIL, f"{measured} is above {_amount(threshold.max, unit)}"
    return Verdict.PASS, f"{measured} meets the threshold"


def _amount(value: float, unit: str) -> str:
    """Return "81.81 %" or "0.1235 s". A share is rounded down, so that 99.999 % never appears as 100 %."""
    if unit == "share":
        return f"{round(value * 10_000, 6) // 1 / 100:g} %"
    return with_unit(format(value, ".4g" if abs(value) < 1000 else ".0f"), unit)
