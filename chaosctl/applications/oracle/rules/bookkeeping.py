"""Would a trial be right if some columns or tables were only bookkeeping?

After a retry, a counter is higher, `last_error` has a text, and a row names another worker. No rule can tell that from
a wrong price. So the trial is judged a second time, as if `expect.ignore` had these names:

    the trial is right without                      result
    columns of rows that the request has created    a question, after a fault or a long hold
    tables with extra rows, such as an audit log    still a finding, which prints the line that ignores them

A column is never in question if it shows unfinished work, or if the request also changes it in a shared row.
A plain race causes no retry, so its differences fail. If its hold has made a call time out, the caller may retry,
so that race counts as a long hold.
"""

import re
from collections.abc import Iterator
from typing import NamedTuple

from chaosctl.applications.oracle.rules.endings import EndingDiff, TrialAnalysis
from chaosctl.applications.oracle.rules.statuses import is_text
from chaosctl.applications.records.trials import Change
from chaosctl.applications.reference.behavior import is_among
from chaosctl.applications.reference.comparison import Mismatch, by_kind, kind_of, new_value, tables_of, without_rows
from chaosctl.applications.reference.rows import ENTRIES

MAX_CANDIDATES = 30
"""An expected row is compared with at most so many rows of the trial, to avoid quadratic time."""

_DERIVED_PART = re.compile(r"(\[\]|\.\*).*|\.length$")


class OtherValues(NamedTuple):
    """The columns in question, the rows that differ in them, and the trial as it is judged without them."""

    columns: list[str]
    rows: Mismatch
    rest: TrialAnalysis


def find_other_values(analysis: TrialAnalysis) -> OtherValues | None:
    """Return the fewest columns without which nothing in the request's own work is wrong, if there are such.

    If other tables stay wrong, the columns are returned too, so that the finding names only what is certain.
    """
    trial = analysis.trial
    may_cause_retry = trial.has_broken_something or trial.until or trial.hold.timed_out_call
    if not (may_cause_retry and any(_distance(analysis))):
        return None
    of_later_run = _paired_rows(analysis.later_diff, analysis) if analysis.later_diff else Mismatch([], [])
    later_columns = _columns_of(of_later_run, analysis)
    found = []
    for diff in analysis.diffs:
        rows = _paired_rows(diff, analysis)
        if not later_columns <= _columns_of(rows, analysis):
            rows = rows.plus(of_later_run)
        columns = sorted(_columns_of(rows, analysis))
        if columns:
            rest = analysis.ignoring(columns)
            still_wrong = tables_of(rest.diffs[0].wrong.changes)
            is_side_issue = diff is analysis.closest and still_wrong.isdisjoint(tables_of(rows.changes))
            if _distance(rest) < _distance(analysis) and (is_side_issue or not still_wrong):
                found.append(OtherValues(columns, rows, rest))
    return min(found, key=lambda each: (_distance(each.rest), len(each.columns)), default=None)


def find_extra_tables(analysis: TrialAnalysis) -> tuple[list[str], list[str]]:
    """Return the fewest tables with extra rows without which a trial is not wrong, and the columns then in question."""
    choices = [sorted(_tables_with_more_rows(rows)) for diff in analysis.diffs for rows in (diff.wrong, diff.mismatch)]
    for tables in sorted(filter(None, choices), key=len):
        rest = analysis.ignoring(tables)
        other_values = find_other_values(rest)
        wrong_count, *_ = distance = _distance(other_values.rest if other_values else rest)
        if not wrong_count and distance < _distance(analysis):
            return tables, other_values.columns if other_values else []
    return [], []


def _distance(analysis: TrialAnalysis) -> tuple[int, int, int]:
    """Return how many rows are wrong, how many differ in a later request, and how many are doubtful."""
    closest, later = analysis.closest, analysis.later_diff
    if closest is None:
        return 0, 0, 0
    return len(closest.wrong.changes), len(later.mismatch.changes) if later else 0, len(closest.doubtful.changes)


def _tables_with_more_rows(rows: Mismatch) -> Iterator[str]:
    missing = by_kind(rows.missing)
    for kind, surplus in by_kind(rows.surplus).items():
        store, table, verb = kind
        if (store, verb) == ("table", "new") and len(surplus) > len(missing[kind]):
            yield table


def _paired_rows(diff: EndingDiff, analysis: TrialAnalysis) -> Mismatch:
    """Return the request's own rows that an ending misses, each with the most similar row of the trial."""
    pairs, unpaired = Mismatch([], []), by_kind(diff.mismatch.surplus)
    not_own = [row for row in (*analysis.actual, *diff.expected) if not _is_own_row(row, analysis)]
    shared = {(row.table, path) for row in not_own for path in row.cells}
    for expected in diff.mismatch.missing:
        if not _is_own_row(expected, analysis):
            continue
        kind, candidates = kind_of(expected), []
        for row in unpaired[kind][:MAX_CANDIDATES]:
            paths = analysis.comparison.different_paths(row, expected)
            if not any((row.table, path) in shared or _is_state(row, expected, path, analysis) for path in paths):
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


def _columns_of(pairs: Mismatch, analysis: TrialAnalysis) -> set[str]:
    """Return where the pairs differ, as `expect.ignore` names it. In JSON, that is a field or a whole collection."""
    names: set[str] = set()
    for actual, expected in zip(*pairs, strict=True):
        paths = analysis.comparison.different_paths(actual, expected)
        names.update(f"{actual.table}.{_DERIVED_PART.sub('', path)}" for path in paths)
    for checksum in [name for name in names if name.endswith(ENTRIES)]:
        names.remove(checksum)
        column = checksum.removesuffix(ENTRIES)
        if not any(name.startswith(f"{column}.") for name in names):
            names.add(column)
    return {name for name in names if not any(name.startswith(f"{other}.") for other in names)}
