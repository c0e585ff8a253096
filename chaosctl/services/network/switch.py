"""A software switch that forwards IP packets between the nodes' namespaces, as `faults/network/` decides.

It runs in its own process, because one Python process is too slow for both the runner and every packet. The runner's
`SwitchedNetwork` controls it through a pipe:

    runner                                switch
    SwitchSetup                        -> creates the namespaces, and replies with `SwitchReady` or `SetupFailed`
    AddEffect, RemoveEffect, CutPower  -> applies the request between two packets, and replies with a number
    ListReachedNodes                   -> replies with the nodes that got packets
    closes the pipe                    -> exits

An *effect* is what an active fault does to some links, such as delaying their packets. For each packet, a `Network`
decides from the effects whether and when the packet arrives.
"""

import sys
import time
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from heapq import heappop, heappush
from ipaddress import IPv4Address
from itertools import count
from multiprocessing.connection import Connection
from select import select
from socket import IPPROTO_IGMP, inet_aton
from typing import NamedTuple

import msgspec

from chaosctl.experiment.model import NetworkTable, NodesByRole
from chaosctl.faults.network.effect import Effect
from chaosctl.faults.network.link import MessageInTransit
from chaosctl.faults.network.network import NOT_KEPT, RESET, TCP_DATA, Delivery, Network
from chaosctl.node.seeds import random_stream
from chaosctl.services.network.namespaces import GROUP_ADDRESSES, NODE_ADDRESSES, NodeInterface, create_node_networks
from chaosctl.services.network.resets import (
    DEST_IP,
    IP_PROTOCOL_OFFSET,
    IP_START,
    ConnectionId,
    connection_of,
    forge_resets,
    is_reset,
    is_syn,
)
from chaosctl.support.units import NS_PER_S

MAX_PACKET_BYTES = 128 * 1024
"""With offloading, one packet can carry 64 KiB of data beside its headers."""

DEFAULT_SEGMENTS_PER_PACKET = 65535
"""Linux's default for how many TCP segments it combines into one packet: in effect, no limit."""

MAX_BATCH_PACKETS = 64
"""Packets read from one node before the others get a turn."""

MAX_QUEUE_BYTES = 8 * 1024 * 1024
"""Packets beyond this are dropped from the queue of a link."""

PACKET_OVERHEAD_BYTES = 300
"""Each queued packet counts as this much larger than it is, so that tiny packets cannot fill the memory."""

NodePair = tuple[str, str]
"""The source node and the destination node."""


# The messages between the runner and the switch.


class SwitchSetup(msgspec.Struct):
    """The runner's first message."""

    network: NetworkTable
    nodes_by_role: NodesByRole
    """The nodes of each service, which the switch needs because a link rule may name a service."""
    ip_addresses: dict[str, str]
    """The IP address of each node."""
    seed: int


class SwitchReady(msgspec.Struct):
    """Reply to `SwitchSetup`: for each node, the paths of the namespaces that it must enter."""

    namespaces: dict[str, list[str]]


class SetupFailed(msgspec.Struct):
    """Reply to `SwitchSetup`: Linux did not permit the namespaces."""

    reason: str


class AddEffect(msgspec.Struct):
    """Request: apply an effect to packets. The reply is a handle for `RemoveEffect`."""

    effect: Effect


class RemoveEffect(msgspec.Struct):
    """Request: end an effect. The reply is the number of packets that it affected."""

    handle: int


class CutPower(msgspec.Struct):
    """Request: drop what the open connections of a node still send. The reply is 0."""

    node: str


class ListReachedNodes(msgspec.Struct):
    """Request: reply with the nodes to which another node has sent a packet."""


Request = AddEffect | RemoveEffect | CutPower | ListReachedNodes


@dataclass(frozen=True)
class LinkFilter:
    """A picklable replacement for `Effect.matches`: a fixed set of (source, destination) pairs."""

    links: frozenset[NodePair]

    def __call__(self, source: str, dest: str, _message_type: str) -> bool:
        return (source, dest) in self.links


# The switch process.


def main() -> None:
    """Create the namespaces, and forward packets until the runner disconnects. `argv[1]` is the pipe's descriptor."""
    runner = Connection(int(sys.argv[1]))
    with suppress(EOFError, ConnectionError):
        setup: SwitchSetup = runner.recv()
        try:
            interfaces = create_node_networks(setup.ip_addresses.values())
        except OSError as error:
            runner.send(SetupFailed(str(error)))
            return
        interface_by_node = dict(zip(setup.ip_addresses, interfaces, strict=True))
        runner.send(SwitchReady({node: interface.namespace_paths() for node, interface in interface_by_node.items()}))
        Switch(setup, interface_by_node, runner).run()


