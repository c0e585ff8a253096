"""Roles that say which data a node holds, such as `stock` in a shop, and have no code of their own."""

from collections.abc import Sequence
from typing import NamedTuple


class DataRoles(NamedTuple):
    """The parts into which a pattern divides the data of one workload. Each is on one node, and can be a target."""

    names: tuple[str, ...]
    workload: str
    """The workload that has this data. With any other, the roles do not exist."""
    host_role: str
    """The role whose nodes hold the data."""

    def place(self, hosts: Sequence[str]) -> dict[str, str]:
        """Return the node of each of these roles, given the nodes of `host_role`."""
        return spread(self.names, hosts)


def spread(names: Sequence[str], hosts: Sequence[str]) -> dict[str, str]:
    """Return a host for each name: the host of that name, or else the next of the other hosts, in a circle.

    So a, b and c on the hosts n1 and n2 go to n1, n2 and n1. On the hosts c, n1 and n2, they go to n1, n2 and c.
    """
    free_hosts = [host for host in hosts if host not in names] or hosts
    unnamed = [name for name in names if name not in hosts]
    chosen = {name: free_hosts[number % len(free_hosts)] for number, name in enumerate(unnamed)}
    return {name: chosen.get(name, name) for name in names}
