"""Decides the verdict on a run and its exit code, from its checks, its thresholds and its coverage.

`fail` outranks `unknown`, and `unknown` outranks `pass`. An expected failure (`verdict = "fail"`) is as expected if
every check that it names has failed.
"""

import gc
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any

from msgspec.structs import replace

from chaosctl.checkers import load
from chaosctl.checkers.linearizable_models import Model
from chaosctl.errors import ExitCode
from chaosctl.experiment.model import Expect
from chaosctl.history.findings import Findings, ThresholdResult
from chaosctl.history.recording import Recording
from chaosctl.text import plural
from chaosctl.verdict.advice import not_applicable
from chaosctl.verdict.coverage import missing_need, reasons_for_unknown
from chaosctl.verdict.liveness import decide_overdue, time_advice, time_needed_s
from chaosctl.verdict.machine import busy_machine, disturbance, is_disturbed, rate_not_kept
from chaosctl.verdict.result import CheckResult, Evidence, Rank, Verdict, in_report_order, untested
from chaosctl.verdict.thresholds import judge_thresholds

RunVerdict = Findings
"""What verdict.json holds."""


def judge(recording: Recording, expect: Expect, check_names: Sequence[str], metrics: Mapping[str, Any]) -> RunVerdict:
    """Return the verdict on a recording, and whether it is what the experiment expects.

    `metrics` has the form of metrics.json. Checks that `expect` names are judged whether `check_names` has them or not.
    """
    names = dict.fromkeys([*check_names, *expect.checks, *expect.violates])
    with _gc_paused():
        checks = {name: _run_check(name, recording, must_fail=name in expect.violates) for name in names}
    checks = _with_common_advice(checks)
    thresholds = judge_thresholds(expect.thresholds, metrics, recording)
    reasons = reasons_for_unknown(recording)
    if not checks and not thresholds:
        reasons.insert(0, "Nothing was checked. Name checks or thresholds in [expect].")
    verdict = Verdict.worst(
        [
            *(result.valid for result in checks.values()),
            *(Verdict(threshold.valid) for threshold in thresholds),
            *(Verdict.UNKNOWN for _ in reasons),
        ]
    )
    ordered = {name: checks[name] for name in in_report_order(checks, expect.violates)}
    if verdict is Verdict.UNKNOWN and (cause := _main_cause(recording, ordered)):
        reasons.insert(0, cause)
    exit_code, remark = _compare_with_expectation(expect, verdict, checks, thresholds)
    why = _why(verdict, ordered, thresholds, reasons)
    all_reasons = [*reasons, *(check.why for check in checks.values()), *(threshold.why for threshold in thresholds)]
    return Findings(
        verdict=verdict.value,
        expected=expect.verdict,
        as_expected=exit_code == ExitCode.PASSED,
        exit_code=int(exit_code),
        why=f"{why.removesuffix('.')}. {remark}" if remark else why,
        reasons=reasons,
        checks=checks,
        thresholds=thresholds,
        disturbance=_remark_on_machine(recording, all_reasons),
    )


def judge_check(name: str, recording: Recording, model: Model | None = None) -> CheckResult:
    """Return the result of one check; unknown if the recording lacks what it needs, or if it raises an exception.

    `model` is the data type, for OBJECT_CHECKS and QUEUE_CHECKS. By default they infer it from the operations.
    """
    with _gc_paused():
        return _run_check(name, recording, model)


def _run_check(name: str, recording: Recording, model: Model | None = None, *, must_fail: bool = False) -> CheckResult:
    check = load(name, model)
    if missing := missing_need(recording, check.needs):
        return missing
    try:
        result = check.judge(recording)
    except Exception as error:  # Output of nodes is untrusted. A check that cannot read it has no result.
        return not_applicable(
            recording, f"This check does not fit what was recorded ({type(error).__name__}: {error})."
        )
    result = replace(decide_overdue(result, recording), rank=getattr(check, "rank", Rank.PROTOCOL))
    if must_fail and result.valid is Verdict.PASS and (busy := busy_machine(recording)):
        # A broken variant may need an exact order of events to show its bug.
        return untested(busy, Evidence(result.why)) if recording.declared.pattern or is_disturbed(recording) else result
    return result


