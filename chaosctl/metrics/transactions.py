"""Distributed transactions: how long participants were blocked, what was aborted, and which reads saw partial work.

In two-phase commit, a participant that has *prepared* its part must wait for the decision. Until then it is *in doubt*.

Fractured reads are defined in Bailis et al., "Scalable Atomic Visibility with RAMP Transactions" (2014), section 3.1.
Dirty reads are P1 in Berenson et al., "A Critique of ANSI SQL Isolation Levels" (1995).

A *transfer* moves money between accounts on different nodes, and an *audit* reads the balances. A *compensation* is a
later transaction that undoes a committed part of a transfer. `gid` is the global ID of a transaction.
"""

from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from itertools import accumulate
from typing import ClassVar, NamedTuple

from chaosctl.experiment.metric_needs import AnyOf, MetricNeed
from chaosctl.history.calls import Call, successful_calls
from chaosctl.history.event_types.transactions import Committed, Decided, HeuristicDecision, Presumed, StepRefused
from chaosctl.history.events import events_of, was_emitted
from chaosctl.history.measurements import MeasuredValue
from chaosctl.history.spans import Span
from chaosctl.history.transactions import transactions_of, transfer_id_of
from chaosctl.metrics.metric import (
    PHASES,
    Dimension,
    Direction,
    Interval,
    Observation,
    Observed,
    longest_duration,
    shares_by_phase,
)
from chaosctl.units import NS_PER_S

UNKNOWN_CAUSE = "untold"
"""The cause of an abort for which the node reported none."""

ABORT_CAUSES = (
    "business-refusal",
    "lock-timeout",
    "participant-timeout",
    "participant-error",
    "broker-unavailable",
    "check-back",
    "coordinator-recovery",
    "heuristic-decision",
    UNKNOWN_CAUSE,
)


class InDoubtTime:
    """Time in which a participant was prepared but did not know the outcome. The longest counts.

    `extra.total` is the sum. If a participant was in doubt until the end of the run, the time is a lower bound
    (`at_least`).
    """

    unit: ClassVar[str] = "s"
    better: ClassVar[Direction] = "lower"
    dimensions: ClassVar[tuple[Dimension, ...]] = ("node",)
    needs: ClassVar[tuple[MetricNeed, ...]] = (AnyOf(events=("prepared",)),)

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return the longest time overall and per node; nothing if no transaction was prepared."""
        doubts_by_node: defaultdict[str, list[Interval]] = defaultdict(list)
        for transaction in transactions_of(observed.recording).values():
            for node, branch in transaction.branches.items():
                if branch.doubt is None:
                    continue
                prepare, outcome = branch.doubt
                doubt = observed.interval(prepare.time, outcome.time if outcome else None)
                doubts_by_node[node].append(doubt)
                doubts_by_node[""].append(doubt)  # All nodes together.

        values = []
        for node, doubts in sorted(doubts_by_node.items()):
            total_ns = sum(doubt.end_ns - doubt.start_ns for doubt in doubts)
            values.append(longest_duration(doubts, node=node, total=total_ns / NS_PER_S))
        return values


class AbortRate:
    """Share of decided transactions that were aborted, by cause.

    `extra.type` gives the share of each cause, and `extra.transactions` the number: `business-refusal` (no cover, sold
    out), `lock-timeout` (also deadlocks), `participant-timeout` (no vote or answer in time), `participant-error` (an
    error of its database), `broker-unavailable`, `check-back` (the broker asked before the local transaction had
    ended), `coordinator-recovery` (undecided when the coordinator crashed: presumed abort), `heuristic-decision` (by an
    operator). Transfers that an outbox's receiver refused count too.
    """

    types: ClassVar[tuple[str, ...]] = ABORT_CAUSES
    unit: ClassVar[str] = "share"
    better: ClassVar[Direction] = "lower"
    dimensions: ClassVar[tuple[Dimension, ...]] = ("phase",)
    needs: ClassVar[tuple[MetricNeed, ...]] = (AnyOf(events=("decided",)),)

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return a share for each phase with decisions, and one for each cause that occurred."""
        decisions = _first_decisions(observed)
        causes = sorted({decision.abort_cause for decision in decisions if decision.abort_cause is not None})

        values = []
        for phase in PHASES:
            in_phase = [decision for decision in decisions if phase in observed.phases_at(decision.time_ns)]
            if not in_phase:
                continue
            total = len(in_phase)
            aborts = Counter(decision.abort_cause for decision in in_phase if decision.abort_cause is not None)
            values.append(MeasuredValue(aborts.total() / total, samples=total, phase=phase))
            for cause in causes:
                extra = {"type": cause, "transactions": aborts[cause]}
                values.append(MeasuredValue(aborts[cause] / total, samples=total, phase=phase, extra=extra))
        return values


