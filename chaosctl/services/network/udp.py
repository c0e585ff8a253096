"""Notices that nodes use UDP, which the TCP proxy cannot carry.

Unnoticed UDP would make the verdict wrong. A node's *outside* address belongs to the proxy, so a datagram for it
vanishes, and a correct program would fail. A datagram for any other address of a node bypasses all faults, so a wrong
program would pass.

We look for sockets that receive, because a socket that only sends may as well be for DNS or metrics. We poll, so we can
miss a socket that is open only for a moment.
"""

import socket
import struct
import sys
from collections.abc import Iterable, Iterator, Mapping
from contextlib import ExitStack, closing, suppress
from typing import NamedTuple

import trio

from chaosctl.services.network.addresses import Address, ephemeral_ports, split_address
from chaosctl.services.network.carrier import PortMapping, RootPids, RunContext, UdpUse
from chaosctl.services.network.loopback import Loopback
from chaosctl.services.network.socket_owners import SocketOwners
from chaosctl.services.network.tcp_table import connections_of, parse_tcp_table
from chaosctl.support.process_tree import descendants

UDP_PORTS = struct.Struct("!20xHH")
"""The sender's and the receiver's port, behind an IP header without options."""

MAX_DATAGRAMS = 1000
"""The most datagrams that one poll reads from a socket."""


class _NodeSocket(NamedTuple):
    node: str
    port: int
    remote_port: int
    """The port to which the socket is connected, or 0 if it is not connected."""


async def watch_for_udp(
    loopback: Loopback, mappings: Mapping[tuple[str, int], PortMapping], run: RunContext, intervals_s: Iterable[float]
) -> None:
    """Look after each interval, and call `run.saw_udp` with each sign of UDP between nodes."""
    with ExitStack() as resources:
        owners = resources.enter_context(closing(SocketOwners(run.root_pids, loopback)))
        snapshots = _read_table(loopback, owners) if sys.platform == "linux" else _ask_processes(run.root_pids)
        signs = _Signs(loopback, mappings, resources)
        for interval_s in intervals_s:
            await trio.sleep(interval_s)
            sockets = await trio.to_thread.run_sync(snapshots.__next__)
            for use in signs.among(sockets):
                run.saw_udp(use)


class _Signs:
    """Tells from the nodes' UDP sockets, and from the datagrams that we can see, who receives UDP."""

    def __init__(
        self, loopback: Loopback, mappings: Mapping[tuple[str, int], PortMapping], resources: ExitStack
    ) -> None:
        self._loopback = loopback
        self._resources = resources
        # The outside address of each declared port, by node and port. A program may bind its inside or its outside
        # port, so both are keys.
        self._outside_addresses: dict[tuple[str, int], Address] = {}
        for (node, _number), mapping in mappings.items():
            for address in (mapping.inside, mapping.outside):
                self._outside_addresses[node, split_address(address).port] = split_address(mapping.outside)
        self._ephemeral_ports = ephemeral_ports()
        self._previous_sockets: set[_NodeSocket] = set()
        self._own_sockets: dict[Address | None, socket.socket] = {}  # See `_receive`. None is the raw socket.

    def among(self, sockets: set[_NodeSocket]) -> list[UdpUse]:
        """Return a `UdpUse` for each of these sockets at which a node seems to receive UDP.

        A socket counts if its port is *declared* by a placeholder in the file, if another node has sent to it, or if it
        seems to listen. Declared ports come first, because `network = "packets"` is sure to help with them.
        """
        flows = self._flows(sockets)
        uses = []
        for each in sorted(sockets):
            is_reached = any((other.port, each.port) in flows for other in sockets if other.node != each.node)
            outside = self._outside_addresses.get((each.node, each.port))
            # Datagrams for a declared port go to its outside address, where we can catch them in place of the proxy.
            if outside and self._receive(outside):
                is_reached = True
            if outside or is_reached or self._seems_to_listen(each):
                uses.append(UdpUse(each.node, each.port, is_declared=bool(outside), has_traffic=is_reached))
        self._previous_sockets = sockets
        return sorted(uses, key=lambda use: not use.is_declared)

    def _flows(self, sockets: set[_NodeSocket]) -> set[tuple[int, int]]:
        """Return the sender's and the receiver's port of each socket, and of each new datagram that we can see."""
        flows = {(each.port, each.remote_port) for each in sockets}
        nodes = {each.node for each in sockets}
        if len(nodes) > 1:  # Otherwise no node has a socket from which it could reach another one.
            sniffed_heads = self._receive(address=None)  # Of all datagrams in the network, from a raw socket.
            flows |= {UDP_PORTS.unpack(head) for head in sniffed_heads if len(head) == UDP_PORTS.size}
        return flows

    def _seems_to_listen(self, node_socket: _NodeSocket) -> bool:
        # A socket that is connected, or whose port the kernel has chosen, looks like that of a client.
        if node_socket.remote_port or node_socket.port in self._ephemeral_ports:
            return False
        # The socket must have been open at the previous poll too. Some DNS resolvers open a random port for each
        # question, and close it after the answer.
        return node_socket in self._previous_sockets

    def _receive(self, address: Address | None) -> list[bytes]:
        """Return the first bytes of each new datagram that was sent to `address`.

        If `address` is None, a raw socket reads all datagrams in the network, provided that we may open such a socket.

        We bind an outside address only on the first call, when the program has its socket already. The program may want
        to bind that address itself, as `{self}`.
        """
        heads: list[bytes] = []
        with suppress(OSError):  # The loop below usually ends with BlockingIOError, when no datagram is left.
            if address not in self._own_sockets:
                kind = socket.SOCK_DGRAM if address else socket.SOCK_RAW
                own = self._loopback.new_socket(socket.AF_INET, kind, socket.IPPROTO_UDP)
                self._own_sockets[address] = self._resources.enter_context(own)
                if address:
                    own.bind(address)
            while len(heads) < MAX_DATAGRAMS:
                heads.append(self._own_sockets[address].recv(UDP_PORTS.size, socket.MSG_DONTWAIT))
        return heads


def _read_table(loopback: Loopback, owners: SocketOwners) -> Iterator[set[_NodeSocket]]:
    """At each look, yield the UDP sockets of all nodes. Finding an owner is slow, so it is done once per socket."""
    nodes: dict[int, str | None] = {}  # The owner of each socket by its inode, or None if that is no node.
    while True:
        rows = {row.inode: row for row in parse_tcp_table(loopback.udp_table())}
        nodes |= owners.nodes_by_inode(rows.keys() - nodes.keys())
        nodes = {inode: nodes.get(inode) for inode in rows}  # Forget closed sockets, and remember foreign ones.
        sockets = set()
        for inode, row in rows.items():
            if node := nodes[inode]:
                sockets.add(_NodeSocket(node, row.local_port, row.remote_port))
        yield sockets


def _ask_processes(root_pids: RootPids) -> Iterator[set[_NodeSocket]]:
    """Yield the UDP sockets of all nodes on macOS, where only root may read the table of all sockets."""
    while True:
        sockets = set()
        for node, root in root_pids().items():
            for each in connections_of([root, *descendants(root)], "udp"):
                sockets.add(_NodeSocket(node, each.local_port, each.remote_port))
        yield sockets
