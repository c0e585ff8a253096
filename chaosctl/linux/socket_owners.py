"""Which node a connection comes from: the owner of its socket, as Linux knows it.

A program does not say who it is when it connects. Its address cannot tell either, for all nodes run on one machine.
"""

import os
import socket
import struct
from collections.abc import Callable, Iterator, Mapping, Set
from contextlib import suppress

from chaosctl.linux.loopback import Loopback
from chaosctl.linux.process_tree import descendants, parent_of

Address = tuple[str, int]

MAX_REMEMBERED_PROCESSES = 100

NETLINK_SOCK_DIAG, SOCK_DIAG_BY_FAMILY = 4, 20
ANY = 0xFFFFFFFF
HEADER, INODE = 16, 84
"""Bytes of a netlink header, and where the inode stands in an answer (linux/inet_diag.h)."""


class Owners:
    """Finds nodes by connections. `roots` returns the process that each node started with: node to process id."""

    def __init__(self, roots: Callable[[], Mapping[str, int]], loopback: Loopback) -> None:
        self._roots = roots
        self._kernel = loopback.new_socket(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_SOCK_DIAG)
        self._last: list[int] = []

    def close(self) -> None:
        """Release the socket to the kernel."""
        self._kernel.close()

    def node_of(self, client: Address, server: Address) -> str | None:
        """Return the node whose process has the client's end of a connection; None for a program that is no node.

        Raises LookupError where the client has closed it already: nobody can tell then. Blocks for milliseconds.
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
        for pid in self._candidates() if wanted else ():
            for name in filter(wanted.__contains__, _open_files(pid)):
                self._last = [pid, *(other for other in self._last if other != pid)][:MAX_REMEMBERED_PROCESSES]
                nodes[wanted.pop(name)] = self._node_above(pid)
                if not wanted:
                    return nodes
        return nodes

    def _candidates(self) -> Iterator[int]:
        """Yield the processes of nodes, those first that connected lately."""
        yield from tuple(self._last)
        for root in tuple(self._roots().values()):
            yield from (root, *descendants(root))

    def _node_above(self, pid: int) -> str | None:
        nodes = {root: node for node, root in self._roots().items()}
        while pid > 1 and pid not in nodes:
            pid = parent_of(pid)
        return nodes.get(pid)


def _inode(kernel: socket.socket, client: Address, server: Address) -> int:
    """Return the inode of the client's socket, by Linux's sock_diag (7). It takes microseconds; /proc/net/tcp does not.

    A question for IPv4 also finds IPv6 sockets that are connected to an IPv4 address, as Java's are.
    """
    hosts = b"".join(socket.inet_aton(host) + bytes(12) for host, _port in (client, server))
    connection = struct.pack("!HH", client[1], server[1]) + hosts + struct.pack("=III", 0, ANY, ANY)
    question = struct.pack("=BBBBI", socket.AF_INET, socket.IPPROTO_TCP, 0, 0, ANY) + connection
    header = struct.pack("=IHHII", HEADER + len(question), SOCK_DIAG_BY_FAMILY, 1, 1, 0)
    kernel.send(header + question)
    answer = kernel.recv(4096)
    is_found = struct.unpack_from("=H", answer, 4)[0] == SOCK_DIAG_BY_FAMILY
    inode = int(struct.unpack_from("=I", answer, INODE)[0]) if is_found else 0
    if not inode:
        raise LookupError(f"the connection from {client} is closed")
    return inode


def _open_files(pid: int) -> Iterator[str]:
    """Yield the names of a process's open files, the highest descriptors first: they are usually the newest."""
    with suppress(OSError):  # It has ended, or belongs to another user.
        for descriptor in reversed(os.listdir(f"/proc/{pid}/fd")):
            with suppress(OSError):
                yield os.readlink(f"/proc/{pid}/fd/{descriptor}")
