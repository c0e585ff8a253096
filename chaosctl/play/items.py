"""Turns a variable of a role into the `Item` that the page draws.

A variable is a plain value, or a *shape* (node/shapes.py), such as a table of the stored keys with some prefix. We read
these keys from both memory and disk, to mark what is not synced yet.
"""

from collections.abc import Callable, Container, Iterable, Iterator, Mapping
from copy import copy
from functools import lru_cache
from typing import Any, Literal, NamedTuple

import msgspec

from chaosctl.node.database import name_in_role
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
    changed_ns: int | None = None
    """When it got its text or its term, if that was recently. changes.py sets this and the next two fields."""
    overwritten: str = ""
    """The text that it had until `overwritten_ns`."""
    overwritten_ns: int = 0


class Item(msgspec.Struct, frozen=True):
    """One variable. For a table or a log, `cells` has only the newest rows, and `count` is the number of all rows."""

    name: str
    shape: Literal["value", "table", "log"]
    cells: list[Cell]
    count: int = 0
    all_rows: dict[str, str] = {}
    """The text of each row of a table, by its key."""
    truncated: list[Cell] = []
    """An empty cell for each entry that a log has lost at its end, with that entry as `overwritten`."""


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

    A write or a sync makes `update` drop all cached items. But a row can become locked, or an entry committed, while
    the store stays the same, so `item` compares those two for each item.
    """

    def __init__(self) -> None:
        self._memory: dict[str, bytes] = {}
        self._disk: dict[str, bytes] = {}
        self._rows: dict[tuple[str, str, type, str], _ShapeRows] = {}
        self._cache: dict[tuple[str, str], _CachedItem] = {}

    def update(self, memory: Mapping[str, bytes], disk: Mapping[str, bytes]) -> None:
        """Take the present contents of the node's store."""
        changed = _catch_up(self._memory, memory) + _catch_up(self._disk, disk)
        if changed:
            self._cache = {}
            for rows in self._rows.values():
                rows.follow(changed, self._memory, self._disk)

    def item(self, role: str, variable: str, shape: StoredShape, locked: set[str]) -> Item:
        committed = shape.committed if isinstance(shape, Log) else ()
        cached = self._cache.get((role, variable))
        if cached and cached.locked == locked and cached.committed == committed:
            return cached.item
        identity = role, variable, type(shape), shape.key
        if identity not in self._rows:
            self._rows[identity] = _ShapeRows(role, shape.key)
            self._rows[identity].follow(self._memory, self._memory, self._disk)
        item = self._rows[identity].item(printable(variable, MAX_CHARS), shape, locked)
        self._cache[role, variable] = _CachedItem(item, locked, copy(committed))
        return item


def _catch_up(known: dict[str, bytes], present: Mapping[str, bytes]) -> list[str]:
    """Make `known` equal to `present`, and return the keys that differed. New keys keep their order."""
    if known == present:
        return []
    changed = {key for key, _data in known.items() ^ present.items()}
    deleted = [key for key in changed if key not in present]
    written = list(filter(changed.__contains__, present))
    for key in deleted:
        del known[key]
    for key in written:
        known[key] = present[key]
    return deleted + written


class _StoredRow(NamedTuple):
    """A key of a shape, without the prefix, and its encoded value."""

    key: str
    data: bytes
    is_unsynced: bool


