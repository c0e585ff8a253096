"""Decides whether and when each message arrives.

A `Link` has the latency, loss and duplication that the experiment configures. Active faults add `Effect`s on top. The
network has no clock and carries no data: callers ask `route` when a message is sent, and `blocking_fault` when it
arrives. A partition therefore also drops the messages that are in transit when it starts.

Suppose that a partition and a delay both select a message. The partition is a *cut*, an effect that drops all it
selects, so it decides alone. `route` returns that decision as a `Delivery`, which names the partition by its number in
faults.jsonl (`Effect.occurrence`), so that the message log can show the cause.

Programs that talk over TCP need two additions. The TCP proxy, which forwards their connections, calls `intercept` for
each message that it recognises in a stream. And a run may have a `PacketNetwork`, a process that forwards the IP
packets between nodes. This class then passes each effect on to that process.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from itertools import product
from random import Random
from typing import Final, Literal, Protocol

import msgspec

from chaosctl.experiment.model import NetworkTable
from chaosctl.faults.network.effect import Effect, HeldMessage
from chaosctl.faults.network.labelled import LabelledMessage
from chaosctl.faults.network.link import LinkEnds, Links, MessageInTransit
from chaosctl.faults.network.ordered_links import OrderedLinks
from chaosctl.support.units import to_ns

TCP_DATA = "tcp"
"""Message type of TCP data and packets, whose content chaosctl does not parse."""

NOT_KEPT = 0
"""The message ID for TCP data that a hold need not keep and release, because its sender tries again by itself."""

DropCause = Literal["loss", "cut", "reset"]

RESET: Final = "reset"
"""`Delivery.dropped` of a message whose connection must be reset."""


class Delivery(msgspec.Struct, gc=False):
    """The network's decision about one message."""

    deliver_at: tuple[int, ...]
    """Arrival times in ns. Empty if the message is dropped or held."""
    dropped: DropCause | None = None
    """Why the message is dropped, if it is."""
    faults: tuple[int, ...] = ()
    """Numbers of the occurrences that affected it."""
    held: bool = False
    """Whether a fault holds the message back. `Network.remove_effect` then returns a new decision later."""
    body_changes: tuple[Effect, ...] = ()
    """Effects whose `change` the caller must apply to the body."""


class Interception(msgspec.Struct, frozen=True, gc=False):
    """The network's decision about one message inside a TCP stream."""

    delay_ns: int = 0
    ends_connection: bool = False
    is_silent: bool = False
    """Whether the server is to forget the connection that ends. Otherwise it is reset."""


_UNTOUCHED = Interception()


