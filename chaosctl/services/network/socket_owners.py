"""Identifies the node that opened a TCP connection, by finding the process that owns the socket.

The source address does not help, because all nodes connect from 127.0.0.1. So the kernel is asked for the inode of the
socket, and the nodes' processes are searched for a link "socket:[inode]" in /proc/pid/fd. On macOS, psutil lists the
connections of each process. On Linux, that would be far slower, and would not see into a private network.

The TCP proxy needs this to apply the right faults: a partition between n1 and n2 must not stop a connection from n3.
"""

import math
import os
import re
import socket
import sys
from collections.abc import Iterator, Set
from contextlib import suppress

import psutil
import trio

from chaosctl.services.network.addresses import Address
from chaosctl.services.network.carrier import RootPids
from chaosctl.services.network.loopback import Loopback
from chaosctl.services.network.netlink import NETLINK_SOCK_DIAG
from chaosctl.services.network.socket_diag import socket_state
from chaosctl.services.network.tcp_table import connections_of
from chaosctl.support.capabilities import access_to_process
from chaosctl.support.process_tree import descendants, parent_of

SOCKET_LINK = re.compile(r"socket:\[(?P<inode>\d+)\]")

MAX_RECENT_PIDS = 100
"""Few processes open most connections, so those that did recently are searched first."""

REST_FACTOR = 1.5
"""A search with psutil and the rest after it take this many times as long as the search."""


class SocketOwners:
    """Finds the node that has a socket open."""

    def __init__(self, root_pids: RootPids, loopback: Loopback) -> None:
        self._root_pids = root_pids
        self._kernel: socket.socket | None = None
        if sys.platform == "linux":
            self._kernel = loopback.new_socket(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_SOCK_DIAG)
        self._recent_pids: list[int] = []
        # Without netlink, a *survey* lists the connections of one process after the other, as far as needed.
        self._survey: Iterator[tuple[tuple[int, int], int]] = iter(())
        self._pid_by_ports: dict[tuple[int, int], int] = {}
        self._survey_start_s = self._rest_until_s = -math.inf

    def close(self) -> None:
        if self._kernel:
            self._kernel.close()

    async def node_of(self, client: Address, server: Address) -> str | None:
        """Return the node that owns the client's socket, or None if another program does.

        Blocks for milliseconds. Raises LookupError if the socket is already closed.
        """
        if self._kernel is None:
            return await self._node_by_ports((client.port, server.port))
        inode = socket_state(self._kernel, client, server).inode
        node = self.nodes_by_inode({inode}).get(inode)
        if node is None:
            # Either another program owns the socket, or a node closed it while we searched. Ask the kernel again: in
            # the second case, this raises LookupError.
            socket_state(self._kernel, client, server)
        return node

    def nodes_by_inode(self, inodes: Set[int]) -> dict[int, str | None]:
        """Return the node that has each of these sockets open.

        A socket that no searched process has open is left out. The node is None if the socket was found, but its
        process is no longer in the tree of any node.
        """
        inodes_by_link = {f"socket:[{inode}]": inode for inode in inodes}
        nodes: dict[int, str | None] = {}
        if not inodes_by_link:
            return nodes
        for pid in self._candidate_pids():
            for link in _descriptor_links(pid):
                if link not in inodes_by_link:
                    continue
                inode = inodes_by_link.pop(link)
                self._remember(pid)
                nodes[inode] = self._node_of_process(pid)
                if not inodes_by_link:
                    return nodes
        return nodes

    async def _node_by_ports(self, ports: tuple[int, int]) -> str | None:
        """Connections that arrive in the rest after a search share the next survey. Otherwise a backlog only grows."""
        arrival_s = trio.current_time()
        await trio.sleep_until(self._rest_until_s)
        start_s = trio.current_time()
        if self._survey_start_s < arrival_s:
            self._survey, self._pid_by_ports, self._survey_start_s = self._list_clients(), {}, start_s
        while ports not in self._pid_by_ports and (entry := next(self._survey, None)):
            self._pid_by_ports.setdefault(*entry)
        self._rest_until_s = max(self._rest_until_s, start_s) + REST_FACTOR * (trio.current_time() - start_s)
        if not (pid := self._pid_by_ports[ports]):  # A KeyError is a LookupError.
            return None
        self._remember(pid)
        nodes_of_orphan = (node for node, root in self._root_pids().items() if pid in descendants(root))
        return self._node_of_process(pid) or next(nodes_of_orphan, None)

    def _list_clients(self) -> Iterator[tuple[tuple[int, int], int]]:
        """Yield the ports and the process of the nodes' connections. Then all that are open at our end, with pid 0."""
        searched = set()
        for pid in self._candidate_pids():
            if pid not in searched:
                searched.add(pid)
                yield from (((each.local_port, each.remote_port), pid) for each in connections_of([pid]))
        for each in connections_of([os.getpid()]):
            if each.status == psutil.CONN_ESTABLISHED:
                yield (each.remote_port, each.local_port), 0

    def _remember(self, pid: int) -> None:
        """Move a process to the front of those that are searched first."""
        others = [other for other in self._recent_pids if other != pid]
        self._recent_pids = [pid, *others][:MAX_RECENT_PIDS]

    def _candidate_pids(self) -> Iterator[int]:
        """Yield the processes of all nodes, starting with those that connected recently."""
        yield from tuple(self._recent_pids)
        for root in tuple(self._root_pids().values()):
            yield from (root, *descendants(root))

    def _node_of_process(self, pid: int) -> str | None:
        """Walk up from a process to the root of a node's tree."""
        nodes_by_root = {root: node for node, root in self._root_pids().items()}
        while pid > 1 and pid not in nodes_by_root:
            pid = parent_of(pid)
        return nodes_by_root.get(pid)


def own_inodes() -> set[int]:
    """Return the sockets that this process has open."""
    links = map(SOCKET_LINK.fullmatch, _descriptor_links(os.getpid()))
    return {int(link["inode"]) for link in links if link}


def _descriptor_links(pid: int) -> Iterator[str]:
    """Yield what a process has open, the highest descriptors first: they are usually the newest."""
    with suppress(OSError):  # It has ended, or belongs to another user.
        for descriptor in reversed(os.listdir(f"/proc/{pid}/fd")):
            with suppress(OSError):
                yield _read_link(pid, descriptor)


def _read_link(pid: int, descriptor: str) -> str:
    path = f"/proc/{pid}/fd/{descriptor}"
    try:
        return os.readlink(path)
    except PermissionError:
        with access_to_process(pid):
            return os.readlink(path)