class _ShapeRows:
    """The rows of one shape. A store has thousands under load, so only those that change are read again."""

    def __init__(self, role: str, key: str) -> None:
        self._role = role
        self._key = key
        self._rows: dict[str, _StoredRow] = {}  # By the name that the role uses.
        self._indexes: dict[str, int] = {}  # Only for a log.
        self._cells: dict[str, Cell | None] = {}  # Only for a table, in which None hides a row.
        self._changed: dict[str, None] = {}  # The rows that have changed since the last item, in order.
        self._locked: set[str] = set()
        self._table: Item | None = None

    def follow(self, store_keys: Iterable[str], memory: Mapping[str, bytes], disk: Mapping[str, bytes]) -> None:
        """Read these keys of the node's store again, if they belong to the shape."""
        for store_key in store_keys:
            name = name_in_role(self._role, store_key)
            if name is None or not (name == self._key or (_is_prefix(self._key) and name.startswith(self._key))):
                continue
            if store_key in memory:
                data = memory[store_key]
                self._rows[name] = _StoredRow(name.removeprefix(self._key), data, disk.get(store_key) != data)
                self._changed[name] = None
            else:
                for by_name in (self._rows, self._indexes, self._cells, self._changed):
                    by_name.pop(name, None)
                self._table = None

    def item(self, variable: str, shape: StoredShape, locked: set[str]) -> Item:
        changed, self._changed = self._changed, {}
        if isinstance(shape, Log):
            self._indexes |= {name: int(self._rows[name].key) for name in changed}
            newest = sorted(self._indexes, key=self._indexes.__getitem__)[-MAX_LOG_ENTRIES:]
            return Item(
                variable, "log", list(_log_cells(shape, [self._rows[name] for name in newest])), len(self._rows)
            )
        if isinstance(shape, Table):
            return self._table_item(variable, shape, list(changed), locked)
        return Item(variable, "value", _value_cells(shape, list(self._rows.values())))

    def _table_item(self, variable: str, table: Table, changed: list[str], locked: set[str]) -> Item:
        changed += [name for name in locked ^ self._locked if name in self._rows]
        self._locked = locked
        for name in changed:
            self._cells[name] = _table_cell(table, self._rows[name], is_locked=name in locked)
        if changed or self._table is None:
            self._table = _table_item(variable, list(filter(None, self._cells.values())), min(table.rows, MAX_ROWS))
        return self._table


def _is_prefix(key: str) -> bool:
    return key.endswith("/")


def _value_cells(shape: StoredShape, rows: list[_StoredRow]) -> list[Cell]:
    values = [value_decoder(shape.kind)(row.data) for row in rows]
    shown = None
    if _is_prefix(shape.key):  # A `Value` for a prefix sums up all values under it.
        shown = shape.text(values)
    elif values:
        shown = shape.text(values[0])
    if shown is None:
        return []
    return [Cell("", _text(shown), any(row.is_unsynced for row in rows))]


def _log_cells(log: Log, rows: list[_StoredRow]) -> Iterator[Cell]:
    decode: Callable[[bytes], Any] = value_decoder(log.kind)
    for row in rows:
        index = int(row.key)
        entry = decode(row.data)
        term = log.term(entry)
        term_name = log.term_name(entry) if log.term_name else f"term {term}"
        place = index - log.first_index + 1
        yield Cell(place, _text(log.text(entry)), row.is_unsynced, index in log.committed, term, note=_text(term_name))


def _table_cell(table: Table, row: _StoredRow, *, is_locked: bool) -> Cell | None:
    value = value_decoder(table.kind)(row.data)
    shown = table.text(value)
    if shown is None:
        return None
    key = _text(f"{table.label} {row.key}".strip())
    return Cell(key, _text(shown), row.is_unsynced, is_locked=is_locked, note=_text(table.note(value)))


def _table_item(name: str, cells: list[Cell], row_count: int) -> Item:
    return Item(name, "table", cells[-row_count:], len(cells), {str(cell.key): cell.text for cell in cells})


def _text(value: object, max_chars: int = MAX_CHARS) -> str:
    """Return a short text for a value. A long list is cut down to its last elements."""
    if isinstance(value, list | tuple | set | frozenset):
        texts = [_text(each) for each in list(value)[-MAX_ROWS:]]
        if len(value) > MAX_ROWS:
            texts.insert(0, "…")
        return printable(", ".join(texts) or "none", max_chars)
    return _printable(str(value), max_chars)


_printable = lru_cache(maxsize=1024)(printable)
"""Most steps of a node show the same texts as the step before."""
