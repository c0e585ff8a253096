"""Would a trial be right if some tables or columns were only bookkeeping?

After a retry, an audit log has one more row, a counter is higher, and a row names another worker. No rule can tell that
from a second payment or a wrong price. So every kind of trial is judged again, as if `expect.ignore` had these names,
and if it is right then, the user is asked about them:

    tables     that have extra rows, and that the programs only insert into and never read
    columns    of rows that the request has created

A column is never in question if it shows unfinished work, or if the request also changes it in a shared row. A plain
race causes no retry, so there only a text is in question: a number or a time may be a lost update. If its hold has made
a call time out, the caller may retry, so that race is no plain one.

Nothing here depends on `expect.matters`. So that answer applies to the very difference that was asked about, and cannot
make another explanation take its place.
"""

import re
from collections.abc import Iterator
from typing import NamedTuple

from chaosctl.applications.oracle.rules.endings import EndingDiff, TrialAnalysis
from chaosctl.applications.oracle.rules.invariants import tests_data
from chaosctl.applications.oracle.rules.statuses import is_text
from chaosctl.applications.records.trials import Change
from chaosctl.applications.reference.behavior import is_among
from chaosctl.applications.reference.comparison import Mismatch, by_kind, kind_of, new_value, tables_of, without_rows
from chaosctl.applications.reference.rows import ENTRIES

MAX_CANDIDATES = 30
"""An expected row is compared with at most so many rows of the trial, to avoid quadratic time."""

_DERIVED_PART = re.compile(r"(\[\]|\.\*).*|\.length$")


class Column(NamedTuple):
    """A column, or within JSON a field or a whole collection."""

    table: str
    path: str

    def __str__(self) -> str:
        return f"{self.table}.{self.path}"


class OtherValues(NamedTuple):
    """The columns in question, the rows that differ in them, and the trial as it is judged without them."""

    columns: list[Column]
    rows: Mismatch
    rest: TrialAnalysis


class ExtraRows(NamedTuple):
    """The tables in question, and the ending beside which they have too many rows."""

    tables: list[str]
    diff: EndingDiff


def find_other_values(analysis: TrialAnalysis) -> OtherValues | None:
    """Return the fewest columns without which nothing in the request's own work is wrong, if there are such.

    If other tables stay wrong, the columns are returned too, so that the finding names only what is certain.
    """
    if not any(_distance(analysis)):
        return None
    of_later_run = _paired_rows(analysis.later_diff, analysis) if analysis.later_diff else Mismatch([], [])
    later_columns = _columns_of(of_later_run, analysis)
    found = []
    for diff in _judged_diffs(analysis):
        rows = _paired_rows(diff, analysis)
        if not later_columns <= _columns_of(rows, analysis):
            rows = rows.plus(of_later_run)
        columns = sorted(_columns_of(rows, analysis))
        if columns:
            rest = analysis.ignoring([str(column) for column in columns])
            still_wrong = tables_of(_wrong_rows(rest))
            is_side_issue = diff is analysis.closest and still_wrong.isdisjoint(tables_of(rows.changes))
            if _distance(rest) < _distance(analysis) and (is_side_issue or not still_wrong):
                found.append(OtherValues(columns, rows, rest))
    return min(found, key=lambda each: (_distance(each.rest), len(each.columns)), default=None)


def find_extra_log_rows(analysis: TrialAnalysis) -> ExtraRows | None:
    """Return the fewest append-only tables with extra rows without which no row is wrong, if there are such."""
    wrong_count, later_count, _doubtful_count = _distance_without_columns(analysis)
    if not (wrong_count or later_count):
        return None
    found = []
    for diff in _judged_diffs(analysis):
        for rows in (diff.wrong, diff.mismatch):
            tables = sorted(filter(analysis.is_append_only, _tables_with_more_rows(rows)))
            if tables:
                distance = _distance_without_columns(analysis.ignoring(tables))
                if distance[0] == 0 and distance[:2] < (wrong_count, later_count):
                    found.append((distance[:2], len(tables), ExtraRows(tables, diff)))
    return min(found, key=lambda each: each[:2])[2] if found else None


def find_error_path_tables(analysis: TrialAnalysis) -> list[str]:
    """Return the tables whose extra rows raise a question anyway, if ignoring them would settle that question."""
    if analysis.closest is None or analysis.closest.wrong.changes:
        return []
    for diff in analysis.diffs:
        tables = sorted(_tables_with_more_rows(diff.doubtful))
        if tables and _distance_without_columns(analysis.ignoring(tables)) < _distance(analysis):
            return tables
    return []


def _judged_diffs(analysis: TrialAnalysis) -> list[EndingDiff]:
    """Return how the trial differs from each ending, and then how a later request differed."""
    own = analysis.diffs if tests_data(analysis.trial) else []
    return [*own, analysis.later_diff] if analysis.later_diff else own


def _wrong_rows(analysis: TrialAnalysis) -> list[Change]:
    return analysis.closest.wrong.changes if tests_data(analysis.trial) and analysis.closest else []


