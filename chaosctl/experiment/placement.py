"""The nodes of an experiment: their names, their roles, and which of them receive the requests of clients.

In Paxos with separate roles, for example, n1 may be the proposer and n2 to n4 the acceptors. Clients then talk only to
n1, because the pattern names the proposer as its `serving_role`. Both the validation and the run need these facts.

A service is a role too: `[system.services.api]` with `replicas = 2` is the role `api`, on the nodes api-1 and api-2.
"""

from typing import NamedTuple

from chaosctl.experiment.model import Experiment, ServiceNames, SystemTable
from chaosctl.experiment.toml.short_form import is_short_form, written_path
from chaosctl.node.pattern import Pattern

NodesByRole = dict[str, tuple[str, ...]]


class Placement(NamedTuple):
    """The nodes of each role, and the nodes that clients talk to."""

    nodes_by_role: NodesByRole
    serving_nodes: tuple[str, ...]


def place(system: SystemTable, pattern: Pattern | None) -> Placement:
    """Return the placement of any system. The nodes of a Maelstrom program have no roles, and all serve clients."""
    if pattern is not None:
        return place_pattern(system, pattern)
    return place_services(system) if system.services else Placement({}, tuple(system.node_names()))


def place_pattern(system: SystemTable, pattern: Pattern) -> Placement:
    nodes = system.node_names()
    nodes_by_role = {role: tuple(hosts) for role, hosts in pattern.place(nodes, system.roles).items()}
    return Placement(nodes_by_role, nodes_by_role[pattern.serving_role] if pattern.serving_role else tuple(nodes))


def place_services(system: SystemTable) -> Placement:
    replicas = system.replicas()
    serving_nodes = tuple(node for name in system.client_facing_services() for node in replicas.get(name, ()))
    return Placement(system.nodes_by_service_role(), serving_nodes)


def with_service_names(experiment: Experiment) -> Experiment:
    """Return the experiment with the names of its nodes and roles. Its tables may still have errors."""
    services = experiment.system.services
    own_nodes = {name: _node_names(name, table.replicas or 1) for name, table in services.items() if not table.once}
    # `[system.service]` has no name. So it has the nodes of `system.nodes`, and is a role only in an application.
    is_named = not is_short_form(services)
    names = ServiceNames(
        own_nodes=own_nodes if is_named else {},
        roles=tuple(own_nodes) if is_named or experiment.has_own_requests else (),
        paths={name: written_path(services, name) for name in services},
        has_named_programs=len(services) > 1 or (is_named and any(not table.kind for table in services.values())),
    )
    return experiment.model_copy(update={"system": experiment.system.with_names(names)})


def _node_names(service: str, count: int) -> list[str]:
    return [service] if count == 1 else [f"{service}-{number}" for number in range(1, count + 1)]
