"""The process that carries the IP packets between nodes, each in its own network namespace, as `network/` decides.

It is a process beside the runner: one process in Python could not do both at a useful speed. It ends with the runner.
"""

import sys
import time
from contextlib import suppress
from dataclasses import dataclass
from heapq import heappop, heappush
from multiprocessing.connection import Connection
from pathlib import Path
from select import select
from socket import inet_aton

import msgspec

from chaosctl.experiment.model import Network as NetworkModel
from chaosctl.linux import namespaces
from chaosctl.linux.capture import Capture
from chaosctl.linux.resets import begins, connection_of, is_reset, resets_for
from chaosctl.network.network import OPAQUE, RESET, Effect, Message, Network
from chaosctl.node.seeds import stream

PROGRAM = "import sys; sys.path[:] = sys.argv[2:]; from chaosctl.linux.switch import main; main()"
"""It imports what the runner would: `-m` would look in the user's folder first."""

HEADER = 10
"""Bytes before a packet: virtio_net_hdr."""

DEST = slice(40, 44)
"""Where a packet's destination is: after 10 bytes of virtio_net_hdr, 14 of Ethernet, and 16 of IPv4."""

MAX_PACKET_BYTES = 1 << 17
"""Bytes: no packet is longer."""

TURN = 64
"""So many packets of one node are taken before the others have a turn."""

LINK_BYTES, PACKET_BYTES = 8 << 20, 300
"""What waits for one link at most, and what each packet takes beside its content. What does not fit is dropped."""


class Setup(msgspec.Struct):
    """What the process needs to know: the links as the experiment file has them, and the nodes' addresses."""

    network: NetworkModel
    addresses: dict[str, str]
    seed: int
    capture: str = ""


@dataclass(frozen=True)
class Links:
    """The links that an effect concerns, in a form that can be sent to this process."""

    links: frozenset[tuple[str, str]]

    def __call__(self, source: str, dest: str, _message_type: str) -> bool:
        """Return whether a message on this link is concerned."""
        return (source, dest) in self.links


def main() -> None:
    """Carry packets until the runner has gone."""
    runner = Connection(int(sys.argv[1]))
    try:
        setup: Setup = runner.recv()
        try:
            made = namespaces.make(setup.addresses.values())
        except OSError as error:
            runner.send(str(error))
            return
        ends = dict(zip(setup.addresses, made, strict=True))
        runner.send({node: namespaces.paths_of(end.namespace) for node, end in ends.items()})
        Switch(setup, ends, runner).run()
    except (EOFError, ConnectionError):
        return


