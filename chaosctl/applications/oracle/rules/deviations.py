"""In what way do the rows of a trial differ from those of a correct ending: too little, too much, or something else?

An invariant only finds a mismatch of whole rows. This module breaks it down into columns and counts, because their
`trend` decides whether work was lost or doubled (`harm.py`). `wording/differences.py` gives each of them a sentence.

An *ending* is a list of changes that would be correct (`endings.py`). If it lowers `stock.count` by 1, and the trial
has lowered it by 2, the deviation is `WrongValues` at the path "count", with the trend "more". Rows are compared within
their *kind*, which is their store, table and verb, such as the new rows of `orders`.

In a mismatch, the rows that only the trial has are *surplus*, and those that only the ending has are *missing*. So the
stock above is both: "-2" is surplus, and "-1" is missing. Values are compared by their *projection*, the part that is
the same in all runs without a fault. For a counter, that is its *step*: by how much it has moved (`Delta`).
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Literal, get_args

from chaosctl.applications.oracle.rules.endings import TrialAnalysis
from chaosctl.applications.records.trials import Change, Store
from chaosctl.applications.reference.comparison import (
    ABSENT,
    DataComparison,
    Mismatch,
    by_kind,
    kind_of,
    kinds_of,
    tables_of,
)
from chaosctl.applications.reference.projections import Delta, step_s
from chaosctl.applications.reference.rows import DIGEST_MARK, ENTRIES, LENGTH, without_items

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
    allowed_count: int
    """How many further such rows the trial has rightly, such as the record of an abort."""


def deviations_of(mismatch: Mismatch, expected: Sequence[Change], analysis: TrialAnalysis) -> list[Deviation]:
    """Return the deviations, the most important first. `expected` has all changes of the ending that was compared."""
    comparison = analysis.comparison
    surplus, missing, all_expected = by_kind(mismatch.surplus), by_kind(mismatch.missing), by_kind(expected)
    # The trial's total number of rows means something only if `expected` is one of the trial's own endings.
    is_about_own_work = any(expected is diff.expected for diff in analysis.diffs)
    all_actual = by_kind(comparison.comparable(analysis.actual) if is_about_own_work else [])
    tables = analysis.in_write_order(tables_of(mismatch.changes))

    ranked = []
    for kind in sorted(kinds_of(mismatch.changes)):
        store, table, _verb = kind
        rows = Mismatch(surplus[kind], missing[kind])
        # Some invariants give no ending. The missing rows are then all that we know to expect.
        expected_rows = comparison.comparable(all_expected[kind]) or rows.missing
        for deviation in _in_one_kind(rows, expected_rows, len(all_actual[kind]), comparison):
            is_doubled = analysis.trial.race == "twice" and deviation.trend == "more"
            is_only_other_value = len(rows.surplus) == len(rows.missing) and deviation.trend == "other"
            # Sort by the store first. Within a store, work that a race has doubled comes first, and a value that is
            # merely different comes last. Ties follow the order in which the request writes its tables.
            rank = get_args(Store).index(store), not is_doubled, is_only_other_value, tables.index(table)
            ranked.append((rank, deviation))
    return [deviation for _rank, deviation in sorted(ranked, key=lambda pair: pair[0])]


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


def _in_one_kind(rows: Mismatch, expected: list[Change], total: int, comparison: DataComparison) -> Sequence[Deviation]:
    """Return the deviations in rows of one kind, of which the trial has `total`, or 0 if that is not known.

    Another number of rows is normally a `WrongCount`. But for a single update, "stock.count did not change" tells more
    than "stock changed in no row", so a missing or an extra update is reported by its columns.
    """
    if len(rows.surplus) == len(rows.missing):
        return _in_cells(rows, comparison)
    expects_one_update = len(expected) == 1 and expected[0].verb == "changed"
    has_no_such_row = not rows.surplus and not total
    if expects_one_update and has_no_such_row and (paths := readable_paths(expected[0], comparison)):
        return [MissingUpdate(Mismatch([], expected), path, "less") for path in paths]
    is_one_extra_update = not expected and len(rows.surplus) == 1 and rows.surplus[0].verb == "changed"
    if is_one_extra_update and (paths := list(_moved_numbers(rows.surplus[0], comparison))):
        return [ExtraUpdate(rows, path) for path in paths]
    return [_in_count(rows, len(expected), total)]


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
    """Return by how much a number or a time has moved if it is compared by its step, and otherwise 0."""
    projected = comparison.project(change).get(path)
    if isinstance(projected, Delta):
        return projected.size
    if path.endswith(LENGTH):  # The length of an array counts work, however it is compared.
        return change.step_at(path)
    # The projection of a time that has moved is a plain number of months or seconds. We test the exact type, because
    # `isinstance` would take True for a number too.
    may_be_step_of_time = type(projected) in (int, float)
    if may_be_step_of_time and path in change.cells:
        return step_s(*change.cells[path]) or 0
    return 0


# Another number of rows.


def _moved_numbers(update: Change, comparison: DataComparison) -> Iterator[str]:
    for path in readable_paths(update, comparison):
        if all(isinstance(value, float) for value in update.cells[path]):
            yield path


def _in_count(rows: Mismatch, expected_count: int, total: int) -> WrongCount:
    actual_count = expected_count + len(rows.surplus) - len(rows.missing)
    trend: Trend = "other"
    if actual_count < expected_count:
        trend = "less"
    elif expected_count and not rows.missing:  # Extra rows are more of the work only if that work is all there.
        trend = "more"
    allowed_count = max(0, total - actual_count)
    return WrongCount(
        rows, trend=trend, actual_count=actual_count, expected_count=expected_count, allowed_count=allowed_count
    )
