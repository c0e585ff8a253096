"""Chooses the sentence that explains a verdict, among all that the checks, thresholds and gaps have to say."""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from chaosctl.analysis.findings.advice import short_timeouts_gap
from chaosctl.analysis.findings.busy_machine import describe_disturbance
from chaosctl.analysis.findings.inconclusive_reason import CoverageGap
from chaosctl.analysis.findings.overload import OVERLOADED
from chaosctl.analysis.findings.result import CheckResult, Reason, Verdict, in_report_order
from chaosctl.analysis.verdict.leftover_faults import leftover_faults
from chaosctl.experiment.model import ExpectTable
from chaosctl.recording.files.verdict_document import ThresholdResult, VerdictDocument
from chaosctl.recording.recording import Recording
from chaosctl.support.text import join_sentences, plural


class VerdictGrounds(NamedTuple):
    """All that a verdict follows from."""

    checks: dict[str, CheckResult]
    thresholds: list[ThresholdResult]
    gaps: list[CoverageGap]
    waived: Mapping[str, str] = {}
    """The checks that only an accepted loss has violated."""


class VerdictReason(NamedTuple):
    """Something that explains the verdict."""

    reason: Reason
    disturbance: str = ""
    """How a busy machine changed the result, if `reason` says so."""
    cause: str = ""
    """A short label that runs with the same reason share, such as the name of a check."""
    settings: tuple[str, ...] = ()
    """The arguments of `--set` that follow the advice."""
    prefix: str = ""
    """What precedes the reason in `text`, such as "durability: "."""

    @property
    def text(self) -> str:
        return self.prefix + self.reason.text


def explain(
    verdict: Verdict, grounds: VerdictGrounds, remark: VerdictReason | None, expect: ExpectTable, recording: Recording
) -> VerdictDocument:
    """Return a verdict with its main reason followed by the `remark`, and how a busy machine disturbed the run.

    The caller adds how it compares with what the file expects.
    """
    checks, thresholds, gaps, waived = grounds
    ordered_checks = {name: checks[name] for name in in_report_order(checks, expect.violates)}
    reasons = [_reason_from_gap(gap) for gap in gaps]
    warnings = [fault.text for fault in leftover_faults(recording)]
    if verdict is Verdict.UNKNOWN and not warnings:
        reasons = _with_overriding_reason(reasons, recording, ordered_checks)
    main = _main_reason(verdict, ordered_checks, thresholds, reasons)

    remark = remark or VerdictReason(Reason(""))
    claim, detail, advice = main.reason
    why_without_advice = ""
    settings: tuple[str, ...] = ()
    if verdict is Verdict.UNKNOWN:
        why_without_advice = main.prefix + join_sentences(claim, detail)
        settings = main.settings

    disturbance = _disturbance(recording, [*reasons, *checks.values(), *thresholds])
    return VerdictDocument(
        verdict=verdict,
        checks=checks,
        waived=dict(waived),
        thresholds=thresholds,
        why=join_sentences(*warnings, main.text, remark.text),
        claim=claim,
        detail=join_sentences(detail, remark.text),
        advice=advice,
        why_without_advice=why_without_advice,
        settings=settings,
        cause=main.cause,
        reasons=[reason.text for reason in reasons],
        disturbance=disturbance,
        why_cites_disturbance=bool(disturbance) and disturbance in (main.disturbance, remark.disturbance),
    )


def reason_from(label: str, result: CheckResult | ThresholdResult) -> VerdictReason:
    return VerdictReason(result.reason, result.disturbance, label, result.settings, prefix=f"{label}: ")


def _reason_from_gap(gap: CoverageGap) -> VerdictReason:
    return VerdictReason(gap.as_reason(), gap.disturbance, gap.cause, gap.settings)


def _with_overriding_reason(
    reasons: list[VerdictReason], recording: Recording, checks: Mapping[str, CheckResult]
) -> list[VerdictReason]:
    """Put a suspected bug, or else the advice on short timeouts, before the other reasons for an unknown verdict."""
    for name, check in checks.items():
        if check.is_suspected:
            # The check found what may be a bug, but the run could not prove it. No other reason may hide that.
            # Only an overload comes before it, as its likely cause.
            overloads = [reason for reason in reasons if reason.cause == OVERLOADED]
            others = [reason for reason in reasons if reason.cause != OVERLOADED]
            return [*overloads, reason_from(name, check), *others]
    short_timeouts = short_timeouts_gap(recording)
    # Short timeouts explain why a run tested too little. A threshold that is undecided by itself has its own reason.
    has_tested_too_little = bool(reasons) or any(check.result is Verdict.UNKNOWN for check in checks.values())
    if short_timeouts and recording.complete and has_tested_too_little:
        return [_reason_from_gap(short_timeouts), *reasons]
    return reasons


def _main_reason(
    verdict: Verdict,
    checks: Mapping[str, CheckResult],
    thresholds: Sequence[ThresholdResult],
    reasons_for_unknown: Sequence[VerdictReason],
) -> VerdictReason:
    """Return the first reason for the verdict. `checks` must be in report order."""
    check_reasons = [reason_from(name, check) for name, check in checks.items() if check.result is verdict]
    threshold_reasons = [
        reason_from(threshold.metric, threshold) for threshold in thresholds if threshold.result == verdict
    ]
    match verdict:
        case Verdict.FAIL:
            return (check_reasons + threshold_reasons)[0]
        case Verdict.UNKNOWN:
            return [*reasons_for_unknown, *check_reasons, *threshold_reasons][0]
        case _:
            parts = []
            if checks:
                parts.append(f"{len(checks)} {plural(len(checks), 'check')} passed")
            if thresholds:
                parts.append(f"{len(thresholds)} {plural(len(thresholds), 'threshold')} met")
            return VerdictReason(Reason(", ".join(parts)))


def _disturbance(recording: Recording, results: Sequence[VerdictReason | CheckResult | ThresholdResult]) -> str:
    """Return how a busy machine disturbed the run, or "" if it did not."""
    if disturbance := describe_disturbance(recording):
        return disturbance.text
    # A delay that is too brief to disturb the run may still have left one result unknown.
    return next((result.disturbance for result in results if result.disturbance), "")
