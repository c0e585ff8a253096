"""Whose votes and copies count, in a cluster whose members may change.

D. Ongaro, "Consensus: Bridging Theory and Practice" (2014), chapter 4.

Nodes learn of a change at different times, so each is held to the members that it has last reported itself. A change
that is unsafe shows in what follows from it: two leaders in one term, or a leader without a committed entry.
"""

from collections.abc import Collection
from typing import NamedTuple

from chaosctl.analysis.history.event_types.consensus import MembersChanged
from chaosctl.node.pattern import majority


class Shortfall(NamedTuple):
    """Too few nodes back a decision."""

    backers: list[str]
    quorum: int


class Membership:
    """Follows the changes of a run in order. A node that has reported none needs any `initial_quorum` nodes."""

    def __init__(self, initial_quorum: int) -> None:
        self._initial_quorum = initial_quorum
        self._groups: dict[str, list[set[str]]] = {}

    def saw(self, change: MembersChanged) -> None:
        self._groups[change.node] = [set(change.members), *([set(change.old_members)] if change.old_members else [])]

    def shortfall(self, node: str, backers: Collection[str]) -> Shortfall | None:
        """Return the backers that count and how many the node needs now, or None if it has enough."""
        quorums = [(members, majority(len(members))) for members in self._groups.get(node, ())]
        for members, quorum in quorums or [(set(backers), self._initial_quorum)]:
            if len(counted := members.intersection(backers)) < quorum:
                return Shortfall(sorted(counted), quorum)
        return None
