"""Semantic checks of `network.regions`, `network.round_trips`, `network.jitter` and `workload.regions`."""

import re
from itertools import combinations

from chaosctl.experiment.model import is_client
from chaosctl.experiment.suggestions import join_names
from chaosctl.experiment.toml.positions import KeyPath
from chaosctl.experiment.validation.scope import FOLLOWER, RESERVED_NODE_NAMES, Scope
from chaosctl.support.units import duration_words

REGIONS: KeyPath = ("network", "regions")
ROUND_TRIPS: KeyPath = ("network", "round_trips")

NAME_SYNTAX = re.compile(r"[A-Za-z0-9][A-Za-z0-9_-]{0,39}")
"""It is a key in `round_trips`, where a dot separates the two regions."""

MAX_REGIONS = 20
"""Each pair needs a round trip, and each region has its own metrics."""


def check_regions(scope: Scope) -> None:
    """Check that each node is in one region, that each two regions have one round trip, and where the clients are."""
    if scope.regions is None:
        return
    if len(scope.regions) > MAX_REGIONS:
        scope.diagnostics.add(REGIONS, f"must have at most {MAX_REGIONS} regions.", at_key=True)
        return
    for region in scope.regions:
        if problem := _name_error(scope, region):
            scope.diagnostics.add((*REGIONS, region), problem, at_key=True)
    _check_nodes(scope)
    _check_round_trips(scope)
    _check_jitter(scope)

    workload = scope.experiment.workload
    for number, region in enumerate(workload.regions):
        scope.check_region(region, ("workload", "regions", number))
    if workload.regions and workload.script:
        problem = "works only with a generated load. Here, each request is sent from beside the node that gets it."
        scope.diagnostics.add(("workload", "regions"), problem, at_key=True)
    elif workload.regions and scope.experiment.is_closed_loop and (workload.clients or 0) % len(workload.regions):
        problem = (
            f"must be a multiple of {len(workload.regions)}, so that each of workload.regions has the same number."
        )
        scope.diagnostics.add(("workload", "clients"), problem)


def _name_error(scope: Scope, region: str) -> str | None:
    """Return why no region can have this name. A fault that names it must not be ambiguous."""
    remedy = 'Give the region another name, such as "eu".'
    if region in (*RESERVED_NODE_NAMES, FOLLOWER) or is_client(region):
        return f'"{region}" is a reserved name. {remedy}'
    if region in (*(scope.nodes or ()), *scope.servers()):
        return f'"{region}" is the name of a node. {remedy}'
    if region in (scope.roles or ()):
        return f'"{region}" is the name of a role or a service. {remedy}'
    if not NAME_SYNTAX.fullmatch(region):
        return f'"{region}" is not a valid name. Use letters, digits and hyphens, such as "eu-west".'
    return None


def _check_nodes(scope: Scope) -> None:
    diagnostics = scope.diagnostics
    region_by_node: dict[str, str] = {}
    for region, nodes in scope.experiment.network.regions.items():
        for number, node in enumerate(nodes):
            scope.check_node(node, (*REGIONS, region, number))
            if node in region_by_node:
                problem = f'"{node}" is already in the region {region_by_node[node]}. A node is in exactly one.'
                diagnostics.add((*REGIONS, region, number), problem)
            region_by_node.setdefault(node, region)

    homeless = [node for node in scope.nodes or () if node not in region_by_node]
    if scope.regions and homeless and not diagnostics.has_error_at(*REGIONS):
        diagnostics.add(REGIONS, f"has no region for {join_names(homeless)}. Add each node to one.", at_key=True)


def _check_round_trips(scope: Scope) -> None:
    diagnostics = scope.diagnostics
    network = scope.experiment.network
    if network.round_trips and not network.regions:
        diagnostics.add(ROUND_TRIPS, 'needs network.regions, such as { us = ["n1"], eu = ["n2", "n3"] }.', at_key=True)
        return

    given_pairs: set[frozenset[str]] = set()
    for region, seconds_by_region in network.round_trips.items():
        scope.check_region(region, (*ROUND_TRIPS, region), at_key=True)
        for other in seconds_by_region:
            path = (*ROUND_TRIPS, region, other)
            scope.check_region(other, path, at_key=True)
            pair = frozenset([region, other])
            if region == other:
                diagnostics.add(path, "is within one region. Set network.latency to half of it instead.", at_key=True)
            elif pair in given_pairs:
                problem = f"repeats {other}.{region}. Round-trip times are symmetric, so remove one of the two."
                diagnostics.add(path, problem, at_key=True)
            given_pairs.add(pair)

    missing = [".".join(pair) for pair in combinations(network.regions, 2) if frozenset(pair) not in given_pairs]
    if missing and not diagnostics.has_error_at(*ROUND_TRIPS) and not diagnostics.has_error_at(*REGIONS):
        problem = f'has no round trip for {join_names(missing)}. Add {missing[0]} = "80ms" to network.round_trips.'
        diagnostics.add(ROUND_TRIPS if network.round_trips else REGIONS, problem, at_key=True)


def _check_jitter(scope: Scope) -> None:
    network, path = scope.experiment.network, ("network", "jitter")
    if network.jitter is None or any(scope.diagnostics.has_error_at(*each) for each in (REGIONS, ROUND_TRIPS)):
        return
    round_trips_s = [seconds for by_region in network.round_trips.values() for seconds in by_region.values()]
    if not round_trips_s:
        example = 'latency = { distribution = "uniform", min = "1ms", max = "5ms" }'
        scope.diagnostics.add(path, f"needs network.round_trips. Without regions, write {example}.", at_key=True)
    elif network.jitter > (limit_s := min(round_trips_s) / 2):
        scope.diagnostics.add(path, f"must be at most {duration_words(limit_s)}, half of the shortest round trip.")
