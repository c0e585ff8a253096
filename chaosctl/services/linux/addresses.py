"""Where the programs of nodes listen: TCP addresses, and free ports for them.

A port stays reserved for a whole run, so that a crashed node finds it free when it restarts.
"""

import random
import socket
from pathlib import Path
from typing import NamedTuple

CANDIDATE_PORTS = range(10_000, 65_000)

EPHEMERAL_RANGE_FILE = Path("/proc/sys/net/ipv4/ip_local_port_range")
"""Has the range of *ephemeral* ports, which Linux gives to outgoing connections.

We avoid that range. Otherwise any connection on this machine could take a node's port while the node is down.
"""

MIN_CANDIDATES = 1000
"""If no more ports than this lie outside the ephemeral range, we accept that risk and use all candidates."""


class Address(NamedTuple):
    """A TCP address in the form that `socket` takes."""

    host: str
    port: int


def split_address(address: str) -> Address:
    """Split a text such as "127.0.0.1:8080"."""
    host, _, port = address.rpartition(":")
    return Address(host, int(port))


class PortReservations:
    """Port reservations that other runs on this machine respect. They end with this process at the latest.

    A reservation is a Unix socket that is named after the port: only one process can bind that name.
    """

    def __init__(self) -> None:
        first_ephemeral, last_ephemeral = map(int, EPHEMERAL_RANGE_FILE.read_text().split())
        self._candidates = [port for port in CANDIDATE_PORTS if not first_ephemeral <= port <= last_ephemeral]
        if len(self._candidates) <= MIN_CANDIDATES:
            self._candidates = list(CANDIDATE_PORTS)
        # Not from the run's seed: runs that start together would all try the same ports first.
        random.shuffle(self._candidates)
        self._locks: list[socket.socket] = []

    def reserve(self) -> int:
        """Return a port that is neither in use nor reserved. Raises OSError if none is left."""
        while self._candidates:
            port = self._candidates.pop()
            lock = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
            try:
                lock.bind(f"\0chaosctl-port-{port}")  # Linux's abstract namespace: no file is left.
                # No other run has reserved the port. Now test that no other program uses it.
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
