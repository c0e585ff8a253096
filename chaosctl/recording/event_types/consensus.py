"""Events of Paxos, replicated logs, elections, leases, leaders with workers, and failure detectors.

The names follow Lamport's "Paxos Made Simple" and the Raft paper. A *slot* is a position in the log of Multi-Paxos.
A protocol that chooses only one value may omit `slot`. A *term* is the period of one leader in Raft.

A *lease* makes a node the leader for a limited time, and *grantors* are the nodes that vote on it. Each lease has a
growing number, its *fencing token*. The holder sends the token with each write, so that a shared resource can refuse
the writes of an earlier holder.

`RecordedEvent` says how `tag` and `marker` select the rows that a class reads.
"""

from bisect import bisect_right
from operator import itemgetter
from typing import Any

from chaosctl.recording.event_types import RecordedEvent

Ballot = tuple[int | str, ...]
"""A proposal number, usually (round, proposer). Ballots compare as tuples."""


def as_ballot(ballot: Any) -> Ballot:
    """Convert a ballot from JSON, which is a list or a single number."""
    return tuple(ballot) if isinstance(ballot, list | tuple) else (ballot,)


# Paxos.


class PaxosEvent(RecordedEvent):
    """An event that may name a ballot."""

    @staticmethod
    def normalize(fields: dict[str, Any]) -> dict[str, Any]:
        """Accept a single number as a ballot."""
        if "ballot" not in fields:
            return fields
        return fields | {"ballot": as_ballot(fields["ballot"])}


class Promised(PaxosEvent):
    """An acceptor promised to accept no lower ballot."""

    ballot: Ballot
    slot: int | None = None
    """None if the promise covers every slot, as in Multi-Paxos."""


class BallotWon(PaxosEvent, tag="became_leader"):
    """A proposer of Multi-Paxos finished phase 1. This reads the same rows as `BecameLeader`."""

    ballot: Ballot
    votes: list[str]
    """The acceptors whose promises it counted."""


class BallotRefused(PaxosEvent, tag="refused"):
    """An acceptor refused a ballot, because it had promised a higher one."""

    ballot: Ballot
    slot: int = 0


class ProposalEvent(PaxosEvent):
    """A step of phase 2, which ties a value to a ballot."""

    ballot: Ballot
    value: Any
    slot: int = 0


class Proposed(ProposalEvent):
    """A proposer asked the acceptors to accept a value."""


class Accepted(ProposalEvent):
    """An acceptor saved a proposal."""


class Learned(PaxosEvent):
    """A learner concluded that a value is chosen."""

    value: Any
    slot: int = 0
    ballot: Ballot | None = None
    """None in protocols without ballots, such as Raft."""


class ChosenSeen(Learned):
    """A proposer concluded that its value is chosen."""


# Replicated logs.


class LogEvent(RecordedEvent):
    """Something happened at an index of a node's log. Indexes start at 1."""

    index: int


class EntryAppended(LogEvent, tag="appended"):
    """A node saved an entry."""

    term: int
    prev_term: int
    """The term of the previous entry."""
    command: Any


class EntryCommitted(LogEvent, tag="committed"):
    """A node found out that an entry is committed."""

    term: int
    current_term: int
    """The term of the leader that committed it."""


class CommandApplied(LogEvent, tag="applied"):
    """A node applied an entry to its state machine."""

    command: Any


class SnapshotInstalled(LogEvent, tag="installed"):
    """A snapshot replaced all entries up to `index`."""


class LeaderLog(RecordedEvent):
    """A new leader described the log with which it begins its term."""

    term: int
    last: int
    """The index of its last entry."""
    terms: list[tuple[int, int]]
    """(first index, term) for each run of entries with the same term, in order.

    A log whose entries have the terms 1, 1, 1, 4, 4 gives [(1, 1), (4, 4)].
    """

    def term_at(self, index: int) -> int | None:
        """Return the term of an entry, None if the log is too short, and 0 for an index before the first run."""
        if index > self.last:
            return None
        started_runs = self._count_runs_up_to(index)
        if not started_runs:
            return 0
        _first_index, term = self.terms[started_runs - 1]
        return term

    def has_run(self, term: int, first_index: int, last_index: int) -> bool:
        """Return whether these entries and all between them belong to one run of this term."""
        is_one_run = self._count_runs_up_to(first_index) == self._count_runs_up_to(last_index)
        return is_one_run and self.term_at(last_index) == term

    def _count_runs_up_to(self, index: int) -> int:
        return bisect_right(self.terms, index, key=itemgetter(0))


