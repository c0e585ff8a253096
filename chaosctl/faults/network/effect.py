"""An `Effect` is what an active fault does to messages: which ones it selects, and what happens to them.

A fault creates an effect each time it begins, and the `Network` applies it until the fault ends. This one drops half of
what n1 sends:

    Effect(lambda source, dest, message_type: source == "n1", loss=0.5)

`skip` and `limit` narrow the selection by counting. With `skip=2, limit=1`, the effect selects only the third message
that matches. After that message the effect is *spent*, and `on_spent` lets the fault end.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from random import Random
from typing import Any, NamedTuple

from chaosctl.experiment.latency import Sampler
from chaosctl.faults.network.labelled import LabelledMessage
from chaosctl.faults.network.link import Link, LinkEnds, MessageInTransit
from chaosctl.support.units import NS_PER_S

MessageFilter = Callable[[str, str, str], bool]
"""Selects messages by (sender, receiver, message type)."""


@dataclass(eq=False)
class Effect:
    """The change that a fault makes to the messages that it selects. By default it changes nothing."""

    # Which messages it selects.

    matches: MessageFilter
    port: int | None = None
    """If set, select only the traffic of the TCP connections to this port."""
    message_id: int | None = None
    """If set, select only the message with this ID, and ignore `matches`, `skip` and `limit`."""
    selects_by_label: bool = False
    """Whether it selects messages inside a TCP stream, such as a COMMIT (labelled.py), and not the stream's chunks."""
    needs_id: bool = False
    """Select only the labelled messages that belong to a client's request."""
    skip: int = 0
    """Number of matching messages to skip first."""
    limit: int | None = None
    """Number of messages to select after those. None: all."""
    per_link: bool = False
    """Count `skip` and `limit` separately for each link."""

    # What it does to them.

    cut: bool = False
    """Drop all messages, including those in flight."""
    reset: float = 0.0
    """Probability that a message is dropped and its connection is reset."""
    is_half_open: bool = False
    """The server forgets a connection without telling its client: in place of a reset, or else each that is open."""
    resets_idle: bool = False
    """Also reset the connections that carry no data. Their server then frees the locks of those sessions."""
    status: int = 0
    """If not zero, the proxy responds to a request with this HTTP status, and the server does not get it."""
    loss: float = 0.0
    """Probability that a message is lost."""
    duplicate: float = 0.0
    """Probability that a message arrives twice."""
    reorder: float = 0.0
    """If not zero, `delay` applies only with this probability, so that other messages overtake."""
    delay: Sampler | None = None
    """Additional latency in seconds."""
    bandwidth: float | None = None
    """Bytes per second on each link."""
    max_queue_s: float | None = None
    """Drop messages that would wait longer than this for bandwidth."""
    held: bool = False
    """Hold messages back until the effect is removed."""
    change: Callable[[dict[str, Any]], dict[str, Any]] | None = None
    """Rewrites the body of a JSON message. A message counts as affected only if the result differs."""

    # What it reports back to its fault.

    occurrence: int = 0
    """Each activation of a fault has a number in faults.jsonl. This is the one that created the effect."""
    on_spent: Callable[[], object] | None = None
    """The network calls this once, when the effect has selected `limit` messages."""
    affected_count: int = 0
    """Number of messages affected so far."""

    def __post_init__(self) -> None:
        self._match_counts: dict[LinkEnds | None, int] = {}  # The key is None unless `per_link` is set.
        self.busy_until_ns: dict[LinkEnds, int] = {}  # When the bandwidth queue of each link will be empty.
        self.held_messages: list[HeldMessage] = []

    @classmethod
    def on_message(cls, message: LabelledMessage, *, reset: float = 0.0) -> Effect:
        """Return an effect on one labelled message. Without its `message_id`, it selects all that are like this one."""

        def is_alike(source: str, dest: str, label: str) -> bool:
            return (source, dest, label) == (message.source, message.dest, message.label)

        return cls(is_alike, selects_by_label=True, message_id=message.id, reset=reset)

    @property
    def is_packet_level(self) -> bool:
        """Whether it loses, duplicates or reorders, which is possible only for the packets below a TCP stream.

        TCP masks all three, so a program that reads the stream notices at most a delay.
        """
        return bool(self.loss or self.duplicate or self.reorder)

    def covers(self, source: str, dest: str, message_type: str, port: int | None) -> bool:
        """Return whether such traffic passes both `port` and `matches`. Unlike `selects`, this counts nothing."""
        return (self.port is None or self.port == port) and self.matches(source, dest, message_type)

    def selects(self, message: MessageInTransit) -> bool:
        """Return whether the effect applies to a message, and count the message for `skip` and `limit`."""
        if self.message_id is not None:
            return message.id == self.message_id
        if not self.covers(message.source, message.dest, message.type, message.port):
            return False
        if not self.skip and self.limit is None:
            return True

        ends = (message.source, message.dest) if self.per_link else None
        count = self._match_counts.get(ends, 0) + 1
        self._match_counts[ends] = count
        if count <= self.skip:
            return False
        return self.limit is None or count <= self.skip + self.limit

    def is_spent(self) -> bool:
        """Return whether the effect has selected all the messages that `limit` allows.

        A limit per link is never spent, because a message may still come over a link that has carried none yet.
        """
        if self.limit is None or self.per_link:
            return False
        return self._match_counts.get(None, 0) >= self.skip + self.limit

    def apply(
        self, arrivals_ns: list[int], now_ns: int, message: MessageInTransit, link: Link, random: Random
    ) -> list[int]:
        """Return when each copy of a message arrives after this effect. An empty result means that it is lost."""
        if self.loss and random.random() < self.loss:
            return []
        if self.duplicate and random.random() < self.duplicate:
            # The copy travels on its own, so it draws its own latency from the link.
            arrivals_ns = [*arrivals_ns, now_ns + round(link.latency(random) * NS_PER_S)]
        if self.bandwidth is not None:
            wait_ns = self._enqueue(now_ns, message, self.bandwidth)
            if wait_ns is None:
                return []
            arrivals_ns = [time_ns + wait_ns for time_ns in arrivals_ns]
        if self.delay is not None and (not self.reorder or random.random() < self.reorder):
            arrivals_ns = [time_ns + round(self.delay(random) * NS_PER_S) for time_ns in arrivals_ns]
        return arrivals_ns

    def _enqueue(self, now_ns: int, message: MessageInTransit, bandwidth: float) -> int | None:
        """Queue a message on its link. Returns the ns until its last byte is sent, or None if the queue is full.

        A link sends one message after another. At 1000 bytes per second, two messages of 100 bytes that are sent
        together take 0.1 s and 0.2 s.
        """
        ends = (message.source, message.dest)
        start_ns = max(now_ns, self.busy_until_ns.get(ends, 0))
        if self.max_queue_s is not None and start_ns - now_ns > self.max_queue_s * NS_PER_S:
            return None
        end_ns = start_ns + round(message.size * NS_PER_S / bandwidth)
        self.busy_until_ns[ends] = end_ns
        return end_ns - now_ns


class HeldMessage(NamedTuple):
    """A message that an effect holds back, with all the effects that selected it when it was sent.

    The network remembers those effects for the release. Calling `selects` again would count the message twice.
    """

    message: MessageInTransit
    effects: list[Effect]
