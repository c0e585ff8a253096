"""Tracks from the events of the nodes which of them lead, and which of them vote.

A cluster such as Raft's can change its membership. Its nodes at any moment are the *voters*, and a node that has not
been added yet, or has been removed, is a *spare*.
"""

from collections.abc import Callable, Collection, Iterable
from contextlib import suppress

from chaosctl.node.event import LEADER_ANSWER, LEADER_CONFIRMED, LEADER_SILENT
from chaosctl.recording.event_types import MalformedEventError
from chaosctl.recording.event_types.consensus import LeaderAnswer, MembersChanged, MembersCommitted
from chaosctl.recording.records import EventRow
from chaosctl.runner.cluster.member import Member, TermClaim


class ClusterView:
    """The leaders and the voters now.

    `leader_events` has the names of the events that start and end a leader's term. Both are None if we cannot know who
    leads.
    """

    def __init__(self, by_name: dict[str, Member], leader_events: tuple[str | None, str | None]) -> None:
        self._by_name = by_name
        self.last_leader = ""
        """The node that has claimed to lead most recently, even if it no longer does."""
        self._leader_event, self._stepped_down_event = leader_events
        self.voters = tuple(by_name)
        """The nodes that count for a majority now."""
        self.on_voters_changed: Callable[[], None] = lambda: None
        self._voters_index = 0  # The index of the entry in the replicated log that named the current voters.
        # The voters as each node last reported them. Unlike `voters`, they may be uncommitted.
        self._reported_voters: dict[str, list[str]] = {}

    def leaders(self) -> list[str]:
        """Return the live leaders by descending term. Within a term, the most recent comes first."""
        claims = {name: member.leads for name, member in self._by_name.items() if member.is_live and member.leads}
        return sorted(claims, key=claims.__getitem__, reverse=True)

    def is_removed(self, node: str) -> bool:
        """Return whether this node is a spare, or the newest leader has reported voters without it."""
        if node in self._by_name and self._by_name[node].is_spare:
            return True
        if not self._reported_voters:
            return False
        claims = [(member.leads, name) for name, member in self._by_name.items() if member.leads]
        if not claims:
            return False
        _claim, newest_leader = max(claims)
        voters = self._reported_voters.get(newest_leader, [])
        # If the leader has reported nothing, or only names that we do not know, every node would look removed.
        return node not in voters and any(name in self._by_name for name in voters)

    def saw_event(self, event: EventRow) -> None:
        member = self._by_name[event.node]
        if event.event == self._leader_event:
            if event.incarnation == member.incarnation:
                term = event.fields.get("term", event.fields.get("epoch", 0))  # Some protocols have neither.
                member.leads = TermClaim(int(term), event.time)
                self.last_leader = member.name
        elif event.event == self._stepped_down_event:
            member.leads = None
        elif event.event in (LEADER_SILENT, LEADER_CONFIRMED):
            member.is_silent = event.event == LEADER_SILENT and member.is_live
        elif event.event == LEADER_ANSWER:
            with suppress(MalformedEventError):
                member.leader_answers.append(LeaderAnswer.from_row(event))
        elif event.event == "members_changed":
            with suppress(MalformedEventError):  # The checks report that.
                self._reported_voters[event.node] = MembersChanged.from_row(event).members
        elif event.event == "members_committed":
            with suppress(MalformedEventError):
                self._saw_committed_members(MembersCommitted.from_row(event))

    def set_voters(self, voters: Collection[str], candidates: Iterable[str]) -> None:
        """Note who counts for a majority. The other `candidates` become spares."""
        self.voters = tuple(name for name in self._by_name if name in voters)
        for name in (*candidates, *self.voters):
            self._by_name[name].is_spare = name not in voters

    def _saw_committed_members(self, change: MembersCommitted) -> None:
        if change.index > self._voters_index:
            self._voters_index = change.index
            self.set_voters(change.members, candidates=self.voters)
            self.on_voters_changed()
