"""Questions about TCP sockets, by which a node's adapter process tells that a program has stopped or started.

Before a restart, the adapter waits until nothing listens at the node's ports any more. After a start, a program without
a `ready` URL counts as ready once it has a socket. Both functions see only the network namespace of the caller.
"""

from collections.abc import Collection, Iterable
from contextlib import suppress
from pathlib import Path

from chaosctl.services.linux.tcp_table import LISTEN, parse_tcp_table, read_tcp_table


def has_listener(ports: Collection[int]) -> bool:
    """Return whether anything listens at one of these ports, at any address."""
    listeners = parse_tcp_table(read_tcp_table(), states={LISTEN})
    return any(listener.local_port in ports for listener in listeners)


def has_tcp_socket(pids: Iterable[int]) -> bool:
    """Return whether one of these processes listens or is connected."""
    socket_links = {f"socket:[{socket.inode}]" for socket in parse_tcp_table(read_tcp_table())}
    for pid in pids:
        with suppress(OSError):  # The process may exit, or close a file.
            descriptors = Path(f"/proc/{pid}/fd").iterdir()
            if any(str(descriptor.readlink()) in socket_links for descriptor in descriptors):
                return True
    return False
