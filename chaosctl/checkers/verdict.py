"""The verdict on a run: every check, every threshold, what makes it prove nothing, and the exit code.

A conviction outranks `unknown`, `unknown` outranks a pass. A demonstration
(`verdict = "fail"`) is as expected when every check that it names has convicted; that others did too is said.
"""

import gc
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any

from msgspec.structs import replace

from chaosctl.checkers import load
from chaosctl.checkers.check import Evidence, Judgement, Verdict, unknown
from chaosctl.checkers.delays import (
    DAMAGE,
    busy_machine,
    disturbance,
    is_disturbed,
    is_liveness,
    short_grace,
    short_timeouts,
    without_late_messages,
)
from chaosctl.checkers.linearizable_models import Model
from chaosctl.checkers.telling import most_telling_first
from chaosctl.checkers.vacuity import missing_need, reasons_for_unknown
from chaosctl.errors import ExitCode
from chaosctl.experiment.model import Expect, Threshold
from chaosctl.history.findings import CheckResult, Finding, Findings, ThresholdResult
from chaosctl.history.recording import Recording

# Thresholds: limits from the experiment beside what was measured. Without a sample a limit proves nothing.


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


RunVerdict = Findings
"""What verdict.json holds."""


def judge(recording: Recording, expect: Expect, check_names: Sequence[str], metrics: Mapping[str, Any]) -> RunVerdict:
    """Return the verdict on a recording, and whether it is what the experiment expects.

    `metrics` has the form of metrics.json. Checks that `expect` names are judged whether `check_names` has them or not.
    """
    names = dict.fromkeys([*check_names, *expect.checks, *expect.violates])
    with _nothing_collected():
        checks = {name: _judged(name, recording, must_fail=name in expect.violates) for name in names}
    thresholds = judge_thresholds(expect.thresholds, metrics, recording)
    reasons = reasons_for_unknown(recording)
    if not checks and not thresholds:
        reasons.insert(0, "Nothing was checked. Name checks or thresholds in [expect].")
    verdict = Verdict.worst(
        [
            *(judgement.valid for judgement in checks.values()),
            *(Verdict(threshold.valid) for threshold in thresholds),
            *(Verdict.UNKNOWN for _ in reasons),
        ]
    )
    if verdict is Verdict.UNKNOWN and recording.complete and (cause := short_timeouts(recording)):
        reasons.insert(0, cause)
    exit_code, remark = _compare(expect, verdict, checks, thresholds)
    telling = {name: checks[name] for name in most_telling_first(checks, expect.violates)}
    why = _why(verdict, telling, thresholds, reasons)
    return Findings(
        verdict=verdict.value,
        expected=expect.verdict,
        as_expected=exit_code == ExitCode.PASSED,
        exit_code=int(exit_code),
        why=f"{why.removesuffix('.')}. {remark}" if remark else why,
        reasons=reasons,
        checks={name: written(judgement) for name, judgement in checks.items()},
        thresholds=thresholds,
        disturbance=disturbance(recording),
    )


def judge_check(name: str, recording: Recording, model: Model | None = None) -> Judgement:
    """Return what one check says; unknown where the recording lacks what it needs, or the check itself breaks.

    `model` is what the recording is of: OBJECT_CHECKS and QUEUE_CHECKS take it, and else go by the operations' names.
    """
    with _nothing_collected():
        return _judged(name, recording, model)


def _judged(name: str, recording: Recording, model: Model | None = None, *, must_fail: bool = False) -> Judgement:
    check = load(name, model)
    if missing := missing_need(recording, check.needs):
        return unknown(missing)
    try:
        judgement = check.judge(recording)
    except Exception as error:  # What nodes wrote may be anything; a check that it breaks has proven nothing.
        return unknown(f"This check does not fit what was recorded ({type(error).__name__}: {error}).")
    excuse = ""
    if judgement.valid is not Verdict.FAIL:
        excuse = busy_machine(recording) if must_fail else ""
    elif is_liveness(name, recording) and not judgement.is_safety:
        busy = busy_machine(recording, is_order_needed=False)
        excuse = busy or short_timeouts(recording) or short_grace(name, recording)
    if excuse and judgement.valid is not Verdict.UNKNOWN:
        return replace(
            judgement, valid=Verdict.UNKNOWN, why=excuse, evidence=[Evidence(judgement.why), *judgement.evidence]
        )
    return judgement


