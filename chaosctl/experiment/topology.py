"""Which rules of `[network]` apply to a link, and how long its messages therefore take.

A link leads in one direction, from one node or client to another. Both the network of a run (faults/network/link.py)
and the default timeouts (timeouts.py) ask this module, so the timeouts follow the links that the messages really take.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from chaosctl.experiment.latency import typical_s
from chaosctl.experiment.model import LinkRule, NetworkTable, is_client

End = frozenset[str]
"""One sender or receiver, as all the names by which a rule can mean it, such as "n1" and "acceptor"."""


class RoundTrip(NamedTuple):
    """The mean time for a message and its answer."""

    seconds: float
    place: str = ""
    """Where it takes so long, such as "between n1 and n3". Empty if no link rule is the cause."""


class Topology:
    """The links between the nodes and clients of an experiment. A rule may name a role of `nodes_by_role`."""

    def __init__(self, network: NetworkTable, nodes_by_role: Mapping[str, Sequence[str]]) -> None:
        self._network = network
        self._nodes_by_role = nodes_by_role
        self._rules = network.links

    def end(self, name: str) -> End:
        """Return a node or a client as the end of a link."""
        if is_client(name):
            return frozenset([name, "clients"])
        return frozenset([name, *(role for role, nodes in self._nodes_by_role.items() if name in nodes)])

    def rules_for(self, source: End, dest: End, message_type: str | None = None) -> list[LinkRule]:
        """Return the rules that apply to a message, in order. Without a type, return those that apply to all types."""
        return [
            rule
            for rule in self._rules
            if rule.message in (None, message_type) and _selects(rule.sources, source) and _selects(rule.dests, dest)
        ]

    def latency_s(self, source: End, dest: End, message_type: str | None = None) -> float:
        """Return the mean time that a message takes. The last rule that sets a latency counts."""
        latencies = [rule.latency for rule in self.rules_for(source, dest, message_type) if rule.latency]
        return typical_s(latencies[-1] if latencies else self._network.latency)

    def round_trips(self, pairs: Iterable[tuple[str, str]], *, by_type: bool = False) -> list[RoundTrip]:
        """Return the round trip between each pair of nodes or clients, or that of `network.latency` if none differs.

        Rules for single types of messages count only with `by_type`. Each direction then takes its slowest type.
        """
        usual = RoundTrip(2 * typical_s(self._network.latency))
        timed_rules = [rule for rule in self._rules if rule.latency]
        if not timed_rules:
            return [usual]
        types = {None, *(rule.message for rule in timed_rules if by_type)}

        round_trips = []
        for first, second in pairs:
            one, other = self.end(first), self.end(second)
            there_s = max(self.latency_s(one, other, each) for each in types)
            back_s = max(self.latency_s(other, one, each) for each in types)
            round_trip = RoundTrip(there_s + back_s, f"between {first} and {second}")
            round_trips.append(usual if round_trip.seconds == usual.seconds else round_trip)
        return round_trips or [usual]


def _selects(names: list[str], end: End) -> bool:
    return not names or not end.isdisjoint(names)
