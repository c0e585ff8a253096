"""A link without faults: the latency, loss and duplication that the experiment's `[network]` table configures.

A link leads in one direction, from one node or client to another. `effect.py` adds what faults do to it.
"""

from random import Random

import msgspec

from chaosctl.experiment.latency import Sampler
from chaosctl.support.units import NS_PER_S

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


def arrival_times(now_ns: int, link: Link, random: Random) -> list[int]:
    """Return when a message that is sent now arrives: once, twice if it is duplicated, or never if it is lost."""
    if link.loss and random.random() < link.loss:
        return []
    times = [now_ns + round(link.latency(random) * NS_PER_S)]
    if link.duplicate and random.random() < link.duplicate:
        times.append(now_ns + round(link.latency(random) * NS_PER_S))
    return times
