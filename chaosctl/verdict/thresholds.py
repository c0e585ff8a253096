"""Thresholds: limits from the experiment file, compared with the measured metrics."""

from collections.abc import Mapping, Sequence
from typing import Any

from chaosctl.experiment.model import Threshold
from chaosctl.history.findings import ThresholdResult
from chaosctl.history.recording import Recording
from chaosctl.verdict.machine import (
    DAMAGE,
    disturbance,
    is_disturbed,
    without_late_messages,
)
from chaosctl.verdict.result import Verdict

SIDES = ("majority", "minority")
"""Sides that are no node's name."""


def judge_thresholds(
    thresholds: Sequence[Threshold], metrics: Mapping[str, Any], recording: Recording
) -> list[ThresholdResult]:
    """Return each threshold with what was measured; unknown where the machine may have changed the result."""
    results = [_judge(threshold, metrics) for threshold in thresholds]
    for result in results:
        if _may_be_the_machine(result, metrics.get(result.metric, {}), recording):
            result.valid, result.why = Verdict.UNKNOWN.value, disturbance(recording)
    return results


def _may_be_the_machine(result: ThresholdResult, metric: Mapping[str, Any], recording: Recording) -> bool:
    """Return whether a system without delays could give another result.

    Delays make metrics worse, but do no damage. One long delay does not make them so bad that a threshold which asks
    for that is met; late messages may, where it is hardly met.
    """
    if result.metric in DAMAGE:
        is_damaged = result.valid == Verdict.FAIL and result.min is None
        return disturbance(recording) != "" and result.valid != Verdict.PASS and not is_damaged
    unit = metric.get("unit", "")
    return is_disturbed(recording, result.metric, unit) and not (
        result.valid == Verdict.PASS and _is_bad_enough(result, unit, metric.get("better", ""), recording)
    )


def _is_bad_enough(result: ThresholdResult, unit: str, better: str, recording: Recording) -> bool:
    """Return whether a threshold that asks for a bad metric would be met without late messages too."""
    assert result.value is not None, "a threshold is met by a value"
    at_best = without_late_messages(recording, result.value, unit, better)
    if better == "higher":
        return result.max is None or at_best <= result.max
    return better != "lower" or result.min is None or at_best >= result.min


def _judge(threshold: Threshold, metrics: Mapping[str, Any]) -> ThresholdResult:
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
    fitting = _of_slice(threshold, metrics)
    found = _of_type(threshold, fitting)
    if len(found) != 1:
        result.why = (
            f"This selection has {len(found)} values. Add phase, side, f or type." if found else _nothing_of(threshold)
        )
        return result
    result.value, result.samples = found[0].get("value"), int(found[0].get("samples", 0))
    if result.value is None or not result.samples:
        result.why = _nothing_of(threshold)
    else:
        unit = metrics[threshold.metric].get("unit", "")
        result.valid, result.why = _within(threshold, result.value, unit)
        is_bound = found[0].get("extra", {}).get("at_least", False)
        if is_bound and not _proves_something(threshold, result.value):
            result.valid = Verdict.UNKNOWN.value
            result.why = f"At least {result.value:g} {unit}: the run shows only a lower bound."
    return result


def _of_slice(threshold: Threshold, metrics: Mapping[str, Any]) -> list[Mapping[str, Any]]:
    """Return the figure's values for this slice, of all types."""
    side = threshold.side or ""
    wanted = {
        "phase": threshold.phase,
        "side": side if side in SIDES else "",
        "node": side if side not in SIDES else "",
        "f": threshold.f or "",
    }
    values = metrics.get(threshold.metric, {}).get("values", [])
    return [value for value in values if all(value.get(key, _absent(key)) == want for key, want in wanted.items())]


def _of_type(threshold: Threshold, values: Sequence[Mapping[str, Any]]) -> list[Mapping[str, Any]]:
    """Return the values of the type that is asked for, or else those of none, if there are."""
    if threshold.type is not None:
        # A metric with a total lists only the types that occurred, so any other one is 0.
        none: list[Mapping[str, Any]] = [{**total, "value": 0} for total in values if not _type_of(total)]
        return [value for value in values if _type_of(value) == threshold.type] or none
    return [value for value in values if not value.get("extra")] or list(values)


def _nothing_of(threshold: Threshold) -> str:
    """Return that the run has no value for a threshold."""
    phase = None if threshold.phase == "all" else threshold.phase
    given = {"phase": phase, "side": threshold.side, "f": threshold.f, "type": threshold.type}
    selection = ", ".join(f"{key} = {value}" for key, value in given.items() if value)
    return f"The run has no value for {selection or 'this metric'}."


def _type_of(value: Mapping[str, Any]) -> str:
    return str(value.get("extra", {}).get("type", ""))


def _proves_something(threshold: Threshold, at_least: float) -> bool:
    """Return whether a lower bound decides: what it waited for never came, so the true number is anything above."""
    if threshold.max is not None:
        return at_least > threshold.max
    return threshold.min is not None and at_least >= threshold.min


def _absent(dimension: str) -> str:
    return "all" if dimension == "phase" else ""


def _within(threshold: Threshold, value: float, unit: str) -> tuple[str, str]:
    """Return the verdict on a number, and the limit it keeps or breaks. A number that is none keeps no limit."""
    measured = f"{value:g} {unit}".strip()
    if threshold.min is not None and not value >= threshold.min:
        return Verdict.FAIL.value, f"{measured} is below {threshold.min:g}"
    if threshold.max is not None and not value <= threshold.max:
        return Verdict.FAIL.value, f"{measured} is above {threshold.max:g}"
    return Verdict.PASS.value, f"{measured} meets the threshold"
