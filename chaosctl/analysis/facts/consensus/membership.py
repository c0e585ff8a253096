"""Whose votes and copies count, in a cluster whose members may change.

D. Ongaro, "Consensus: Bridging Theory and Practice" (2014), chapter 4.

Nodes learn of a change at different times. So `Membership` judges each node by the members that this node last
reported: if n1 has reported five members it needs three votes, even while n2 still knows only three members. We do not
check whether a change itself is safe. Other checks find the consequences of an unsafe change, such as two leaders in
one term, or a leader that lacks a committed entry.

In Paxos, each slot of the log has its own group of members, and the events do not say which group belongs to which
slot. So some nodes are *certainly* a quorum if they are a quorum of every group that the run has reported
(`is_certain_quorum`). They are *possibly* a quorum if they are a quorum of at least one group (`is_possible_quorum`).
"""

from collections.abc import Collection
from typing import NamedTuple

from chaosctl.analysis.facts.consensus.quorums import Quorum
from chaosctl.node.pattern import majority
from chaosctl.recording.event_types.consensus import MembersChanged
from chaosctl.recording.events import events_of
from chaosctl.recording.recording import Recording, cached_per_recording


class Shortfall(NamedTuple):
    """A decision with too little support: only the members in `backers` support it, but it needs `quorum` members."""

    backers: list[str]
    quorum: int


class Membership:
    """Tracks which members each node knows, as the caller passes the changes of a run to `saw` in order.

    Until a node has reported a change, it needs the support of `initial_quorum` nodes, and any node counts.
    """

    def __init__(self, initial_quorum: int) -> None:
        self._initial_quorum = initial_quorum
        self._groups: dict[str, list[set[str]]] = {}

    def saw(self, change: MembersChanged) -> None:
        """Record the members that a node has reported. From now on, the node needs a majority of them.

        During a *joint consensus*, the node needs a majority of the old members as well as a majority of the new
        members.
        """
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
    """Return whether these nodes reach the initial quorum, or are a majority of any reported group of members."""
    return len(nodes) >= initial_quorum or any(_is_majority(nodes, group) for group in _reported_groups(recording))


def is_certain_quorum(recording: Recording, nodes: set[str], initial_quorum: int) -> bool:
    """Return whether these nodes reach the initial quorum, and are a majority of every reported group of members."""
    return len(nodes) >= initial_quorum and all(_is_majority(nodes, group) for group in _reported_groups(recording))


def _is_majority(nodes: set[str], members: frozenset[str]) -> bool:
    return Quorum.more_than_half_of(members).is_met_by(nodes)


@cached_per_recording
def _reported_groups(recording: Recording) -> set[frozenset[str]]:
    return {frozenset(change.members) for change in events_of(recording, MembersChanged)}