@contextmanager
def _nothing_collected() -> Iterator[None]:
    """Have the garbage collector rest: of many calls, none in a cycle, looking for cycles takes half the time."""
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_enabled:
            gc.enable()


def _compare(
    expect: Expect, verdict: Verdict, checks: Mapping[str, Judgement], thresholds: Sequence[ThresholdResult]
) -> tuple[ExitCode, str]:
    """Return the exit code, and what is to be said of an expectation that was not met."""
    limits = Verdict.worst([Verdict(threshold.valid) for threshold in thresholds])
    convicted = [name for name, judgement in checks.items() if judgement.valid is Verdict.FAIL]
    if (expected := Verdict(expect.verdict)) is not Verdict.FAIL:
        return _code(verdict, expected), ""
    if not convicted:
        return (ExitCode.UNKNOWN if verdict is Verdict.UNKNOWN else ExitCode.REGRESSED), "A failure was expected."
    if missed := [name for name in expect.violates if checks[name].valid is Verdict.PASS]:
        return ExitCode.REGRESSED, f"{', '.join(missed)} should have failed, but did not."
    if undecided := [name for name in expect.violates if checks[name].valid is Verdict.UNKNOWN]:
        return ExitCode.UNKNOWN, f"{undecided[0]} should have failed too: {checks[undecided[0]].why}"
    others = [name for name in convicted if expect.violates and name not in expect.violates]
    remark = f"Also failed: {', '.join(others)}." if others else ""
    if limits is Verdict.PASS:
        return ExitCode.PASSED, remark
    return (
        ExitCode.REGRESSED if limits is Verdict.FAIL else ExitCode.UNKNOWN
    ), f"{remark} A threshold was not met.".strip()


def _code(verdict: Verdict, expected: Verdict) -> ExitCode:
    if verdict is expected:
        return ExitCode.PASSED
    return ExitCode.UNKNOWN if verdict is Verdict.UNKNOWN else ExitCode.REGRESSED


def _why(
    verdict: Verdict, checks: Mapping[str, Judgement], thresholds: Sequence[ThresholdResult], reasons: Sequence[str]
) -> str:
    """Return the first thing that made the verdict what it is; `checks` are in the order in which to tell them."""
    of_checks = [f"{name}: {judgement.why}" for name, judgement in checks.items() if judgement.valid is verdict]
    of_thresholds = [f"{limit.metric}: {limit.why}" for limit in thresholds if limit.valid == verdict.value]
    match verdict:
        case Verdict.FAIL:
            return (of_checks + of_thresholds)[0]
        case Verdict.UNKNOWN:
            return ([*reasons, *of_checks, *of_thresholds])[0]
        case _:
            counted = ((len(checks), "check", "passed"), (len(thresholds), "threshold", "met"))
            return ", ".join(f"{count} {name}{'s' * (count != 1)} {how}" for count, name, how in counted if count)


def written(judgement: Judgement) -> CheckResult:
    """Return what a check said in the form that is stored."""
    evidence = [
        Finding(
            text=one.text,
            operations=list(one.operations),
            events=list(one.events),
            messages=list(one.messages),
            faults=list(one.faults),
            time_ns=one.time_ns,
        )
        for one in judgement.evidence
    ]
    return CheckResult(
        valid=judgement.valid.value,
        why=judgement.why,
        evidence=evidence,
        counts=judgement.counts,
        contradiction=judgement.contradiction,
        cycle=judgement.cycle,
    )