def _distance_without_columns(analysis: TrialAnalysis) -> tuple[int, int, int]:
    other_values = find_other_values(analysis)
    return _distance(other_values.rest if other_values else analysis)


def _distance(analysis: TrialAnalysis) -> tuple[int, int, int]:
    """Return how many rows are wrong, how many differ in a later request, and how many are doubtful."""
    later = analysis.later_diff.mismatch.changes if analysis.later_diff else []
    doubtful = analysis.closest.doubtful.changes if tests_data(analysis.trial) and analysis.closest else []
    return len(_wrong_rows(analysis)), len(later), len(doubtful)


def _tables_with_more_rows(rows: Mismatch) -> Iterator[str]:
    missing = by_kind(rows.missing)
    for kind, surplus in by_kind(rows.surplus).items():
        store, table, verb = kind
        if (store, verb) == ("table", "new") and len(surplus) > len(missing[kind]):
            yield table


def _paired_rows(diff: EndingDiff, analysis: TrialAnalysis) -> Mismatch:
    """Return the request's own rows that an ending misses, each with the most similar row of the trial.

    If two rows have swapped a value, any other column explains that as well. Then the order of the inserts decides.
    """
    pairs, unpaired = Mismatch([], []), by_kind(diff.mismatch.surplus)
    not_own = [row for row in (*analysis.actual, *diff.expected) if not _is_own_row(row, analysis)]
    shared = {(row.table, path) for row in not_own for path in row.cells}
    for expected in diff.mismatch.missing:
        if not _is_own_row(expected, analysis):
            continue
        kind, candidates = kind_of(expected), []
        for row in unpaired[kind][:MAX_CANDIDATES]:
            paths = analysis.comparison.different_paths(row, expected)
            if not any((row.table, path) in shared or _is_certain(row, expected, path, analysis) for path in paths):
                candidates.append((len(paths), row))
        if not candidates:
            continue
        _count, actual = min(candidates, key=lambda each: each[0])
        unpaired[kind] = without_rows(unpaired[kind], [actual])
        pairs.surplus.append(actual)
        pairs.missing.append(expected)
    return pairs


def _is_own_row(row: Change, analysis: TrialAnalysis) -> bool:
    """Return whether the request has created a row, or has made a job of one that has its ID and moves no amount."""
    if row.store != "table" or row.verb == "new":
        return row.store == "table"
    usual_rows = [each for statuses in analysis.statuses.values() for each in by_kind(statuses.done_rows)[kind_of(row)]]
    has_amount = any(each.step_at(path) not in (0, 1) for each in usual_rows for path in each.cells)
    return row.has_own_id and is_among(row.table, analysis.scope.queues) and bool(usual_rows) and not has_amount


def _is_certain(row: Change, expected: Change, path: str, analysis: TrialAnalysis) -> bool:
    """Return whether another value at this path is wrong whatever the column means."""
    values = new_value(row, path), new_value(expected, path)
    are_texts = all(value in (None, "") or is_text(value) for value in values)
    return not (analysis.may_cause_retry or are_texts) or _is_state(row, expected, path, analysis)


def _is_state(row: Change, expected: Change, path: str, analysis: TrialAnalysis) -> bool:
    """Return whether a value may say that the work of its row is unfinished, or was given up."""
    value = new_value(row, path)
    if not analysis.statuses:  # No run was read at each commit. Then only what goes beyond the usual end is no state.
        return not (path not in expected.cells or row.step_at(path) > expected.step_at(path) >= 0)
    for statuses in analysis.statuses.values():
        passed = statuses.usually_passed(row, path)
        status_paths = statuses.usual_status_paths(row)
        if (is_text(value) and value in passed) or (path in status_paths and path in statuses.unfinished_paths(row)):
            return True
        # Beside a status that says done, a column may name who wrote last, or count what recovery did not count.
        is_done = any(each in status_paths for each in statuses.done_paths(row) if each != path)
        if (value in passed or path in status_paths) and not is_done:
            return True
    return False


def _columns_of(pairs: Mismatch, analysis: TrialAnalysis) -> set[Column]:
    """Return where the pairs differ, as `expect.ignore` names it."""
    columns: set[Column] = set()
    for actual, expected in zip(*pairs, strict=True):
        paths = analysis.comparison.different_paths(actual, expected)
        columns.update(Column(actual.table, _DERIVED_PART.sub("", path)) for path in paths)
    for checksum in [each for each in columns if each.path.endswith(ENTRIES)]:
        columns.remove(checksum)
        whole = Column(checksum.table, checksum.path.removesuffix(ENTRIES))
        if not any(_is_inside(each, whole) for each in columns):
            columns.add(whole)
    return {each for each in columns if not any(_is_inside(each, other) for other in columns)}


def _is_inside(column: Column, other: Column) -> bool:
    return column.table == other.table and column.path.startswith(f"{other.path}.")
