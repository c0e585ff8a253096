"""Which texts and numbers have some changes written to each column? Statuses are inferred from these values.

If an order is inserted as "trying" and then updated to "paid", the column ("orders", "status") has the *intermediate*
value "trying", and the *final* value "paid".
"""

from collections.abc import Iterable, Iterator

from chaosctl.applications.records.changes import ROW_REFERENCE, Cell, Change
from chaosctl.applications.reference.cells import is_collection
from chaosctl.applications.reference.differences import ENTRIES

Column = tuple[str, str]
"""A table, and the path of a column or a JSON field in it."""


class ValuesByColumn(dict[Column, set[Cell]]):
    """Values by their column, with None for NULL. Any other column reads as empty, and reading it does not add it."""

    def __missing__(self, _column: Column) -> set[Cell]:
        return set()


def final_values_of(rows: Iterable[Change]) -> ValuesByColumn:
    values = ValuesByColumn()
    for row in rows:
        for path, value in values_in(row):
            values.setdefault((row.table, path), set()).add(value)
    return values


def intermediate_values_of(rows: Iterable[Change]) -> ValuesByColumn:
    values = ValuesByColumn()
    for row in rows:
        for path, intermediate in row.passed.items():
            values.setdefault((row.table, path), set()).update(intermediate)
    return values


def values_in(row: Change) -> Iterator[tuple[str, Cell]]:
    """Yield the new texts and numbers of a row with their paths, except those that stand for a whole collection."""
    for path, (_old, new) in row.cells.items():
        if is_collection(path) or path.endswith((ENTRIES, ".length")):
            continue
        if isinstance(new, float) or is_text(new):
            yield path, new


def is_text(value: Cell) -> bool:
    """Return whether a value is a text that could be a status, so neither empty nor a foreign key."""
    return isinstance(value, str) and bool(value) and not ROW_REFERENCE.fullmatch(value)


def has_text(values: Iterable[Cell]) -> bool:
    return any(is_text(value) for value in values)


def moves_amount(row: Change) -> bool:
    """Return whether a change raises or lowers a number in an old row, such as a balance."""
    return row.verb == "changed" and any(row.delta_at(path) for path in row.cells)
