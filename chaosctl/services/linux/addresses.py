"""TCP addresses: as a host and a port, and as the pair that each port of a node has."""

from dataclasses import dataclass
from typing import NamedTuple


class Address(NamedTuple):
    """A TCP address in the form that `socket` takes."""

    host: str
    port: int


def split_address(address: str) -> Address:
    """Split a text such as "127.0.0.1:8080"."""
    host, _, port = address.rpartition(":")
    return Address(host, int(port))


@dataclass(frozen=True)
class PortMapping:
    """One port of a node, as "host:port". The program listens at `inside`, and its peers connect to `outside`."""

    inside: str
    outside: str
