"""Decides the verdict on a run and its exit code. `judge` is called at the end of each run, and by `chaosctl check`.

Three things go into the verdict: the results of the checks, the thresholds on metrics, and the *coverage*, which is
whether the run tested anything. The worst of them wins: `fail` outranks `unknown`, and `unknown` outranks `pass`.
Each reason why the run may have tested nothing is called a *doubt* here, and counts as `unknown`.

The exit code compares the verdict with what the experiment expects. An experiment with a planted bug expects `fail`,
and is as expected if every check that it names in `expect.violates` has failed.

The verdict comes with one sentence that explains it, and with a remark if a busy machine disturbed the run.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from chaosctl.analysis.checks import load_check
from chaosctl.analysis.checks.check import Check, Timing, harm_of, timing_of
from chaosctl.analysis.checks.invariants import InvariantCheck
from chaosctl.analysis.checks.linearizability.models import Model
from chaosctl.analysis.history.files.findings import ThresholdResult, VerdictDocument
from chaosctl.analysis.history.files.measurements import RunMetrics
from chaosctl.analysis.history.recording import Recording, RunInfo
from chaosctl.analysis.verdict.advice import NotApplicable, not_applicable
from chaosctl.analysis.verdict.blame import with_blamed_fault
from chaosctl.analysis.verdict.coverage import BUSY_MACHINE, CoverageGap, coverage_gaps, was_stopped
from chaosctl.analysis.verdict.liveness import decide_overdue, time_needed_s, with_time_advice
from chaosctl.analysis.verdict.machine import describe_disturbance
from chaosctl.analysis.verdict.overload import OVERLOADED
from chaosctl.analysis.verdict.result import CheckResult, Evidence, Rank, Verdict, in_report_order, untested
from chaosctl.analysis.verdict.thresholds import judge_thresholds
from chaosctl.experiment.model import ExpectTable
from chaosctl.support import garbage_collector, progress
from chaosctl.support.errors import ExitCode
from chaosctl.support.text import as_sentence, plural
from chaosctl.support.user_code import is_user_file

ENDED_EARLY = "The run ended early, so this has no result."


def judge(
    recording: Recording, expect: ExpectTable, check_names: Sequence[str], metrics: RunMetrics
) -> VerdictDocument:
    """Return the verdict on a recording, and whether it is what the experiment expects.

    Checks that `expect` names are judged whether `check_names` has them or not.
    """
    checks, thresholds, gaps = _collect_results(recording, expect, check_names, metrics)
    doubts = _doubts(recording, expect, checks, thresholds, gaps)

    verdicts = [check.result for check in checks.values()] + [threshold.result for threshold in thresholds]
    if doubts:
        verdicts.append(Verdict.UNKNOWN)
    verdict = Verdict.worst(verdicts)

    ordered_checks = {name: checks[name] for name in in_report_order(checks, expect.violates)}
    if verdict is Verdict.UNKNOWN:
        doubts = _with_overriding_reason(doubts, recording, ordered_checks)
    reason = _main_reason(verdict, ordered_checks, thresholds, doubts)

    exit_code, remark = _compare_with_expectation(expect, verdict, checks, thresholds)
    is_undecided = verdict is Verdict.UNKNOWN or exit_code is ExitCode.UNKNOWN
    if is_undecided and was_stopped(recording):
        exit_code, remark = ExitCode.UNKNOWN, _Reason("")  # A file may expect "unknown", but not for this reason.
    why = reason.text
    if remark.text:
        why = f"{as_sentence(reason.text)} {remark.text}"  # The reason may come from the user's own check.
    why_without_advice = ""
    if verdict is Verdict.UNKNOWN:
        why_without_advice = reason.text_without_advice or reason.text

    disturbance = _disturbance(recording, [*doubts, *checks.values(), *thresholds])
    return VerdictDocument(
        verdict=verdict,
        expected=Verdict(expect.verdict),
        as_expected=exit_code == ExitCode.PASSED,
        exit_code=int(exit_code),
        why=why,
        why_without_advice=why_without_advice,
        cause=reason.cause,
        reasons=[doubt.text for doubt in doubts],
        checks=checks,
        thresholds=thresholds,
        disturbance=disturbance,
        why_cites_disturbance=bool(disturbance) and disturbance in (reason.disturbance, remark.disturbance),
    )


def judge_check(name: str, recording: Recording, model: Model | None = None) -> CheckResult:
    """Return the result of one check; unknown if the recording lacks what it needs, or if it raises an exception.

    `model` is the data type, such as a register, for checks that need one. By default they infer it from the history.
    """
    with garbage_collector.paused():
        result = _judge_without_time_advice(name, recording, model)
    return with_time_advice(result, result.more_time_s)


def skipped_checks(recording: Recording) -> dict[str, str]:
    """Return the optional checks whose needs the recording does not meet, each with the reason."""
    skipped = {}
    for name in recording.info.contract.optional_checks:
        for need in load_check(name).needs:
            if unknown := need.unmet_in(recording):
                skipped[name] = unknown.why
    return skipped


# Running the checks.


def _collect_results(
    recording: Recording, expect: ExpectTable, check_names: Sequence[str], metrics: RunMetrics
) -> tuple[dict[str, CheckResult], list[ThresholdResult], list[CoverageGap]]:
    """Return the results of the checks by name, the results of the thresholds, and the gaps in coverage.

    If the run was stopped early or overloaded by the default rate, the results that it cannot prove become unknown.
    """
    is_stopped = was_stopped(recording)
    if recording.info.setup.is_counterexample:
        checks = _judge_counterexample(recording, expect, check_names)
        thresholds, gaps = [], []
    else:
        checks = _judge_checks(recording, expect, check_names)
        thresholds = judge_thresholds(expect.thresholds, metrics, recording)
        gaps = coverage_gaps(recording, is_drawn=recording.info.setup.has_drawn_faults, is_stopped=is_stopped)

    if is_stopped:
        checks = {name: _of_stopped_run(check, must_fail=name in expect.violates) for name, check in checks.items()}
        # A threshold is about the whole run, whose rest could have met or missed it.
        thresholds = [_undecided(each, ENDED_EARLY) for each in thresholds]
    elif recording.info.load.default_rate and any(gap.cause == OVERLOADED for gap in gaps):
        thresholds = [_undecided(each, "The default rate has overloaded the system.") for each in thresholds]
    return checks, thresholds, gaps


def _judge_checks(recording: Recording, expect: ExpectTable, check_names: Sequence[str]) -> dict[str, CheckResult]:
    """Return the result of each check.

    If the run was too short for several checks, they all advise the longest time that any of them needs. The user then
    has to change the experiment only once.
    """
    skipped = skipped_checks(recording)
    applicable = [name for name in (*check_names, *expect.checks) if name not in skipped]
    names = dict.fromkeys([*applicable, *expect.violates])
    checks = {}
    with garbage_collector.paused():
        for number, name in enumerate(names, 1):
            is_removable = name in expect.checks  # Otherwise the pattern or the workload has chosen it.
            with progress.step(f"Checking {name} ({number} of {len(names)})"):
                checks[name] = _judge_without_time_advice(name, recording, is_removable=is_removable)
            if name in expect.violates:
                checks[name] = _doubt_pass_if_disturbed(checks[name], recording)
    if any(check.has_exits and check.result is Verdict.FAIL for check in checks.values()):
        return checks  # More time would not bring back a node that has exited.
    enough_for_all_s = time_needed_s(checks.values())
    return {name: with_time_advice(check, enough_for_all_s) for name, check in checks.items()}


def checks_of_prefix(check_names: Sequence[str], info: RunInfo) -> list[str]:
    """Return the names of the checks that can judge a run of `verify`.

    Such a run is only a *prefix*: it stops before the system has come to rest. Its times are also made up. So we leave
    out the checks that need the end of a run or true times.
    """
    names = list(check_names)
    if not info.contract.tolerates_exits:
        names.append("no-exceptions")
    timings = {name: timing_of(load_check(name, pattern=info.pattern)) for name in dict.fromkeys(names)}
    return [name for name, timing in timings.items() if timing not in (Timing.TRUE_TIMES, Timing.END_OF_RUN)]


def end_state_checks(check_names: Sequence[str]) -> dict[str, Check]:
    """Return the checks that ask what the nodes have achieved at the end of the grace period, such as a leader.

    The check `progress` is left out, because the runner waits for progress with probes. The checks of data are left
    out, because they look at the final reads.
    """
    checks = {name: load_check(name) for name in check_names if name != "progress"}
    at_end = {name: check for name, check in checks.items() if timing_of(check) is Timing.END_OF_RUN}
    return {name: check for name, check in at_end.items() if getattr(check, "rank", None) is Rank.PROGRESS}


def _judge_counterexample(
    recording: Recording, expect: ExpectTable, check_names: Sequence[str]
) -> dict[str, CheckResult]:
    """Return the results of the checks that a run of `verify` violates, or is expected to violate.

    All other checks are left out, because a pass in so few steps means nothing.
    """
    checks = dict.fromkeys(expect.violates, untested("The search found no run that also violates this check."))
    for name in checks_of_prefix(check_names, recording.info):
        result = run_check(name, load_check(name, pattern=recording.info.pattern), recording)
        if result.result is Verdict.FAIL and not result.overdue:
            checks[name] = result
    return checks


def _judge_without_time_advice(
    name: str, recording: Recording, model: Model | None = None, *, is_removable: bool = True
) -> CheckResult:
    result = run_check(name, load_check(name, model, pattern=recording.info.pattern), recording)
    if isinstance(result, NotApplicable):
        return result.with_removal_advice(is_removable=is_removable)
    # If the check misses something that may still happen, it fails only if the system had enough time.
    return with_blamed_fault(decide_overdue(result, recording), recording)


def run_check(
    name: str, check: Check, recording: Recording, on_misfit: Callable[[str], object] = lambda _why: None
) -> CheckResult:
    """Return the check's own result, completed with the rank and the harm that the check declares.

    If a built-in check raises an exception on this recording, the result is unknown, and `on_misfit` is called with the
    reason.
    """
    result = _ask_check(name, check, recording, on_misfit)
    return replace(result, rank=getattr(check, "rank", Rank.PROTOCOL), harm=result.harm or harm_of(check))


def _ask_check(name: str, check: Check, recording: Recording, on_misfit: Callable[[str], object]) -> CheckResult:
    for need in check.needs:
        if unknown := need.unmet_in(recording):
            return unknown
    try:
        return check.judge(recording)
    except Exception as error:
        if is_user_file(name) or isinstance(check, InvariantCheck):
            raise  # The user wrote this check, and needs to see its error.
        # Nodes can report anything. A built-in check that cannot read their output has no result.
        why = f"This check does not fit what was recorded ({type(error).__name__}: {error})."
        on_misfit(why)
        return not_applicable(recording, why)


def _of_stopped_run(result: CheckResult, *, must_fail: bool) -> CheckResult:
    """Return a check's result as it counts for a run that was stopped early.

    A violation stands. An unknown result loses its reason and advice, which assume a whole run. If the check was
    expected to fail, a pass becomes unknown, because the violation might have come later.
    """
    if result.result is Verdict.UNKNOWN or (must_fail and result.result is Verdict.PASS):
        return replace(untested(ENDED_EARLY), rank=result.rank, harm=result.harm)
    return result


def _undecided(threshold: ThresholdResult, why: str) -> ThresholdResult:
    return replace(
        threshold,
        result=Verdict.UNKNOWN,
        why=why,
        why_without_advice="",
        evidence=[],
        is_suspected=False,
        disturbance="",
    )


def _doubt_pass_if_disturbed(result: CheckResult, recording: Recording) -> CheckResult:
    """Return a pass as unknown if the machine was busy.

    A planted bug may show only if events happen in an exact order, and a busy machine can change that order.
    """
    busy = describe_disturbance(recording, with_short_delays=True)
    if result.result is Verdict.PASS and busy:
        return replace(untested(busy, Evidence(result.why)), disturbance=busy)
    return result


# Explaining the verdict.


class _Reason(NamedTuple):
    """A sentence that explains the verdict."""

    text: str
    disturbance: str = ""
    """How a busy machine changed the result, if `text` says so."""
    cause: str = ""
    """A short label that runs with the same reason share, such as the name of a check."""
    text_without_advice: str = ""
    """If `text` ends with advice: the part before it."""


def _reason_from(label: str, result: CheckResult | ThresholdResult) -> _Reason:
    reason = result.why_without_advice or result.why
    return _Reason(f"{label}: {result.why}", result.disturbance, cause=label, text_without_advice=f"{label}: {reason}")


def _doubts(
    recording: Recording,
    expect: ExpectTable,
    checks: Mapping[str, CheckResult],
    thresholds: Sequence[ThresholdResult],
    gaps: Sequence[CoverageGap],
) -> list[_Reason]:
    """Return the reasons why the run may have tested nothing. With any of them, it cannot pass."""
    if not checks and not thresholds:
        gaps = [CoverageGap("nothing-checked", "Nothing was checked.", "Name checks or thresholds in [expect]."), *gaps]
    doubts = [_Reason(gap.text, gap.disturbance, gap.cause, gap.reason) for gap in gaps]

    misses_expected_bug = expect.verdict == "fail" and all(each.result is Verdict.PASS for each in checks.values())
    if misses_expected_bug and (busy := describe_disturbance(recording, with_short_delays=True)):
        doubts.append(_Reason(busy, disturbance=busy, cause=BUSY_MACHINE))
    return doubts


def _disturbance(recording: Recording, results: Sequence[_Reason | CheckResult | ThresholdResult]) -> str:
    """Return how a busy machine disturbed the run, or "" if it did not."""
    if disturbance := describe_disturbance(recording):
        return disturbance
    # A delay that is too brief to disturb the run may still have left one result unknown.
    for result in results:
        if result.disturbance:
            return result.disturbance
    return ""


def _with_overriding_reason(
    doubts: list[_Reason], recording: Recording, checks: Mapping[str, CheckResult]
) -> list[_Reason]:
    """Put a suspected bug, or else the advice on short timeouts, before the other reasons for an unknown verdict."""
    for name, check in checks.items():
        if check.is_suspected:
            # The check found what may be a bug, but the run could not prove it. No other reason may hide that.
            # Only an overload comes before it, as its likely cause.
            overloads = [doubt for doubt in doubts if doubt.cause == OVERLOADED]
            others = [doubt for doubt in doubts if doubt.cause != OVERLOADED]
            return [*overloads, _reason_from(name, check), *others]
    advice = recording.info.timing.timeout_advice  # Set if the system's timeouts are too short for its network.
    if advice and recording.complete:
        reason = recording.info.timing.timeout_reason
        return [_Reason(advice, cause="short-timeouts", text_without_advice=reason), *doubts]
    return doubts


def _main_reason(
    verdict: Verdict,
    checks: Mapping[str, CheckResult],
    thresholds: Sequence[ThresholdResult],
    doubts: Sequence[_Reason],
) -> _Reason:
    """Return the first reason for the verdict. `checks` must be in report order."""
    check_reasons = [_reason_from(name, check) for name, check in checks.items() if check.result is verdict]
    threshold_reasons = [
        _reason_from(threshold.metric, threshold) for threshold in thresholds if threshold.result == verdict
    ]
    match verdict:
        case Verdict.FAIL:
            return (check_reasons + threshold_reasons)[0]
        case Verdict.UNKNOWN:
            return [*doubts, *check_reasons, *threshold_reasons][0]
        case _:
            parts = []
            if checks:
                parts.append(f"{len(checks)} {plural(len(checks), 'check')} passed")
            if thresholds:
                parts.append(f"{len(thresholds)} {plural(len(thresholds), 'threshold')} met")
            return _Reason(", ".join(parts))


# The exit code.


def exit_code_for(verdict: Verdict, expected: Verdict) -> ExitCode:
    """Return the exit code of a run with this verdict. An unexpected `unknown` is no regression."""
    if verdict is expected:
        return ExitCode.PASSED
    return ExitCode.UNKNOWN if verdict is Verdict.UNKNOWN else ExitCode.REGRESSED


def _compare_with_expectation(
    expect: ExpectTable, verdict: Verdict, checks: Mapping[str, CheckResult], thresholds: Sequence[ThresholdResult]
) -> tuple[ExitCode, _Reason]:
    """Return the exit code, and a remark on an expected failure. Its text is empty if there is nothing to say."""
    expected = Verdict(expect.verdict)
    if expected is not Verdict.FAIL:
        return exit_code_for(verdict, expected), _Reason("")

    def with_result(result: Verdict, names: Iterable[str]) -> list[str]:
        return [name for name in names if checks[name].result is result]

    # A failure is expected: some check must have failed, and so must each one that the experiment names.
    failed = with_result(Verdict.FAIL, checks)
    if not failed:
        # A missed threshold also makes the verdict `fail`, but it is not the failure that the experiment expects.
        exit_code = ExitCode.UNKNOWN if verdict is Verdict.UNKNOWN else ExitCode.REGRESSED
        return exit_code, _Reason("A failure was expected.")
    if wrongly_passed := with_result(Verdict.PASS, expect.violates):
        return ExitCode.REGRESSED, _Reason(f"{', '.join(wrongly_passed)} should have failed, but did not.")
    if undecided := with_result(Verdict.UNKNOWN, expect.violates):
        return ExitCode.UNKNOWN, _reason_from(f"{undecided[0]} should have failed too", checks[undecided[0]])

    # The checks failed as expected. The thresholds must still be met.
    sentences = []
    also_failed = [name for name in failed if name not in expect.violates]
    if expect.violates and also_failed:
        sentences.append(f"Also failed: {', '.join(also_failed)}.")
    threshold_verdict = Verdict.worst([threshold.result for threshold in thresholds])
    if threshold_verdict is Verdict.FAIL:
        sentences.append("A threshold was not met.")
    elif threshold_verdict is Verdict.UNKNOWN:
        sentences.append("A threshold has no result.")
    return exit_code_for(threshold_verdict, expected=Verdict.PASS), _Reason(" ".join(sentences))
