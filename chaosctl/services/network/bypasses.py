"""Finds the connections that bypass the TCP proxy. No fault can affect them, so the report must say so.

A *direct* connection goes to the address at which another node itself listens. We poll, so we can miss a short one.
Connections to other addresses are the concern of `adapter/guard.py`.
"""

import re
import sys
from collections.abc import Iterable, Iterator, Mapping
from contextlib import closing
from itertools import count

import trio

from chaosctl.services.network.carrier import RootPids, RunContext
from chaosctl.services.network.loopback import Loopback
from chaosctl.services.network.socket_owners import SocketOwners, own_inodes
from chaosctl.services.network.tcp_table import connections_of
from chaosctl.support.process_tree import descendants

POLL_S = 0.3
MAX_POLL_S = 2.0
"""Most connections begin with their program, or come again. So we look less often as a run goes on."""


async def watch_for_direct_connections(
    loopback: Loopback, node_by_inside_port: Mapping[int, str], run: RunContext
) -> None:
    """Report each direct connection between two nodes, until cancelled."""
    # Not the proxy's `SocketOwners`. Each first searches the processes that it found last, and this one mostly finds
    # adapters, which connect to their node directly.
    with closing(SocketOwners(run.root_pids, loopback)) as owners:
        is_linux = sys.platform == "linux"
        looks = _read_table(loopback, node_by_inside_port, owners) if is_linux else _ask_processes(run.root_pids)
        for interval_s in poll_intervals_s():
            await trio.sleep(interval_s)
            for source, port in await trio.to_thread.run_sync(looks.__next__):
                dest = node_by_inside_port.get(port, source)
                if dest != source:
                    advice = "Make nodes advertise the address of {self}, not of {listen}."
                    run.report(dest, f"{source} reached {dest}, bypassing all faults. {advice}")


def poll_intervals_s() -> Iterator[float]:
    """Yield how long to wait before each look, without end."""
    return (min(MAX_POLL_S, POLL_S * max(1, (number / 20) ** 2)) for number in count())


def _read_table(loopback: Loopback, ports: Iterable[int], owners: SocketOwners) -> Iterator[set[tuple[str, int]]]:
    """At each look, yield the node and the remote port of the new connections. psutil sees no private network."""
    # A row of /proc/net/tcp: remote port in hex, state 01 (established), five other columns, inode. The table can have
    # thousands of rows, so one search is much cheaper than parsing it.
    row_pattern = re.compile(rb":(%b) 01 \S+ \S+ \S+ +\d+ +\d+ (\d+) " % b"|".join(b"%04X" % port for port in ports))
    rows: set[tuple[bytes, bytes]] = set()
    while True:
        previous_rows, rows = rows, set(row_pattern.findall(loopback.tcp_table()))
        port_by_inode = {int(inode): int(port, 16) for port, inode in rows - previous_rows}
        # Most are the proxy's own. The search for one of those would read every descriptor of every node, in vain.
        nodes = owners.nodes_by_inode(port_by_inode.keys() - own_inodes()) if port_by_inode else {}
        yield {(node, port_by_inode[inode]) for inode, node in nodes.items() if node}


def _ask_processes(root_pids: RootPids) -> Iterator[set[tuple[str, int]]]:
    """The same for macOS, where only root may read the table of all sockets."""
    links: set[tuple[str, int]] = set()
    while True:
        previous_links, links = links, set()
        for node, root in root_pids().items():
            links |= {(node, each.remote_port) for each in connections_of([root, *descendants(root)])}
        yield links - previous_links
