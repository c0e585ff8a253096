"""Where nodes and clients are, which rules of `[network]` apply to a link, and how long its messages therefore take.

A link leads in one direction, from one node or client to another. Both the network of a run (faults/network/link.py)
and the default timeouts (timeouts.py) ask this module, so the timeouts follow the links that the messages really take.

Regions are built on link rules. `round_trips = { us.eu = "80ms" }` becomes two rules, before the rules of the file:

    { from = "us", to = "eu", latency = "40ms" }
    { from = "eu", to = "us", latency = "40ms" }

With `jitter = "5ms"`, the latency of these rules is uniform between 35 ms and 45 ms.

Each client has a *home*, which tells where it is. The home is usually a serving node, which is a node that takes
requests. If the client's region has no serving node, its home is the name of that region.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from math import lcm
from typing import NamedTuple

from chaosctl.experiment.latency import typical_s
from chaosctl.experiment.model import MAX_NODES, Constant, Latency, LinkRule, NetworkTable, Uniform, means_clients


class End(NamedTuple):
    """The sender or the receiver of a link."""

    label: str
    """What a sentence calls it, such as "n1 (us)"."""
    names: frozenset[str]
    """All names by which a rule can mean it, such as "n1", "acceptor" and "us"."""


class RoundTrip(NamedTuple):
    """The mean time for a message and its answer."""

    seconds: float
    place: str = ""
    """The link that has this round trip, such as "between n1 and n3". It is empty for the network's usual latency."""
    includes_sync: bool = False
    """Whether `seconds` includes the time for which the receiver syncs its disk before it answers."""

    @property
    def text(self) -> str:
        """A phrase such as "a round trip of 240 ms between n1 and n3"."""
        words = [f"a round trip of {round(1000 * self.seconds, 1):g} ms"]
        if self.place:
            words.append(self.place)
        if self.includes_sync:
            words.append("including an fsync")
        return " ".join(words)


class Topology:
    """The links between the nodes and clients of an experiment. A rule may name a role of `nodes_by_role`."""

    def __init__(self, network: NetworkTable, nodes_by_role: Mapping[str, Sequence[str]]) -> None:
        self._network = network
        self._nodes_by_role = nodes_by_role
        self._rules = [*_rules_between_regions(network), *network.links]
        self.regions = {region: tuple(nodes) for region, nodes in network.regions.items()}
        """The nodes of each region."""
        self._region_by_home = {home: region for region, nodes in self.regions.items() for home in (region, *nodes)}

    # Regions.

    def region_of(self, home: str) -> str:
        """Return the region of a node or of a client's home, or "" if there are no regions.

        Any other name counts as part of the first region.
        """
        return self._region_by_home.get(home) or next(iter(self.regions), "")

    def client_homes(self, serving_nodes: Sequence[str], client_regions: Sequence[str]) -> tuple[str, ...]:
        """Return the homes over which clients are spread in turn. A home appears as often as its share requires.

        If the region "us" has the nodes n1 and n2, and "eu" has no node, the homes are n1, eu, n2, eu.
        """
        if not client_regions:
            return tuple(serving_nodes)
        homes_by_region = []
        for region in client_regions:
            own_nodes = [node for node in serving_nodes if self.region_of(node) == region]
            homes_by_region.append(own_nodes or [region])
        # After `lcm` turns, all nodes of a region have appeared equally often. If we cap that number, the regions still
        # get exactly their shares, but the nodes within a region may not.
        turn_count = min(lcm(*map(len, homes_by_region)), MAX_NODES)
        return tuple(homes[turn % len(homes)] for turn in range(turn_count) for homes in homes_by_region)

    def nearest_first(self, home: str, nodes: Sequence[str]) -> tuple[str, ...]:
        """Sort nodes by their round trip from the clients of a home. Without regions, all are equally near."""
        if not self.regions:
            return tuple(nodes)
        client = self.end("clients", home)
        return tuple(sorted(nodes, key=lambda node: self._round_trip_s(client, self.end(node), [None])))

    # Links.

    def end(self, name: str, home: str | None = None) -> End:
        """Return a node, or a client with its home, as the end of a link.

        The name "clients" stands for any client that no rule names individually.
        """
        region = self.region_of(home or name)
        if means_clients(name):
            groups = ["clients"]
        else:
            groups = [role for role, nodes in self._nodes_by_role.items() if name in nodes]
        return End(f"{name} ({region})" if region else name, frozenset([name, region, *groups]))

    def rules_for(self, source: End, dest: End, message_type: str | None = None) -> list[LinkRule]:
        """Return the rules that apply to a message, in order. Without a type, return those that apply to all types."""
        for_type = [rule for rule in self._rules if rule.message in (None, message_type)]
        return [rule for rule in for_type if _selects(rule.sources, source) and _selects(rule.dests, dest)]

    def round_trips(self, pairs: Iterable[tuple[End, End]], *, by_type: bool = False) -> list[RoundTrip]:
        """Return the round trip between each pair of ends.

        If no rule sets a latency, all pairs are alike, and the list has only the round trip of `network.latency`.

        Rules for single types of messages count only with `by_type`. Each direction then takes its slowest type.
        """
        usual = RoundTrip(2 * typical_s(self._network.latency))
        timed_rules = [rule for rule in self._rules if rule.latency]
        if not timed_rules:
            return [usual]
        types: set[str | None] = {None}
        if by_type:
            types.update(rule.message for rule in timed_rules)

        round_trips = []
        for one, other in pairs:
            round_trip = RoundTrip(self._round_trip_s(one, other, types), f"between {one.label} and {other.label}")
            round_trips.append(usual if round_trip.seconds == usual.seconds else round_trip)
        return round_trips or [usual]

    def _round_trip_s(self, one: End, other: End, types: Iterable[str | None]) -> float:
        there_s = max(self._latency_s(one, other, message_type) for message_type in types)
        back_s = max(self._latency_s(other, one, message_type) for message_type in types)
        return there_s + back_s

    def _latency_s(self, source: End, dest: End, message_type: str | None) -> float:
        """Return the mean time that a message takes. The last rule that sets a latency counts."""
        latencies = [rule.latency for rule in self.rules_for(source, dest, message_type) if rule.latency]
        return typical_s(latencies[-1] if latencies else self._network.latency)


def _rules_between_regions(network: NetworkTable) -> Iterator[LinkRule]:
    for region, seconds_by_region in network.round_trips.items():
        for other, seconds in seconds_by_region.items():
            one_way: Latency = Constant.model_construct(mean=seconds / 2)
            if network.jitter:
                one_way = Uniform.model_construct(min=seconds / 2 - network.jitter, max=seconds / 2 + network.jitter)
            yield LinkRule.model_construct(source=region, dest=other, latency=one_way)
            yield LinkRule.model_construct(source=other, dest=region, latency=one_way)


def _selects(names: list[str], end: End) -> bool:
    return not names or not end.names.isdisjoint(names)
