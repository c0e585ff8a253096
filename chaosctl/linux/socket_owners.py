"""Identifies the node that opened a TCP connection, by finding the process that owns the socket.

The source address does not help, because all nodes connect from 127.0.0.1. So the kernel is asked for the inode of the
socket, and the nodes' processes are searched for a link "socket:[inode]" in /proc/pid/fd.
"""

import os
import socket
import struct
from collections.abc import Callable, Iterator, Mapping, Set
from contextlib import suppress

from chaosctl.linux.loopback import Loopback
from chaosctl.linux.namespaces import NLM_F_REQUEST, netlink_message
from chaosctl.linux.process_tree import descendants, parent_of

Address = tuple[str, int]

MAX_REMEMBERED_PROCESSES = 100

NETLINK_SOCK_DIAG, SOCK_DIAG_BY_FAMILY = 4, 20
ALL_STATES = NO_COOKIE = 0xFFFFFFFF

TYPE_OFFSET, INODE_OFFSET = 4, 84
"""Positions in the kernel's answer. See struct inet_diag_msg in linux/inet_diag.h."""


class Owners:
    """Maps sockets to nodes. `roots` returns the pid at the root of each node's process tree."""

    def __init__(self, roots: Callable[[], Mapping[str, int]], loopback: Loopback) -> None:
        self._roots = roots
        self._kernel = loopback.new_socket(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_SOCK_DIAG)
        self._recent_pids: list[int] = []

    def close(self) -> None:
        self._kernel.close()

    def node_of(self, client: Address, server: Address) -> str | None:
        """Return the node that owns the client's socket, or None if another program does.

        Blocks for milliseconds. Raises LookupError if the socket is already closed.
        """
        inode = _inode(self._kernel, client, server)
        node = self.nodes_with({inode}).get(inode)
        if node is None:
            _inode(self._kernel, client, server)  # The client may have closed it during the search.
        return node

    def nodes_with(self, inodes: Set[int]) -> dict[int, str | None]:
        """Return the node that has each of these sockets. Sockets of other programs are left out."""
        wanted = {f"socket:[{inode}]": inode for inode in inodes}
        nodes: dict[int, str | None] = {}
        if not wanted:
            return nodes
        for pid in self._candidates():
            for name in _open_files(pid):
                if name not in wanted:
                    continue
                self._remember(pid)
                nodes[wanted.pop(name)] = self._node_of_process(pid)
                if not wanted:
                    return nodes
        return nodes

    def _remember(self, pid: int) -> None:
        others = [other for other in self._recent_pids if other != pid]
        self._recent_pids = [pid, *others][:MAX_REMEMBERED_PROCESSES]

    def _candidates(self) -> Iterator[int]:
        """Yield the processes of all nodes, starting with those that connected recently."""
        yield from tuple(self._recent_pids)
        for root in tuple(self._roots().values()):
            yield from (root, *descendants(root))

    def _node_of_process(self, pid: int) -> str | None:
        nodes = {root: node for node, root in self._roots().items()}
        while pid > 1 and pid not in nodes:
            pid = parent_of(pid)
        return nodes.get(pid)


def _inode(kernel: socket.socket, client: Address, server: Address) -> int:
    """Return the inode of the client's socket. sock_diag(7) is far faster than reading /proc/net/tcp.

    An IPv4 query also finds IPv6 sockets that are connected to an IPv4 address, such as Java's.
    """
    kernel.send(_diag_request(client, server))
    answer = kernel.recv(4096)
    is_found = struct.unpack_from("=H", answer, TYPE_OFFSET)[0] == SOCK_DIAG_BY_FAMILY
    inode = int(struct.unpack_from("=I", answer, INODE_OFFSET)[0]) if is_found else 0
    if not inode:
        raise LookupError(f"the connection from {client} is closed")
    return inode


def _diag_request(client: Address, server: Address) -> bytes:
    """Return a netlink message with a struct inet_diag_req_v2 that selects one connection."""
    client_host, client_port = client
    server_host, server_port = server
    selector = struct.pack("=BB2xI", socket.AF_INET, socket.IPPROTO_TCP, ALL_STATES)
    ports = struct.pack("!HH", client_port, server_port)
    hosts = struct.pack("16s16s", socket.inet_aton(client_host), socket.inet_aton(server_host))
    body = selector + ports + hosts + struct.pack("=4xII", NO_COOKIE, NO_COOKIE)
    return netlink_message(SOCK_DIAG_BY_FAMILY, NLM_F_REQUEST, body)


def _open_files(pid: int) -> Iterator[str]:
    """Yield the names of a process's open files, the highest descriptors first: they are usually the newest."""
    with suppress(OSError):  # It has ended, or belongs to another user.
        for descriptor in reversed(os.listdir(f"/proc/{pid}/fd")):
            with suppress(OSError):
                yield os.readlink(f"/proc/{pid}/fd/{descriptor}")
