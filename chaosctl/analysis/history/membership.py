"""Whose votes and copies count, in a cluster whose members may change.

D. Ongaro, "Consensus: Bridging Theory and Practice" (2014), chapter 4.

Nodes learn of a change at different times, so each is held to the members that it has last reported itself. A change
that is unsafe shows in what follows from it: two leaders in one term, or a leader without a committed entry.

In Paxos, members belong to a slot, and no event says to which. There, only what holds for all reported groups of
members is certain (`is_certain_quorum`), and what holds for one is allowed (`is_possible_quorum`).
"""

from collections.abc import Collection
from typing import NamedTuple

from chaosctl.analysis.history.event_types.consensus import MembersChanged
from chaosctl.analysis.history.events import events_of
from chaosctl.analysis.history.quorums import Quorum
from chaosctl.analysis.history.recording import Recording, cached_per_recording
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
        """Note the groups of which a node now needs a majority. During a joint consensus, there are two."""
        groups = [set(change.members)]
        if change.old_members:
            groups.append(set(change.old_members))
        self._groups[change.node] = groups

    def shortfall(self, node: str, backers: Collection[str]) -> Shortfall | None:
        """Return the backers that count and how many the node needs now, or None if it has enough."""
        if node in self._groups:
            quorums = [(members, majority(len(members))) for members in self._groups[node]]
        else:  # Every backer counts.
            quorums = [(set(backers), self._initial_quorum)]
        for members, quorum in quorums:
            counted = members.intersection(backers)
            if len(counted) < quorum:
                return Shortfall(sorted(counted), quorum)
        return None


def is_possible_quorum(recording: Recording, nodes: set[str], initial_quorum: int) -> bool:
    """Return whether these nodes are enough for the initial members, or for any that the run has reported."""
    return len(nodes) >= initial_quorum or any(_is_majority(nodes, group) for group in _reported_groups(recording))


def is_certain_quorum(recording: Recording, nodes: set[str], initial_quorum: int) -> bool:
    """Return whether these nodes are enough for the initial members, and for all that the run has reported."""
    return len(nodes) >= initial_quorum and all(_is_majority(nodes, group) for group in _reported_groups(recording))


def _is_majority(nodes: set[str], members: frozenset[str]) -> bool:
    return Quorum.more_than_half_of(members).is_met_by(nodes)


@cached_per_recording
def _reported_groups(recording: Recording) -> set[frozenset[str]]:
    return {frozenset(change.members) for change in events_of(recording, MembersChanged)}
