"""What a request has changed: the rows, Redis keys, calls to stubs and declared effects that differ afterwards.

A purchase that takes 2 from the stock is recorded as:

    Change(table="stock", verb="changed", cells={"count": (10.0, 8.0)})

A *cell* is one value under a *path*, which is a column, or a field within JSON such as "doc.owner".
"""

import re
from typing import Literal

import msgspec

from chaosctl.applications.records.record import Record

TIME = "<time>"
"""Takes the place of a time inside a text."""

CALL_LABEL = "(call)"
"""The path of the cell that has the label of a call."""

NEW_ROW = "<new row>"
ROW_REFERENCE = re.compile(rf"{NEW_ROW}|<row -?\d+>")
"""Matches the text that replaces a foreign key in a cell. As a number, the key would be compared like a counter."""


class Moment(msgspec.Struct, frozen=True, array_like=True):
    """A time in a cell."""

    at_s: float
    """The time in seconds since 1970."""
    ahead_s: float
    """How far the time lies after the start of the trial or reference run. It is negative for an earlier time."""

    def __str__(self) -> str:
        return TIME


Cell = float | str | Moment | None

Pair = tuple[Cell, Cell]
"""The old and the new value of a cell."""

Store = Literal["effect", "call", "mail", "table", "redis"]
"""The kind of place in which a change was seen. The kinds that tell a reader most come first."""


class Change(Record, kw_only=True):
    """A row that is new, changed or gone. A Redis key, a call, a mail and an ID of an effect are rows too."""

    store: Store = "table"
    table: str
    """The name of the table, of the stub, of the effect, or of the key with `*` for what varies."""
    verb: Literal["new", "changed", "gone"] = "new"
    cells: dict[str, tuple[Cell, Cell]] = {}
    """The old and the new value of each column or JSON path that differs."""

    # How the row got there, if the servers were read several times during the request.
    passed: dict[str, list[Cell]] = {}
    """For each path, the intermediate values that its cell was seen to have between the old and the new value."""
    stage: int = 0
    """The number of the reading that first showed the change. The rows of one commit share a number."""
    last_stage: int = 0
    """The number of the reading that showed the row's last version."""

    # Whose row it is. Each request has a unique ID in its data.
    is_foreign: bool = False
    """Whether the row has the ID of an earlier request, and not that of this one."""
    is_settled: bool = False
    """For a foreign row: whether the work of the earlier request was over before this request began."""
    has_own_id: bool = False
    """Whether the row contains the ID of a request under test."""

    # What only some stores have.
    newest_of: dict[str, list[str]] = {}
    """For the path of a number that has changed: the tables whose newest row has the new number as its key."""
    expires: bool = False
    """Whether the Redis key has an expiry."""
    is_fleeting: bool = False
    """Whether the Redis key expires so soon that a trial may outlast it."""
    idempotency_key: int = 0
    """For a call to a stub: a digest of its idempotency key, or 0 if it has none."""

    def delta_at(self, path: str) -> float:
        """Return by how much a number has risen, from 0 if it is new. Other cells give 0."""
        old, new = self.cells.get(path, (None, None))
        if isinstance(new, float) and isinstance(old, float | None):
            return new - (old or 0)
        return 0
