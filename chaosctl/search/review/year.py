"""Sums the cells of a review into rows and years."""

from collections.abc import Iterable, Sequence

from chaosctl.experiment.review import YearlyFault
from chaosctl.search.review.document import DOWNTIME, LOSS_TIME, CellVerdict, Estimate, ReviewCell, Year

YEAR_S = 365.25 * 24 * 3600

VERDICTS_FROM_BEST: tuple[CellVerdict, ...] = ("pass", "unknown", "fail")

_NOTHING: Estimate = {"low": 0, "high": 0}


def severity(cell: ReviewCell) -> tuple[float, ...]:
    """Return a key by which the worst of a cell's seeds sorts last. An unknown cost is worse than any known one."""
    costs = [cell["lost_writes"], cell["bad_minutes"], *(harm["seconds"] for harm in cell["harms"][:1])]
    is_uncertain = any(cost is None or cost["high"] is None for cost in costs)
    lows = [cost["low"] if cost else 0 for cost in costs]
    return VERDICTS_FROM_BEST.index(cell["verdict"]), len(cell["failed_checks"]), is_uncertain, *lows


def year_of(faults: Sequence[YearlyFault], seeds_by_fault: Sequence[Sequence[ReviewCell]]) -> Year:
    """Return the mean year of a design. `seeds_by_fault` has, for each fault, the cell of every seed."""
    weighted: list[tuple[float, ReviewCell]] = []
    names: dict[str, None] = {}
    for fault, cells in zip(faults, seeds_by_fault, strict=True):
        for cell in cells:
            weighted.append((fault.per_year / len(cells), cell))
            names |= dict.fromkeys(harm["name"] for harm in cell["harms"])
    return {
        "bad_minutes": _sum((weight, cell["bad_minutes"]) for weight, cell in weighted),
        "lost_writes": _sum((weight, cell["lost_writes"]) for weight, cell in weighted),
        "harms_s": {name: _sum((weight, _seconds_of(name, cell)) for weight, cell in weighted) for name in names},
        "availability": {"low": 0, "high": 1},
        "thresholds": [],
    }


def two_faults_s(faults: Sequence[YearlyFault]) -> float:
    """Return for how long two faults overlap in a year, if they come independently.

    On average, p = (faulty time) / (a year) faults are active. While p is small, two are for p² / 2 of the time.
    """
    faulty_s = sum(fault.per_year * fault.duration_s for fault in faults)
    return faulty_s**2 / (2 * YEAR_S)


def is_harmless(cell: ReviewCell) -> bool:
    """Return whether a cell passes without an outage, a failed request or a lost write, and no harm grows."""
    if cell["verdict"] != "pass" or cell["bad_minutes"] != _NOTHING or cell["lost_writes"] != _NOTHING:
        return False
    for harm in cell["harms"]:
        was_seen = harm["seconds"] is None or harm["seconds"]["low"] > 0
        if harm["grows"] or (was_seen and harm["name"] in (DOWNTIME, LOSS_TIME)):
            return False
    return True


def _seconds_of(name: str, cell: ReviewCell) -> Estimate | None:
    if not cell["harms"]:  # It was not simulated.
        return None
    return next((harm["seconds"] for harm in cell["harms"] if harm["name"] == name), _NOTHING)


def _sum(terms: Iterable[tuple[float, Estimate | None]]) -> Estimate:
    """Return the weighted sum. An unknown term counts as at least 0."""
    low = high = 0.0
    has_upper_bound = True
    for weight, estimate in terms:
        if estimate is not None:
            low += weight * estimate["low"]
        if estimate is None or estimate["high"] is None:
            has_upper_bound = False
        else:
            high += weight * estimate["high"]
    return {"low": low, "high": high if has_upper_bound else None}
