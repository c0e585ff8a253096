"""Events of elections, leases, fencing and failure detectors."""

from typing import Any

from chaosctl.history.event_types import RecordedEvent


class TermEvent(RecordedEvent):
    """A node acted in a term. Epochs and the fencing tokens of leases count as terms."""

    term: int

    @staticmethod
    def normalize(fields: dict[str, Any]) -> dict[str, Any]:
        return {"term": fields["epoch"]} | fields if "epoch" in fields else fields


class BecameCandidate(TermEvent):
    """A node asked for votes. The event is not durable: a crash may undo the candidacy."""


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
        return self.node


class LeaderSeen(TermEvent):
    """A node began to follow a leader."""

    leader: str


class LeaderClaim(TermEvent):
    """A row with the name in `RunInfo.leader_event`. Its term is 0 if the system does not number its terms."""

    @staticmethod
    def normalize(fields: dict[str, Any]) -> dict[str, Any]:
        term = TermEvent.normalize(fields).get("term")
        return {"term": int(term) if isinstance(term, int) else 0}


class SteppedDown(RecordedEvent):
    """A leader gave up its role."""


class LeaseAcquired(BecameLeader, tag="became_leader", kw_only=True):
    """A node became leader for a limited time."""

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


class SuspicionChange(RecordedEvent):
    """A failure detector changed its opinion `of` another node."""

    of: str = ""


class Suspected(SuspicionChange):
    """The other node seems to have crashed."""


class Trusted(SuspicionChange):
    """The other node seems to run again."""
