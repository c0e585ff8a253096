"""Finds the connections of nodes to servers that the TCP proxy does not know, such as this machine's own Redis.

It reads the kernel's tables of sockets, so it sees only connections that are open at that moment.

A socket is identified by its inode, from which `Owners` finds the node that has it open.
"""

import socket
import struct
from collections.abc import Iterator, Set
from contextlib import suppress
from ipaddress import IPv6Address, ip_address
from typing import NamedTuple

from chaosctl.linux.loopback import Loopback
from chaosctl.linux.namespaces import NETLINK_HEADER_BYTES, NLM_F_REQUEST, netlink_message
from chaosctl.linux.socket_owners import NETLINK_SOCK_DIAG, NO_COOKIE, SOCK_DIAG_BY_FAMILY, Owners

SYSTEM_SOCKETS = ("/dev/log", "/run/systemd/", "/run/dbus/", "/run/nscd/", "/var/run/nscd/", "/var/lib/sss/")
"""The C library uses these for logs and names. They hold no data of an application."""

ESTABLISHED, LISTEN = 1, 10  # States of a socket.

# From linux/netlink.h and linux/unix_diag.h.
NLM_F_DUMP = 0x300
UDIAG_SHOW_NAME, UDIAG_SHOW_PEER = 1, 4
UNIX_DIAG_NAME, UNIX_DIAG_PEER = 0, 2
UNIX_DIAG_MESSAGE = struct.Struct("=4xI8x")
ATTRIBUTE_HEADER = struct.Struct("=HH")


class OutsideConnections:
    """Watches a network. `known_ports` are those of the proxy, and those to which it forwards."""

    def __init__(self, loopback: Loopback, owners: Owners, known_ports: Set[int]) -> None:
        self._loopback = loopback
        self._owners = owners
        self._known_ports = known_ports
        self._kernel = loopback.new_socket(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_SOCK_DIAG)
        self._seen: set[_Connection] = set()

    def close(self) -> None:
        self._kernel.close()

    def find_new(self) -> list[tuple[str, str]]:
        """Return the node and the server's address of each new connection that leaves its node. Blocks."""
        current = self._connections()
        new = current - self._seen
        self._seen = current

        leaving = self._leaving(new)
        if not leaving:
            return []
        # A server's socket that was closed during the search seems to have no owner, so look again.
        still_open = self._connections() & leaving.keys()
        return [(leaving[connection], connection.address) for connection in still_open]

    def _leaving(self, connections: Set["_Connection"]) -> dict["_Connection", str]:
        """Return the connections from a node to a server outside that node, each with the client's node."""
        inodes: set[int] = set()
        for connection in connections:
            inodes |= {connection.client, *connection.servers}
        node_by_inode = self._owners.nodes_with(inodes)

        leaving = {}
        for connection in connections:
            client_node = node_by_inode.get(connection.client)
            server_nodes = {node_by_inode.get(inode) for inode in connection.servers}
            if client_node and client_node not in server_nodes:
                leaving[connection] = client_node
        return leaving

    def _connections(self) -> set["_Connection"]:
        connections = set(self._tcp_connections())
        with suppress(OSError):  # Not every kernel lists its Unix sockets.
            connections.update(self._unix_connections())
        return connections

    def _tcp_connections(self) -> Iterator["_Connection"]:
        """Yield the TCP connections to unknown ports, as seen from the client's end."""
        sockets = list(_tcp_sockets(self._loopback.tcp_table().decode()))
        listeners = [row for row in sockets if row.state == LISTEN]
        server_ports = self._known_ports | {row.local_port for row in listeners}
        for row in sockets:
            if row.local_port in server_ports or row.remote_port in self._known_ports:
                continue
            host = _host(row.remote_host)
            servers = frozenset(other.inode for other in listeners if other.local_port == row.remote_port)
            if not ip_address(host).is_loopback:
                yield _Connection(row.inode, frozenset(), f"{host}:{row.remote_port}")
            elif servers:  # Without a listener, we cannot tell which end is the client.
                yield _Connection(row.inode, servers, f"{host}:{row.remote_port}")

    def _unix_connections(self) -> Iterator["_Connection"]:
        """Only the server's end of a connection has the name of the socket. Its peer is the client."""
        for message in _dump_unix_sockets(self._kernel):
            (inode,) = UNIX_DIAG_MESSAGE.unpack_from(message)
            attributes = dict(_attributes(message[UNIX_DIAG_MESSAGE.size :]))
            name = attributes.get(UNIX_DIAG_NAME, b"").strip(b"\0").decode(errors="replace")
            if inode and name and UNIX_DIAG_PEER in attributes and not name.startswith(SYSTEM_SOCKETS):
                (peer,) = struct.unpack("=I", attributes[UNIX_DIAG_PEER])
                yield _Connection(peer, frozenset([inode]), name)


class _Connection(NamedTuple):
    """The inodes of the client's socket and of the server's. A server on another machine has none."""

    client: int
    servers: frozenset[int]
    address: str


class _TcpSocket(NamedTuple):
    local_port: int
    remote_host: str
    remote_port: int
    state: int
    inode: int


def _tcp_sockets(table: str) -> Iterator[_TcpSocket]:
    """Yield the sockets in /proc/net/tcp that listen or are connected."""
    for line in table.splitlines():
        _slot, local, remote, state, _queues, _timer, _retries, _user, _timeout, inode, *_ = line.split()
        if inode.isdecimal() and int(state, 16) in (ESTABLISHED, LISTEN):
            remote_host, remote_port = remote.split(":")
            local_port = local.split(":")[1]
            yield _TcpSocket(int(local_port, 16), remote_host, int(remote_port, 16), int(state, 16), int(inode))


def _host(digits: str) -> str:
    """Decode an address of /proc/net/tcp: words of 32 bits in the machine's byte order."""
    words = (int(digits[start : start + 8], 16) for start in range(0, len(digits), 8))
    address = ip_address(b"".join(struct.pack("=I", word) for word in words))
    return str(address.ipv4_mapped or address) if isinstance(address, IPv6Address) else str(address)


def _dump_unix_sockets(kernel: socket.socket) -> Iterator[bytes]:
    """Yield a struct unix_diag_msg with its attributes for each connected socket. See sock_diag(7)."""
    shown = UDIAG_SHOW_NAME | UDIAG_SHOW_PEER
    body = struct.pack("=B3xIIIII", socket.AF_UNIX, 1 << ESTABLISHED, 0, shown, NO_COOKIE, NO_COOKIE)
    flags = NLM_F_REQUEST | NLM_F_DUMP
    kernel.send(netlink_message(SOCK_DIAG_BY_FAMILY, flags, body))

    # The answer comes in several datagrams, each with several messages.
    while answer := kernel.recv(1 << 16):
        while answer:
            length, kind = struct.unpack_from("=IH", answer)
            if kind != SOCK_DIAG_BY_FAMILY:  # The end, or an error.
                return
            yield answer[NETLINK_HEADER_BYTES:length]
            answer = answer[_aligned(length) :]


def _attributes(data: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield the type and the value of each netlink attribute."""
    while data:
        length, kind = ATTRIBUTE_HEADER.unpack_from(data)
        yield kind, data[ATTRIBUTE_HEADER.size : length]
        data = data[_aligned(length) :]


def _aligned(length: int) -> int:
    return (length + 3) // 4 * 4
