"""Where do rows differ, in the words of `matters`, `ignore` and `accept`?

orders            There are too many or too few rows, calls or keys.
users.balance     A column has another value, or its update is missing or extra.
jobs.meta.tries   The same for a field within JSON.
"""

from collections.abc import Iterable, Iterator

from chaosctl.applications.records.trials import Change
from chaosctl.applications.reference.comparison import DataComparison, Mismatch, by_kind, kinds_of
from chaosctl.applications.reference.rows import CALL_LABEL, ENTRIES, LENGTH, without_items

MAX_CANDIDATES = 30
"""An expected row is compared with at most so many rows of the trial, to avoid quadratic time."""


def differing_names(mismatch: Mismatch, comparison: DataComparison) -> list[str]:
    """Return the tables whose number of rows differs, and the columns whose values do, sorted."""
    return sorted({name for _rows, names in _differences(mismatch, comparison) for name in names})


def rows_that_differ_in(names: list[str], mismatch: Mismatch, comparison: DataComparison) -> Mismatch:
    """Return the part of a mismatch that shows these names."""
    other_rows: list[Change] = []
    for rows, differing in _differences(mismatch, comparison):
        if not any(is_inside(name, names) for name in differing):
            other_rows += rows
    return mismatch.without(other_rows)


def name_of(row: Change, path: str) -> str:
    """Return the name of a cell. The label of a call and the value of a Redis key stand for the whole."""
    path = path.removesuffix(ENTRIES).removesuffix(LENGTH).replace("[]", "")
    is_redis_value = row.store == "redis" and path == "value"
    if path == CALL_LABEL or is_redis_value:
        return row.table
    return f"{row.table}.{path}"


def is_inside(name: str, others: Iterable[str]) -> bool:
    """Return whether a name is one of the others, or a column or field of one."""
    return any(name == other or name.startswith(f"{other}.") for other in others)


def outermost(names: Iterable[str]) -> list[str]:
    """Return the names that are no part of another, sorted."""
    unique = set(names)
    return sorted(name for name in unique if not is_inside(name, unique - {name}))


def _differences(mismatch: Mismatch, comparison: DataComparison) -> Iterator[tuple[list[Change], list[str]]]:
    """Yield each row, together with the most similar one of the other side if one is left, and what differs."""
    surplus, missing = by_kind(mismatch.surplus), by_kind(mismatch.missing)
    for kind in kinds_of(mismatch.changes):
        fewer, more = sorted((missing[kind], surplus[kind]), key=len)
        for row in fewer:
            paths_by_candidate = [comparison.different_paths(row, other) for other in more[:MAX_CANDIDATES]]
            fewest_paths = min(paths_by_candidate, key=len)
            most_similar = more.pop(paths_by_candidate.index(fewest_paths))
            yield [row, most_similar], _names_of(row, fewest_paths)
        for row in more:
            if row.verb == "changed":
                updated_paths = list(comparison.project(row) or row.cells)
                yield [row], _names_of(row, updated_paths)
            else:
                yield [row], [row.table]


def _names_of(row: Change, paths: list[str]) -> list[str]:
    """Return the names of these cells, or without any the table. A checksum counts only if nothing else differs."""
    if not paths:
        return [row.table]
    without_checksums = [path for path in without_items(paths) if not path.endswith(ENTRIES)]
    return [name_of(row, path) for path in without_checksums or paths]