def _main_cause(recording: Recording, checks: Mapping[str, CheckResult]) -> str:
    """Return the reason for an unknown verdict that goes before all others, or "" if there is none."""
    for name, check in checks.items():
        if check.is_suspected:
            return f"{name}: {check.why}"  # It may be a bug, so no other reason may hide it.
    return recording.declared.timeout_advice if recording.complete else ""


def _with_common_advice(checks: dict[str, CheckResult]) -> dict[str, CheckResult]:
    """Make every suspected check name the time that is enough for all of them."""
    advice = time_advice(time_needed_s(checks.values()))
    return {
        name: replace(check, why=check.why.replace(time_advice(check.more_time_s), advice))
        if check.more_time_s
        else check
        for name, check in checks.items()
    }


def _remark_on_machine(recording: Recording, reasons: Sequence[str]) -> str:
    """Return what the machine did if it is among the reasons for a result. A rate that was not kept is always shown."""
    if remark := rate_not_kept(recording):
        return remark
    for remark in (disturbance(recording), busy_machine(recording)):
        if remark and any(remark in reason for reason in reasons):
            return remark
    return ""


@contextmanager
def _gc_paused() -> Iterator[None]:
    """Pause the garbage collector. Checks create many objects and no cycles, and it would double their time."""
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_enabled:
            gc.enable()


def _compare_with_expectation(
    expect: Expect, verdict: Verdict, checks: Mapping[str, CheckResult], thresholds: Sequence[ThresholdResult]
) -> tuple[ExitCode, str]:
    """Return the exit code, and a remark if the expectation was not met."""
    failed = [name for name, result in checks.items() if result.valid is Verdict.FAIL]
    if (expected := Verdict(expect.verdict)) is not Verdict.FAIL:
        return _exit_code(verdict, expected), ""
    if not failed:
        return (ExitCode.UNKNOWN if verdict is Verdict.UNKNOWN else ExitCode.REGRESSED), "A failure was expected."
    if missed := [name for name in expect.violates if checks[name].valid is Verdict.PASS]:
        return ExitCode.REGRESSED, f"{', '.join(missed)} should have failed, but did not."
    if undecided := [name for name in expect.violates if checks[name].valid is Verdict.UNKNOWN]:
        return ExitCode.UNKNOWN, f"{undecided[0]} should have failed too: {checks[undecided[0]].why}"
    others = [name for name in failed if expect.violates and name not in expect.violates]
    remark = f"Also failed: {', '.join(others)}." if others else ""
    threshold_verdict = Verdict.worst([Verdict(threshold.valid) for threshold in thresholds])
    if threshold_verdict is not Verdict.PASS:
        remark = f"{remark} A threshold was not met.".strip()
    return _exit_code(threshold_verdict, expected=Verdict.PASS), remark


def _exit_code(verdict: Verdict, expected: Verdict) -> ExitCode:
    if verdict is expected:
        return ExitCode.PASSED
    return ExitCode.UNKNOWN if verdict is Verdict.UNKNOWN else ExitCode.REGRESSED


def _why(
    verdict: Verdict, checks: Mapping[str, CheckResult], thresholds: Sequence[ThresholdResult], reasons: Sequence[str]
) -> str:
    """Return the first reason for the verdict. `checks` must be in report order."""
    of_checks = [f"{name}: {result.why}" for name, result in checks.items() if result.valid is verdict]
    of_thresholds = [f"{limit.metric}: {limit.why}" for limit in thresholds if limit.valid == verdict.value]
    match verdict:
        case Verdict.FAIL:
            return (of_checks + of_thresholds)[0]
        case Verdict.UNKNOWN:
            return ([*reasons, *of_checks, *of_thresholds])[0]
        case _:
            counted = ((len(checks), "check", "passed"), (len(thresholds), "threshold", "met"))
            return ", ".join(f"{count} {plural(count, noun)} {verb}" for count, noun, verb in counted if count)
