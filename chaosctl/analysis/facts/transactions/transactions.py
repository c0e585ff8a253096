"""Reconstructs distributed transactions from the events of their coordinators and participants.

A *branch* is one participant's part of a transaction, as in X/Open XA. Whether it committed is taken from the
participant's own durable events, never from the coordinator's decision.

A `gid` is the global ID of a transaction, which `recording/transaction_ids.py` keeps unique. A branch is *in doubt*
from its prepare until it commits or aborts.

`settled_by_ns` says which transactions must be finished when the run ends, and which may still be under way.
"""

from bisect import bisect_left
from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import chain
from typing import NamedTuple

import msgspec

from chaosctl.recording.calls import Call
from chaosctl.recording.event_types.transactions import (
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
from chaosctl.recording.events import E, events_of, group_by_node, node_events
from chaosctl.recording.recording import Recording, cached_per_recording
from chaosctl.support.units import NS_PER_S


class InDoubtPeriod(NamedTuple):
    """The events between which a branch was in doubt."""

    prepare: Prepared
    outcome: Committed | Aborted | None
    """The commit or abort that ended the period, or None if the branch was still in doubt at the end of the run."""


class LatePrepare(NamedTuple):
    """A prepare that came after the participant had rolled the transaction back. In TCC, a Try after its Cancel."""

    rollback: Aborted | EmptyRollback
    prepare: Prepared


class Branch(msgspec.Struct):
    """One participant's votes, commits and aborts of a transaction, in the order of emission."""

    node: str
    events: list[TransactionEvent] = []

    def events_of_type(self, event_type: type[E]) -> list[E]:
        """Return the events of one type."""
        return [event for event in self.events if isinstance(event, event_type)]

    @property
    def last_event(self) -> TransactionEvent:
        return self.events[-1]

    @property
    def effects(self) -> Effects | None:
        """The changes to the accounts; None if the branch never prepared.

        A branch may prepare several times. The last prepare before its commit counts, because that one was committed.
        """
        effects = None
        for event in self.events:
            if isinstance(event, Prepared):
                effects = event.effects
            elif isinstance(event, Committed) and effects is not None:
                break
        return effects

    def effects_of(self, commit: Committed) -> Effects | None:
        """Return what one of the branch's commits changed. The branch may have been prepared anew for a second one."""
        effects = self.effects
        for event in self.events[: self.events.index(commit)]:
            if isinstance(event, Prepared):
                effects = event.effects
        return effects

    def in_doubt_periods(self) -> Iterator[InDoubtPeriod]:
        """Yield each time in doubt. There are several if a late request prepares the branch again after its outcome."""
        prepare = None
        for event in self.events:
            if prepare is None and isinstance(event, Prepared):
                prepare = event
            elif prepare is not None and isinstance(event, Committed | Aborted):
                yield InDoubtPeriod(prepare, outcome=event)
                prepare = None
        if prepare is not None:
            yield InDoubtPeriod(prepare, outcome=None)

    @property
    def is_in_doubt(self) -> bool:
        """Whether the branch was still prepared at the end of the run."""
        return isinstance(self.last_event, Prepared)


class DistributedTransaction(msgspec.Struct):
    """A transaction across all nodes. A participant that emitted no event has no branch."""

    gid: str
    participants: set[str] = set()
    branches: dict[str, Branch] = {}
    decisions: list[Decided] = []

    def events_of_type(self, event_type: type[E]) -> list[E]:
        """Return the events of one type from all branches."""
        return list(chain.from_iterable(branch.events_of_type(event_type) for branch in self.branches.values()))

    @property
    def is_committed(self) -> bool:
        """Whether every participant has committed."""
        committed_nodes = {commit.node for commit in self.events_of_type(Committed)}
        return bool(self.participants) and self.participants <= committed_nodes

    @property
    def effects(self) -> Effects | None:
        """The sum of all branches' changes; None if those of a committed branch are unknown."""
        total: Counter[str] = Counter()
        for branch in self.branches.values():
            effects = branch.effects
            if effects is None and branch.events_of_type(Committed):
                return None
            total.update(effects)
        return dict(total)

    def is_decided_by(self, time_ns: int) -> bool:
        """Return whether a node had committed, or decided to commit, by this time."""
        commit_decisions = [event for event in self.decisions if event.decision == "commit"]
        return any(event.time <= time_ns for event in (*self.events_of_type(Committed), *commit_decisions))

    def is_in_flight(self, cutoff_ns: int) -> bool:
        """Return whether the transaction is unfinished, but not yet overdue: it was active after the cutoff.

        A transaction that was already decided by the cutoff gets no more time. See `settled_by_ns`.
        """
        all_events = (*self.decisions, *self.events_of_type(TransactionEvent))
        is_active = any(event.time > cutoff_ns for event in all_events)
        is_finished = self.is_committed or bool(self.events_of_type(Aborted))
        return is_active and not is_finished and not self.is_decided_by(cutoff_ns)


@cached_per_recording
def transactions_of(recording: Recording) -> dict[str, DistributedTransaction]:
    """Return all transactions by their `gid`."""
    transactions: dict[str, DistributedTransaction] = {}
    coordinator_events: list[Began | Decided] = events_of(recording, Began, Decided)
    for event in coordinator_events:
        transaction = transactions.setdefault(event.gid, DistributedTransaction(event.gid))
        transaction.participants.update(event.participants)
        if isinstance(event, Decided):
            transaction.decisions.append(event)

    participant_events = events_of(recording, ReadOnly, Prepared, VotedNo, Committed, Aborted)
    for node, events in group_by_node(participant_events).items():
        _add_branches(transactions, node, events)
    return transactions


def branches_of(recording: Recording) -> list[Branch]:
    """Return the branches of all transactions."""
    return list(chain.from_iterable(each.branches.values() for each in transactions_of(recording).values()))


@cached_per_recording
def late_prepares(recording: Recording) -> dict[tuple[str, str], LatePrepare]:
    """Return, by node and `gid`, the branches whose last step is a prepare that came after their rollback."""
    rollbacks: dict[tuple[str, str], Aborted | EmptyRollback] = {}
    late: dict[tuple[str, str], LatePrepare] = {}
    for node, steps in group_by_node(events_of(recording, Prepared, Committed, Aborted, EmptyRollback)).items():
        for step in steps:
            branch = node, step.gid
            if isinstance(step, Aborted | EmptyRollback):
                rollbacks.setdefault(branch, step)
            if isinstance(step, Committed | Aborted):
                late.pop(branch, None)
            elif isinstance(step, Prepared) and branch in rollbacks:
                late[branch] = LatePrepare(rollbacks[branch], step)
    return late


@cached_per_recording
def settled_by_ns(recording: Recording) -> int:
    """Return the cutoff time: work from before it is overdue if it is unfinished when the run ends.

    Clients keep sending during the grace period, the time without faults at the end of a run. So their last
    transactions may be unfinished without a bug. Normally the cutoff is the start of the grace period.

    If the grace period is shorter than an operation's timeout, the cutoff moves back to one timeout before the end.
    But it does not move back past one timeout after the end of a fault. Otherwise a short grace period would hide
    the very transactions that the fault has hit.

    For example, take a grace period from 10 s to 10.2 s, and a timeout of 1 s. The cutoff is 9.2 s without faults,
    9.5 s if a fault ended at 8.5 s, and 10 s if one ended at 9 s or later.
    """
    info = recording.info
    timeout_ns = round(info.timeout * NS_PER_S)
    grace_start_ns = info.load_end_ns
    recovered_ns = [row.time + timeout_ns for row in recording.faults if row.phase == "healed"]
    cutoff_ns = max([info.end_ns - timeout_ns, *recovered_ns])
    return min(cutoff_ns, grace_start_ns)


def transfer_id_of(gid: str) -> str:
    """Return the transfer that a transaction belongs to.

    The transfer "c1-1" has the transaction "c1-1", and may have a compensation "c1-1/back" or a repair "c1-1/missing".
    """
    return gid.partition("/")[0]


def last_activity_ns(recording: Recording) -> dict[str, int]:
    """Return when a node last worked on each transfer. This tells a slow transfer from one that is stuck."""
    steps = events_of(recording, Began, Decided, Prepared, VotedNo, Committed, Aborted, EmptyRollback, Ended)
    return {transfer_id_of(step.gid): step.time for step in steps}


def without_lock_conflicts(recording: Recording, calls: Sequence[Call]) -> list[Call]:
    """Return the calls, except those that failed only because of a conflict over a lock.

    Even a healthy system aborts a transaction that has waited too long for a lock. Calls have no transaction ID, so we
    match each such abort with one failed call that was open at that time, and leave this call out.

    In a healthy system, some client does get the lock. So a failed call is left out only if another call of the same
    operation has succeeded.
    """
    decisions = node_events(recording, "decided")
    aborts_ns = sorted(row.time for row in decisions if row.fields.get("cause") == "lock-timeout")
    served_kinds = {call.invoked.f for call in calls if call.outcome == "ok"}
    failures = [call for call in calls if call.outcome == "fail"]

    conflicts = set()
    for call in sorted(failures, key=lambda call: call.ended_ns):
        if call.has_result:  # A correct refusal needs no explanation.
            continue
        if call.invoked.f not in served_kinds:
            continue
        first = bisect_left(aborts_ns, call.invoked.time)
        if first < len(aborts_ns) and aborts_ns[first] <= call.ended_ns:
            conflicts.add(call.invoked.index)
            del aborts_ns[first]  # An abort explains only one failure.
    return [call for call in calls if call.invoked.index not in conflicts]


def _add_branches(transactions: dict[str, DistributedTransaction], node: str, events: list[TransactionEvent]) -> None:
    """Add one participant's events, in the order of emission, to its branch of each transaction."""
    # A node may get the same prepare twice, and vote yes once and no once. The yes binds the node, so we skip the no.
    voted_yes = {event.gid for event in events if isinstance(event, Prepared | ReadOnly)}
    for event in events:
        transaction = transactions.setdefault(event.gid, DistributedTransaction(event.gid))
        if isinstance(event, ReadOnly):  # The node changed nothing and has left the transaction, so it needs no branch.
            continue
        if isinstance(event, VotedNo) and event.gid in voted_yes:
            continue
        if not isinstance(event, VotedNo):
            transaction.participants.add(node)
        branch = transaction.branches.setdefault(node, Branch(node))
        branch.events.append(event)
