"""The network of a run: every message of every runtime passes `route` once, and `is_cut` as it arrives.

A link is known by the process that wrote the line and the destination (and, for link rules, the message's type).
A cut takes what is sent into it and what arrives in it: so it kills what was in flight, and healing revives nothing.
"""

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from random import Random
from typing import Any, Protocol

import msgspec

from chaosctl.experiment.latency import Fixed, Sampler, mean_ns, sampler
from chaosctl.experiment.model import LinkRule, is_client
from chaosctl.experiment.model import Network as NetworkModel

OPAQUE = "tcp"
"""The type of messages that nobody reads: bytes of a connection, or a packet. No operation of a client is called so."""

RESET = "reset"
"""Why a message is dropped whose connection breaks with it."""

# The core of the network: when a message that is sent now over this link arrives, if it does.
#
# `deliveries` is the link as the experiment file describes it; `Effect` is what a fault makes of those delivery times.
# All times are int nanoseconds; none lies before the sending.


class Message(msgspec.Struct, gc=False):  # A Struct costs a third of a dataclass, and there are very many.
    """A message in transit: its sender (`process`, who wrote the line), receiver, type, and size in bytes."""

    id: int
    process: str
    dest: str
    type: str
    size: int


class Link(msgspec.Struct):
    """What a link does to each message without faults: latency, and the probabilities of loss and duplication.

    `sure_ns` is the delay of all messages where none of this is random.
    """

    latency: Sampler
    loss: float = 0.0
    duplicate: float = 0.0
    sure_ns: int | None = None


def deliveries(now_ns: int, link: Link, random: Random) -> list[int]:
    """Return when a message that is sent now arrives: once, twice if it is duplicated, or never (empty)."""
    if link.loss and random.random() < link.loss:
        return []
    times = [now_ns + round(link.latency(random) * 1e9)]
    if link.duplicate and random.random() < link.duplicate:
        times.append(now_ns + round(link.latency(random) * 1e9))
    return times


Concerns = Callable[[str, str, str], bool]
"""Which messages are meant: by the process that wrote the line, the destination and the type."""

# What a fault does to links: which messages an effect concerns, and what becomes of them.


@dataclass(eq=False)
class Effect:
    """What one occurrence of a fault does to some messages, from when it is added until it is removed.

    `cut` drops all; `reset` too, and breaks their connection; `loss` and `duplicate` are probabilities; `delay` comes
    on top of the link's latency, for the share `reorder` of the messages where that is above zero, so that later ones
    overtake these. `bandwidth` is in bytes a second for each link; what would wait for it longer than `max_queue_s`
    seconds is dropped (None: nothing). `held` keeps messages back until the effect is removed. `change` returns another
    body for a message between own nodes or clients; only where this differs does it count.
    `skip` messages pass unaffected first, then `limit` are affected (None: all); `per_link`: counted for each link by
    itself. `on_spent` is called once, when the limit is used up. `touched` counts the messages really affected.
    """

    concerns: Concerns
    occurrence: int = 0
    cut: bool = False
    reset: bool = False
    loss: float = 0.0
    duplicate: float = 0.0
    reorder: float = 0.0
    delay: Sampler | None = None
    bandwidth: float | None = None
    max_queue_s: float | None = None
    held: bool = False
    change: Callable[[dict[str, Any]], dict[str, Any]] | None = None
    skip: int = 0
    limit: int | None = None
    per_link: bool = False
    on_spent: Callable[[], object] | None = None
    touched: int = 0

    def __post_init__(self) -> None:
        self._seen: dict[tuple[str, str] | None, int] = {}
        self.busy_until_ns: dict[tuple[str, str], int] = {}
        self.waiting: list[tuple[Message, list[Effect]]] = []  # What it holds, with all effects that took it when sent.

    @property
    def is_packet_level(self) -> bool:
        """Whether it does what TCP hides: where packets are lost, doubled or reordered, requests are merely late."""
        return bool(self.loss or self.duplicate or self.reorder)

    def takes(self, message: Message) -> bool:
        """Return whether the effect applies to this message, and count it: of those concerned some may be skipped."""
        if not self.concerns(message.process, message.dest, message.type):
            return False
        if not self.skip and self.limit is None:
            return True
        link = (message.process, message.dest) if self.per_link else None
        seen = self._seen[link] = self._seen.get(link, 0) + 1
        return seen > self.skip and (self.limit is None or seen <= self.skip + self.limit)

    def is_spent(self) -> bool:
        """Return whether it will affect no further message: its limit is used up, and is not one per link."""
        return self.limit is not None and not self.per_link and self._seen.get(None, 0) >= self.skip + self.limit

    def worsen(self, times: list[int], now_ns: int, message: Message, link: Link, random: Random) -> list[int]:
        """Return what the effect makes of the delivery times: fewer where lost, more where doubled, or later ones."""
        if self.loss and random.random() < self.loss:
            return []
        if self.duplicate and random.random() < self.duplicate:
            times = [*times, now_ns + round(link.latency(random) * 1e9)]
        if self.bandwidth is not None:
            wait_ns = self._transmit(now_ns, message, self.bandwidth)
            if wait_ns is None:
                return []
            times = [time + wait_ns for time in times]
        if self.delay is not None and (not self.reorder or random.random() < self.reorder):
            times = [time + round(self.delay(random) * 1e9) for time in times]
        return times

    def _transmit(self, now_ns: int, message: Message, bandwidth: float) -> int | None:
        """Return how long it takes to put the last byte on the link, which one message at a time may use."""
        link = (message.process, message.dest)
        begun_ns = max(now_ns, self.busy_until_ns.get(link, 0))
        if self.max_queue_s is not None and begun_ns - now_ns > self.max_queue_s * 1e9:
            return None
        ended_ns = begun_ns + round(message.size * 1e9 / bandwidth)
        self.busy_until_ns[link] = ended_ns
        return ended_ns - now_ns


