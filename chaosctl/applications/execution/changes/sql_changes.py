"""Turns the changed rows of an SQL server into `Change`s, which can be compared between two runs of a request.

Raw rows cannot, because each run has other IDs and times. So a `Flattener` turns a row into *cells*, in which a
request's ID is "<id>", for example. This module adds what needs the layout of a table: the row to which a foreign
key points.
"""

from collections import Counter
from collections.abc import Iterator
from copy import copy
from itertools import groupby, islice

import msgspec

from chaosctl.applications.execution.changes.server_rows import MAX_CHANGES, ChangedRow, ServerRows
from chaosctl.applications.execution.changes.stages import RowName
from chaosctl.applications.records.changes import NEW_ROW, Cell, Change
from chaosctl.applications.reference.cells import Flattener, Row
from chaosctl.applications.reference.rows import change_of, paired
from chaosctl.applications.reference.table_names import bare_name
from chaosctl.services.servers.tables import TableRows


class SqlServer:
    """The tables of one server. `RedisServer` has the same methods for keys.

    If it `is_one_of_several` SQL servers, a table is named with its service, as in "db/orders".
    """

    def __init__(self, service: str, *, is_one_of_several: bool) -> None:
        self.rows = ServerRows()
        self._service = service
        self._prefix = f"{service}/" if is_one_of_several else ""
        self._flattened: dict[object, Change | None] = {}

    def forget_changes(self) -> None:
        self.rows.forget_changes()
        self._flattened.clear()

    def changes(self, rows: list[ChangedRow], flattener: Flattener) -> Iterator[tuple[ChangedRow, Change]]:
        """Yield each row with its change, unless nothing differs except for times such as `updated_at`."""
        rows = list(_with_updates(rows, self.rows.layouts, flattener))
        new_row_ids = {(table, str(row_id)) for table, row_id in self.new_row_ids(rows, flattener)}
        for row in rows:
            if change := self._flatten(flattener, self._prefix + row.table, row.old, row.new):
                if row.new:
                    _mark_foreign_keys(change, self.rows.layouts[row.table], row.new, new_row_ids)
                yield row, change

    def new_row_ids(self, rows: list[ChangedRow], _flattener: Flattener) -> Iterator[tuple[str, object]]:
        """Yield the table and the primary key of each new row, if that key is a single column."""
        for table, old, new in rows:
            columns = self.rows.layouts[table].key
            if old is None and new and len(columns) == 1:
                yield bare_name(table), new[columns[0]]

    def row_name(self, table: str, row: Row) -> RowName:
        return self._service, table, str([row[column] for column in self.rows.layouts[table].key])

    def table_names(self) -> list[str]:
        return [self._prefix + table for table in self.rows.layouts]

    def column_names(self) -> Iterator[str]:
        for table, layout in self.rows.layouts.items():
            yield from (f"{self._prefix}{table}.{column}" for column in layout.columns)

    def filled_columns(self, rows: list[ChangedRow]) -> Iterator[str]:
        """Yield the columns that these changes have given a value other than NULL, 0 or ""."""
        for table, old, new in rows:
            for column, value in (new or {}).items():
                if value and value != (old or {}).get(column):
                    yield f"{self._prefix}{table}.{column}"

    def count_rows(self, _flattener: Flattener) -> Counter[str]:
        return Counter({self._prefix + table: count for table, count in self.rows.count_by_table().items()})

    def new_times_s(self, flattener: Flattener) -> dict[tuple[str, str], float]:
        times_s: dict[tuple[str, str], float] = {}
        for row in islice(self.rows.changed(), MAX_CHANGES):
            times_s |= {(self._prefix + row.table, path): time_s for path, time_s in row.new_times_s(flattener)}
        return times_s

    def _flatten(self, flattener: Flattener, table: str, old: Row | None, new: Row | None) -> Change | None:
        """Return the change of a row, from a cache, because a wait for late work reads the same rows many times."""
        # Since `forget_changes`, the sets of IDs have only grown, so their sizes identify them.
        inputs = table, repr((old, new)), len(flattener.own_ids), len(flattener.all_ids), len(flattener.unsettled_ids)
        if inputs not in self._flattened:
            if len(self._flattened) > MAX_CHANGES:
                self._flattened.clear()
            self._flattened[inputs] = change_of(flattener, "table", table, old, new)
        change = self._flattened[inputs]
        if change is None:
            return None
        # The caller edits the change, so it gets a copy of each field.
        return Change(**{name: copy(value) for name, value in msgspec.structs.asdict(change).items()})


def _with_updates(rows: list[ChangedRow], layouts: dict[str, TableRows], flattener: Flattener) -> Iterator[ChangedRow]:
    """Yield the changed rows, with the updates in tables without a primary key restored.

    Without a key, an update looks like one row that is gone and another that is new. We pair such rows up again.
    """
    for table, of_table in groupby(rows, key=lambda row: row.table):
        pairs = [(old, new) for _table, old, new in of_table]
        if not layouts[table].key:
            pairs = paired(flattener, [old for old, _new in pairs if old], [new for _old, new in pairs if new])
        yield from (ChangedRow(table, old, new) for old, new in pairs)


def _mark_foreign_keys(change: Change, layout: TableRows, row: Row, new_row_ids: set[tuple[str, str]]) -> None:
    """Replace each foreign key in a change by the row that it means, so that it is not compared like a counter."""
    for column, target in layout.references.items():
        if column in change.cells:
            before, after = map(_as_reference, change.cells[column])
            is_new = (bare_name(target), str(row[column])) in new_row_ids
            change.cells[column] = before, NEW_ROW if is_new else after
            change.cells.pop(f"{column}.step", None)  # That cell says by how much a number inside a text has risen.


def _as_reference(cell: Cell) -> Cell:
    return f"<row {cell:.0f}>" if isinstance(cell, float) else cell
