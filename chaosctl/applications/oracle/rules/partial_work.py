"""Has a failed attempt left a part of its work beside that of a successful attempt?

Suppose that a request writes an order and then a payment, and its first attempt fails between the two. The client's
retry does everything again:

                                        orders    payments
    the lower ending, "sent once"       1         1
    the trial                           2         1
    the upper ending, "sent twice"      2         2

Either ending would be correct, but the trial lies between them. That is a finding, although nothing is lost or doubled.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable
from typing import NamedTuple

from chaosctl.applications.oracle.rules.endings import Ending, EndingDiff, TrialAnalysis
from chaosctl.applications.records.changes import Change
from chaosctl.applications.reference.comparison import DataComparison, by_kind, kinds_of
from chaosctl.applications.reference.projections import Delta


class Between(NamedTuple):
    """How a trial compares with the endings in which the failed attempt has done none of its work, and all of it."""

    lower: EndingDiff
    upper: EndingDiff


def endings_around(analysis: TrialAnalysis) -> Between | None:
    """Return the two endings between which a trial lies, if it has the work of one attempt and a part of another."""
    if analysis.trial.race:
        lower, upper = analysis.diff_for(Ending.ONE_FAILS), analysis.diff_for(Ending.SERIAL)
    else:
        lower, upper = analysis.diff_for(Ending.NO_FAULT), analysis.diff_for(Ending.TWICE)
    if lower is None or upper is None or all(analysis.has_failed):
        return None
    if not (lower.wrong.changes and upper.wrong.changes):
        return None  # The trial matches one of the two endings.

    comparison = analysis.comparison
    lower_rows = by_kind(comparison.comparable(lower.expected))
    actual_rows = by_kind(comparison.comparable(analysis.actual))
    upper_rows = by_kind(comparison.comparable(upper.expected))
    for kind in kinds_of(lower.wrong.changes + upper.wrong.changes):
        if not _is_between(lower_rows[kind], actual_rows[kind], upper_rows[kind], comparison):
            return None
    if _was_first_attempt_atomic(analysis):
        return None  # The retry is to blame.
    return Between(lower, upper)


def has_amount(row: Change, comparison: DataComparison) -> bool:
    return _total_amount(comparison.project(row).values()) != 0


def _was_first_attempt_atomic(analysis: TrialAnalysis) -> bool:
    """Return whether the first attempt is known to have done all of its work or none."""
    if analysis.request.is_async:
        return False  # A worker may have gone on after the reading.
    first_attempt = analysis.before_retry()
    return first_attempt is not None and any(diff.is_match for diff in first_attempt.diffs)


def _is_between(lower: list[Change], actual: list[Change], upper: list[Change], comparison: DataComparison) -> bool:
    """Return whether rows of one kind lie between two endings, by their number and by the values at each path."""
    if not len(lower) <= len(actual) <= len(upper):
        return False
    lower_values = _values_by_path(lower, comparison)
    actual_values = _values_by_path(actual, comparison)
    upper_values = _values_by_path(upper, comparison)
    for path in lower_values.keys() | upper_values.keys():
        values = lower_values[path], actual_values[path], upper_values[path]
        if not (_is_amount_between(*values) and _keeps_common_values(*values)):
            return False
    return True


def _is_amount_between(lower: Counter[object], actual: Counter[object], upper: Counter[object]) -> bool:
    """Return whether the total of a column lies between those of two endings, as -3 does between -2 and -4."""
    bounds = _total_amount(lower.elements()), _total_amount(upper.elements())
    return min(bounds) <= _total_amount(actual.elements()) <= max(bounds)


def _keeps_common_values(lower: Counter[object], actual: Counter[object], upper: Counter[object]) -> bool:
    """Return whether a column has each value that both endings have, or the second attempt's value in its place.

    Suppose that the lower ending has invoice 7, and the upper has 7 and 8. A trial may then lack 7 only if it has 8.
    """
    missing = (lower & upper) - actual
    of_second_attempt = upper.keys() - lower.keys()
    return missing.total() <= sum(actual[value] for value in of_second_attempt)


def _values_by_path(rows: list[Change], comparison: DataComparison) -> defaultdict[str, Counter[object]]:
    values: defaultdict[str, Counter[object]] = defaultdict(Counter)
    for row in rows:
        for path, value in comparison.project(row).items():
            values[path][value] += 1
    return values


def _total_amount(projected_values: Iterable[object]) -> float:
    """Return the unsigned sum of all numbers and deltas. A random ID does not count: it is projected to True."""
    total = 0.0
    for value in projected_values:
        number = value.size if isinstance(value, Delta) else value
        if isinstance(number, float):
            total += abs(number)
    return round(total, 6)
