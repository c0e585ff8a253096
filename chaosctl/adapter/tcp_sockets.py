"""Asks /proc/net/tcp about the sockets in this process's network namespace. See proc_net(5)."""

from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

TABLES = (Path("/proc/net/tcp"), Path("/proc/net/tcp6"))

ADDRESS_COLUMN = 1
"""The local address and port in hexadecimal, such as 0100007F:1F90."""
STATE_COLUMN = 3
INODE_COLUMN = 9

LISTEN_STATE = "0A"


def has_listener(ports: Collection[int]) -> bool:
    """Return whether anything listens at one of these ports, at any address."""
    return any(socket.is_listening and socket.port in ports for socket in _sockets())


def has_tcp_socket(pids: Iterable[int]) -> bool:
    """Return whether one of these processes listens or is connected."""
    links = {f"socket:[{socket.inode}]" for socket in _sockets()}
    for pid in pids:
        with suppress(OSError):  # The process may exit, or close a file.
            descriptors = Path(f"/proc/{pid}/fd").iterdir()
            if any(str(descriptor.readlink()) in links for descriptor in descriptors):
                return True
    return False


class _Socket(NamedTuple):
    port: int
    is_listening: bool
    inode: str


def _sockets() -> Iterator[_Socket]:
    for table in TABLES:
        if not table.exists():
            continue
        for row in table.read_text().splitlines()[1:]:  # The first line is the heading.
            columns = row.split()
            _address, port = columns[ADDRESS_COLUMN].split(":")
            yield _Socket(int(port, 16), columns[STATE_COLUMN] == LISTEN_STATE, columns[INODE_COLUMN])
