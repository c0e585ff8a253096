"""Decides whether a group of nodes is a majority.

Metrics, checks and the runner all use this one rule, so that they agree on which side of a partition should work.

A majority is a group with enough of the nodes that vote at that time. Learners and other nodes without a vote do not
count. The design's own quorum says how many are enough, which is usually more than half:

    voters n1 n2 n3, learners n4 n5     n1 n2 | n3 n4 n5     n1 and n2 are the majority
    voters n1 n2 n3 n4                  n1 n2 | n3 n4        neither side is, unless it has the tie-breaker
"""

from bisect import bisect_right
from collections.abc import Collection
from operator import attrgetter, itemgetter
from typing import NamedTuple

from chaosctl.analysis.facts.consensus.member_changes import committed_changes
from chaosctl.node.pattern import majority
from chaosctl.recording.event_types.consensus import MembersChanged
from chaosctl.recording.events import events_of, node_events
from chaosctl.recording.recording import Recording, cached_per_recording
from chaosctl.recording.records import EventRow


class Quorum(NamedTuple):
    """The nodes that vote, and how many of them a group needs to go on."""

    voters: frozenset[str]
    to_decide: int
    """How many voters a leader needs for a decision."""
    to_elect: int
    """How many voters it takes to elect a leader. This differs from `to_decide` only with flexible quorums."""
    tie_breaker: str = ""
    """The node whose side wins if the voters are split exactly in half, or "" if there is none."""
    leader: str = ""
    """The node that won the last election. A group that contains this node needs no new election."""

    @classmethod
    def more_than_half_of(cls, voters: Collection[str]) -> "Quorum":
        size = majority(len(voters))
        return cls(frozenset(voters), to_decide=size, to_elect=size)

    def is_met_by(self, group: Collection[str]) -> bool:
        """Return whether these nodes are a majority."""
        votes = len(self.voters.intersection(group))
        if 2 * votes == len(self.voters) and self.tie_breaker in group:
            return True
        can_have_leader = votes >= self.to_elect or self.leader in group
        return can_have_leader and votes >= self.to_decide


def quorum_at(recording: Recording, time_ns: int) -> Quorum:
    """Return the quorum at a time of the run.

    If the design has no quorum (see `RunInfo.has_quorum`), we use more than half of all nodes. That tells only which
    side of a partition is the larger one, so that the design can be compared with others.
    """
    info = recording.info
    changes = _changes_of_members(recording)
    if change_count := bisect_right(changes, time_ns, key=itemgetter(0)):
        _, members = changes[change_count - 1]
        return Quorum.more_than_half_of(members)

    voters = info.service.peers or info.membership.members or info.nodes
    if info.membership.ignores_quorum:
        return Quorum.more_than_half_of(voters)
    to_decide = info.quorum or majority(len(voters))
    to_elect = info.membership.election_quorum or to_decide
    leader = _last_leader(recording, time_ns) if to_elect > to_decide else ""
    return Quorum(frozenset(voters), to_decide, to_elect, info.facts.tie_breaker, leader)


@cached_per_recording
def _changes_of_members(recording: Recording) -> list[tuple[int, list[str]]]:
    """Return each change of the members, as (time, the members from then on).

    We use the committed changes if the pattern reports them, because the view of a single node may be out of date.
    """
    if recording.info.membership.changes_members:
        return [(change.time_ns, change.members) for change in committed_changes(recording)]
    return [(event.time, event.members) for event in events_of(recording, MembersChanged)]


def _last_leader(recording: Recording, time_ns: int) -> str:
    victories = _victories(recording)
    count = bisect_right(victories, time_ns, key=attrgetter("time"))
    return victories[count - 1].node if count else ""


@cached_per_recording
def _victories(recording: Recording) -> list[EventRow]:
    return list(node_events(recording, recording.info.leader_event or ""))
