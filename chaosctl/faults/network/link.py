"""A link without faults: the latency, loss and duplication that the experiment's `[network]` table configures.

A link leads in one direction, from one node or client to another. `effect.py` adds what faults do to it.
"""

from collections.abc import Mapping, Sequence
from random import Random

import msgspec

from chaosctl.experiment.latency import ConstantSampler, Sampler, sampler
from chaosctl.experiment.model import LinkRule, NetworkTable, is_client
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
        self._placement = placement
        self._default_latency = sampler(table.latency)
        self._rule_latencies = [sampler(rule.latency) if rule.latency else None for rule in table.links]

    def make_lossless(self) -> None:
        """Let new links deliver each message exactly once, unless a rule for clients says otherwise."""
        lossless = {"loss": 0.0, "duplicate": 0.0}
        rules = [rule if rule.selects_clients else rule.model_copy(update=lossless) for rule in self._table.links]
        self._table = self._table.model_copy(update=lossless | {"links": rules})

    def __missing__(self, key: tuple[str, str, str]) -> Link:
        """Combine the matching link rules. For each property, the last rule that sets it wins.

        A node's messages to itself arrive immediately, unless a rule names that node in both `from` and `to`.
        """
        source, dest, message_type = key
        is_loopback = source == dest
        if is_loopback:
            link = Link(ConstantSampler(0.0))
        else:
            link = Link(self._default_latency, self._table.loss, self._table.duplicate)

        for rule, latency in zip(self._table.links, self._rule_latencies, strict=True):
            if is_loopback and not rule.source == rule.dest == source:
                continue
            if not self._rule_matches(rule, source, dest, message_type):
                continue
            if latency is not None:
                link.latency = latency
            if rule.loss is not None:
                link.loss = rule.loss
            if rule.duplicate is not None:
                link.duplicate = rule.duplicate

        if isinstance(link.latency, ConstantSampler) and not (link.loss or link.duplicate):
            link.fixed_ns = to_ns(link.latency.seconds)
        self[key] = link
        return link

    def _rule_matches(self, rule: LinkRule, source: str, dest: str, message_type: str) -> bool:
        return (
            (rule.message is None or rule.message == message_type)
            and (rule.source is None or self._name_matches(rule.source, source))
            and (rule.dest is None or self._name_matches(rule.dest, dest))
        )

    def _name_matches(self, name: str, end: str) -> bool:
        """Return whether `name` is the name of this sender or receiver, one of its roles, or "clients" for a client."""
        if name == "clients":
            return is_client(end)
        return name == end or end in self._placement.get(name, ())