class MembersChanged(RecordedEvent):
    """From now on, a node counts its majorities among these members, for elections and for commits."""

    members: list[str]
    old_members: tuple[str, ...] = ()
    """During joint consensus, it needs a majority of these too."""


class MembersCommitted(RecordedEvent):
    """The entry of the log with these members is committed. A later leader may report it again."""

    index: int
    members: list[str]


class ChangeStalled(RecordedEvent):
    """Why a leader has not finished adding or removing a node."""

    subject: str
    why: str


# Elections.


class CommandRejected(RecordedEvent):
    """Why a node has not obeyed an operator."""

    command: str
    why: str


class TermEvent(RecordedEvent):
    """A node acted in a term. Epochs and the fencing tokens of leases count as terms."""

    term: int

    @staticmethod
    def normalize(fields: dict[str, Any]) -> dict[str, Any]:
        """Read `epoch` as the term, unless the event has both."""
        if "epoch" not in fields:
            return fields
        return {"term": fields["epoch"]} | fields


class BecameCandidate(TermEvent):
    """A node asked for votes. It reports this without waiting for its disk, so a crash may undo the candidacy."""


class Voted(TermEvent):
    """A node saved its vote."""

    candidate: str


class Granted(Voted):
    """A grantor gave the lease to a candidate."""


class BecameLeader(TermEvent):
    """A node won an election or a lease."""

    votes: list[str] | None = None
    """The voters that it counted, if it reports them."""

    @property
    def leader(self) -> str:
        """The winner. `LeaderSeen` has a field of this name, so readers can treat both events alike."""
        return self.node


class LeaderSeen(TermEvent):
    """A node began to follow a leader."""

    leader: str


class LeaderAnswer(RecordedEvent):
    """A polled program changed its answer to the `leader` request."""

    values: dict[str, str]
    """What the request compares, by JSON path or placeholder: {"leader": "n1", "{name}": "n3"}."""


class LeaderClaim(TermEvent):
    """A node said that it leads. Each system has its own name for this event: see `RunInfo.leader_event`."""

    @staticmethod
    def normalize(fields: dict[str, Any]) -> dict[str, Any]:
        """Keep only the term. It is 0 for a system that does not number its terms."""
        term = TermEvent.normalize(fields).get("term")
        return {"term": int(term) if isinstance(term, int) else 0}


class SteppedDown(RecordedEvent):
    """A leader gave up its role."""


# Leases and fencing.


class LeaseAcquired(BecameLeader, tag="became_leader", kw_only=True):
    """A node became leader for a limited time. This reads the same rows as `BecameLeader`, but requires `at_most`."""

    at_most: float
    """Seconds until the lease expires at the latest, if the holder's clock is within the pattern's limits."""


class LeaseRenewed(LeaseAcquired, tag="renewed"):
    """The holder extended its lease."""


class WorkWritten(RecordedEvent, tag="written"):
    """The shared resource accepted a write with a fencing token."""

    token: int
    position: int
    """The write's place in the resource's own order."""
    holder: str = ""


# A leader that takes tasks from clients, and lets workers run them. A *standby* takes over if it fails. Each new leader
# has a higher *epoch*.


class EpochEvent(RecordedEvent):
    """A leader or a worker acted in a leader's epoch."""

    epoch: int


class Promoted(EpochEvent):
    """A standby replaced the leader."""


class Serving(EpochEvent):
    """A new leader finished its recovery, and now takes tasks."""

    done: int
    """How many completed tasks it knows."""


class EpochAccepted(EpochEvent):
    """A worker began to follow the leader of this epoch."""


class TaskEvent(EpochEvent):
    """A step in the life of a task."""

    task: int | str


class TaskAccepted(TaskEvent, tag="accepted"):
    """The leader took a task from a client."""

    marker = "task"


class TaskStarted(TaskEvent, tag="started"):
    """A worker began a run of a task. A task may run more than once."""


class TaskFinished(TaskEvent, tag="finished"):
    """The leader recorded which run of a task counts."""

    run: str
    """The ID of that run. If it begins with the worker and a slash, as "n3/1.2" does, reports name that worker."""


# Failure detectors.


class SuspicionChange(RecordedEvent):
    """A failure detector changed its opinion of another node."""

    of: str = ""
    """The other node."""


class Suspected(SuspicionChange):
    """The other node seems to have crashed."""


class Trusted(SuspicionChange):
    """The other node seems to run again."""
