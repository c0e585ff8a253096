"""Which messages may arrive next if links keep their order (`network.ordered`).

The exhaustive search needs a network that is only the set of all sent messages, because its reductions rely on that. So
the order is not in the network but in the nodes, as with TCP: the sender numbers the messages of each link, and the
receiver takes only the next one. Both counts belong to the state of their node, and so to its fingerprint. To the
search, that is just another protocol on an unordered network, so its reductions hold unchanged.

A lost message leaves a gap. If the pattern claims to tolerate neither loss nor partitions, there is a gap only where a
crash of either end has broken the connection. A duplicate arrives before the next message of its link.
"""

from collections import Counter
from dataclasses import dataclass, field, replace
from typing import NamedTuple, Self

from chaosctl.search.verify.scope import BoundedSystem


class Position(NamedTuple):
    """The place of a message on its ordered link."""

    sender: str
    number: int
    """The message's serial number on its link, from 1.

    The count continues after a restart, so that a message from before a crash cannot arrive after a later message.
    """
    may_follow_loss: bool
    """Whether it may arrive although the message before it has not, which is then lost."""


@dataclass
class LinkOrder:
    """The ends of all links at one node. A message without a position may arrive at any time."""

    scope: BoundedSystem
    sent: Counter[str] = field(default_factory=Counter)
    """For each receiver, how many messages this node has sent to it."""
    arrived: Counter[str] = field(default_factory=Counter)
    """For each sender, the number of its latest message that has arrived here."""
    reset_to: frozenset[str] = frozenset()
    """The nodes to which this node has sent nothing since it crashed. Its next message to each may follow a loss."""
    reset_from: frozenset[str] = frozenset()
    """The nodes from which nothing new has arrived since this node crashed. Their next message may follow a loss."""

    def next_position(self, sender: str, dest: str) -> Position | None:
        """Count a message of this node, and return its position. None if links are not ordered."""
        if not self.scope.has_ordered_links:
            return None
        self.sent[dest] += 1
        may_follow_loss = self.scope.may_lose or dest in self.reset_to
        self.reset_to -= {dest}
        return Position(sender, self.sent[dest], may_follow_loss)

    def may_arrive(self, position: Position | None) -> bool:
        """Return whether a message may arrive now, for the first time or as a duplicate."""
        if position is None:
            return True
        last_arrived = self.arrived[position.sender]
        if position.number < last_arrived:
            return False
        if position.number <= last_arrived + 1:  # A duplicate of the last message, or the next one.
            return True
        return position.may_follow_loss or position.sender in self.reset_from

    def note_arrival(self, position: Position | None) -> None:
        assert self.may_arrive(position), "the caller has checked that the message may arrive"
        if position is not None and position.number > self.arrived[position.sender]:
            self.arrived[position.sender] = position.number
            self.reset_from -= {position.sender}

    def note_crash(self) -> None:
        if self.scope.has_ordered_links and not self.scope.may_lose:
            self.reset_to = self.reset_from = frozenset(self.scope.nodes)

    def copy(self) -> Self:
        return replace(self, sent=self.sent.copy(), arrived=self.arrived.copy())

    def state(self) -> str:
        """Return a text that is equal for two nodes only if their links are in the same state."""
        return str(
            [sorted(self.sent.items()), sorted(self.arrived.items()), sorted(self.reset_to), sorted(self.reset_from)]
        )
