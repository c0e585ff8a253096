"""Free ports for programs that must be told a number, reserved for a whole run: a crashed node needs its port again."""

import random
import socket
from dataclasses import dataclass
from pathlib import Path


@dataclass(frozen=True)
class Place:
    """A port of a node: address and port where the program listens (`inside`), and where other nodes find it."""

    inside: str
    outside: str

    @property
    def number(self) -> int:
        """The number of the port where the program listens."""
        return int(self.inside.rpartition(":")[2])


LOWEST, HIGHEST = 10_000, 65_000
RANGE = Path("/proc/sys/net/ipv4/ip_local_port_range")
"""From here Linux gives ports to programs that ask for any. We take none of these: they would be taken in a crash."""


class Ports:
    """Reserves ports. Other runs of chaosctl on this machine see the reservation, and it ends with this process."""

    def __init__(self) -> None:
        first, last = (int(word) for word in RANGE.read_text().split())
        free = [port for port in range(LOWEST, HIGHEST) if not first <= port <= last]
        self._candidates = free if len(free) > 1000 else list(range(LOWEST, HIGHEST))
        self._held: list[socket.socket] = []

    def reserve(self) -> int:
        """Return a port that no program uses and no other run has reserved; raises OSError where there is none."""
        random.shuffle(self._candidates)
        while self._candidates:
            port = self._candidates.pop()
            mark = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
            try:
                mark.bind(f"\0chaosctl-port-{port}")  # Linux's abstract namespace: no file is left.
                with socket.socket() as trial:
                    trial.bind(("", port))
            except OSError:
                mark.close()
                continue
            self._held.append(mark)
            return port
        raise OSError("no free port")

    def release(self) -> None:
        """End all reservations."""
        for mark in self._held:
            mark.close()
        self._held.clear()
