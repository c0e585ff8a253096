"""Where the programs of nodes listen: TCP addresses, and free ports for them.

A port stays reserved for a whole run, so that a crashed node finds it free when it restarts.
"""

import random
import socket
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

CANDIDATE_PORTS = range(10_001, 65_000, 2)
"""Every second one: see `PortReservations`."""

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


def ephemeral_ports() -> range:
    """Return the ports that the system gives to outgoing connections, which could take that of a crashed node."""
    with suppress(OSError):
        first, last = map(int, Path("/proc/sys/net/ipv4/ip_local_port_range").read_text(encoding="utf-8").split())
        return range(first, last + 1)
    return range(32_768, 65_536)  # This covers the defaults of macOS and Linux.


def has_listener(address: Address) -> bool:
    with socket.socket() as probe:
        probe.settimeout(1)
        return probe.connect_ex(address) == 0


def is_reserved(port: int) -> bool:
    """Return whether a run on this machine has reserved a port."""
    with suppress(OSError), socket.socket(type=socket.SOCK_DGRAM) as probe:
        probe.bind(_lock_address(port))
        return False
    return port in CANDIDATE_PORTS


class PortReservations:
    """Port reservations that other runs on this machine respect. They end with this process at the latest.

    A reservation is a UDP socket at the port below. Only one process can bind that, it leaves no file, and the program
    can still use its own port for UDP too.
    """

    def __init__(self) -> None:
        ephemeral = ephemeral_ports()
        self._candidates = [port for port in CANDIDATE_PORTS if port not in ephemeral]
        if len(self._candidates) <= MIN_CANDIDATES:
            self._candidates = list(CANDIDATE_PORTS)
        # Not from the run's seed: runs that start together would all try the same ports first.
        random.shuffle(self._candidates)
        self._locks: list[socket.socket] = []

    def reserve(self) -> int:
        """Return a port that is neither in use nor reserved. Raises OSError if none is left."""
        while self._candidates:
            port = self._candidates.pop()
            lock = socket.socket(type=socket.SOCK_DGRAM)
            try:
                lock.bind(_lock_address(port))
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


def _lock_address(port: int) -> Address:
    return Address("127.0.0.1", port - 1)
