"""Shapes: values of `Role.variables` that tell `chaosctl play` how to draw a role's stored data and its timeouts.

    def variables(self):
        return {"term": Value("term"), "outbox": Table("outbox/"), "resend": Countdown(self.resend)}

A shape names keys of the role's store, or rows of its database, and holds no data itself. So a game can read it twice,
from memory and from the disk. That tells which data is not on disk yet, and what a node that is down still has.

No run records a shape, so invariants and reports see only the other variables.
"""

from collections.abc import Callable, Container
from typing import Any

import msgspec


class Shape(msgspec.Struct, frozen=True):
    """The base class of the four shapes."""


class StoredShape(Shape, frozen=True):
    """Data under a `key`, which is decoded as `kind`. `text` returns what to show of it, or None to leave it out.

    A game calls `text` again only when the store has changed.
    """

    key: str
    kind: Any = Any
    text: Callable[[Any], object] = lambda value: value


class Value(StoredShape, frozen=True):
    """One key. If it ends with a slash, `text` gets the list of all values under it, for example to add them up."""


class Table(StoredShape, frozen=True):
    """The newest `rows` under a prefix, each with the rest of its key. A locked row of the database is marked."""

    rows: int = 4
    label: str = ""
    """Stands before the key of each row, as in "key 0"."""
    note: Callable[[Any], str] = lambda _row: ""
    """Returns a detail that follows the row in small print."""


class Log(StoredShape, frozen=True):
    """The entries under a prefix, whose keys end in their index. The logs of all nodes are aligned by index."""

    term: Callable[[Any], int] = lambda _entry: 0
    """Returns the term of an entry, which gives it its colour."""
    committed: Container[int] = ()
    """The indexes that this node knows to be committed."""
    term_name: Callable[[Any], str] | None = None
    """Returns what the protocol calls the term of an entry, if that is not "term 3"."""
    first_index: int = 1
    """The index in the key of the first entry. The page shows that entry as number 1."""


class Countdown(Shape, frozen=True):
    """A timeout: its end on the role's clock, or the method whose sleep or `rpc` it limits. None while it is idle."""

    until: float | Callable[..., Any] | None
