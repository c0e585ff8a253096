"""Finds the connections that bypass the TCP proxy. No fault can affect them, so the report must say so.

A *direct* connection goes to the address at which another node itself listens. An *outside* connection goes to a server
that is no part of the experiment, such as this machine's own Redis. We poll the kernel's tables of TCP and Unix
sockets, so we can miss a short connection.

The tables identify a socket by its inode, from which `SocketOwners` finds the node that has it open.
"""

import re
import socket
import struct
from collections.abc import Iterator, Mapping, Set
from contextlib import closing, suppress
from ipaddress import ip_address
from itertools import count
from typing import NamedTuple

import trio

from chaosctl.services.linux.carrier import Labeller, RootPids, Run
from chaosctl.services.linux.loopback import Loopback
from chaosctl.services.linux.netlink import (
    NETLINK_SOCK_DIAG,
    NO_COOKIE,
    SOCK_DIAG_BY_FAMILY,
    decode_attributes,
    request_dump,
)
from chaosctl.services.linux.socket_owners import SocketOwners
from chaosctl.services.linux.tcp_table import ESTABLISHED, LISTEN, parse_tcp_table

POLL_S = 0.3
MAX_POLL_S = 2.0
"""Most connections begin with their program, or come again. So we look less often as a run goes on."""

SYSTEM_SOCKETS = ("/dev/log", "/run/systemd/", "/run/dbus/", "/run/nscd/", "/var/run/nscd/", "/var/lib/sss/")
"""The C library uses these for logs and names. They hold no data of an application."""

# From linux/unix_diag.h: what to ask for, and the types of the attributes in the answer.
UDIAG_SHOW_NAME = 1
UDIAG_SHOW_PEER = 4
UNIX_DIAG_NAME = 0
UNIX_DIAG_PEER = 2

UNIX_DIAG_MESSAGE = struct.Struct("=4xI8x")
"""struct unix_diag_msg, of which only the inode is read."""


async def watch_for_direct_connections(loopback: Loopback, node_by_inside_port: Mapping[int, str], run: Run) -> None:
    """Report each direct connection between two nodes, until cancelled."""
    node_by_hex_port = {f"{port:04X}".encode(): node for port, node in node_by_inside_port.items()}
    # A row of /proc/net/tcp: remote port in hex, state 01 (established), five other columns, inode. The table can have
    # thousands of rows, so one search is much cheaper than `parse_tcp_table`.
    row_pattern = re.compile(rb":(%b) 01 \S+ \S+ \S+ +\d+ +\d+ (\d+) " % b"|".join(node_by_hex_port))
    previous_rows: set[tuple[bytes, bytes]] = set()
    # Not the proxy's `SocketOwners`. Each first searches the processes that it found last, and this one mostly finds
    # adapters, which connect to their node directly.
    with closing(SocketOwners(run.root_pids, loopback)) as owners:
        for pause_s in _pauses_s():
            await trio.sleep(pause_s)
            table = await trio.to_thread.run_sync(loopback.tcp_table)
            rows = set(row_pattern.findall(table))
            new_rows = rows - previous_rows
            previous_rows = rows

            inodes = {int(inode) for _port, inode in new_rows}
            node_by_inode = await trio.to_thread.run_sync(owners.nodes_by_inode, inodes)
            for hex_port, inode in new_rows:
                source = node_by_inode.get(int(inode))
                dest = node_by_hex_port[hex_port]
                if source is not None and source != dest:
                    advice = "Let nodes tell others the address of {self}, not of {listen}."
                    run.report(dest, f"{source} reached {dest} past all faults. {advice}")


async def watch_for_outside_connections(
    loopback: Loopback, known_ports: Set[int], root_pids: RootPids, labeller: Labeller
) -> None:
    """Tell the labeller about each outside connection, until cancelled. `known_ports` belong to the experiment."""
    with (
        closing(SocketOwners(root_pids, loopback)) as owners,
        closing(_OutsideConnections(loopback, owners, known_ports)) as connections,
    ):
        for pause_s in _pauses_s():
            await trio.sleep(pause_s)
            for node, address in await trio.to_thread.run_sync(connections.find_new):
                labeller.saw_bypass(node, address)


def _pauses_s() -> Iterator[float]:
    return (min(MAX_POLL_S, POLL_S * max(1, (number / 20) ** 2)) for number in count())


