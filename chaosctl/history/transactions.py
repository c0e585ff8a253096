"""Reconstructs distributed transactions from the events of their coordinators and participants.

A *branch* is one participant's part of a transaction, as in X/Open XA. Whether it committed is taken from the
participant's own durable events, never from the coordinator's decision.

A `gid` is the global ID of a transaction. A branch is *in doubt* from its prepare until it commits or aborts.
"""

from collections import Counter

import msgspec

from chaosctl.history.event_types.transactions import (
    Aborted,
    Began,
    Committed,
    Decided,
    Effects,
    EmptyRollback,
    Ended,
    Prepared,
    ReadOnly,
    TransactionEvent,
    VotedNo,
)
from chaosctl.history.events import E, by_node, events_of
from chaosctl.history.recording import Recording, cached_per_recording


class Branch(msgspec.Struct):
    """One participant's votes, commits and aborts of a transaction, in the order of emission."""

    node: str
    events: list[TransactionEvent] = []

    def all(self, kind: type[E]) -> list[E]:
        """Return the events of one type."""
        return [event for event in self.events if isinstance(event, kind)]

    @property
    def last(self) -> TransactionEvent:
        return self.events[-1]

    @property
    def effects(self) -> Effects | None:
        """The changes that were last prepared before the commit; None if the branch never prepared."""
        effects = None
        for event in self.events:
            if isinstance(event, Prepared):
                effects = event.effects
            elif isinstance(event, Committed) and effects is not None:
                break
        return effects

    @property
    def doubt(self) -> tuple[Prepared, Committed | Aborted | None] | None:
        """The first prepare and the outcome that followed it, if any; None if the branch never prepared."""
        events = iter(self.events)  # The second search continues where the first one stopped.
        prepared = next((event for event in events if isinstance(event, Prepared)), None)
        outcome = next((event for event in events if isinstance(event, Committed | Aborted)), None)
        return (prepared, outcome) if prepared else None

    @property
    def is_in_doubt(self) -> bool:
        """Whether the branch was still prepared at the end of the run."""
        return isinstance(self.last, Prepared)


class Transaction(msgspec.Struct):
    """A transaction across all nodes. A participant that emitted no event has no branch."""

    gid: str
    participants: set[str] = set()
    branches: dict[str, Branch] = {}
    decisions: list[Decided] = []

    def all(self, kind: type[E]) -> list[E]:
        """Return the events of one type from all branches."""
        return [event for branch in self.branches.values() for event in branch.events if isinstance(event, kind)]

    @property
    def is_committed(self) -> bool:
        """Whether every participant has committed."""
        return bool(self.participants) and self.participants <= {commit.node for commit in self.all(Committed)}

    @property
    def effects(self) -> Effects | None:
        """The sum of all branches' changes; None if those of a committed branch are unknown."""
        total: Counter[str] = Counter()
        for branch in self.branches.values():
            effects = branch.effects
            if effects is None and branch.all(Committed):
                return None
            total.update(effects)
        return dict(total)

    def is_decided_by(self, time_ns: int) -> bool:
        """Return whether a node had committed, or decided to commit, by this time."""
        decisions = [event for event in self.decisions if event.decision == "commit"]
        return any(event.time <= time_ns for event in (*self.all(Committed), *decisions))

    def is_under_way(self, settled_ns: int) -> bool:
        """Return whether it is unfinished, but too recent to be due. See `settled_by_ns`."""
        is_active = any(event.time > settled_ns for event in (*self.decisions, *self.all(TransactionEvent)))
        is_finished = self.is_committed or bool(self.all(Aborted))
        return is_active and not is_finished and not self.is_decided_by(settled_ns)


@cached_per_recording
def transactions_of(recording: Recording) -> dict[str, Transaction]:
    """Return all transactions by their `gid`."""
    transactions: dict[str, Transaction] = {}
    coordinator_events: list[Began | Decided] = events_of(recording, Began, Decided)
    for event in coordinator_events:
        transaction = transactions.setdefault(event.gid, Transaction(event.gid))
        transaction.participants.update(event.participants)
        if isinstance(event, Decided):
            transaction.decisions.append(event)

    participant_events = events_of(recording, ReadOnly, Prepared, VotedNo, Committed, Aborted)
    for node, events in by_node(participant_events).items():
        _add_branches(transactions, node, events)
    return transactions


def branches_of(recording: Recording) -> list[Branch]:
    """Return the branches of all transactions."""
    return [branch for transaction in transactions_of(recording).values() for branch in transaction.branches.values()]


def settled_by_ns(recording: Recording) -> int:
    """Return the cutoff time for work that must be finished at the end of the run.

    Later work may still be in progress. Work that met a fault or its recovery is due, however short `grace` is.
    """
    info = recording.info
    timeout_ns = round(info.timeout * 1e9)
    healed_ns = [row.time + timeout_ns for row in recording.faults if row.phase == "healed"]
    return min(info.load_end_ns, max([info.end_ns - timeout_ns, *healed_ns]))


def transfer_of(gid: str) -> str:
    """Return the transfer that a transaction belongs to: `g` for `g`, `g/back` and `g/missing`."""
    return gid.partition("/")[0]


def last_activity_ns(recording: Recording) -> dict[str, int]:
    """Return when a node last worked on each transfer. This tells a slow transfer from one that is stuck."""
    steps = events_of(recording, Began, Decided, Prepared, VotedNo, Committed, Aborted, EmptyRollback, Ended)
    return {transfer_of(step.gid): step.time for step in steps}


def _add_branches(transactions: dict[str, Transaction], node: str, events: list[TransactionEvent]) -> None:
    """Add one participant's events, in the order of emission, to its branch of each transaction."""
    read_only: set[str] = set()
    for event in events:
        transaction = transactions.setdefault(event.gid, Transaction(event.gid))
        if isinstance(event, ReadOnly):
            read_only.add(event.gid)
            continue
        if not isinstance(event, VotedNo):
            transaction.participants.add(node)
        elif event.gid in read_only:
            continue  # It refused a late duplicate of the prepare. Its first vote stands.
        branch = transaction.branches.setdefault(node, Branch(node))
        branch.events.append(event)
