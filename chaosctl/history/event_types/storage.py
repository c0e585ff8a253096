"""Events in which replicas report what they stored, replaced and discarded."""

from typing import Any

import msgspec

from chaosctl.history.event_types import RecordedEvent
from chaosctl.history.event_types.consensus import Ballot, PaxosEvent


class AnsweredEarly(RecordedEvent):
    """A node answered a request before it had synced the request's changes."""

    answer: str
    """The message type of the answer."""


class Stored(RecordedEvent):
    """A replica saved a version of a key."""

    key: int | str
    version: Any


class Replaced(RecordedEvent):
    """A write of `value` superseded the `values` that its coordinator had seen."""

    marker = "key"

    key: int | str
    value: Any
    values: list[Any]


class HandedBack(RecordedEvent):
    """A node delivered a hinted write to `home`, the replica that it was meant for."""

    home: str
    key: int | str


class Sequenced(RecordedEvent):
    """A primary gave a write its place in the log."""

    sequence: int
    key: int | str
    value: Any


class LogTruncated(RecordedEvent, tag="discarded"):
    """An old primary dropped all writes after the sequence number `base`."""

    marker = "base"

    base: int


class EntriesSaved(PaxosEvent, tag="accepted"):
    """A replica of an account has the first `count` entries of a leader on disk."""

    ballot: Ballot
    count: int = msgspec.field(name="value")


class Discarded(RecordedEvent):
    """A replica adopted the state of another node and dropped writes of its own."""

    values: tuple[tuple[int | str, Any], ...] = ()
    """Key-value stores: key and value of each dropped write."""
    numbers: tuple[int, ...] = ()
    """Accounts: the numbers of the dropped entries."""
