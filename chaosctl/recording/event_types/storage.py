"""Events in which replicas report what they stored, replaced and discarded.

If no read returns a write, the store may have lost it, or a later write may have replaced it. Clients cannot tell
which. So checks and metrics use these events to decide.

`RecordedEvent` says how `tag` and `marker` select the rows that a class reads.
"""

from typing import Any

import msgspec

from chaosctl.recording.event_types import RecordedEvent
from chaosctl.recording.event_types.consensus import Ballot, PaxosEvent


class AnsweredEarly(RecordedEvent):
    """A node answered a request before it had synced the request's changes."""

    answer: str
    """The message type of the answer."""


class Stored(RecordedEvent):
    """A replica saved a version of a key."""

    key: int | str
    version: Any


class Replaced(RecordedEvent):
    """A write of `value` replaced the older `values`, which the node that coordinated the write had seen."""

    marker = "key"

    key: int | str
    value: Any
    values: list[Any]


class Superseded(RecordedEvent):
    """A node compared two values of a key, and dropped `value` for `winner`, as last-writer-wins does."""

    marker = "winner"

    key: int | str
    value: Any
    winner: Any


class HintDelivered(RecordedEvent):
    """A node had kept a write for the unreachable `replica`, and has now delivered it (hinted handoff)."""

    replica: str
    key: int | str


class Sequenced(RecordedEvent):
    """A primary gave a write its place in the log."""

    sequence: int
    key: int | str
    value: Any


class LogTruncated(RecordedEvent, tag="discarded"):
    """An old primary dropped all writes after the sequence number `base`. `Discarded` reads the same event."""

    marker = "base"

    base: int


class EntriesSaved(PaxosEvent, tag="accepted"):
    """A replica of a bank account has the first `count` entries of a leader's log on disk.

    The replica reports this as an acceptance in Paxos: the ballot identifies the leader, and the value is the count.
    """

    ballot: Ballot
    count: int = msgspec.field(name="value")


class Discarded(RecordedEvent):
    """A replica adopted the state of another node and dropped writes of its own."""

    values: tuple[tuple[int | str, Any], ...] = ()
    """Key-value stores: key and value of each dropped write."""
    numbers: tuple[int, ...] = ()
    """Accounts: the numbers of the dropped entries."""
