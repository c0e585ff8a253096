"""A software switch that forwards IP packets between the nodes' namespaces, with the delays and faults of `network/`.

It runs in its own process, because one Python process is too slow for both the runner and every packet. `packets.py`
controls it through a pipe, and it exits when that pipe closes.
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
from typing import NamedTuple

import msgspec

from chaosctl.experiment.model import Network as NetworkModel
from chaosctl.linux import namespaces
from chaosctl.linux.capture import Capture
from chaosctl.linux.resets import DEST_IP, VNET_HEADER_BYTES, connection_of, is_reset, is_syn, resets_for
from chaosctl.network.network import OPAQUE, RESET, Delivery, Effect, Message, Network
from chaosctl.node.seeds import stream

PROGRAM = "import sys; sys.path[:] = sys.argv[2:]; from chaosctl.linux.switch import main; main()"
"""Uses the runner's import path. With `-m`, a module in the user's folder could shadow one of ours."""


MAX_PACKET_BYTES = 1 << 17

MAX_BATCH_PACKETS = 64
"""Packets read from one node before the others get a turn."""

MAX_QUEUE_BYTES, PACKET_OVERHEAD_BYTES = 8 << 20, 300
"""The queue of each link is bounded, including an overhead per packet. Excess packets are dropped."""


class Setup(msgspec.Struct):
    """The runner's first message. `addresses` maps nodes to IP addresses, and `capture` is an optional file."""

    network: NetworkModel
    addresses: dict[str, str]
    seed: int
    capture: str = ""


class AddEffect(msgspec.Struct):
    """Request: apply an effect to packets. The reply is a handle for `RemoveEffect`."""

    effect: Effect


class RemoveEffect(msgspec.Struct):
    """Request: end an effect. The reply is the number of packets that it affected."""

    handle: int


class CutPower(msgspec.Struct):
    """Request: drop what the open connections of a node still send. The reply is 0."""

    node: str


Request = AddEffect | RemoveEffect | CutPower


@dataclass(frozen=True)
class Links:
    """A picklable replacement for `Effect.concerns`: a fixed set of (source, destination) pairs."""

    links: frozenset[tuple[str, str]]

    def __call__(self, source: str, dest: str, _message_type: str) -> bool:
        return (source, dest) in self.links


def main() -> None:
    """Create the namespaces, and forward packets until the runner disconnects."""
    runner = Connection(int(sys.argv[1]))
    try:
        setup: Setup = runner.recv()
        try:
            created = namespaces.make(setup.addresses.values())
        except OSError as error:
            runner.send(str(error))
            return
        interfaces = dict(zip(setup.addresses, created, strict=True))
        runner.send({node: namespaces.paths_of(interface.namespace) for node, interface in interfaces.items()})
        Switch(setup, interfaces, runner).run()
    except (EOFError, ConnectionError):
        return