class Network:
    """All links of a run, and the active effects on them. `table` and `placement` are those of `Links`."""

    def __init__(self, table: NetworkTable, placement: Mapping[str, Sequence[str]], random: Random) -> None:
        self._links = Links(table, placement)
        self.topology = self._links.topology
        self._random = random
        self._rank_factors: dict[LinkEnds, int] = {}  # A random number for each link. See `rank`.
        self._ordered = OrderedLinks() if table.ordered else None
        self._effects: list[Effect] = []
        self._cuts: list[Effect] = []  # Those of `_effects` that are cuts, because each arrival must check them.
        self._packet_network: PacketNetwork | None = None

        # What the TCP proxy and the runner tell each other about connections.
        self.connected_nodes: set[str] = set()
        """The nodes that the TCP proxy has forwarded a connection to. The runner reports servers that nobody used."""
        self.used_links: set[LinkEnds] = set()
        """The client and the server of each connection that the TCP proxy has accepted."""
        self.power_cuts: Counter[str] = Counter()
        """How often each node has lost power. A new count tells the proxy that the sender of a connection is gone."""
        self.end_connections: Callable[[Effect], None] = lambda _effect: None
        """Set by the TCP proxy. It ends the connections that an effect selects, even the idle ones."""

    def locate_clients_with(self, home_of: Callable[[str], str | None]) -> None:
        """Set the function that returns a client's home, so that its messages take the links of its region."""
        self._links.home_of = home_of

    def delegate_to(self, packets: PacketNetwork) -> None:
        """Let `packets` carry the traffic between nodes. Only the messages of clients then pass this class.

        The configured loss and duplication now apply to packets, where TCP repairs them. A client's request is a whole
        message, and nothing would repair its loss. So requests are lost or duplicated only if a rule or a fault names
        clients.
        """
        self._packet_network = packets
        self._links.make_lossless()

    def cut_power(self, node: str) -> None:
        """Count a power cut of a node, and discard the data that its sockets have not sent yet."""
        self.power_cuts[node] += 1
        if self._packet_network:
            self._packet_network.cut_power(node)

    # Decisions about single messages.

    def route(self, message: MessageInTransit, now_ns: int) -> Delivery:
        """Decide whether and when a message that is sent now arrives."""
        if self._effects and message.source != message.dest:  # No fault separates a node from itself.
            effects = [effect for effect in self._effects if effect.selects(message)]
            # On an ordered link, even a message that no effect selects must wait behind those that are held.
            if effects or (self._ordered and (message.source, message.dest) in self._ordered.holders):
                return self._apply_effects(message, now_ns, effects)

        link = self._links[message.source, message.dest, message.type]
        if link.fixed_ns is not None and not self._ordered:
            return Delivery((now_ns + link.fixed_ns,))
        times = link.arrival_times(now_ns, self._random)
        if not times:
            return Delivery((), dropped="loss")
        return Delivery(self._ordered.arrivals(message, times, now_ns) if self._ordered else tuple(times))

    def intercept(self, labelled: LabelledMessage, port: int | None = None) -> Interception:
        """Apply the effects that select a message inside a TCP stream.

        The proxy afterwards passes the message's bytes to `route`, like all other bytes. The latency of the link and
        all other effects apply there, so this method must not apply them too.

        The faults that have hit the message, and any status with which to refuse it, are noted in `labelled`.
        """
        if not self._effects:
            return _UNTOUCHED
        message = MessageInTransit(labelled.id, labelled.source, labelled.dest, type=labelled.label, size=0, port=port)
        delay_ns = 0
        ending: Interception | None = None
        for effect in self._effects:
            if not effect.selects_by_label:
                continue
            if effect.needs_id and not labelled.ids:  # A burst of resets wants only the messages of clients' requests.
                continue
            if effect.status and not labelled.is_refusable:  # A status can answer only an HTTP request or a mail.
                continue
            if not effect.selects(message):  # This comes last, because unlike `matches`, it also counts the message.
                continue
            if effect.status:
                labelled.refusal_status = effect.status
                effect.affected_count += 1
                labelled.faults.add(effect.occurrence)
            elif effect.delay is not None:
                delay_ns += to_ns(effect.delay(self._random))
                effect.affected_count += 1
                labelled.faults.add(effect.occurrence)
            elif self._random.random() < effect.reset:
                ending = Interception(ends_connection=True, is_silent=effect.is_half_open)
                effect.affected_count += 1
                labelled.faults.add(effect.occurrence)
            self._notify_spent([effect])
        return ending or Interception(delay_ns)

    def rank(self, message: MessageInTransit, due_ns: int) -> int:
        """Return a pseudo-random sort key for messages that arrive in the same nanosecond.

        With a constant latency such ties are common. If the message that was sent first always won, no seed would try
        the other orders. The key depends only on the link and the time, so two messages on one link get the same key
        and keep their order. Timers have the rank 0, and half of all keys are negative. So a message may also come
        before or after a timer that is due with it.

        The formula is multiplicative hashing to 20 bits (Knuth, The Art of Computer Programming, volume 3, section
        6.4).
        """
        ends = (message.source, message.dest)
        factor = self._rank_factors.get(ends)
        if factor is None:
            factor = self._rank_factors[ends] = self._random.getrandbits(64)
        hashed = (2 * due_ns + 1) * factor & (2**64 - 1)  # Without the + 1, the time 0 would always give 0.
        top_20_bits = hashed >> 44
        return top_20_bits - 2**19

    def blocking_fault(self, message: MessageInTransit) -> int | None:
        """Return the occurrence whose cut drops an arriving message, or None if the message gets through.

        If several cuts match, each of them counts the message as affected, and the oldest one is returned.
        """
        if not self._cuts or message.source == message.dest:
            return None
        cutting = self._cuts_of(message)
        for effect in cutting:
            effect.affected_count += 1
        return cutting[0].occurrence if cutting else None

    # The state of links, for the TCP proxy and the packet switch.

    def is_clear(self, source: str, dest: str, port: int | None = None) -> bool:
        """Return whether `route` would let TCP data over this link arrive at once, and no fault would count it."""
        if self._effects and any(effect.covers(source, dest, TCP_DATA, port) for effect in self._effects):
            return False
        return self._links[source, dest, TCP_DATA].fixed_ns == 0

    def bandwidth(self, source: str, dest: str, port: int | None = None) -> float | None:
        """Return the bytes per second to which faults limit the connections over a link; None without a limit."""
        limits = [
            effect.bandwidth
            for effect in self._effects
            if effect.bandwidth and effect.covers(source, dest, TCP_DATA, port)
        ]
        return min(limits, default=None)

    def busy_until_ns(self, source: str, dest: str) -> int:
        """Return when the queue of a link with limited bandwidth will be empty."""
        return max((effect.busy_until_ns.get((source, dest), 0) for effect in self._effects), default=0)

    def cut_links(self, processes: Sequence[str]) -> set[LinkEnds]:
        """Return the links between these nodes that are blocked now."""
        links = [(source, dest) for source, dest in product(processes, processes) if source != dest]
        no_type = ""  # A cut of only one type of message does not match this, so it does not count as a blocked link.
        blocked: set[LinkEnds] = set()
        for cut in self._cuts:
            blocked.update((source, dest) for source, dest in links if cut.covers(source, dest, no_type, port=None))
        return blocked

    # The start and end of effects.

    def add_effect(self, effect: Effect) -> None:
        """Apply an effect to messages from now on."""
        if self._packet_network is not None:
            affects_packets = self._packet_network.add_effect(effect)
            if affects_packets and effect.is_packet_level:
                return  # The effect must not also lose or duplicate the requests of clients. See `delegate_to`.
        # A half-open fault and some resets also hit connections that carry no data, which `route` never sees. With a
        # label, they instead wait for that message.
        if (effect.is_half_open or effect.resets_idle) and not effect.selects_by_label:
            self.end_connections(effect)
        self._effects.append(effect)
        if effect.cut:
            self._cuts.append(effect)

    def remove_effect(self, effect: Effect, now_ns: int) -> list[tuple[MessageInTransit, Delivery]]:
        """End an effect. Returns the messages that it held, in order, routed through the remaining effects."""
        if self._packet_network is not None:
            effect.affected_count += self._packet_network.remove_effect(effect)
        if effect not in self._effects:  # `add_effect` gave it only to the packet network.
            return []
        self._effects.remove(effect)
        if effect.cut:
            self._cuts.remove(effect)
        if self._ordered:
            self._ordered.release(effect)
        return [(held.message, self._release(held, effect, now_ns)) for held in effect.held_messages]

    def _release(self, held: HeldMessage, held_by: Effect, now_ns: int) -> Delivery:
        """Route a message that was held back, as if it were sent now.

        Of the effects that selected it when it was really sent, those that are still active apply. Newer effects do
        not apply, except for cuts: no message may cross a partition.
        """
        remaining = [effect for effect in held.effects if effect in self._effects and not effect.cut]
        delivery = self._apply_effects(held.message, now_ns, remaining + self._cuts_of(held.message))
        delivery.faults = (held_by.occurrence, *delivery.faults)
        return delivery

    # How the effects that select a message combine.

    def _apply_effects(self, message: MessageInTransit, now_ns: int, effects: list[Effect]) -> Delivery:
        """Decide what the effects that have selected a message do to it.

        A cut, a reset or a hold decides alone, in this order of precedence. Without any of these, the losses,
        duplicates and delays of all effects add up.
        """
        cutting = [effect for effect in effects if effect.cut]
        if cutting:
            self._notify_spent(effects)
            return self._drop("cut", cutting)

        resetting = [effect for effect in effects if effect.reset and self._random.random() < effect.reset]
        if resetting:
            self._notify_spent(effects)
            return self._drop(RESET, resetting)

        holding = next((effect for effect in effects if effect.held), None)
        if self._ordered:
            holding = self._ordered.choose_holder(message, holding, now_ns)
        # A hold does not call `_notify_spent`, because the message returns to these effects when it is released.
        if holding is not None:
            if message.id != NOT_KEPT:
                holding.held_messages.append(HeldMessage(message, effects))
            holding.affected_count += 1
            return Delivery((), faults=(holding.occurrence,), held=True)
        return self._adjust_times(message, now_ns, effects)

    def _drop(self, cause: DropCause, effects: list[Effect]) -> Delivery:
        """Drop a message, and count it as affected by each of these effects."""
        for effect in effects:
            effect.affected_count += 1
        return Delivery((), dropped=cause, faults=tuple(effect.occurrence for effect in effects))

    def _adjust_times(self, message: MessageInTransit, now_ns: int, effects: list[Effect]) -> Delivery:
        """Pass the link's arrival times through each effect in turn.

        The result names only the effects that changed the times. For example, a loss of 10 % selects every message, but
        affects only those that it loses.
        """
        link = self._links[message.source, message.dest, message.type]
        times = link.arrival_times(now_ns, self._random)
        faults = []
        for effect in effects:
            if not times:
                break
            adjusted = effect.apply(times, now_ns, message, link, self._random)
            if adjusted != times:
                effect.affected_count += 1
                faults.append(effect.occurrence)
            times = adjusted
        self._notify_spent(effects)

        return Delivery(
            deliver_at=self._ordered.arrivals(message, times, now_ns) if self._ordered else tuple(times),
            dropped=None if times else "loss",
            faults=tuple(faults),
            body_changes=tuple(effect for effect in effects if effect.change is not None),
        )

    def _cuts_of(self, message: MessageInTransit) -> list[Effect]:
        return [cut for cut in self._cuts if cut.covers(message.source, message.dest, message.type, message.port)]

    def _notify_spent(self, effects: list[Effect]) -> None:
        """Call `on_spent`, at most once, for each effect that is *spent*: it has hit as many messages as it may."""
        for effect in effects:
            if effect.on_spent is not None and effect.is_spent():
                callback = effect.on_spent
                effect.on_spent = None
                callback()


class PacketNetwork(Protocol):
    """A separate process that forwards IP packets between nodes and applies the same effects to them."""

    def add_effect(self, effect: Effect) -> bool:
        """Apply an effect to packets. Returns whether it matches any link between nodes."""

    def remove_effect(self, effect: Effect) -> int:
        """End an effect, and return how many packets it affected."""

    def cut_power(self, node: str) -> None:
        """Discard a node's unsent data."""
