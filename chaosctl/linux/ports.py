"""Reserves free TCP ports for a whole run, so that a crashed node finds its port free when it restarts."""

import random
import socket
from dataclasses import dataclass
from pathlib import Path

MIN_PORT, MAX_PORT = 10_000, 65_000
EPHEMERAL_RANGE = Path("/proc/sys/net/ipv4/ip_local_port_range")
"""These ports are avoided: Linux could give one to another program while its node is down."""

MIN_CANDIDATES = 1000
"""If the ephemeral range leaves no more ports than this, it is used too."""


@dataclass(frozen=True)
class Place:
    """One port of a node, as "host:port". The program listens at `inside`, and its peers connect to `outside`."""

    inside: str
    outside: str

    @property
    def number(self) -> int:
        """The number of the port where the program listens."""
        return int(self.inside.rpartition(":")[2])


class Ports:
    """Port reservations that other runs on this machine respect. They end with this process at the latest."""

    def __init__(self) -> None:
        first, last = (int(word) for word in EPHEMERAL_RANGE.read_text().split())
        free = [port for port in range(MIN_PORT, MAX_PORT) if not first <= port <= last]
        self._candidates = free if len(free) > MIN_CANDIDATES else list(range(MIN_PORT, MAX_PORT))
        self._locks: list[socket.socket] = []

    def reserve(self) -> int:
        """Return a port that is neither in use nor reserved. Raises OSError if none is left."""
        random.shuffle(self._candidates)
        while self._candidates:
            port = self._candidates.pop()
            lock = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
            try:
                lock.bind(f"\0chaosctl-port-{port}")  # Linux's abstract namespace: no file is left.
                with socket.socket() as probe:
                    probe.bind(("", port))
            except OSError:
                lock.close()
                continue
            self._locks.append(lock)
            return port
        raise OSError("no free port")

    def release(self) -> None:
        """End all reservations."""
        for lock in self._locks:
            lock.close()
        self._locks.clear()