class _Connection(NamedTuple):
    """A connection as the kernel lists it."""

    client_inode: int
    server_inodes: frozenset[int]
    """The sockets that show who owns the server: for TCP its listeners. Empty if the server is on another machine."""
    address: str


class _OutsideConnections:
    """Compares the connections of a network with those that it had at the last look."""

    def __init__(self, loopback: Loopback, owners: SocketOwners, known_ports: Set[int]) -> None:
        self._loopback = loopback
        self._owners = owners
        self._known_ports = known_ports
        self._kernel = loopback.new_socket(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_SOCK_DIAG)
        self._seen: set[_Connection] = set()

    def close(self) -> None:
        self._kernel.close()

    def find_new(self) -> list[tuple[str, str]]:
        """Return the node and the server's address for each outside connection since the last call. Blocks."""
        open_connections = self._list_connections()
        new_connections = open_connections - self._seen
        self._seen = open_connections

        client_nodes = self._clients_of_outside_servers(new_connections)
        if not client_nodes:
            return []
        # The search takes time. If a connection within one node closed meanwhile, we may have found its client but not
        # its server, so it looks like an outside connection. Therefore only those that are still open count.
        still_open = self._list_connections() & client_nodes.keys()
        return [(client_nodes[connection], connection.address) for connection in still_open]

    def _clients_of_outside_servers(self, connections: Set[_Connection]) -> dict[_Connection, str]:
        """Return the client's node for each connection whose server does not belong to that same node."""
        inodes: set[int] = set()
        for connection in connections:
            inodes |= {connection.client_inode, *connection.server_inodes}
        node_by_inode = self._owners.nodes_by_inode(inodes)

        client_nodes = {}
        for connection in connections:
            client_node = node_by_inode.get(connection.client_inode)
            server_nodes = {node_by_inode.get(inode) for inode in connection.server_inodes}
            if client_node and client_node not in server_nodes:
                client_nodes[connection] = client_node
        return client_nodes

    def _list_connections(self) -> set[_Connection]:
        connections = set(self._tcp_connections())
        with suppress(OSError):  # Not every kernel lists its Unix sockets.
            connections.update(self._unix_connections())
        return connections

    def _tcp_connections(self) -> Iterator[_Connection]:
        """Yield the TCP connections to unknown ports, as seen from the client's end."""
        sockets = list(parse_tcp_table(self._loopback.tcp_table(), states={ESTABLISHED, LISTEN}))
        listeners = [sock for sock in sockets if sock.state == LISTEN]
        server_ports = self._known_ports | {listener.local_port for listener in listeners}

        for sock in sockets:
            # Skip the listeners, the server's end of each connection, and the connections within the experiment.
            if sock.local_port in server_ports or sock.remote_port in self._known_ports:
                continue
            host = sock.remote_host()
            address = f"{host}:{sock.remote_port}"
            server_inodes = frozenset(other.inode for other in listeners if other.local_port == sock.remote_port)
            if not ip_address(host).is_loopback:
                yield _Connection(sock.inode, frozenset(), address)
            elif server_inodes:  # Without a listener, we cannot tell which end is the client.
                yield _Connection(sock.inode, server_inodes, address)

    def _unix_connections(self) -> Iterator[_Connection]:
        """Yield the connections to named Unix sockets. Only the server's end has the name; its peer is the client."""
        for message in request_dump(self._kernel, SOCK_DIAG_BY_FAMILY, _select_connected_unix_sockets()):
            (server_inode,) = UNIX_DIAG_MESSAGE.unpack_from(message)
            attributes = decode_attributes(message[UNIX_DIAG_MESSAGE.size :])
            name = attributes.get(UNIX_DIAG_NAME, b"").strip(b"\0").decode(errors="replace")
            is_server_end = server_inode and name and UNIX_DIAG_PEER in attributes
            if is_server_end and not name.startswith(SYSTEM_SOCKETS):
                (client_inode,) = struct.unpack("=I", attributes[UNIX_DIAG_PEER])
                yield _Connection(client_inode, frozenset([server_inode]), name)


def _select_connected_unix_sockets() -> bytes:
    """Return a struct unix_diag_req that asks for the name and the peer of each connected socket. See sock_diag(7)."""
    state_mask = 1 << ESTABLISHED
    any_inode = 0
    attributes = UDIAG_SHOW_NAME | UDIAG_SHOW_PEER
    return struct.pack("=B3xIIIII", socket.AF_UNIX, state_mask, any_inode, attributes, NO_COOKIE, NO_COOKIE)