class Switch:
    """Takes what each node sends, and hands it over when it arrives."""

    def __init__(self, setup: Setup, ends: dict[str, namespaces.End], runner: Connection) -> None:
        self._network = Network(setup.network, {}, stream(setup.seed, "packets"))
        self._ends, self._runner = ends, runner
        self._nodes = {inet_aton(address): node for node, address in setup.addresses.items()}
        self._due: list[tuple[int, int, Message, bytes]] = []
        self._count = 0
        self._last_ns: dict[tuple[str, str], int] = {}
        self._waiting: dict[tuple[str, str], int] = {}
        self._effects: dict[int, Effect] = {}
        self._connections: dict[str, set[frozenset[bytes]]] = {}
        """Of nodes that have lost power: the connections since then."""
        network = setup.network
        self._is_lossy = bool(network.loss or network.duplicate or any(r.loss or r.duplicate for r in network.links))
        self._capture = Capture(Path(setup.capture)) if setup.capture else None
        self._limit_packets()

    def run(self) -> None:
        """Carry packets. Raises EOFError when the runner has gone."""
        try:
            self._run()
        finally:
            if self._capture:
                self._capture.close()

    def _run(self) -> None:
        sources = {end.packets.fileno(): node for node, end in self._ends.items()}
        readable = [self._runner.fileno(), *sources]
        while True:
            wait_s = max(0, self._due[0][0] - time.monotonic_ns()) / 1e9 if self._due else None
            for descriptor in select(readable, (), (), wait_s)[0]:
                if descriptor in sources:
                    self._take(sources[descriptor])
                else:
                    self._obey()
            self._hand_over()

    def _obey(self) -> None:
        """Put an effect on links, or take one off; answer with its number, or with how many packets it has affected.

        A name is that of a node that has lost power.
        """
        order: Effect | int | str = self._runner.recv()
        if isinstance(order, str):
            self._connections[order] = set()
            answer = 0
        elif isinstance(order, Effect):
            self._count += 1
            self._effects[self._count] = order
            self._network.add_effect(order)
            answer = self._count
        else:
            effect = self._effects.pop(order)
            self._network.remove_effect(effect, time.monotonic_ns())
            answer = effect.touched
        self._limit_packets()
        self._runner.send(answer)

    def _limit_packets(self) -> None:
        """Have nodes send packets as small as on a real network while these are lost, reordered or counted by size.

        Otherwise one packet may have 64 KiB, which is ten times faster.
        """
        is_limited = self._is_lossy or any(
            effect.is_packet_level or effect.bandwidth for effect in self._effects.values()
        )
        for end in self._ends.values():
            end.limit_packets(1 if is_limited else namespaces.MAX_SEGMENTS)

    def _take(self, source: str) -> None:
        end = self._ends[source].packets
        for _ in range(TURN):
            try:
                packet = end.recv(MAX_PACKET_BYTES)
            except BlockingIOError:
                return
            dest = self._nodes.get(packet[DEST])
            if self._connections and self._is_lost(source, dest, packet):
                self._drop(packet, "its sender had lost power before")
            elif dest is not None:
                self._route(Message(0, source, dest, OPAQUE, len(packet)), packet)

    def _is_lost(self, source: str, dest: str | None, packet: bytes) -> bool:
        """Return whether a packet is of a connection that a power cut ended. Linux goes on, and sends what is left."""
        connection = connection_of(packet)
        if begins(packet):
            for node in (source, dest):
                if node in self._connections:
                    self._connections[node].add(connection)
        since = self._connections.get(source)
        return since is not None and bool(connection) and connection not in since and not is_reset(packet)

    def _route(self, message: Message, packet: bytes) -> None:
        """Ask the network when a packet arrives. Those of one link stay in order, unless a fault reorders them."""
        now_ns, link = time.monotonic_ns(), (message.process, message.dest)
        delivery = self._network.route(message, now_ns)
        if delivery.dropped:
            self._drop(packet, delivery.dropped)
        if delivery.dropped == RESET:
            self._reset(message, packet)
        overtakes = bool(delivery.faults) and any(
            one.reorder and one.occurrence in delivery.faults for one in self._effects.values()
        )
        for due_ns in delivery.deliver_at:
            if not overtakes:
                due_ns = self._last_ns[link] = max(due_ns, self._last_ns.get(link, 0))  # noqa: PLW2901
            if due_ns <= now_ns:
                self._send(message.dest, packet)
                continue
            waiting = self._waiting.get(link, 0) + message.size + PACKET_BYTES
            if waiting <= LINK_BYTES:
                self._waiting[link] = waiting
                self._count += 1
                heappush(self._due, (due_ns, self._count, message, packet))
            else:
                self._drop(packet, "the queue of this link is full")

    def _reset(self, message: Message, packet: bytes) -> None:
        """Break the connection to which a packet belongs."""
        if is_reset(packet):
            self._send(message.dest, packet)
            return
        for node, reset in zip((message.process, message.dest), resets_for(packet), strict=True):
            if reset:
                self._send(node, reset)

    def _hand_over(self) -> None:
        """Hand over what is due, unless a partition has begun meanwhile."""
        now_ns = time.monotonic_ns()
        while self._due and self._due[0][0] <= now_ns:
            _, _, message, packet = heappop(self._due)
            self._waiting[message.process, message.dest] -= message.size + PACKET_BYTES
            if self._network.is_cut(message, now_ns) is None:
                self._send(message.dest, packet)
            else:
                self._drop(packet, "a partition began while it was under way")

    def _drop(self, packet: bytes, why: str) -> None:
        if self._capture:
            self._capture.add(packet[HEADER:], why)

    def _send(self, node: str, packet: bytes) -> None:
        if self._capture:
            self._capture.add(packet[HEADER:])
        with suppress(OSError):  # The node takes no more, or Linux refuses the packet: a real network drops both.
            self._ends[node].packets.send(packet)
