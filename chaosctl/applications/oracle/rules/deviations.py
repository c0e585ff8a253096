"""In what way do the rows of a trial differ from those of a correct ending: too little, too much, or something else?

An invariant only finds a mismatch of whole rows. This module breaks it down into columns and counts, because their
`trend` decides whether work was lost or doubled (`harm.py`). `wording/differences.py` gives each of them a sentence.

Suppose that a request should add an order and lower the stock by 1, and a trial has only lowered the stock by 2:

    kind of rows              surplus    missing      deviation                 trend
    changed rows of stock     count -2   count -1     WrongValues at "count"    more
    new rows of orders                   the order    WrongCount                less
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Literal, get_args

from chaosctl.applications.oracle.rules.endings import EndingDiff, TrialAnalysis
from chaosctl.applications.records.changes import Change, Store
from chaosctl.applications.reference.cells import LENGTH
from chaosctl.applications.reference.comparison import ABSENT, DataComparison, Mismatch, by_kind, kind_of, kinds_of
from chaosctl.applications.reference.differences import ENTRIES, without_items
from chaosctl.applications.reference.projections import Delta
from chaosctl.applications.reference.redaction import DIGEST_MARK
from chaosctl.applications.reference.times import step_s

Trend = Literal["less", "more", "other"]
"""Whether a trial has less of the expected work, more of it, or something else."""


@dataclass(frozen=True, eq=False)
class Deviation:
    """One way in which rows of one kind differ. There is a subclass for each way."""

    rows: Mismatch
    path: str = ""
    """The column or JSON path, unless this is about whole rows."""
    trend: Trend = "other"

    @property
    def table(self) -> str:
        return self.rows.changes[0].table

    @property
    def column(self) -> str:
        """The name of the `path`, such as `stock.count`."""
        return f"{self.table}.{self.path}"


class WrongValues(Deviation):
    """The trial has as many rows as expected, but with other values at `path`."""


class SwappedValues(Deviation):
    """Each column has its usual values, but in the wrong rows."""


class MissingUpdate(Deviation):
    """The one expected update has not happened, so `path` has its old value."""


class ExtraUpdate(Deviation):
    """The number at `path` has moved in a row that should not change at all."""


@dataclass(frozen=True, eq=False, kw_only=True)
class WrongCount(Deviation):
    """The trial has more or fewer rows than expected."""

    actual_count: int
    expected_count: int
    excused_count: int
    """How many rows `actual_count` leaves out because the trial has them rightly, such as a cancelled order."""


def deviations_from(diff: EndingDiff, analysis: TrialAnalysis) -> list[Deviation]:
    """Return how a trial deviates from one of its endings, the most important deviation first."""
    return deviations_of(diff.wrong, analysis, actual=analysis.actual, expected=diff.expected)


def deviations_of(
    mismatch: Mismatch, analysis: TrialAnalysis, *, actual: Sequence[Change], expected: Sequence[Change]
) -> list[Deviation]:
    """Return the deviations in a mismatch, the most important first.

    `actual` and `expected` are all changes of the two sides, including those that match. Either may be left empty, and
    the rows of that side are then counted from the mismatch.
    """
    comparison = analysis.comparison
    surplus, missing = by_kind(mismatch.surplus), by_kind(mismatch.missing)
    all_actual, all_expected = by_kind(comparison.comparable(actual)), by_kind(expected)
    deviations: list[Deviation] = []
    for kind in sorted(kinds_of(mismatch.changes)):
        rows = Mismatch(surplus[kind], missing[kind])
        expected_rows = comparison.comparable(all_expected[kind]) or rows.missing
        deviations += _in_one_kind(rows, all_actual[kind], expected_rows, comparison)
    return _by_importance(deviations, analysis)


def wrong_values_at(path: str, rows: Mismatch, comparison: DataComparison) -> WrongValues:
    """Return the deviation at one path of rows of one kind."""
    return WrongValues(rows, path, _trend_at(path, rows, comparison))


def readable_paths(change: Change, comparison: DataComparison) -> list[str]:
    """Return the paths whose values mean something to a reader, unlike random IDs, digests and checksums."""
    kind = kind_of(change)
    paths = []
    for path, (_old, new) in change.cells.items():
        is_random = (kind, path) in comparison.projections and not comparison.is_exact(kind, path)
        is_hashed = DIGEST_MARK in str(new) or path.endswith(ENTRIES)
        if not (is_random or is_hashed):
            paths.append(path)
    return paths


def projected_at(path: str, rows: list[Change], comparison: DataComparison) -> list[object]:
    """Return what is compared at a path of each row, such as its value or its step."""
    return [comparison.project(row).get(path, ABSENT) for row in rows]


def _by_importance(deviations: list[Deviation], analysis: TrialAnalysis) -> list[Deviation]:
    """Return the deviations by store, with what a race has doubled first, and a merely different value last."""
    in_write_order = analysis.in_write_order(deviation.table for deviation in deviations)

    def rank(deviation: Deviation) -> tuple[int, ...]:
        store = deviation.rows.changes[0].store
        is_doubled = analysis.trial.race == "twice" and deviation.trend == "more"
        is_only_other_value = isinstance(deviation, WrongValues | SwappedValues) and deviation.trend == "other"
        return get_args(Store).index(store), not is_doubled, is_only_other_value, in_write_order.index(deviation.table)

    return sorted(deviations, key=rank)


def _in_one_kind(
    rows: Mismatch, actual: list[Change], expected: list[Change], comparison: DataComparison
) -> Sequence[Deviation]:
    """Return the deviations in rows of one kind.

    Another number of rows is normally a `WrongCount`. But for a single update, "stock.count did not change" tells more
    than "stock changed in no row", so a missing or an extra update is reported by its columns.
    """
    if len(rows.surplus) == len(rows.missing):
        return _in_cells(rows, comparison)
    expects_one_update = len(expected) == 1 and expected[0].verb == "changed"
    has_no_such_row = not rows.surplus and not actual
    if expects_one_update and has_no_such_row and (paths := readable_paths(expected[0], comparison)):
        return [MissingUpdate(Mismatch([], expected), path, "less") for path in paths]
    is_one_extra_update = not expected and len(rows.surplus) == 1 and rows.surplus[0].verb == "changed"
    if is_one_extra_update and (paths := list(_moved_numbers(rows.surplus[0], comparison))):
        return [ExtraUpdate(rows, path) for path in paths]
    return [_in_count(rows, actual, expected)]


# The same number of rows, with other values.


def _in_cells(rows: Mismatch, comparison: DataComparison) -> Sequence[Deviation]:
    paths = []
    for path in sorted({path for change in rows.changes for path in comparison.project(change)}):
        actual = projected_at(path, rows.surplus, comparison)
        expected = projected_at(path, rows.missing, comparison)
        if Counter(actual) != Counter(expected):
            paths.append(path)
    if not paths:
        return [SwappedValues(rows)]
    # If an array's length differs, its items do too, so they are left out. The checksum of a whole column, ENTRIES, is
    # named only if nothing more precise differs.
    without_checksums = [path for path in without_items(paths) if not path.endswith(ENTRIES)]
    return [wrong_values_at(path, rows, comparison) for path in without_checksums or paths]


def _trend_at(path: str, rows: Mismatch, comparison: DataComparison) -> Trend:
    """Return "less" or "more" if a number or a time with a fixed step has moved too little or too far in all rows."""
    actual_steps = sorted(_fixed_step(row, path, comparison) for row in rows.surplus)
    expected_steps = sorted(_fixed_step(row, path, comparison) for row in rows.missing)
    trends: set[Trend] = set()
    for actual, expected in zip(actual_steps, expected_steps, strict=False):
        if actual == expected:
            continue
        if expected == 0 or actual / expected < 0:  # It should not have moved, or has moved the other way.
            return "other"
        trends.add("less" if abs(actual) < abs(expected) else "more")
    return trends.pop() if len(trends) == 1 else "other"


def _fixed_step(change: Change, path: str, comparison: DataComparison) -> float:
    """Return by how much a number or a time has moved if it is compared by that step, and otherwise 0.

    `project` gives a value as it is compared: a `Delta` for a counter, and plain months or seconds for a moved time.
    """
    projected = comparison.project(change).get(path)
    if isinstance(projected, Delta):
        return projected.size
    if path.endswith(LENGTH):  # The length of an array counts work, however it is compared.
        return change.delta_at(path)
    may_be_step_of_time = type(projected) in (int, float)  # `isinstance` would accept True too.
    if may_be_step_of_time and path in change.cells:
        return step_s(*change.cells[path]) or 0
    return 0


# Another number of rows.


def _moved_numbers(update: Change, comparison: DataComparison) -> Iterator[str]:
    for path in readable_paths(update, comparison):
        if all(isinstance(value, float) for value in update.cells[path]):
            yield path


def _in_count(rows: Mismatch, actual: list[Change], expected: list[Change]) -> WrongCount:
    expected_count = len(expected)
    actual_count = expected_count + len(rows.surplus) - len(rows.missing)
    trend: Trend = "other"
    if actual_count < expected_count:
        trend = "less"
    elif expected_count and not rows.missing:  # Extra rows are more of the work only if that work is all there.
        trend = "more"
    excused_count = max(0, len(actual) - actual_count)
    return WrongCount(
        rows, trend=trend, actual_count=actual_count, expected_count=expected_count, excused_count=excused_count
    )
