"""Sums the cells of a review into rows and years."""

import math
from collections.abc import Iterable, Sequence

from chaosctl.experiment.model import Threshold
from chaosctl.experiment.review import YearlyFault
from chaosctl.experiment.review_keys import YEAR_S
from chaosctl.search.review.document import DOWNTIME, CellVerdict, DesignThreshold, Estimate, ReviewCell, Year
from chaosctl.support.units import S_PER_MINUTE

VERDICTS_FROM_BEST: tuple[CellVerdict, ...] = ("pass", "unknown", "fail")

CONVERGENCE = "convergence-time"

_NOTHING: Estimate = {"low": 0, "high": 0}


def severity(cell: ReviewCell) -> tuple[float, ...]:
    """Return a key by which the worst of a cell's seeds sorts last. An unknown cost is worse than any known one."""
    costs = [cell["lost_writes"], cell["bad_minutes"], *(harm["seconds"] for harm in cell["harms"][:1])]
    is_uncertain = any(cost is None or cost["high"] is None for cost in costs)
    lows = [cost["low"] if cost else 0 for cost in costs]
    is_for_good = bool(cell["loses_all_data"] or cell["permanent_damage"])
    return VERDICTS_FROM_BEST.index(cell["verdict"]), is_for_good, len(cell["failed_checks"]), is_uncertain, *lows


def year_of(
    faults: Sequence[YearlyFault], seeds_by_fault: Sequence[Sequence[ReviewCell]], budget: Sequence[Threshold]
) -> Year:
    """Return a design's year, judged by the thresholds "per year". `seeds_by_fault` has the cell of every seed."""
    weighted: list[tuple[float, ReviewCell]] = []
    names: dict[str, None] = {}
    for fault, cells in zip(faults, seeds_by_fault, strict=True):
        for cell in cells:
            weighted.append((fault.per_year / len(cells), cell))
            names |= dict.fromkeys(harm["name"] for harm in cell["harms"])
    availability = _availability(faults, seeds_by_fault)
    undecided = [cell["fault"] for _, cell in weighted if cell["verdict"] == "unknown"]
    return {
        "bad_minutes": _sum((weight, cell["bad_minutes"]) for weight, cell in weighted),
        "lost_writes": _sum((weight, cell["lost_writes"]) for weight, cell in weighted),
        "rpo_s": _rpo_s(weighted),
        "harms_s": {name: _sum((weight, _seconds_of(name, cell)) for weight, cell in weighted) for name in names},
        "availability": availability,
        "thresholds": [_judge(threshold, availability, undecided) for threshold in budget],
    }


def is_harmless(cell: ReviewCell) -> bool:
    """Return whether a cell passes without an outage, a failed request or a lost write, and no harm grows."""
    if cell["verdict"] != "pass" or cell["bad_minutes"] != _NOTHING or cell["lost_writes"] != _NOTHING:
        return False
    for harm in cell["harms"]:
        seconds = harm["seconds"]
        if harm["grows"] or seconds is None or seconds["high"] is None:
            return False
        if harm["name"] == DOWNTIME and seconds["low"]:
            return False
    return True


def _rpo_s(weighted: Sequence[tuple[float, ReviewCell]]) -> Estimate | None:
    losses = [(weight, cell) for weight, cell in weighted if cell["lost_writes"] != _NOTHING]
    if any(cell["lost_writes"] and not cell["rpo_s"] for _, cell in losses):
        return None
    return _sum((weight, cell["rpo_s"]) for weight, cell in losses)


def _availability(faults: Sequence[YearlyFault], seeds_by_fault: Sequence[Sequence[ReviewCell]]) -> Estimate:
    """Return bounds that hold for every seed, because the mean of a few seeds proves no limit."""
    year_minutes = YEAR_S / S_PER_MINUTE
    least = most = 0.0
    for fault, cells in zip(faults, seeds_by_fault, strict=True):
        by_seed = [cell["bad_minutes"] or Estimate(low=0, high=None) for cell in cells]
        least += fault.per_year * min(each["low"] for each in by_seed)
        most += max(year_minutes if each["high"] is None else fault.per_year * each["high"] for each in by_seed)
    return {"low": max(0, 1 - most / year_minutes), "high": max(0, 1 - least / year_minutes)}


def _judge(threshold: Threshold, availability: Estimate, undecided: Sequence[str]) -> DesignThreshold:
    """An undecided fault can only add bad minutes, so it prevents a pass, but no failure."""
    low, high = availability["low"], availability["high"] or 0
    minimum, maximum = threshold.allowed
    result: CellVerdict
    if high < minimum or low > maximum:
        result, why = "fail", f"{threshold.text} is not met."
    elif undecided:
        result, why = "unknown", f"{threshold.text} depends on {undecided[0]}, which is unknown."
    elif low < minimum or high > maximum:
        advice = "Narrow them with --full-length. That does not help if they come from differences between seeds."
        result, why = "unknown", f"The limit of {threshold.text} lies within the bounds of the year. {advice}"
    else:
        result, why = "pass", ""
    return {"text": threshold.text, "metric": threshold.metric, "result": result, "why": why}


def _seconds_of(name: str, cell: ReviewCell) -> Estimate | None:
    is_endless = name == CONVERGENCE and cell["permanent_damage"]
    if is_endless or not cell["harms"]:  # Without harms, it was not simulated.
        return None
    return next((harm["seconds"] for harm in cell["harms"] if harm["name"] == name), _NOTHING)


def _sum(terms: Iterable[tuple[float, Estimate | None]]) -> Estimate:
    """Return the weighted sum. An unknown term counts as at least 0."""
    low = high = 0.0
    for weight, estimate in terms:
        low += weight * estimate["low"] if estimate else 0
        high += math.inf if estimate is None or estimate["high"] is None else weight * estimate["high"]
    return {"low": low, "high": None if math.isinf(high) else high}
