"""Thresholds: limits from the experiment file, compared with the measured metrics.

A threshold selects one value of a metric by phase, side, operation (`f`) and type, and gives it a `min` or a `max`.
The result is unknown if the run has no such value, if it has only a lower bound that decides nothing, or if the value
is within the *margin* of the threshold: the amount by which a busy machine may have moved it.
"""

import math
from collections.abc import Sequence

from msgspec.structs import replace

from chaosctl.experiment.model import Threshold
from chaosctl.history.findings import ThresholdResult
from chaosctl.history.measurements import MeasuredValue, RunMetrics
from chaosctl.history.recording import Recording
from chaosctl.metrics import depends_on_time, load
from chaosctl.verdict.machine import disturbance, is_disturbed, metric_margin
from chaosctl.verdict.result import Verdict

SIDES = ("majority", "minority")
"""The sides of a partition. Any other `side` in a threshold is the name of a node."""


def judge_thresholds(
    thresholds: Sequence[Threshold], metrics: RunMetrics, recording: Recording
) -> list[ThresholdResult]:
    """Return each threshold with what was measured; unknown where the machine may have changed the result."""
    results = [_judge(threshold, metrics) for threshold in thresholds]
    for result in results:
        if disturbance(recording) and _is_within_margin(result, recording):
            result.is_suspected = result.valid == Verdict.FAIL
            result.valid = Verdict.UNKNOWN.value
            result.why = result.disturbance = disturbance(recording)
    return results


def _is_within_margin(result: ThresholdResult, recording: Recording) -> bool:
    """Return whether the measured delays of the machine can explain the result."""
    if result.value is None or result.valid == Verdict.UNKNOWN:
        return is_disturbed(recording)
    metric = load(result.metric)
    low = -math.inf if result.min is None else result.min
    high = math.inf if result.max is None else result.max
    if not depends_on_time(result.metric):
        return result.value < low  # Delays do no damage, but a demonstration may not have reached its damage.

    margin = metric_margin(recording, result.value, metric.unit, metric.better, result.phase)
    if result.valid == Verdict.FAIL:
        return margin is None or low - margin <= result.value <= high + margin

    # Delays make metrics worse. So they only help to meet a threshold that asks for a bad value.
    margin = margin or 0
    if metric.better == "higher":
        ceiling = 1 if metric.unit == "share" else math.inf
        return min(result.value + margin, ceiling) > high
    if metric.better == "lower":
        return max(result.value - margin, 0) < low
    return False


def _judge(threshold: Threshold, metrics: RunMetrics) -> ThresholdResult:
    """Compare one threshold with its value. It is unknown unless it selects exactly one value that has samples."""
    result = ThresholdResult(
        metric=threshold.metric,
        valid=Verdict.UNKNOWN.value,
        phase=threshold.phase,
        side=threshold.side,
        f=threshold.f,
        type=threshold.type,
        min=threshold.min,
        max=threshold.max,
    )
    selected = _of_type(threshold, _of_slice(threshold, metrics))
    if len(selected) > 1:
        result.why = f"This selection has {len(selected)} values. Add phase, side, f or type."
        return result
    measured = selected[0] if selected else MeasuredValue(value=None)
    result.value = measured.value
    result.samples = measured.samples
    if result.value is None or not result.samples:
        result.why = _no_value(threshold)
        return result

    unit = metrics[threshold.metric].unit
    result.is_lower_bound = measured.is_lower_bound
    if result.is_lower_bound and not _is_conclusive(threshold, result.value):
        result.why = f"At least {result.value:g} {unit}: the run shows only a lower bound."
        return result
    result.valid, why = _compare(threshold, result.value, unit)
    result.why = f">= {why}" if result.is_lower_bound else why
    return result


def _of_slice(threshold: Threshold, metrics: RunMetrics) -> list[MeasuredValue]:
    """Return the metric's values for this slice, of all types."""
    place = threshold.side or ""
    side = place if place in SIDES else ""
    node = "" if place in SIDES else place
    wanted = threshold.phase, side, node, threshold.f or ""
    values = metrics.values_of(threshold.metric)
    return [value for value in values if (value.phase, value.side, value.node, value.f) == wanted]


def _of_type(threshold: Threshold, values: Sequence[MeasuredValue]) -> list[MeasuredValue]:
    """Select the values of the threshold's `type`. Without a type, prefer the totals."""
    if threshold.type is not None:
        # A metric with a total lists only the types that occurred, so any other one is 0.
        zeros = [replace(total, value=0) for total in values if not total.type]
        return [value for value in values if value.type == threshold.type] or zeros
    return [value for value in values if not value.extra] or list(values)


def _no_value(threshold: Threshold) -> str:
    """Explain that the run has no value for a threshold."""
    phase = None if threshold.phase == "all" else threshold.phase
    given = {"phase": phase, "side": threshold.side, "f": threshold.f, "type": threshold.type}
    selection = ", ".join(f"{key} = {value}" for key, value in given.items() if value)
    return f"The run has no value for {selection or 'this metric'}."


def _is_conclusive(threshold: Threshold, at_least: float) -> bool:
    """Return whether every value from `at_least` upwards gives the same verdict."""
    if threshold.max is not None:
        return at_least > threshold.max
    return threshold.min is not None and at_least >= threshold.min


def _compare(threshold: Threshold, value: float, unit: str) -> tuple[str, str]:
    """Return the verdict on a value, and its reason. The comparisons are negated so that NaN fails."""
    measured = f"{value:g} {unit}".strip()
    if threshold.min is not None and not value >= threshold.min:
        return Verdict.FAIL.value, f"{measured} is below {threshold.min:g}"
    if threshold.max is not None and not value <= threshold.max:
        return Verdict.FAIL.value, f"{measured} is above {threshold.max:g}"
    return Verdict.PASS.value, f"{measured} meets the threshold"
