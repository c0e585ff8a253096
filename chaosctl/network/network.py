"""Decides whether and when each message arrives.

A `Link` has the latency, loss and duplication that the experiment configures. Active faults add `Effect`s on top. The
network has no clock and carries no data: callers ask `route` when a message is sent, and `blocking_fault` when it
arrives. A partition therefore also drops the messages that are in transit when it starts.

An occurrence is one activation of a fault, identified by its number. An effect that drops everything is a cut.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from random import Random
from typing import Any, Protocol

import msgspec

from chaosctl.experiment.latency import Fixed, Sampler, mean_ns, sampler
from chaosctl.experiment.model import LinkRule, is_client
from chaosctl.experiment.model import Network as NetworkModel
from chaosctl.network.labelled import LabelledMessage

OPAQUE = "tcp"
"""Message type of TCP data and packets, whose content chaosctl does not parse."""

RESET = "reset"
"""`Delivery.dropped` of a message whose connection must be reset."""

LOSSLESS = {"loss": 0.0, "duplicate": 0.0}

MessageFilter = Callable[[str, str, str], bool]
"""Selects messages by (sender, receiver, message type)."""


class Network:
    """All links of a run and the active effects on them. `mean_ns` is the mean of the default latency."""

    def __init__(self, model: NetworkModel, placement: Mapping[str, Sequence[str]], random: Random) -> None:
        self.mean_ns = mean_ns(model.latency)
        self._model = model
        self._hosts = {role: frozenset(nodes) for role, nodes in placement.items()}
        self._random = random
        self._default_latency = sampler(model.latency)
        self._rule_latencies = [sampler(rule.latency) if rule.latency else None for rule in model.links]

        self._links: dict[tuple[str, str, str], Link] = {}  # By sender, receiver and message type.
        self._rank_factors: dict[tuple[str, str], int] = {}  # By sender and receiver.
        self._effects: list[Effect] = []
        self._cuts: list[Effect] = []  # A subset of the effects.
        self._packets: PacketNetwork | None = None
        self.connected: set[str] = set()
        """The nodes that have received a connection through the TCP proxy."""
        self.power_cuts: Counter[str] = Counter()
        """How often each node's machine has lost power."""

    def share(self, packets: PacketNetwork) -> None:
        """Delegate the traffic between nodes to `packets`, and keep only that of clients.

        Loss and duplication then apply to packets. They affect client requests only if a rule or fault names clients.
        """
        self._packets = packets
        rules = [rule if rule.is_of_clients else rule.model_copy(update=LOSSLESS) for rule in self._model.links]
        self._model = self._model.model_copy(update=LOSSLESS | {"links": rules})

    def cut_power(self, node: str) -> None:
        """Discard the unsent data of a node that has lost power."""
        self.power_cuts[node] += 1
        if self._packets:
            self._packets.cut_power(node)

    def route(self, message: Message, now_ns: int) -> Delivery:
        """Decide whether and when a message that is sent now arrives."""
        key = (message.process, message.dest, message.type)
        link = self._links.get(key)
        if link is None:
            link = self._links[key] = self._build_link(*key)
        if self._effects and message.process != message.dest:
            effects = [effect for effect in self._effects if effect.selects(message)]
            if effects:
                return self._apply_effects(message, now_ns, effects)
        if link.fixed_ns is not None:
            return Delivery((now_ns + link.fixed_ns,))
        times = deliveries(now_ns, link, self._random)
        return Delivery(tuple(times)) if times else Delivery((), "loss")

    def intercept(self, labelled: LabelledMessage) -> int | None:
        """Apply the effects that aim at a message inside a TCP stream. Return its delay in ns, or None for a reset.

        Its bytes then pass `route` like all others, so labels change nothing about latency or the faults of a link.
        """
        message = Message(labelled.id, labelled.source, labelled.dest, labelled.label, 0)
        delay_ns = 0
        is_reset = False
        for effect in self._effects:
            if not effect.is_aimed or not effect.selects(message):
                continue
            if effect.delay is not None:
                delay_ns += round(effect.delay(self._random) * 1e9)
                labelled.faults.add(self._count_affected(effect))
            elif self._random.random() < effect.reset:
                is_reset = True
                labelled.faults.add(self._count_affected(effect))
            self._notify_if_spent(effect)
        return None if is_reset else delay_ns

    def rank(self, message: Message, due_ns: int) -> int:
        """Return a pseudo-random sort key for messages that arrive in the same nanosecond.

        The key depends only on link and time, so each link keeps its order. It is centred on 0, the rank of timers. The
        formula is multiplicative hashing to 20 bits (Knuth, The Art of Computer Programming, volume 3, section 6.4).
        """
        ends = (message.process, message.dest)
        factor = self._rank_factors.get(ends)
        if factor is None:
            factor = self._rank_factors[ends] = self._random.getrandbits(64)
        hashed = (2 * due_ns + 1) * factor % 2**64
        top_20_bits = hashed >> 44
        return top_20_bits - 2**19

    def blocking_fault(self, message: Message) -> int | None:
        """Return the occurrence that blocks an arriving message, or None. All that block it count it as affected."""
        if not self._cuts or message.process == message.dest:
            return None
        cutting = self._cutting(message)
        for effect in cutting:
            effect.touched += 1
        return cutting[0].occurrence if cutting else None

    def bandwidth(self, source: str, dest: str) -> float | None:
        """Return the bytes per second to which faults limit the connections over a link; None without a limit."""
        limits = [
            effect.bandwidth for effect in self._effects if effect.bandwidth and effect.concerns(source, dest, OPAQUE)
        ]
        return min(limits, default=None)

    def busy_until_ns(self, source: str, dest: str) -> int:
        """Return when the queue of a link with limited bandwidth will be empty."""
        return max((effect.busy_until_ns.get((source, dest), 0) for effect in self._effects), default=0)

    def cut_links(self, processes: Sequence[str]) -> set[tuple[str, str]]:
        """Return the (sender, receiver) pairs that are currently blocked."""
        return {
            (source, dest)
            for cut in self._cuts
            for source in processes
            for dest in processes
            if source != dest and cut.concerns(source, dest, "")
        }

    def add_effect(self, effect: Effect) -> None:
        """Apply an effect to messages from now on."""
        if self._packets is not None:
            affects_packets = self._packets.add_effect(effect)
            if affects_packets and effect.is_packet_level:
                return  # It spares the clients' requests. See `share`.
        self._effects.append(effect)
        if effect.cut:
            self._cuts.append(effect)

    def remove_effect(self, effect: Effect, now_ns: int) -> list[tuple[Message, Delivery]]:
        """End an effect. Returns the messages that it held, in order, routed through the remaining effects."""
        if self._packets is not None:
            effect.touched += self._packets.remove_effect(effect)
        if effect not in self._effects:
            return []
        self._effects.remove(effect)
        if effect.cut:
            self._cuts.remove(effect)
        return [(message, self._release(message, effects, effect, now_ns)) for message, effects in effect.waiting]

    def _release(self, message: Message, effects: list[Effect], held_by: Effect, now_ns: int) -> Delivery:
        """Route a held message through the `effects` that selected it and are still active, and the current cuts."""
        remaining = [effect for effect in effects if effect in self._effects and not effect.cut]
        delivery = self._apply_effects(message, now_ns, remaining + self._cutting(message))
        delivery.faults = (held_by.occurrence, *delivery.faults)
        return delivery

    def _apply_effects(self, message: Message, now_ns: int, effects: list[Effect]) -> Delivery:
        """Combine effects by precedence: cut, then reset, then hold, then all others together."""
        cutting = [effect for effect in effects if effect.cut]
        if cutting:
            return Delivery((), "cut", tuple(self._count_affected(effect) for effect in cutting))

        resetting = [effect for effect in effects if effect.reset and self._random.random() < effect.reset]
        if resetting:
            return Delivery((), RESET, tuple(self._count_affected(effect) for effect in resetting))

        holding = next((effect for effect in effects if effect.held), None)
        if holding is not None:
            holding.waiting.append((message, effects))
            return Delivery((), faults=(self._count_affected(holding),), held=True)
        return self._adjust_times(message, now_ns, effects)

    def _adjust_times(self, message: Message, now_ns: int, effects: list[Effect]) -> Delivery:
        """Pass the link's arrival times through each effect. Only those that change the times count as faults."""
        link = self._links[message.process, message.dest, message.type]
        times = deliveries(now_ns, link, self._random)
        faults = []
        for effect in effects:
            if not times:
                break
            adjusted = effect.apply(times, now_ns, message, link, self._random)
            if adjusted != times:
                faults.append(self._count_affected(effect))
            times = adjusted
        for effect in effects:
            self._notify_if_spent(effect)
        changing = tuple(effect for effect in effects if effect.change is not None)
        return Delivery(tuple(times), "" if times else "loss", tuple(faults), changing=changing)

    def _cutting(self, message: Message) -> list[Effect]:
        return [cut for cut in self._cuts if cut.concerns(message.process, message.dest, message.type)]

    def _count_affected(self, effect: Effect) -> int:
        """Count one more message that the effect has affected, and return the number of its occurrence."""
        effect.touched += 1
        return effect.occurrence

    def _notify_if_spent(self, effect: Effect) -> None:
        if effect.on_spent is not None and effect.is_spent():
            callback = effect.on_spent
            effect.on_spent = None
            callback()

    def _build_link(self, process: str, dest: str, message_type: str) -> Link:
        """Combine the matching link rules. For each property, the last rule that sets it wins.

        A node's messages to itself arrive immediately, unless a rule names that node in both `from` and `to`.
        """
        is_loopback = process == dest
        link = Link(self._default_latency, self._model.loss, self._model.duplicate)
        if is_loopback:
            link = Link(Fixed(0.0))
        for rule, latency in zip(self._model.links, self._rule_latencies, strict=True):
            if is_loopback and not rule.source == rule.dest == process:
                continue
            if not self._rule_matches(rule, process, dest, message_type):
                continue
            if latency is not None:
                link.latency = latency
            if rule.loss is not None:
                link.loss = rule.loss
            if rule.duplicate is not None:
                link.duplicate = rule.duplicate

        if isinstance(link.latency, Fixed) and not (link.loss or link.duplicate):
            link.fixed_ns = round(link.latency.seconds * 1e9)
        return link

    def _rule_matches(self, rule: LinkRule, process: str, dest: str, message_type: str) -> bool:
        return (
            (rule.message is None or rule.message == message_type)
            and (rule.source is None or self._name_matches(rule.source, process))
            and (rule.dest is None or self._name_matches(rule.dest, dest))
        )

    def _name_matches(self, word: str, process: str) -> bool:
        """Return whether `word` is the name of the process, one of its roles, or "clients" for a client."""
        if word == "clients":
            return is_client(process)
        return word == process or process in self._hosts.get(word, ())


