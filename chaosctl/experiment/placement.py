"""Which nodes of an experiment play which role, and which of them receive the requests of clients.

In Paxos with separate roles, for example, n1 may be the proposer and n2 to n4 the acceptors. Clients then talk only to
n1, because the pattern names the proposer as its `serving_role`. Both the validation and the run need these facts.
"""

from chaosctl.experiment.model import Experiment
from chaosctl.node.pattern import Pattern

NodesByRole = dict[str, tuple[str, ...]]


def place_roles(experiment: Experiment, pattern: Pattern | None) -> NodesByRole:
    """Return the nodes of each role. In an application, each service is a role. Other systems have none."""
    system = experiment.system
    if pattern is not None:
        return {role: tuple(nodes) for role, nodes in pattern.place(system.node_names(), system.roles).items()}
    if system.has_named_services or experiment.expect.effects:
        return {service: tuple(nodes) for service, nodes in system.replicas().items()}
    return {}


def find_serving_nodes(experiment: Experiment, pattern: Pattern | None) -> tuple[str, ...]:
    """Return the nodes that clients talk to."""
    placement = place_roles(experiment, pattern)
    if experiment.is_application:
        return tuple(node for name in experiment.system.client_facing_services() for node in placement[name])
    if pattern is not None and pattern.serving_role:
        return placement[pattern.serving_role]
    return tuple(experiment.system.node_names())