class FracturedReads:
    """Share of audits that saw a part of a transfer without another part."""

    unit: ClassVar[str] = "share"
    better: ClassVar[Direction] = "lower"
    dimensions: ClassVar[tuple[Dimension, ...]] = ("phase",)
    needs: ClassVar[tuple[MetricNeed, ...]] = (AnyOf(events=("prepared",)),)

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return a share for each phase with audits."""
        return _share_of_audits_after_commit(observed, until=lambda transfer: transfer.partial.end_ns)


class DirtyReads:
    """Share of audits that saw a transfer which was undone later."""

    depends_on_time: ClassVar[bool] = False
    unit: ClassVar[str] = "share"
    better: ClassVar[Direction] = "lower"
    dimensions: ClassVar[tuple[Dimension, ...]] = ("phase",)
    needs: ClassVar[tuple[MetricNeed, ...]] = (AnyOf(events=("prepared",)),)

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return a share for each phase with audits."""
        return _share_of_audits_after_commit(observed, until=lambda transfer: transfer.undone_ns)


class Transfer(NamedTuple):
    """A transfer's commits, compensations included. It is `partial` from the first of them to the last."""

    commits: list[Committed]
    partial: Interval
    undone_ns: int | None
    """When its compensation first committed; None if it has none."""


def transfers_of(observed: Observed) -> Iterator[Transfer]:
    """Yield each transfer that a node committed. The compensation of `g` is the transaction `g/back`."""
    transactions = transactions_of(observed.recording)
    for gid, transaction in transactions.items():
        commits = transaction.events_of_type(Committed)
        is_compensation_or_repair = transfer_id_of(gid) != gid
        if is_compensation_or_repair or not commits:
            continue
        compensation = transactions.get(f"{gid}/back")
        compensating_commits = compensation.events_of_type(Committed) if compensation else []

        times_ns = [event.time for event in commits + compensating_commits]
        is_committed_everywhere = transaction.participants <= {event.node for event in commits}
        # A transfer that neither committed everywhere nor was undone stays partial until the end of the run.
        completed_ns = max(times_ns) if compensating_commits or is_committed_everywhere else None
        yield Transfer(
            commits=commits + compensating_commits,
            partial=observed.interval(min(times_ns), completed_ns),
            undone_ns=min((event.time for event in compensating_commits), default=None),
        )


class _Decision(NamedTuple):
    time_ns: int
    abort_cause: str | None
    """None for a commit."""


def _first_decisions(observed: Observed) -> list[_Decision]:
    """Return one decision for each transaction: the first that its coordinator made.

    If the coordinator made none, we take the one that an operator forced (heuristic) or that a node presumed.
    """
    decisions: dict[str, _Decision] = {}
    recording = observed.recording
    for event in (*events_of(recording, Decided), *events_of(recording, HeuristicDecision, Presumed)):
        cause = event.cause or UNKNOWN_CAUSE
        is_abort = event.decision == "abort"
        decisions.setdefault(event.gid, _Decision(event.time, cause if is_abort else None))

    # With an outbox, the sender commits first and the receiver may refuse later. That transfer counts as aborted.
    for refusal in events_of(recording, StepRefused):
        decision = decisions.get(refusal.gid)
        if decision is not None and decision.abort_cause is None:
            decisions[refusal.gid] = decision._replace(abort_cause=refusal.cause or UNKNOWN_CAUSE)
    return list(decisions.values())


def _share_of_audits_after_commit(
    observed: Observed, *, until: Callable[[Transfer], int | None]
) -> list[MeasuredValue]:
    """Return the share of audits that certainly saw a transfer in a state that did not last.

    Each commit of a transfer opens a *window* on its node. `until` returns when the transfer's windows close, or None
    if it has none. An audit counts if it lies wholly inside one window of its node:

        commit on n1                           until(transfer)
        |---------------- window ----------------|
                 |-- audit through n1 --|
    """
    if not was_emitted(observed.recording, "committed", "decided"):
        return []  # The system does not report its transactions.

    windows: defaultdict[str, list[Span]] = defaultdict(list)
    for transfer in transfers_of(observed):
        until_ns = until(transfer)
        for commit in transfer.commits:
            if until_ns is not None and commit.time < until_ns:
                windows[commit.node].append((commit.time, until_ns))

    # Of the windows that began before an audit, only the one that ends last matters. So we sort each node's windows by
    # their start, and note at each position the latest end so far.
    latest_ends_ns: dict[str, list[int]] = {}
    for node, spans in windows.items():
        spans.sort()
        latest_ends_ns[node] = list(accumulate((end_ns for _, end_ns in spans), max))

    def is_inside_window(audit: Call) -> bool:
        node = audit.invoked.node
        begun_count = bisect_right(windows[node], audit.invoked.time, key=lambda span: span[0])
        return begun_count > 0 and audit.ended_ns < latest_ends_ns[node][begun_count - 1]

    audits = [audit for audit in successful_calls(observed.recording, "audit") if not audit.invoked.final]
    observations = [Observation(audit.invoked.time, is_hit=is_inside_window(audit)) for audit in audits]
    return shares_by_phase(observed, observations)
