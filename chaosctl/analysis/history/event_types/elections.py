"""Events of elections, leases, fencing and failure detectors, as checks and metrics read them.

A *term* numbers the elections, and should have at most one leader. A *lease* makes a node the leader for a limited
time, and *grantors* are the nodes that vote on it. Each lease has a growing number, its *fencing token*. The holder
sends the token with each write, so that a shared resource can refuse the writes of an earlier holder.
"""

from typing import Any

from chaosctl.analysis.history.event_types import RecordedEvent

# Elections.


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
    """Seconds until the lease expires at the latest, on a clock without drift."""


class LeaseRenewed(LeaseAcquired, tag="renewed"):
    """The holder extended its lease."""


class WorkWritten(RecordedEvent, tag="written"):
    """The shared resource accepted a write with a fencing token."""

    token: int
    position: int
    """The write's place in the resource's own order."""
    holder: str = ""


# Failure detectors.


class SuspicionChange(RecordedEvent):
    """A failure detector changed its opinion of another node."""

    of: str = ""
    """The other node."""


class Suspected(SuspicionChange):
    """The other node seems to have crashed."""


class Trusted(SuspicionChange):
    """The other node seems to run again."""
