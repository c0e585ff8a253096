"""The committed rows of a node's embedded database, and a feed of their changes like CouchDB's `_changes`.

A row's table is the part of its key before the first slash: "inbox/c1-7" is the row "c1-7" of the table "inbox".

Some roles poll a table, and must not slow down as it grows. So each polled table has a list of the keys that were
written, and a `Cursor` is an index into that list:

    cursor = tables.cursor("inbox")
    tables.write("inbox/c1-7", b"1")
    tables.changed_keys("inbox", cursor)    # ["inbox/c1-7"]

The lists are only in memory. After a restart, an older cursor is invalid, and the role must read the whole table.
"""

from collections import defaultdict
from typing import Generic, NamedTuple, TypeVar

import msgspec

Row = TypeVar("Row")


class Cursor(NamedTuple):
    """A position among the changes of a table. It is valid until the node restarts."""

    incarnation: int
    """How often the node had restarted when it created the cursor."""
    position: int


class ChangedRows(msgspec.Struct, Generic[Row], frozen=True):
    """The rows of a table that changed after a cursor, by their key without the table's name."""

    rows: dict[str, Row]
    deleted: list[str] = []
    cursor: Cursor | None = None
    """Where the next read continues. None if the database does not track changes."""
    is_whole_table: bool = False
    """Whether `rows` is the whole table, because there was no valid cursor. It then replaces all earlier reads."""


class Tables:
    """Encoded rows by their full key. `incarnation` counts the restarts of the node."""

    def __init__(self, rows: dict[str, bytes], incarnation: int) -> None:
        self._incarnation = incarnation
        self._tables: defaultdict[str, dict[str, bytes]] = defaultdict(dict)
        # For each table, the keys that were written, in order. A table gets its list at the first call of `cursor`.
        self._changed_keys: dict[str, list[str]] = {}
        for key, value in rows.items():
            self.write(key, value)

    def get(self, key: str) -> bytes | None:
        return self._tables[_table_of(key)].get(key)

    def write(self, key: str, value: bytes | None) -> None:
        """Set a row, or delete it with None."""
        table = _table_of(key)
        if value is None:
            self._tables[table].pop(key, None)
        else:
            self._tables[table][key] = value
        if table in self._changed_keys:
            self._changed_keys[table].append(key)

    def scan(self, prefix: str) -> dict[str, bytes]:
        """Return the rows whose keys start with `prefix`."""
        # A prefix with a slash names its table. A prefix without a slash, such as "in", may match the keys of several
        # tables.
        tables = [self._tables[_table_of(prefix)]] if "/" in prefix else list(self._tables.values())
        found: dict[str, bytes] = {}
        for rows in tables:
            found |= {key: value for key, value in rows.items() if key.startswith(prefix)}
        return found

    def cursor(self, table: str) -> Cursor:
        """Return the position after the last change of a table. The first call starts the recording of its changes."""
        changed_keys = self._changed_keys.setdefault(table, [])
        return Cursor(self._incarnation, len(changed_keys))

    def changed_keys(self, table: str, since: Cursor | None) -> list[str] | None:
        """Return the keys that were written or deleted after a cursor, sorted; None without a valid cursor."""
        if since is None or since.incarnation != self._incarnation:
            return None
        return sorted(set(self._changed_keys[table][since.position :]))


def _table_of(key: str) -> str:
    return key.partition("/")[0]