class Switch:
    """An event loop that reads packets, queues them until they are due, and delivers them."""

    def __init__(self, setup: SwitchSetup, interfaces: dict[str, NodeInterface], runner: Connection) -> None:
        self._network = Network(setup.network, setup.nodes_by_role, random_stream(setup.seed, "packets"))
        self._interfaces = interfaces
        self._runner = runner
        self._node_by_ip = {inet_aton(address): node for node, address in setup.ip_addresses.items()}
        self._reached_nodes: set[str] = set()
        self._delayed = _DelayedPackets()
        self._held: dict[int, bytes] = {}  # The packets that a fault holds back, by their ID.
        self._held_bytes = 0
        self._packet_ids = count(1)
        self._power_cuts = _PowerCuts()
        self._effects: dict[int, Effect] = {}  # By handle.
        self._handles = count(1)

        has_lossy_link = any(rule.loss or rule.duplicate for rule in setup.network.links)
        self._is_lossy = bool(setup.network.loss or setup.network.duplicate or has_lossy_link)
        self._choose_packet_size()

    def run(self) -> None:
        """Carry packets. Raises EOFError when the runner has gone."""
        node_by_fd = {interface.packet_socket.fileno(): node for node, interface in self._interfaces.items()}
        descriptors = [self._runner.fileno(), *node_by_fd]
        while True:
            readable, _, _ = select(descriptors, (), (), self._delayed.seconds_until_due())
            for descriptor in readable:
                if descriptor in node_by_fd:
                    self._receive(node_by_fd[descriptor])
                else:
                    self._handle_request()
            self._deliver_due()

    # Requests of the runner

    def _handle_request(self) -> None:
        request: Request = self._runner.recv()
        match request:
            case ListReachedNodes():
                self._runner.send(self._reached_nodes)
                return
            case AddEffect(effect):
                handle = next(self._handles)
                self._effects[handle] = effect
                self._network.add_effect(effect)
                answer = handle
            case RemoveEffect(handle):
                effect = self._effects.pop(handle)
                for message, delivery in self._network.remove_effect(effect, time.monotonic_ns()):
                    self._held_bytes -= message.size + PACKET_OVERHEAD_BYTES
                    self._carry_out(message, delivery, self._held.pop(message.id), time.monotonic_ns())
                answer = effect.affected_count
            case CutPower(node):
                self._power_cuts.cut(node)
                answer = 0
        self._choose_packet_size()
        self._runner.send(answer)

    def _choose_packet_size(self) -> None:
        """Tell the nodes whether they may combine TCP segments into packets of up to 64 KiB.

        Large packets are ten times faster to forward, so they are the default. But to lose or reorder one would hit
        dozens of segments at once, unlike in a real network. So while a fault acts on single packets or limits the
        bandwidth, each packet carries one segment.
        """
        has_packet_fault = any(effect.is_packet_level or effect.bandwidth for effect in self._effects.values())
        segments = 1 if self._is_lossy or has_packet_fault else DEFAULT_SEGMENTS_PER_PACKET
        for interface in self._interfaces.values():
            interface.set_max_segments(segments)

    # Packets

    def _receive(self, source: str) -> None:
        """Read and route the packets that a node has sent. Those for an unknown address vanish."""
        packet_socket = self._interfaces[source].packet_socket
        for _ in range(MAX_BATCH_PACKETS):
            try:
                packet = packet_socket.recv(MAX_PACKET_BYTES)
            except BlockingIOError:
                return
            dest = self._node_by_ip.get(packet[DEST_IP])
            if self._power_cuts.is_leftover(source, dest, packet):
                continue
            receivers = [dest] if dest else self._group_receivers(source, packet)
            for receiver in receivers:
                self._reached_nodes.add(receiver)
                # Once the held packets fill their memory, a further packet is dropped if a fault would hold it.
                packet_id = next(self._packet_ids) if self._held_bytes < MAX_QUEUE_BYTES else NOT_KEPT
                message = MessageInTransit(packet_id, source, receiver, type=TCP_DATA, size=len(packet))
                now_ns = time.monotonic_ns()
                self._carry_out(message, self._network.route(message, now_ns), packet, now_ns)

    def _group_receivers(self, source: str, packet: bytes) -> list[str]:
        """Return all other nodes for a broadcast or multicast. Each copy then gets the faults of its own link."""
        address = IPv4Address(packet[DEST_IP])
        is_for_group = address in GROUP_ADDRESSES or address == NODE_ADDRESSES.broadcast_address
        # The kernel sends IGMP packets by itself. We drop them here, because a fault that hit only those packets would
        # seem to have affected the program.
        is_from_kernel = packet[IP_START + IP_PROTOCOL_OFFSET] == IPPROTO_IGMP
        if is_from_kernel or not is_for_group:
            return []
        return [node for node in self._interfaces if node != source]

    def _carry_out(self, message: MessageInTransit, delivery: Delivery, packet: bytes, now_ns: int) -> None:
        """Hold, drop, delay or deliver a packet, as the network has decided.

        Packets may overtake each other, as with Linux's netem. The receiver's TCP puts them back in order.
        """
        if delivery.held and message.id != NOT_KEPT:
            self._held[message.id] = packet
            self._held_bytes += message.size + PACKET_OVERHEAD_BYTES
        if delivery.dropped == RESET:
            self._reset_connection(message, packet)

        # A dropped packet has no arrival time, and a duplicated one has several.
        for due_ns in delivery.deliver_at:
            if due_ns <= now_ns:
                self._send(message.dest, packet)
            else:
                self._delayed.add(message, packet, due_ns)

    def _reset_connection(self, message: MessageInTransit, packet: bytes) -> None:
        """Break the connection to which a packet belongs."""
        if is_reset(packet):
            self._send(message.dest, packet)
            return
        resets = forge_resets(packet)
        if resets.to_sender is not None:
            self._send(message.source, resets.to_sender)
        if resets.to_receiver is not None:
            self._send(message.dest, resets.to_receiver)

    def _deliver_due(self) -> None:
        """Deliver the packets that are due, unless a partition has begun meanwhile."""
        for message, packet in self._delayed.take_due():
            if self._network.blocking_fault(message) is None:
                self._send(message.dest, packet)

    def _send(self, node: str, packet: bytes) -> None:
        with suppress(OSError):  # A full buffer or an invalid packet. A real network would drop it too.
            self._interfaces[node].packet_socket.send(packet)


