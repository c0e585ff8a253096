"""Which clients a partition isolates from the side that stands for the system.

With a quorum, that side is the majority, because it must stay available. Otherwise it is the side of the median client,
when we rank all clients by how well their side was served. So the system is down if most clients get nothing:

    sides          served    stands for the system
    n1 | n2 n3     n1        n2 n3
    n1 | n2        n1        n1, because half of the clients are not most
    n1 | n2 | n3   n1        n2 and n3, because sides that serve nothing count together
"""

from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from itertools import pairwise
from operator import attrgetter

from chaosctl.analysis.facts.run.phases import Phases, Side
from chaosctl.recording.calls import Call
from chaosctl.recording.recording import Recording
from chaosctl.recording.spans import Span


class IsolatedClients:
    """The isolated ones among the clients that made these calls, which must be sorted by their due time."""

    def __init__(self, recording: Recording, phases: Phases, calls: Sequence[Call]) -> None:
        self._has_quorum = recording.info.has_quorum
        self._phases = phases
        self._calls = calls
        self._homes = sorted({call.home for call in calls})
        self._edges_ns = sorted({time_ns for side in phases.sides for time_ns in side.span})
        self._isolated = [self._find_isolated(span) for span in pairwise(self._edges_ns)]

    def homes_at(self, time_ns: int) -> frozenset[str]:
        """Return the homes whose clients are isolated at this time."""
        count = bisect_right(self._edges_ns, time_ns)
        return self._isolated[count - 1] if 0 < count < len(self._edges_ns) else frozenset()

    def _find_isolated(self, span: Span) -> frozenset[str]:
        """Return the isolated homes, for a span in which the sides do not change."""
        start_ns, _ = span
        sides = {home: side for home in self._homes if (side := self._phases.side_of(home, start_ns))}
        if not sides or not self._phases.are_nodes_peers:  # Different services cannot stand in for each other.
            return frozenset()
        system = self._sides_of_system(list(sides.values()), span)
        return frozenset(home for home, side in sides.items() if side not in system)

    def _sides_of_system(self, sides: list[Side], span: Span) -> set[Side]:
        """Return the sides that stand for the system. `sides` lists a side once for each of its homes."""
        majority = {side for side in sides if side.is_majority}
        if self._has_quorum and majority:
            return majority

        served = {side: self._ratio_served(side, span) for side in set(sides)}
        worst_first = sorted(sides, key=lambda side: (served[side], sorted(side.nodes)))
        median = worst_first[len(worst_first) // 2]
        if served[median]:
            return {median}
        return {side for side in sides if not served[side]}

    def _ratio_served(self, side: Side, span: Span) -> float:
        """Return the ratio of a side's requests in a span that also succeeded within it."""
        _, end_ns = span
        first, stop = (bisect_left(self._calls, time_ns, key=attrgetter("due_ns")) for time_ns in span)
        own = [call for call in self._calls[first:stop] if call.home in side.homes]
        return sum(call.is_in_time and call.ended_ns < end_ns for call in own) / max(1, len(own))
