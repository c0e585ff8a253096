"""A link without faults: the latency, loss and duplication that the experiment's `[network]` table configures.

A link leads in one direction, from one node or client to another. `effect.py` adds what faults do to it.
"""

from collections.abc import Callable, Mapping, Sequence
from random import Random

import msgspec

from chaosctl.experiment.latency import ConstantSampler, Sampler, sampler
from chaosctl.experiment.model import NetworkTable
from chaosctl.experiment.topology import Topology
from chaosctl.support.units import NS_PER_S, to_ns

LinkEnds = tuple[str, str]
"""The sender and the receiver of a link."""


class MessageInTransit(msgspec.Struct, gc=False):  # Three times faster to create than a dataclass.
    """What the network knows about a message. It never sees the body."""

    id: int
    source: str
    dest: str
    type: str
    size: int
    """In bytes."""
    port: int | None = None
    """For TCP data in either direction: the server's port of its connection, by its number in the experiment file."""


class Link(msgspec.Struct):
    """How a link treats one type of message."""

    latency: Sampler
    """Draws the latency of a message, in seconds."""
    loss: float = 0.0
    """Probability that a message is lost."""
    duplicate: float = 0.0
    """Probability that a message arrives twice."""
    fixed_ns: int | None = None
    """The latency, if it is constant and the link neither loses nor duplicates. Otherwise None.

    With it, the network can skip `arrival_times`, which makes a simulation faster.
    """

    def arrival_times(self, now_ns: int, random: Random) -> list[int]:
        """Return when a message that is sent now arrives: once, twice if it is duplicated, or never if it is lost."""
        if self.loss and random.random() < self.loss:
            return []
        times = [now_ns + round(self.latency(random) * NS_PER_S)]
        if self.duplicate and random.random() < self.duplicate:
            times.append(now_ns + round(self.latency(random) * NS_PER_S))
        return times


class Links(dict[tuple[str, str, str], Link]):
    """The link for each sender, receiver and type of message. It is built from the `[network]` table on first use.

    `placement` has the nodes of each role, because a rule of the table may name a role.
    """

    def __init__(self, table: NetworkTable, placement: Mapping[str, Sequence[str]]) -> None:
        super().__init__()
        self._table = table
        self.topology = Topology(table, placement)
        self.home_of: Callable[[str], str | None] = lambda _name: None
        """Returns the home of a client, which decides its region."""
        self._default_latency = sampler(table.latency)
        self._is_lossless = False

    def make_lossless(self) -> None:
        """Let new links deliver each message exactly once, unless a rule for clients says otherwise."""
        self._is_lossless = True

    def __missing__(self, key: tuple[str, str, str]) -> Link:
        """Combine the matching link rules. For each property, the last rule that sets it wins.

        A node's messages to itself arrive immediately, unless a rule names only that node in both `from` and `to`.
        """
        source, dest, message_type = key
        rules = []
        if self._table.links or self._table.round_trips:  # Most runs of a search have neither, and build many links.
            sender, receiver = (self.topology.end(name, self.home_of(name)) for name in (source, dest))
            rules = self.topology.rules_for(sender, receiver, message_type)
        if source == dest:
            link = Link(ConstantSampler(0.0))
            rules = [rule for rule in rules if rule.sources == rule.dests == [source]]
        elif self._is_lossless:
            link = Link(self._default_latency)
        else:
            link = Link(self._default_latency, self._table.loss, self._table.duplicate)

        for rule in rules:
            if rule.latency is not None:
                link.latency = sampler(rule.latency)
            if self._is_lossless and not rule.selects_clients:
                continue
            if rule.loss is not None:
                link.loss = rule.loss
            if rule.duplicate is not None:
                link.duplicate = rule.duplicate

        if isinstance(link.latency, ConstantSampler) and not (link.loss or link.duplicate):
            link.fixed_ns = to_ns(link.latency.seconds)
        self[key] = link
        return link
