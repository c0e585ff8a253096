"""Keeps a copy of the rows of one server, and finds the old and the new version of each row that has changed.

A server sends its tables in numbered *parts*. After the first reading, it sends only the parts that have changed.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator
from itertools import zip_longest
from typing import NamedTuple

import msgspec

from chaosctl.applications.records.changes import Moment
from chaosctl.applications.reference.cells import Flattener, Row
from chaosctl.services.servers.tables import TableRows, TablesReading

MAX_CHANGES = 5000
"""The most rows that callers take from `ServerRows.changed`."""

_Parts = dict[tuple[str, int], list[tuple[str, list[object]]]]
"""The rows with their keys, by table and number of the part."""


class ChangedRow(NamedTuple):
    """Two versions of a row. `old` is None after an insert, and `new` after a delete."""

    table: str
    old: Row | None
    new: Row | None

    def new_times_s(self, flattener: Flattener) -> Iterator[tuple[str, float]]:
        """Yield the path and the value of each time that only the new version has."""
        if self.new is None:
            return
        before = flattener.cells(self.old or {})
        for path, cell in flattener.cells(self.new).items():
            if isinstance(cell, Moment) and cell != before.get(path):
                yield path, cell.at_s


class ServerRows:
    """The last reading of one server, and the rows that have changed since `forget_changes`."""

    def __init__(self) -> None:
        self.token = ""
        """Names the last reading, so that the server can leave out the parts that are still the same."""
        self.layouts: dict[str, TableRows] = {}
        """The columns and keys of each table, without its rows."""
        self._parts: _Parts = {}
        self._parts_before: _Parts = {}
        """The old version of each part that has changed."""

    def update(self, reading: TablesReading) -> None:
        self.token = reading.token
        # A part that a whole reading lacks has lost its rows. A part that any other reading lacks is unchanged.
        new_parts: _Parts = {place: [] for place in self._parts} if reading.is_whole else {}
        for name, table in reading.tables.items():
            self.layouts[name] = msgspec.structs.replace(table, parts={})
            new_parts |= {(name, number): rows for number, rows in table.parts.items()}
        for place, rows in new_parts.items():
            old_rows = self._parts.get(place, [])
            if rows != old_rows:
                self._parts_before.setdefault(place, old_rows)
                self._parts[place] = rows

    def forget_changes(self) -> None:
        self._parts_before.clear()

    def count_by_table(self) -> Counter[str]:
        counts: Counter[str] = Counter()
        for (table, _number), rows in self._parts.items():
            counts[table] += len(rows)
        return counts

    def with_tables(self) -> Iterator[tuple[str, Row]]:
        """Yield every row of the last reading, with the name of its table."""
        for (table, _number), rows in self._parts.items():
            for _key, values in rows:
                yield table, self._row(table, values)

    def changed(self) -> Iterator[ChangedRow]:
        """Yield the rows that have changed. They are paired by key, because an update may change their part."""
        old = _rows_by_key(self._parts_before)
        new = _rows_by_key({place: self._parts[place] for place in self._parts_before})
        for table, key in sorted(old.keys() | new.keys(), key=_insert_order):
            if old[table, key] == new[table, key]:
                continue
            for old_values, new_values in zip_longest(old[table, key], new[table, key]):
                before = self._row(table, old_values) if old_values else None
                after = self._row(table, new_values) if new_values else None
                if before != after:
                    yield ChangedRow(table, before, after)

    def _row(self, table: str, values: list[object]) -> Row:
        return dict(zip(self.layouts[table].columns, values, strict=False))


def _insert_order(table_and_key: tuple[str, str]) -> tuple[str, int, str]:
    """Return a sort key that puts 9 before 10, so that rows with serial keys stay in the order of their inserts."""
    table, key = table_and_key
    return table, len(key), key


def _rows_by_key(parts: _Parts) -> defaultdict[tuple[str, str], list[list[object]]]:
    """Group rows by table and key. A group has several rows only if a table without a primary key has equal rows."""
    groups: defaultdict[tuple[str, str], list[list[object]]] = defaultdict(list)
    for (table, _number), rows in parts.items():
        for key, row in rows:
            groups[table, key].append(row)
    return groups
