"""Shapes: values of `Role.variables` that tell `chaosctl play` how to draw a role's stored data and its timeouts.

    def variables(self):
        return {"term": Value("term"), "outbox": Table("outbox/"), "resend": Countdown(self.resend)}

A shape names keys of the role's store, or rows of its database, and holds no data itself. So a game, which is one run
of `chaosctl play`, can read those keys twice: from memory and from the disk. The game can then show which data is not
on disk yet, and what a node that is down still has.

No run records a shape, so invariants and reports see only the other variables.
"""

from collections.abc import Callable, Container
from typing import Any

import msgspec


class Shape(msgspec.Struct, frozen=True):
    """The base class of the four shapes."""


class StoredShape(Shape, frozen=True):
    """A shape for the data that a role has stored under `key`.

    A stored value is decoded as `kind` and passed to `text`, which returns what to show, or None to hide the value. A
    game calls `text` again only when the store has changed, and for a row of a table only when that row has changed.
    """

    key: str
    kind: Any = Any
    text: Callable[[Any], object] = lambda value: value


class Value(StoredShape, frozen=True):
    """The value of one key.

    A key that ends with a slash is a prefix. `text` then gets the list of all values under that prefix, for example to
    add them up.
    """


class Table(StoredShape, frozen=True):
    """A table of the newest rows under the prefix `key`. It shows at most `rows` of them.

    Each row is named by its key without the prefix. A row of the database is marked while it is locked.
    """

    rows: int = 4
    label: str = ""
    """A word to show before the name of each row. With the label "key", the row "0" appears as "key 0"."""
    note: Callable[[Any], str] = lambda _row: ""
    """Returns a detail that follows the row in small print."""


class Log(StoredShape, frozen=True):
    """The entries under a prefix, whose keys end in their index. The logs of all nodes are aligned by index."""

    term: Callable[[Any], int] = lambda _entry: 0
    """Returns the term of an entry, which gives it its colour."""
    committed: Container[int] = ()
    """The indexes that this node knows to be committed."""
    term_name: Callable[[Any], str] | None = None
    """Returns the name of an entry's term, such as "ballot 2.n3". By default, the name has the form "term 3"."""
    first_index: int = 1
    """The index in the key of the first entry. The page shows that entry as number 1."""


class Countdown(Shape, frozen=True):
    """A timeout of the role, which a game draws as it runs out.

    `until` says when the timeout ends, in one of three ways:

    - A number is the deadline, in seconds on the role's clock.
    - A method of the role stands for the sleep or the `rpc` in which that method is waiting.
    - None means that the timeout is not running.
    """

    until: float | Callable[..., Any] | None
