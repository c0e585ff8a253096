"""Which nodes of an experiment play which role, and which of them receive the requests of clients.

In Paxos with separate roles, for example, n1 may be the proposer and n2 to n4 the acceptors. Clients then talk only to
n1, because the pattern names the proposer as its `serving_role`. Both the validation and the run need these facts.
"""

from typing import NamedTuple

from chaosctl.experiment.model import SystemTable
from chaosctl.node.pattern import Pattern

NodesByRole = dict[str, tuple[str, ...]]


class Placement(NamedTuple):
    """The nodes of each role, and the nodes that clients talk to."""

    nodes_by_role: NodesByRole
    serving_nodes: tuple[str, ...]


def place_pattern(system: SystemTable, pattern: Pattern) -> Placement:
    nodes = system.node_names()
    nodes_by_role = {role: tuple(hosts) for role, hosts in pattern.place(nodes, system.roles).items()}
    return Placement(nodes_by_role, nodes_by_role[pattern.serving_role] if pattern.serving_role else tuple(nodes))


def place_services(system: SystemTable) -> Placement:
    replicas = system.replicas()
    serving_nodes = tuple(node for name in system.client_facing_services() for node in replicas.get(name, ()))
    return Placement(system.nodes_by_service_role(), serving_nodes)