class Switch:
    """An event loop that reads packets, queues them until they are due, and delivers them."""

    def __init__(self, setup: Setup, interfaces: dict[str, namespaces.NodeInterface], runner: Connection) -> None:
        self._network = Network(setup.network, {}, stream(setup.seed, "packets"))
        self._interfaces = interfaces
        self._runner = runner
        self._nodes = {inet_aton(address): node for node, address in setup.addresses.items()}
        self._queue: list[_QueuedPacket] = []  # A heap.
        self._serial = 0  # Numbers both effects and queued packets.
        self._last_due_ns: dict[tuple[str, str], int] = {}
        self._queued_bytes: dict[tuple[str, str], int] = {}
        self._effects: dict[int, Effect] = {}
        self._opened_since_power_cut: dict[str, set[frozenset[bytes]]] = {}
        """For each node that lost power, the connections opened since then."""
        has_lossy_link = any(rule.loss or rule.duplicate for rule in setup.network.links)
        self._is_lossy = bool(setup.network.loss or setup.network.duplicate or has_lossy_link)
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
        sources = {interface.packets.fileno(): node for node, interface in self._interfaces.items()}
        descriptors = [self._runner.fileno(), *sources]
        while True:
            readable, _, _ = select(descriptors, (), (), self._seconds_until_due())
            for descriptor in readable:
                if descriptor in sources:
                    self._receive(sources[descriptor])
                else:
                    self._handle_request()
            self._deliver_due()

    def _seconds_until_due(self) -> float | None:
        """Return the time until the next delivery, or None if no packet waits."""
        if not self._queue:
            return None
        return max(0, self._queue[0].due_ns - time.monotonic_ns()) / 1e9

    def _handle_request(self) -> None:
        request: Request = self._runner.recv()
        match request:
            case AddEffect(effect):
                self._serial += 1
                self._effects[self._serial] = effect
                self._network.add_effect(effect)
                answer = self._serial
            case RemoveEffect(handle):
                effect = self._effects.pop(handle)
                self._network.remove_effect(effect, time.monotonic_ns())
                answer = effect.touched
            case CutPower(node):
                self._opened_since_power_cut[node] = set()
                answer = 0
        self._limit_packets()
        self._runner.send(answer)

    def _limit_packets(self) -> None:
        """Use packets of realistic size only while faults depend on it. Packets of 64 KiB are ten times faster."""
        has_packet_fault = any(effect.is_packet_level or effect.bandwidth for effect in self._effects.values())
        is_limited = self._is_lossy or has_packet_fault
        for interface in self._interfaces.values():
            interface.limit_packets(1 if is_limited else namespaces.MAX_SEGMENTS)

    def _receive(self, source: str) -> None:
        interface = self._interfaces[source].packets
        for _ in range(MAX_BATCH_PACKETS):
            try:
                packet = interface.recv(MAX_PACKET_BYTES)
            except BlockingIOError:
                return
            dest = self._nodes.get(packet[DEST_IP])
            if self._opened_since_power_cut and self._predates_power_cut(source, dest, packet):
                self._drop(packet, "its sender had lost power before")
            elif dest is not None:
                self._route(Message(0, source, dest, OPAQUE, len(packet)), packet)

    def _predates_power_cut(self, source: str, dest: str | None, packet: bytes) -> bool:
        """Return whether a packet is leftover data of a connection whose sender has since lost power."""
        connection = connection_of(packet)
        if is_syn(packet):
            for node in (source, dest):
                if node in self._opened_since_power_cut:
                    self._opened_since_power_cut[node].add(connection)
        if source not in self._opened_since_power_cut or not connection or is_reset(packet):
            return False
        return connection not in self._opened_since_power_cut[source]

    def _route(self, message: Message, packet: bytes) -> None:
        """Ask the network when a packet arrives. Those of one link stay in order, unless a fault reorders them."""
        now_ns = time.monotonic_ns()
        delivery = self._network.route(message, now_ns)
        if delivery.dropped:
            self._drop(packet, delivery.dropped)
        if delivery.dropped == RESET:
            self._reset(message, packet)

        is_reordered = self._is_reordered(delivery)
        for arrival_ns in delivery.deliver_at:
            due_ns = arrival_ns if is_reordered else self._schedule_in_order(message, arrival_ns)
            if due_ns <= now_ns:
                self._send(message.dest, packet)
            else:
                self._enqueue(message, packet, due_ns)

    def _is_reordered(self, delivery: Delivery) -> bool:
        if not delivery.faults:
            return False
        return any(effect.reorder and effect.occurrence in delivery.faults for effect in self._effects.values())

    def _schedule_in_order(self, message: Message, arrival_ns: int) -> int:
        """Put a packet behind the previous one of its link, and return when it is due."""
        link = (message.process, message.dest)
        due_ns = max(arrival_ns, self._last_due_ns.get(link, 0))
        self._last_due_ns[link] = due_ns
        return due_ns

    def _enqueue(self, message: Message, packet: bytes, due_ns: int) -> None:
        link = (message.process, message.dest)
        queued_bytes = self._queued_bytes.get(link, 0) + message.size + PACKET_OVERHEAD_BYTES
        if queued_bytes > MAX_QUEUE_BYTES:
            self._drop(packet, "the queue of this link is full")
            return
        self._queued_bytes[link] = queued_bytes
        self._serial += 1
        heappush(self._queue, _QueuedPacket(due_ns, self._serial, message, packet))

    def _reset(self, message: Message, packet: bytes) -> None:
        """Break the connection to which a packet belongs."""
        if is_reset(packet):
            self._send(message.dest, packet)
            return
        for node, reset in zip((message.process, message.dest), resets_for(packet), strict=True):
            if reset:
                self._send(node, reset)

    def _deliver_due(self) -> None:
        """Deliver the packets that are due, unless a partition has begun meanwhile."""
        now_ns = time.monotonic_ns()
        while self._queue and self._queue[0].due_ns <= now_ns:
            _, _, message, packet = heappop(self._queue)
            self._queued_bytes[message.process, message.dest] -= message.size + PACKET_OVERHEAD_BYTES
            if self._network.blocking_fault(message) is None:
                self._send(message.dest, packet)
            else:
                self._drop(packet, "a partition began while it was under way")

    def _drop(self, packet: bytes, why: str) -> None:
        if self._capture:
            self._capture.add(packet[VNET_HEADER_BYTES:], why)

    def _send(self, node: str, packet: bytes) -> None:
        if self._capture:
            self._capture.add(packet[VNET_HEADER_BYTES:])
        with suppress(OSError):  # A full buffer or an invalid packet. A real network would drop it too.
            self._interfaces[node].packets.send(packet)


class _QueuedPacket(NamedTuple):
    """A delayed packet. Packets sort by due time, and then in order of arrival."""

    due_ns: int
    serial: int
    message: Message
    packet: bytes