class Message(msgspec.Struct, gc=False):  # Three times faster to create than a dataclass.
    """The metadata of a message in transit. `process` is its sender, and `size` is in bytes."""

    id: int
    process: str
    dest: str
    type: str
    size: int


class Delivery(msgspec.Struct, gc=False):
    """The network's decision about one message."""

    deliver_at: tuple[int, ...]
    """Arrival times in ns. Empty if the message is dropped or held."""
    dropped: str = ""
    """"loss", "cut" or "reset" if the message is dropped."""
    faults: tuple[int, ...] = ()
    """Numbers of the occurrences that affected it."""
    held: bool = False
    """If set, `Network.remove_effect` later returns a new decision."""
    changing: tuple[Effect, ...] = ()
    """Effects whose `change` the caller must apply to the body."""


@dataclass(eq=False)
class Effect:
    """What one occurrence of a fault does to the messages that `concerns` selects."""

    concerns: MessageFilter
    occurrence: int = 0
    is_aimed: bool = False
    """Its `reset` or `delay` applies to labelled messages inside TCP streams, in place of the streams' segments."""
    message_id: int | None = None
    """Select only this message."""
    cut: bool = False
    """Drop all messages, including those in transit."""
    reset: float = 0.0
    """Probability that a message is dropped and its connection is reset."""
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
    skip: int = 0
    """Number of matching messages to leave alone first."""
    limit: int | None = None
    """Number of messages to select after those. None: all."""
    per_link: bool = False
    """Count `skip` and `limit` separately for each link."""
    on_spent: Callable[[], object] | None = None
    """Called once, when `limit` is reached."""
    touched: int = 0
    """Number of messages affected so far."""

    def __post_init__(self) -> None:
        self._seen: dict[tuple[str, str] | None, int] = {}
        self.busy_until_ns: dict[tuple[str, str], int] = {}
        self.waiting: list[tuple[Message, list[Effect]]] = []  # Held messages, and the effects that selected each.

    @classmethod
    def on_message(cls, message_id: int, *, reset: float = 0.0) -> Effect:
        """Return an effect on one labelled message."""
        return cls(lambda _source, _dest, _type: True, is_aimed=True, message_id=message_id, reset=reset)

    @property
    def is_packet_level(self) -> bool:
        """Whether it loses, duplicates or reorders. TCP turns all three into mere delays."""
        return bool(self.loss or self.duplicate or self.reorder)

    def selects(self, message: Message) -> bool:
        """Return whether the effect applies to a message, and count the message for `skip` and `limit`."""
        if self.message_id is not None:
            return message.id == self.message_id
        if not self.concerns(message.process, message.dest, message.type):
            return False
        if not self.skip and self.limit is None:
            return True
        link = (message.process, message.dest) if self.per_link else None
        seen = self._seen[link] = self._seen.get(link, 0) + 1
        return seen > self.skip and (self.limit is None or seen <= self.skip + self.limit)

    def is_spent(self) -> bool:
        """Return whether `limit` is used up. A limit per link never is."""
        return self.limit is not None and not self.per_link and self._seen.get(None, 0) >= self.skip + self.limit

    def apply(self, times: list[int], now_ns: int, message: Message, link: Link, random: Random) -> list[int]:
        """Return the arrival `times` after this effect's loss, duplication, bandwidth and delay."""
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
        """Queue a message on its link. Returns the ns until its last byte is sent, or None if the queue is full."""
        link = (message.process, message.dest)
        start_ns = max(now_ns, self.busy_until_ns.get(link, 0))
        if self.max_queue_s is not None and start_ns - now_ns > self.max_queue_s * 1e9:
            return None
        end_ns = start_ns + round(message.size * 1e9 / bandwidth)
        self.busy_until_ns[link] = end_ns
        return end_ns - now_ns


class Link(msgspec.Struct):
    """The behaviour of a link without faults. `loss` and `duplicate` are probabilities."""

    latency: Sampler
    loss: float = 0.0
    duplicate: float = 0.0
    fixed_ns: int | None = None
    """The latency of a link without any randomness, as a fast path."""


def deliveries(now_ns: int, link: Link, random: Random) -> list[int]:
    """Return the arrival times of a message: one, two if it is duplicated, or none if it is lost."""
    if link.loss and random.random() < link.loss:
        return []
    times = [now_ns + round(link.latency(random) * 1e9)]
    if link.duplicate and random.random() < link.duplicate:
        times.append(now_ns + round(link.latency(random) * 1e9))
    return times


class PacketNetwork(Protocol):
    """A separate process that forwards IP packets between nodes and applies the same effects to them."""

    def add_effect(self, effect: Effect) -> bool:
        """Apply an effect to packets. Returns whether it concerns any link between nodes."""

    def remove_effect(self, effect: Effect) -> int:
        """End an effect, and return how many packets it affected."""

    def cut_power(self, node: str) -> None:
        """Discard a node's unsent data."""