class Delivery(msgspec.Struct, gc=False):  # As Message.
    """What becomes of a message: delivered at these times, or dropped (and why), or held until a fault lets it go.

    `faults` are the occurrences that touched it. `changing` are effects that change what it says.
    """

    deliver_at: tuple[int, ...]
    dropped: str = ""
    faults: tuple[int, ...] = ()
    held: bool = False
    changing: tuple[Effect, ...] = ()


class PacketNetwork(Protocol):
    """A process that carries messages of this network which the runner does not see, under the same effects."""

    def add_effect(self, effect: Effect) -> bool:
        """Put an effect on the links that it concerns there; returns whether it concerns any."""

    def remove_effect(self, effect: Effect) -> int:
        """Take it off again, and return how many messages it has affected there."""

    def cut_power(self, node: str) -> None:
        """Lose what a node has not yet sent."""


LOSSLESS = {"loss": 0.0, "duplicate": 0.0}


class Network:
    """All links, and the effects of faults on them. `mean_ns` is the mean latency where no rule says otherwise."""

    def __init__(self, model: NetworkModel, placement: Mapping[str, Sequence[str]], random: Random) -> None:
        self.mean_ns = mean_ns(model.latency)
        self._model = model
        self._hosts = {role: frozenset(nodes) for role, nodes in placement.items()}
        self._random = random
        self._default_latency = sampler(model.latency)
        self._rule_latencies = [sampler(rule.latency) if rule.latency else None for rule in model.links]
        self._links: dict[tuple[str, str, str], Link] = {}
        self._ranks: dict[tuple[str, str], int] = {}
        self._effects: list[Effect] = []
        self._cuts: list[Effect] = []
        self._packets: PacketNetwork | None = None
        self.power_cuts: Counter[str] = Counter()
        """How often each node's machine has lost power."""

    def share(self, packets: PacketNetwork) -> None:
        """Leave what nodes send each other to another process. What remains here are requests of clients and answers.

        Single packets are lost there, and no requests here, unless a rule or a fault names the clients.
        """
        self._packets = packets
        rules = [rule if rule.is_of_clients else rule.model_copy(update=LOSSLESS) for rule in self._model.links]
        self._model = self._model.model_copy(update=LOSSLESS | {"links": rules})

    def cut_power(self, node: str) -> None:
        """Lose what a node has not yet sent: a machine that has lost power sends nothing again."""
        self.power_cuts[node] += 1
        if self._packets:
            self._packets.cut_power(node)

    def route(self, message: Message, now_ns: int) -> Delivery:
        """Return what becomes of a message that is sent now."""
        key = (message.process, message.dest, message.type)
        link = self._links.get(key)
        if link is None:
            link = self._links[key] = self._resolve(*key)
        if self._effects and message.process != message.dest:
            takers = [effect for effect in self._effects if effect.takes(message)]
            if takers:
                return self._pass(message, now_ns, takers)
        if link.sure_ns is not None:
            return Delivery((now_ns + link.sure_ns,))
        times = deliveries(now_ns, link, self._random)
        return Delivery(tuple(times)) if times else Delivery((), "loss")

    def rank(self, message: Message, due_ns: int) -> int:
        """Return which of the arrivals of one instant this is, drawn by link and instant: the lowest comes first.

        All of a link have one rank then, so that what it carried in order arrives in order; what is no arrival has 0.
        The 20 high bits of a random factor times an odd number: multiplicative hashing (Knuth 1973, volume 3, 6.4).
        """
        way = (message.process, message.dest)
        factor = self._ranks.get(way)
        if factor is None:
            factor = self._ranks[way] = self._random.getrandbits(64)
        return ((2 * due_ns + 1) * factor % (1 << 64) >> 44) - (1 << 19)

    def is_cut(self, message: Message, now_ns: int) -> int | None:  # noqa: ARG002 - asked at this time; a cut has no past.
        """Return the fault that cuts the message's way as it arrives, if one does; all that do count it as touched."""
        if not self._cuts or message.process == message.dest:
            return None
        cutting = self._cutting(message)
        for effect in cutting:
            effect.touched += 1
        return cutting[0].occurrence if cutting else None

    def bandwidth(self, source: str, dest: str) -> float | None:
        """Return the bytes per second to which faults limit the connections over a link; None without a limit."""
        limits = [one.bandwidth for one in self._effects if one.bandwidth and one.concerns(source, dest, OPAQUE)]
        return min(limits, default=None)

    def busy_until_ns(self, source: str, dest: str) -> int:
        """Return when a link with a limited bandwidth has sent all that waits for it."""
        return max((effect.busy_until_ns.get((source, dest), 0) for effect in self._effects), default=0)

    def cut_links(self, processes: Sequence[str]) -> set[tuple[str, str]]:
        """Return the ways, (from, to), that a cut holds shut now."""
        return {
            (source, dest)
            for cut in self._cuts
            for source in processes
            for dest in processes
            if source != dest and cut.concerns(source, dest, "")
        }

    def add_effect(self, effect: Effect) -> None:
        """Put an effect on the links it concerns."""
        if self._packets is not None and self._packets.add_effect(effect) and effect.is_packet_level:
            return
        self._effects.append(effect)
        if effect.cut:
            self._cuts.append(effect)

    def remove_effect(self, effect: Effect, now_ns: int) -> list[tuple[Message, Delivery]]:
        """Take an effect off; return what it held, sent anew in the old order past the effects still there."""
        if self._packets is not None:
            effect.touched += self._packets.remove_effect(effect)
        if effect not in self._effects:
            return []
        self._effects.remove(effect)
        if effect.cut:
            self._cuts.remove(effect)
        return [(message, self._release(message, takers, effect, now_ns)) for message, takers in effect.waiting]

    def _release(self, message: Message, takers: list[Effect], held_by: Effect, now_ns: int) -> Delivery:
        takers = [taker for taker in takers if taker in self._effects and not taker.cut]
        delivery = self._pass(message, now_ns, takers + self._cutting(message))
        delivery.faults = (held_by.occurrence, *delivery.faults)
        return delivery

    def _pass(self, message: Message, now_ns: int, takers: list[Effect]) -> Delivery:
        """Return what becomes of a message that these effects take: lost in a cut, or held, or made worse by each."""
        cutting = [taker for taker in takers if taker.cut]
        if cutting:
            return Delivery((), "cut", tuple(self._touch(taker) for taker in cutting))
        if resetting := [taker for taker in takers if taker.reset]:
            return Delivery((), RESET, tuple(self._touch(taker) for taker in resetting))
        holding = next((taker for taker in takers if taker.held), None)
        if holding is not None:
            holding.waiting.append((message, takers))
            return Delivery((), faults=(self._touch(holding),), held=True)
        return self._worsen(message, now_ns, takers)

    def _worsen(self, message: Message, now_ns: int, takers: list[Effect]) -> Delivery:
        link = self._links[message.process, message.dest, message.type]
        times = deliveries(now_ns, link, self._random)
        faults = []
        for taker in takers:
            if not times:
                break
            worse = taker.worsen(times, now_ns, message, link, self._random)
            if worse != times:
                faults.append(self._touch(taker))
            times = worse
        for taker in takers:
            self._tell_if_spent(taker)
        changing = tuple(taker for taker in takers if taker.change is not None)
        return Delivery(tuple(times), "" if times else "loss", tuple(faults), changing=changing)

    def _cutting(self, message: Message) -> list[Effect]:
        return [cut for cut in self._cuts if cut.concerns(message.process, message.dest, message.type)]

    def _touch(self, effect: Effect) -> int:
        effect.touched += 1
        return effect.occurrence

    def _tell_if_spent(self, effect: Effect) -> None:
        if effect.on_spent is not None and effect.is_spent():
            spent, effect.on_spent = effect.on_spent, None
            spent()

    def _resolve(self, process: str, dest: str, message_type: str) -> Link:
        """Return a link by the rules that fit it: for each property the last rule counts that says something of it.

        A message of a node to itself takes no time, and only a rule that names this very node in `from` and `to` fits.
        """
        is_own = process == dest
        link = Link(self._default_latency, self._model.loss, self._model.duplicate)
        if is_own:
            link = Link(Fixed(0.0))
        for rule, latency in zip(self._model.links, self._rule_latencies, strict=True):
            if is_own and not rule.source == rule.dest == process:
                continue
            if not self._fits(rule, process, dest, message_type):
                continue
            link.latency = link.latency if latency is None else latency
            link.loss = link.loss if rule.loss is None else rule.loss
            link.duplicate = link.duplicate if rule.duplicate is None else rule.duplicate
        if isinstance(link.latency, Fixed) and not (link.loss or link.duplicate):
            link.sure_ns = round(link.latency.seconds * 1e9)
        return link

    def _fits(self, rule: LinkRule, process: str, dest: str, message_type: str) -> bool:
        return (
            (rule.message is None or rule.message == message_type)
            and (rule.source is None or self._is_meant(rule.source, process))
            and (rule.dest is None or self._is_meant(rule.dest, dest))
        )

    def _is_meant(self, word: str, process: str) -> bool:
        """Return whether a rule's word is this process, its role, or "clients" where it is one."""
        if word == "clients":
            return is_client(process)
        return word == process or process in self._hosts.get(word, ())
