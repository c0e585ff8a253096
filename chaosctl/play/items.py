"""Turns a variable of a role into the `Item` that the page draws.

A variable is a plain value, or a *shape* (node/shapes.py), such as a table of the stored keys with some prefix. We read
these keys from both memory and disk, to mark what is not synced yet.
"""

from collections.abc import Container, Iterator, Mapping
from copy import copy
from typing import Any, Literal, NamedTuple

import msgspec

from chaosctl.node.database import rows_of
from chaosctl.node.shapes import Log, StoredShape, Table
from chaosctl.node.wire import value_decoder
from chaosctl.support.text import printable

# How much the page shows: of a text, of a table, and of a log.
MAX_CHARS = 40
MAX_ROWS = 6
MAX_LOG_ENTRIES = 14


class Cell(msgspec.Struct, frozen=True, omit_defaults=True):
    """A single value, a row of a table, or an entry of a log. `key` is the row's name or the entry's index."""

    key: str | int
    text: str
    is_unsynced: bool = False
    is_committed: bool = False
    term: int = 0
    is_locked: bool = False
    note: str = ""
    """A detail of a row, or the name of an entry's term."""


class Item(msgspec.Struct, frozen=True):
    """One variable. For a table or a log, `cells` has only the newest rows, and `count` is the number of all rows."""

    name: str
    shape: Literal["value", "table", "log"]
    cells: list[Cell]
    count: int = 0
    all_rows: dict[str, str] = {}
    """The text of each row of a table, by its key."""


def plain_item(name: str, value: Any, max_chars: int = MAX_CHARS) -> Item:
    """Return a variable without a shape: a dict as a table, and all else as a value."""
    name = printable(name, MAX_CHARS)
    if not isinstance(value, dict):
        return Item(name, "value", [Cell("", _text(value, max_chars))])
    return _table_item(name, [Cell(printable(str(key), MAX_CHARS), _text(row)) for key, row in value.items()], MAX_ROWS)


class _CachedItem(NamedTuple):
    """A cached item, with the locked rows and the committed log indexes from which it was built."""

    item: Item
    locked: set[str]
    committed: Container[int]


class StoredItems:
    """Builds the items for the shapes of one node. It caches them, because most steps of a node write nothing.

    A write or a sync makes `update` drop the whole cache. But a row can become locked, or an entry committed, while the
    store stays the same, so `item` compares those two for each item.
    """

    def __init__(self) -> None:
        self._memory: Mapping[str, bytes] = {}
        self._disk: Mapping[str, bytes] = {}
        self._cached_contents: tuple[Mapping[str, bytes], Mapping[str, bytes]] = {}, {}
        self._cache: dict[tuple[str, str], _CachedItem] = {}

    def update(self, memory: Mapping[str, bytes], disk: Mapping[str, bytes]) -> None:
        """Take the present contents of the node's store."""
        self._memory = memory
        self._disk = disk
        if (memory, disk) != self._cached_contents:
            # Copies, because the comparison could not see a change that is made in place.
            self._cached_contents = dict(memory), dict(disk)
            self._cache = {}

    def item(self, role: str, variable: str, shape: StoredShape, locked: set[str]) -> Item:
        committed = shape.committed if isinstance(shape, Log) else ()
        cached = self._cache.get((role, variable))
        if cached and cached.locked == locked and cached.committed == committed:
            return cached.item
        name = printable(variable, MAX_CHARS)
        item = _stored_item(name, shape, rows_of(role, self._memory), rows_of(role, self._disk), locked)
        self._cache[role, variable] = _CachedItem(item, locked, copy(committed))
        return item


class _StoredRow(NamedTuple):
    """A key of a shape, without the prefix, and its encoded value."""

    key: str
    data: bytes
    is_unsynced: bool
    is_locked: bool


def _stored_item(
    name: str, shape: StoredShape, memory: Mapping[str, bytes], disk: Mapping[str, bytes], locked: set[str]
) -> Item:
    is_prefix = shape.key.endswith("/")
    rows = []
    for key, data in memory.items():
        if key == shape.key or (is_prefix and key.startswith(shape.key)):
            rows.append(_StoredRow(key.removeprefix(shape.key), data, disk.get(key) != data, key in locked))
    if isinstance(shape, Log):
        return Item(name, "log", list(_log_cells(shape, rows)), len(rows))
    if isinstance(shape, Table):
        return _table_item(name, list(_table_cells(shape, rows)), min(shape.rows, MAX_ROWS))

    values = [value_decoder(shape.kind)(row.data) for row in rows]
    shown = None
    if is_prefix:  # A `Value` for a prefix sums up all values under it.
        shown = shape.text(values)
    elif values:
        shown = shape.text(values[0])
    if shown is None:
        return Item(name, "value", [])
    return Item(name, "value", [Cell("", _text(shown), any(row.is_unsynced for row in rows))])


def _log_cells(log: Log, rows: list[_StoredRow]) -> Iterator[Cell]:
    for row in sorted(rows, key=lambda row: int(row.key))[-MAX_LOG_ENTRIES:]:
        index = int(row.key)
        entry = value_decoder(log.kind)(row.data)
        term = log.term(entry)
        term_name = log.term_name(entry) if log.term_name else f"term {term}"
        place = index - log.first_index + 1
        yield Cell(place, _text(log.text(entry)), row.is_unsynced, index in log.committed, term, note=_text(term_name))


def _table_cells(table: Table, rows: list[_StoredRow]) -> Iterator[Cell]:
    for row in rows:
        value = value_decoder(table.kind)(row.data)
        shown = table.text(value)
        if shown is not None:
            key = _text(f"{table.label} {row.key}".strip())
            yield Cell(key, _text(shown), row.is_unsynced, is_locked=row.is_locked, note=_text(table.note(value)))


def _table_item(name: str, cells: list[Cell], row_count: int) -> Item:
    return Item(name, "table", cells[-row_count:], len(cells), {str(cell.key): cell.text for cell in cells})


def _text(value: object, max_chars: int = MAX_CHARS) -> str:
    """Return a short text for a value. A long list is cut down to its last elements."""
    if isinstance(value, list | tuple | set | frozenset):
        texts = [_text(each) for each in list(value)[-MAX_ROWS:]]
        if len(value) > MAX_ROWS:
            texts.insert(0, "…")
        return printable(", ".join(texts) or "none", max_chars)
    return printable(str(value), max_chars)
