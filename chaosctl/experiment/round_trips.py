"""How slow the network of an experiment is. timeouts.py lengthens the default timeouts accordingly."""

from itertools import combinations, product
from math import ceil
from operator import attrgetter
from typing import NamedTuple

from chaosctl.experiment.model import Experiment, is_client
from chaosctl.experiment.pattern_model import PatternExperiment
from chaosctl.experiment.topology import End, RoundTrip, Topology
from chaosctl.node.pattern import Pattern

MAX_LOCAL_ROUND_TRIP_S = 0.02
"""The default timeouts of patterns suit round trips up to this length."""


class RoundTrips(NamedTuple):
    """The slowest round trips of an experiment, and its fastest link."""

    between_nodes: RoundTrip
    """Without the rules for single types of messages."""
    by_message_type: RoundTrip
    """Between nodes, for the slowest types of messages. It exceeds `between_nodes` only if a rule names a type."""
    to_clients: RoundTrip
    shortest_latency_s: float
    """The mean latency of the fastest link."""


def round_trips_of(experiment: Experiment, pattern: Pattern | None) -> RoundTrips:
    placement = experiment.system.placement(pattern)
    topology = Topology(experiment.network, placement.nodes_by_role)
    node_pairs = list(combinations(map(topology.end, experiment.system.node_names()), 2))
    clients = _distinct_clients(experiment, topology, placement.serving_nodes)
    client_pairs = product(clients, map(topology.end, placement.serving_nodes))

    between_nodes = topology.round_trips(node_pairs)
    to_clients = topology.round_trips(client_pairs)
    sync_s = experiment.disk.sync if isinstance(experiment, PatternExperiment) else 0.0
    return RoundTrips(
        between_nodes=_slowest(between_nodes, sync_s),
        by_message_type=_slowest(topology.round_trips(node_pairs, by_type=True), sync_s),
        to_clients=_slowest(to_clients, sync_s=0),
        shortest_latency_s=min(round_trip.seconds for round_trip in (*between_nodes, *to_clients)) / 2,
    )


def factor_for(round_trip: RoundTrip, local_s: float = MAX_LOCAL_ROUND_TRIP_S) -> int:
    """Return how many times longer a round trip is than `local_s`, rounded up."""
    ratio = round_trip.seconds / local_s
    return ceil(round(ratio, 6))  # Floating-point error must not lift a whole ratio to the next number.


def _slowest(round_trips: list[RoundTrip], sync_s: float) -> RoundTrip:
    """Return how long the slowest answer takes: there and back, with a disk sync in between."""
    slowest = max(round_trips, key=attrgetter("seconds"))
    return slowest._replace(seconds=slowest.seconds + sync_s, includes_sync=bool(sync_s))


def _distinct_clients(experiment: Experiment, topology: Topology, serving_nodes: tuple[str, ...]) -> list[End]:
    """Return one example of each kind of client whose links may differ: by its region, or by a rule that names it."""
    names_in_rules = {name for rule in experiment.network.links for name in (*rule.sources, *rule.dests)}
    names = ["clients", *sorted(filter(is_client, names_in_rules))]
    homes = topology.client_homes(serving_nodes, experiment.workload.regions)
    return list(dict.fromkeys(topology.end(name, home) for name in names for home in homes))