class _QueuedPacket(NamedTuple):
    """A delayed packet. Packets sort by due time, and then in order of arrival."""

    due_ns: int
    serial: int
    message: MessageInTransit
    packet: bytes


class _DelayedPackets:
    """The packets of all links that are not due yet."""

    def __init__(self) -> None:
        self._heap: list[_QueuedPacket] = []
        self._serials = count()
        self._queued_bytes: dict[NodePair, int] = {}

    def add(self, message: MessageInTransit, packet: bytes, due_ns: int) -> None:
        """Keep a packet until it is due, or drop it if the queue of its link is full."""
        link = (message.source, message.dest)
        queued_bytes = self._queued_bytes.get(link, 0) + message.size + PACKET_OVERHEAD_BYTES
        if queued_bytes > MAX_QUEUE_BYTES:
            return
        self._queued_bytes[link] = queued_bytes
        heappush(self._heap, _QueuedPacket(due_ns, next(self._serials), message, packet))

    def seconds_until_due(self) -> float | None:
        """Return the time until the next delivery, or None if no packet waits."""
        if not self._heap:
            return None
        return max(0, self._heap[0].due_ns - time.monotonic_ns()) / NS_PER_S

    def take_due(self) -> Iterator[tuple[MessageInTransit, bytes]]:
        now_ns = time.monotonic_ns()
        while self._heap and self._heap[0].due_ns <= now_ns:
            _, _, message, packet = heappop(self._heap)
            self._queued_bytes[message.source, message.dest] -= message.size + PACKET_OVERHEAD_BYTES
            yield message, packet


class _PowerCuts:
    """Recognises what a node sends from before it lost power.

    A power cut kills a node's processes, but Linux goes on sending what they wrote to their sockets. A machine without
    power would not. Resets may pass, because a rebooted machine sends them too for connections that it has forgotten.
    """

    def __init__(self) -> None:
        self._opened_since_cut: dict[str, set[ConnectionId]] = {}  # Only for the nodes that have lost power.

    def cut(self, node: str) -> None:
        self._opened_since_cut[node] = set()

    def is_leftover(self, source: str, dest: str | None, packet: bytes) -> bool:
        """Return whether a packet is from a connection that is older than its sender's last power cut.

        Such a packet must be dropped. Call this for every packet, because it also notes the new connections.
        """
        opened = self._opened_since_cut
        if not opened or (connection := connection_of(packet)) is None:
            return False
        if is_syn(packet):
            for node in (source, dest):
                if node in opened:
                    opened[node].add(connection)
        return source in opened and connection not in opened[source] and not is_reset(packet)
