"""Decides the verdict on a run and its exit code, from its checks, its thresholds and its coverage.

`fail` outranks `unknown`, and `unknown` outranks `pass`. An expected failure (`verdict = "fail"`) is as expected if
every check that it names has failed.

*Coverage* is whether the run tested anything (`coverage.py`). A *disturbance* is a sentence about how a busy machine
changed a result (`machine.py`). A *suspected* result is unknown, but may be a bug (`liveness.py`).
"""

import gc
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import NamedTuple

from msgspec.structs import replace

from chaosctl import progress
from chaosctl.checkers import load
from chaosctl.checkers.linearizable_models import Model
from chaosctl.errors import ExitCode
from chaosctl.experiment.model import Expect
from chaosctl.history.findings import Findings, ThresholdResult
from chaosctl.history.measurements import RunMetrics
from chaosctl.history.recording import Recording
from chaosctl.registry import is_own_file
from chaosctl.text import plural
from chaosctl.verdict.advice import not_applicable
from chaosctl.verdict.coverage import BUSY_MACHINE, coverage_gaps
from chaosctl.verdict.liveness import decide_overdue, time_needed_s, with_time_advice
from chaosctl.verdict.machine import busy_machine, is_disturbed, rate_not_kept
from chaosctl.verdict.needs import missing_need
from chaosctl.verdict.result import CheckResult, Evidence, Rank, Verdict, in_report_order, untested
from chaosctl.verdict.thresholds import judge_thresholds

RunVerdict = Findings
"""What verdict.json holds."""


def judge(recording: Recording, expect: Expect, check_names: Sequence[str], metrics: RunMetrics) -> RunVerdict:
    """Return the verdict on a recording, and whether it is what the experiment expects.

    Checks that `expect` names are judged whether `check_names` has them or not.
    """
    checks = _run_checks(recording, expect, check_names)
    thresholds = judge_thresholds(expect.thresholds, metrics, recording)
    reasons = _coverage_reasons(recording)
    if not checks and not thresholds:
        text = "Nothing was checked. Name checks or thresholds in [expect]."
        reasons.insert(0, _Reason(text, cause="nothing-checked"))

    verdicts = [check.valid for check in checks.values()]
    verdicts += [Verdict(threshold.valid) for threshold in thresholds]
    if reasons:
        verdicts.append(Verdict.UNKNOWN)
    verdict = Verdict.worst(verdicts)

    ordered = {name: checks[name] for name in in_report_order(checks, expect.violates)}
    if verdict is Verdict.UNKNOWN and (cause := _main_cause(recording, ordered)):
        reasons.insert(0, cause)

    exit_code, remark = _compare_with_expectation(expect, verdict, checks, thresholds)
    why = _why(verdict, ordered, thresholds, reasons)
    disturbance = _remark_on_machine(recording, [*reasons, *checks.values(), *thresholds])
    return Findings(
        verdict=verdict.value,
        expected=expect.verdict,
        as_expected=exit_code == ExitCode.PASSED,
        exit_code=int(exit_code),
        why=f"{why.text.removesuffix('.')}. {remark.text}" if remark.text else why.text,
        cause=why.cause,
        reasons=[reason.text for reason in reasons],
        checks=checks,
        thresholds=thresholds,
        disturbance=disturbance,
        why_cites_disturbance=bool(disturbance) and disturbance in (why.disturbance, remark.disturbance),
    )


def judge_check(name: str, recording: Recording, model: Model | None = None) -> CheckResult:
    """Return the result of one check; unknown if the recording lacks what it needs, or if it raises an exception.

    `model` is the data type, for OBJECT_CHECKS and QUEUE_CHECKS. By default they infer it from the operations.
    """
    with _gc_paused():
        result = _run_check(name, recording, model)
    return with_time_advice(result, result.more_time_s)


def _run_checks(recording: Recording, expect: Expect, check_names: Sequence[str]) -> dict[str, CheckResult]:
    """Return the result of each check. Those that lacked time all give the same advice, which is enough for all."""
    names = dict.fromkeys([*check_names, *expect.checks, *expect.violates])
    checks = {}
    with _gc_paused():
        for number, name in enumerate(names, 1):
            with progress.step(f"Checking {name} ({number} of {len(names)})"):
                checks[name] = _run_check(name, recording, must_fail=name in expect.violates)
    enough_for_all_s = time_needed_s(checks.values())
    return {name: with_time_advice(check, enough_for_all_s) for name, check in checks.items()}


