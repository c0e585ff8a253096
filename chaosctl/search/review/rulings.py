"""Decides whether the outcome of a run meets the checks and the budget, at the real length of its fault."""

import math
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from chaosctl.analysis.metrics.recovery_point import may_have_been_idle
from chaosctl.analysis.verdict.thresholds import selection_of, threshold_of
from chaosctl.recording.files.verdict_document import ThresholdResult, Verdict
from chaosctl.search.review.document import DOWNTIME
from chaosctl.search.review.outcome import CellOutcome
from chaosctl.search.statistics import ValueRange
from chaosctl.support.units import to_ns

LOST_WRITES, RPO = "lost-writes", "rpo"


class Ruling(NamedTuple):
    """The result of one check, threshold or other condition. Unless it is a pass, it says why, and what to do."""

    result: Verdict
    why: str = ""
    advice: str = ""
    option: str = ""
    needs_whole_fault: bool = False


def worst_ruling(rulings: Iterable[Ruling]) -> Ruling:
    """Return the first of those with the worst result."""
    doubts = [each for each in rulings if each.result != Verdict.PASS]
    worst = Verdict.worst([each.result for each in doubts])
    return next((each for each in doubts if each.result == worst), Ruling(Verdict.PASS))


def rulings_of(outcome: CellOutcome) -> Iterator[Ruling]:
    for gap in outcome.gaps:
        yield Ruling(Verdict.UNKNOWN, gap.reason, gap.advice.text if gap.advice else "")
    if any(fault.end_ns - fault.start_ns < to_ns(outcome.schedule.length_s) - 1 for fault in outcome.faults[:1]):
        why = "The fault began too late to last for its whole duration."
        yield Ruling(Verdict.UNKNOWN, why, "Raise workload.rate.", "workload.rate")
    if not outcome.is_conclusive:
        why = "The system was not steady when the run ended the fault, so the run cannot stand for the whole fault."
        yield Ruling(Verdict.UNKNOWN, why, needs_whole_fault=True)
    for name, check in outcome.verdict.checks.items():
        yield Ruling(check.result, f"{name}: {check.claim}", check.advice)
    for judged in outcome.verdict.thresholds:
        yield ruling_on(judged, outcome)
    if may_pass_by_luck(outcome):
        why = "No write came just before the fault, and this design may lose such a write."
        yield Ruling(Verdict.UNKNOWN, why, "Raise workload.rate.", "workload.rate")


def may_pass_by_luck(outcome: CellOutcome) -> bool:
    """Return whether one lost write would fail the cell, and the fault may only have fallen between two writes."""
    limits = [each.max for each in outcome.verdict.thresholds if each.metric in (LOST_WRITES, RPO)]
    return not (limits and all(limits)) and not outcome.schedule.write_s and may_have_been_idle(outcome.recording)


def failed_checks(outcome: CellOutcome) -> list[str]:
    """Return the checks that fail. A limit waives some for the few writes that a run lost, but not for all of them."""
    names = [name for name, check in outcome.verdict.checks.items() if check.result == Verdict.FAIL]
    limits = [each for each in outcome.verdict.thresholds if each.metric in (LOST_WRITES, RPO) and each.max]
    if limits and all(ruling_on(each, outcome).result == Verdict.FAIL for each in limits):
        names += outcome.verdict.waived
    return names


def ruling_on(judged: ThresholdResult, outcome: CellOutcome) -> Ruling:
    """Return what the run's own result for a threshold means at the real length and rate."""
    name = judged.text or judged.metric
    value = _real_value(judged, outcome)
    minimum, maximum = threshold_of(judged).allowed
    if value and (value.low > maximum or value.high < minimum):
        return Ruling(Verdict.FAIL, f"{name} is not met.")
    if outcome.is_untouched and judged.metric == DOWNTIME:
        return Ruling(Verdict.PASS)
    is_whole = outcome.is_untouched or not outcome.schedule.saves_work
    if is_whole or judged.result == Verdict.UNKNOWN:  # A run may know of further doubts.
        return Ruling(judged.result, f"{name}: {judged.claim}", judged.advice)
    if value is None or value.low < minimum or value.high > maximum:
        return Ruling(Verdict.UNKNOWN, f"Only the whole fault can decide {name}.", needs_whole_fault=True)
    return Ruling(Verdict.PASS)


def _real_value(judged: ThresholdResult, outcome: CellOutcome) -> ValueRange | None:
    """Return the value that a threshold limits, or None if a run that saves work cannot show it."""
    if judged.phase != "all" or judged.fault or judged.type or judged.value is None:
        return None
    if judged.metric == DOWNTIME:
        return outcome.worst_downtime(selection_of(judged))
    if any((judged.side, judged.region, judged.f)):
        return None
    if judged.metric in (LOST_WRITES, RPO) and outcome.loses_all_data:
        return ValueRange(math.inf, math.inf)
    return {**outcome.waits, LOST_WRITES: outcome.lost_writes, RPO: outcome.rpo_s}.get(judged.metric)
