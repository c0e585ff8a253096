"""Finds the cells that may hold the fencing token of a lock.

A *fencing token* is a counter that rises whenever the lock is taken, so that a server can refuse the write of an
earlier holder. For example, a request raises `locks.epoch` from 6 to 7 as it takes the lock. It also writes 7 into
`accounts.epoch`, before it changes the balance there. We find both cells.
"""

from collections.abc import Iterator

from chaosctl.applications.records.changes import Cell, Change
from chaosctl.applications.reference.table_names import is_among


def fencing_tokens(lock_name: str, before_write: list[Change], at_end: list[Change]) -> Iterator[tuple[str, str]]:
    """Yield the table and the path of each cell, given a request's changes before a guarded write and at its end.

    A token has risen by 1 before that write. It is in the lock, or in a guarded table, or is copied into another table.
    """
    guarded_tables = _tables_changed_later(before_write, at_end)
    rows = [row for row in before_write if _may_have_counter(row, lock_name)]
    guarded_rows = [row for row in rows if row.table in guarded_tables]
    for row in rows:
        is_lock_or_guarded = is_among(row.table, [lock_name]) or row.table in guarded_tables
        for path, (_old, value) in row.cells.items():
            if row.delta_at(path) != 1:
                continue
            is_copied = bool(_copies_of(value, at_end, outside=row.table))
            if is_lock_or_guarded or is_copied:
                yield row.table, path
                yield from _copies_of(value, guarded_rows, outside=row.table)


def _tables_changed_later(before_write: list[Change], at_end: list[Change]) -> set[str]:
    """Return the guarded tables. We use the data and not the traffic, because another program may do the write."""
    earlier = [(row.table, row.cells) for row in before_write]
    return {row.table for row in at_end if (row.table, row.cells) not in earlier}


def _may_have_counter(row: Change, lock_name: str) -> bool:
    """Return False for an inserted row, in which a 1 has not risen, unless that row is the lock itself."""
    is_insert = (row.store, row.verb) == ("table", "new")
    return not is_insert or is_among(row.table, [lock_name])


def _copies_of(value: Cell, rows: list[Change], *, outside: str) -> list[tuple[str, str]]:
    """Return the table and the path of each cell that has this value, `outside` one table."""
    cells = []
    for row in rows:
        if row.table != outside:
            cells += [(row.table, path) for path, (_old, new) in row.cells.items() if new == value]
    return cells
