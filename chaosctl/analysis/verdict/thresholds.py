"""Compares the measured metrics with the thresholds in the experiment file.

A threshold selects one value of a metric by phase, side, operation (`f`) and type, and gives it a `min` or a `max`:

    { metric = "availability", phase = "faults", side = "majority", min = 0.9 }

Its result is unknown in three cases:

- The selection matches no value of the run, or several.
- The run has only a lower bound, and a higher value would change the result. "At least 2 s" says nothing about max = 3.
- A busy machine disturbed the run (see `machine.py`), and the metric depends on time.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from chaosctl.analysis.history.files.findings import ThresholdResult
from chaosctl.analysis.history.files.measurements import MeasuredValue, RunMetrics
from chaosctl.analysis.history.recording import Recording
from chaosctl.analysis.metrics import depends_on_time
from chaosctl.analysis.verdict.machine import describe_disturbance
from chaosctl.analysis.verdict.result import Verdict
from chaosctl.experiment.model import SIDES, Threshold


def judge_thresholds(
    thresholds: Sequence[Threshold], metrics: RunMetrics, recording: Recording
) -> list[ThresholdResult]:
    """Return each threshold with what was measured; unknown where the machine may have changed the result."""
    results = [_judge_threshold(threshold, metrics) for threshold in thresholds]
    disturbance = describe_disturbance(recording)
    for judged in results:
        if disturbance and _machine_may_explain(judged):
            judged.is_suspected = judged.result == Verdict.FAIL  # It may still be a real failure.
            judged.result = Verdict.UNKNOWN
            judged.why = disturbance
            judged.disturbance = disturbance
    return results


def _machine_may_explain(judged: ThresholdResult) -> bool:
    """Return whether the result of a disturbed run could be different on an idle machine."""
    if judged.value is None or depends_on_time(judged.metric):
        return True
    # The metric counts damage, such as lost writes. Delays cause none, so a value above `max` is a real failure.
    # But an experiment can demand damage with `min`, and delays can change the order of events that leads to it.
    return judged.min is not None and judged.value < judged.min


def _judge_threshold(threshold: Threshold, metrics: RunMetrics) -> ThresholdResult:
    """Compare one threshold with its value. It is unknown unless it selects exactly one value that has samples."""
    judged = ThresholdResult(
        metric=threshold.metric,
        result=Verdict.UNKNOWN,
        phase=threshold.phase,
        side=threshold.side,
        f=threshold.f,
        type=threshold.type,
        min=threshold.min,
        max=threshold.max,
    )

    selected = _select_type(threshold, _select_slice(threshold, metrics))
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
    if judged.is_lower_bound and not _is_conclusive(threshold, judged.value):
        judged.why = f"At least {judged.value:g} {unit}: the run shows only a lower bound."
        return judged
    judged.result, why = _compare(threshold, judged.value, unit)
    judged.why = f">= {why}" if judged.is_lower_bound else why
    return judged


def _select_slice(threshold: Threshold, metrics: RunMetrics) -> list[MeasuredValue]:
    """Return the metric's values for the threshold's phase, side and operation, of all types."""
    # In the experiment file, `side` is either a side of a partition or the name of a node.
    if threshold.side in SIDES:
        side, node = threshold.side, ""
    else:
        side, node = "", threshold.side or ""
    wanted = (threshold.phase, side, node, threshold.f or "")
    values = metrics.values_of(threshold.metric)
    return [value for value in values if (value.phase, value.side, value.node, value.f) == wanted]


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
    selectors = {"phase": phase, "side": threshold.side, "f": threshold.f, "type": threshold.type}
    selection = ", ".join(f"{key} = {value}" for key, value in selectors.items() if value)
    return f"The run has no value for {selection or 'this metric'}."


def _is_conclusive(threshold: Threshold, lower_bound: float) -> bool:
    """Return whether every value from `lower_bound` upwards gives the same verdict."""
    if threshold.max is not None:
        return lower_bound > threshold.max
    return threshold.min is not None and lower_bound >= threshold.min


def _compare(threshold: Threshold, value: float, unit: str) -> tuple[Verdict, str]:
    """Return the verdict on a value, and its reason. The comparisons are negated so that NaN fails."""
    measured = f"{value:g} {unit}".strip()
    if threshold.min is not None and not value >= threshold.min:
        return Verdict.FAIL, f"{measured} is below {threshold.min:g}"
    if threshold.max is not None and not value <= threshold.max:
        return Verdict.FAIL, f"{measured} is above {threshold.max:g}"
    return Verdict.PASS, f"{measured} meets the threshold"
