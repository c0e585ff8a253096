"""The messages between clients and every pattern that is a key-value store.

They follow the `lin-kv` protocol of the test tool Maelstrom. A key without a value reads as null. `Write` and `Cas`
(compare-and-set) change data, so they derive from `Request`, whose duplicates a node filters out. `Delete` is our
addition to that protocol.
"""

from typing import Any, ClassVar

from chaosctl.node.challenge import Remedy
from chaosctl.node.messages import Message, Request

STAY_AVAILABLE = {"with an AP store": Remedy(["system.pattern=eventual", 'expect.checks=["linearizable"]'])}
"""The `Pattern.remedies` of a store that stays consistent in a partition (CP) by turning clients away.

`chaosctl play` offers to repeat the player's moves on `eventual`, a store that stays available instead (AP).
"""


class Read(Message):
    """A client asks for the value of a key."""

    key: int | str


class ReadOk(Message):
    """The value."""

    value: Any


class WriteOk(Message):
    """The value was set."""


class Write(Request):
    """A client sets the value of a key."""

    key: int | str
    value: Any

    reply_type: ClassVar[type[Message]] = WriteOk


class DeleteOk(Message):
    """The key has no value now."""


class Delete(Write):
    """A client deletes a key. This is a write of null, which a store keeps and replicates like any other value.

    Such a stored null is called a *tombstone*. Without it, a replica that has missed the delete would seem to have the
    newer data, and would bring the key back.
    """

    value: Any = None

    reply_type = DeleteOk


class Cas(Request, rename={"from_": "from"}):
    """A client sets the value of a key to `to` if it is `from`."""

    key: int | str
    from_: Any
    to: Any


class CasOk(Message):
    """The value was `from`, and was set."""
