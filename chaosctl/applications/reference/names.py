"""Names the places in which the rows of a trial differ from those of a reference run.

The user writes the same names in `expect.matters`, `expect.ignore` and `expect.accept`. They have three forms:

    orders            There are too many or too few rows, calls or keys.
    users.balance     A column has another value, or its update is missing or extra.
    jobs.meta.tries   The same for a field within JSON.

A *trial* has sent a request with a fault, and a *reference run* without. Their `Mismatch` has the *surplus* rows, which
only the trial has, and the *missing* rows, which only the reference run has. Two rows have the same *kind* if they are
in one table, and both are new, changed or gone. A *cell* is the value at a *path*: a column or a JSON field.
"""

from collections.abc import Iterable, Iterator

from chaosctl.applications.records.changes import CALL_LABEL, Change
from chaosctl.applications.reference.cells import LENGTH
from chaosctl.applications.reference.comparison import DataComparison, Mismatch, by_kind, kinds_of
from chaosctl.applications.reference.differences import ENTRIES, without_items

MAX_CANDIDATES = 30
"""How many rows are tried in the search for the most similar row. The limit avoids quadratic time."""


def differing_names(mismatch: Mismatch, comparison: DataComparison) -> list[str]:
    """Return the tables whose number of rows differs, and the columns whose values do, sorted."""
    return sorted({name for _rows, names in _differences(mismatch, comparison) for name in names})


def rows_that_differ_in(names: list[str], mismatch: Mismatch, comparison: DataComparison) -> Mismatch:
    """Return the mismatch with only the rows that differ in one of these tables, columns or fields."""
    other_rows: list[Change] = []
    for rows, differing in _differences(mismatch, comparison):
        if not any(is_inside(name, names) for name in differing):
            other_rows += rows
    return mismatch.without(other_rows)


def name_of(row: Change, path: str) -> str:
    """Return the name of the cell at a path, such as "users.balance".

    The label of a call and the value of a Redis key have no name of their own, so they get that of the stub or key.
    """
    # "tags.(entries)", "tags.length" and "tags[]" are the checksums, the length and the items of the array "tags".
    path = path.removesuffix(ENTRIES).removesuffix(LENGTH).replace("[]", "")
    is_redis_value = row.store == "redis" and path == "value"
    if path == CALL_LABEL or is_redis_value:
        return row.table
    return f"{row.table}.{path}"


def is_inside(name: str, others: Iterable[str]) -> bool:
    """Return whether a name is in `others` or lies inside a name there, as "users.balance" lies inside "users"."""
    return any(name == other or name.startswith(f"{other}.") for other in others)


def outermost(names: Iterable[str]) -> list[str]:
    """Return the names that are no part of another, sorted."""
    unique = set(names)
    return sorted(name for name in unique if not is_inside(name, unique - {name}))


def _differences(mismatch: Mismatch, comparison: DataComparison) -> Iterator[tuple[list[Change], list[str]]]:
    """Yield each difference of a mismatch, as the rows that show it and the names in which they differ.

    A wrong value appears in a mismatch twice: as a surplus row, and as a missing row of the same kind. So we pair each
    row with the most similar row of the other side, and name the cells in which the two differ. A row without a partner
    is yielded alone, with its columns if it is an update, and otherwise with its table.
    """
    surplus, missing = by_kind(mismatch.surplus), by_kind(mismatch.missing)
    for kind in kinds_of(mismatch.changes):
        fewer, more = sorted((missing[kind], surplus[kind]), key=len)
        for row in fewer:
            paths_by_candidate = [comparison.different_paths(row, other) for other in more[:MAX_CANDIDATES]]
            fewest_paths = min(paths_by_candidate, key=len)
            most_similar = more.pop(paths_by_candidate.index(fewest_paths))
            yield [row, most_similar], _names_of(row, fewest_paths)
        for row in more:  # The loop above has removed all rows that have a partner.
            if row.verb == "changed":
                # Name the cells that are compared, or all cells if none is.
                updated_paths = list(comparison.project(row) or row.cells)
                yield [row], _names_of(row, updated_paths)
            else:
                yield [row], [row.table]


def _names_of(row: Change, paths: list[str]) -> list[str]:
    """Return the names of the cells at these paths, or the name of the table if there are no paths.

    The "(entries)" cell has checksums over a whole column, so it is named only if no more precise path differs.
    """
    if not paths:
        return [row.table]
    without_checksums = [path for path in without_items(paths) if not path.endswith(ENTRIES)]
    return [name_of(row, path) for path in without_checksums or paths]