def _run_check(name: str, recording: Recording, model: Model | None = None, *, must_fail: bool = False) -> CheckResult:
    """Run one check, and decide about what it found overdue. `must_fail` is set if the experiment expects that."""
    check = load(name, model)
    if missing := missing_need(recording, check.needs):
        return missing
    try:
        result = check.judge(recording)
    except Exception as error:  # Output of nodes is untrusted. A check that cannot read it has no result.
        if is_own_file(name):
            raise
        return not_applicable(
            recording, f"This check does not fit what was recorded ({type(error).__name__}: {error})."
        )
    result = replace(decide_overdue(result, recording), rank=getattr(check, "rank", Rank.PROTOCOL))

    if must_fail and result.valid is Verdict.PASS:
        # A broken variant may need an exact order of events to show its bug.
        busy = busy_machine(recording)
        if busy and (recording.info.pattern or is_disturbed(recording)):
            return replace(untested(busy, Evidence(result.why)), disturbance=busy)
    return result


class _Reason(NamedTuple):
    """A sentence of the verdict, and the effect of a busy machine that it cites, if any."""

    text: str
    disturbance: str = ""
    cause: str = ""
    """As in `Findings`."""


def _reason(label: str, result: CheckResult | ThresholdResult) -> _Reason:
    return _Reason(f"{label}: {result.why}", result.disturbance, cause=label)


def _coverage_reasons(recording: Recording) -> list[_Reason]:
    reasons = []
    for gap in coverage_gaps(recording):
        disturbance = gap.text if gap.cause == BUSY_MACHINE else ""
        reasons.append(_Reason(gap.text, disturbance, gap.cause))
    return reasons


def _main_cause(recording: Recording, checks: Mapping[str, CheckResult]) -> _Reason | None:
    """Return the reason for an unknown verdict that goes before all others, if there is one."""
    for name, check in checks.items():
        if check.is_suspected:
            return _reason(name, check)  # It may be a bug, so no other reason may hide it.
    advice = recording.info.timeout_advice
    return _Reason(advice, cause="short-timeouts") if advice and recording.complete else None


def _remark_on_machine(recording: Recording, results: Sequence[_Reason | CheckResult | ThresholdResult]) -> str:
    """Return what the machine did if it changed a result. A rate that was not kept is always shown."""
    return rate_not_kept(recording) or next((result.disturbance for result in results if result.disturbance), "")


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
) -> tuple[ExitCode, _Reason]:
    """Return the exit code, and a remark if the expectation was not met."""
    expected = Verdict(expect.verdict)
    if expected is not Verdict.FAIL:
        return exit_code_for(verdict, expected), _Reason("")

    # A failure is expected: some check must have failed, and so must each one that the experiment names.
    failed = [name for name, result in checks.items() if result.valid is Verdict.FAIL]
    if not failed:
        exit_code = ExitCode.UNKNOWN if verdict is Verdict.UNKNOWN else ExitCode.REGRESSED
        return exit_code, _Reason("A failure was expected.")
    if missed := [name for name in expect.violates if checks[name].valid is Verdict.PASS]:
        return ExitCode.REGRESSED, _Reason(f"{', '.join(missed)} should have failed, but did not.")
    if undecided := [name for name in expect.violates if checks[name].valid is Verdict.UNKNOWN]:
        return ExitCode.UNKNOWN, _reason(f"{undecided[0]} should have failed too", checks[undecided[0]])

    # The checks failed as expected. The thresholds must still be met.
    others = [name for name in failed if expect.violates and name not in expect.violates]
    remark = f"Also failed: {', '.join(others)}." if others else ""
    threshold_verdict = Verdict.worst([Verdict(threshold.valid) for threshold in thresholds])
    if threshold_verdict is not Verdict.PASS:
        remark = f"{remark} A threshold was not met.".strip()
    return exit_code_for(threshold_verdict, expected=Verdict.PASS), _Reason(remark)


def exit_code_for(verdict: Verdict, expected: Verdict) -> ExitCode:
    """Return the exit code of a run with this verdict. An unexpected `unknown` is no regression."""
    if verdict is expected:
        return ExitCode.PASSED
    return ExitCode.UNKNOWN if verdict is Verdict.UNKNOWN else ExitCode.REGRESSED


def _why(
    verdict: Verdict,
    checks: Mapping[str, CheckResult],
    thresholds: Sequence[ThresholdResult],
    reasons: Sequence[_Reason],
) -> _Reason:
    """Return the first reason for the verdict. `checks` must be in report order."""
    of_checks = [_reason(name, result) for name, result in checks.items() if result.valid is verdict]
    of_thresholds = [_reason(result.metric, result) for result in thresholds if result.valid == verdict.value]
    match verdict:
        case Verdict.FAIL:
            return (of_checks + of_thresholds)[0]
        case Verdict.UNKNOWN:
            return [*reasons, *of_checks, *of_thresholds][0]
        case _:
            parts = []
            if checks:
                parts.append(f"{len(checks)} {plural(len(checks), 'check')} passed")
            if thresholds:
                parts.append(f"{len(thresholds)} {plural(len(thresholds), 'threshold')} met")
            return _Reason(", ".join(parts))
