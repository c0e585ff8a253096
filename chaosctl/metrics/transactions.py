"""Distributed transactions: how long participants were blocked, what was aborted, and which reads saw partial work.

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

from chaosctl.history.calls import Call, answered
from chaosctl.history.event_types.transactions import Committed, Decided, HeuristicDecision, Presumed, StepRefused
from chaosctl.history.events import events_of, was_emitted
from chaosctl.history.measurements import MeasuredValue
from chaosctl.history.transactions import transactions_of
from chaosctl.metrics.metric import PHASES, Interval, Observed, longest, shares_by_phase

NO_CAUSE = "untold"
"""The cause of an abort for which the node reported none."""

CAUSES = (
    "business-refusal",
    "lock-timeout",
    "participant-timeout",
    "participant-error",
    "broker-unavailable",
    "check-back",
    "coordinator-recovery",
    "heuristic-decision",
    NO_CAUSE,
)


class InDoubtTime:
    """Time in which a participant was prepared but did not know the outcome. The longest counts.

    `extra.total` is the sum. If a participant was in doubt until the end of the run, the time is a lower bound
    (`at_least`).
    """

    unit: ClassVar[str] = "s"
    better: ClassVar[str] = "lower"
    dimensions: ClassVar[tuple[str, ...]] = ("node",)
    needs: ClassVar[tuple[str, ...]] = ("event:prepared",)

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return the longest time overall and per node; nothing if no transaction was prepared."""
        doubts_by_node: defaultdict[str, list[Interval]] = defaultdict(list)
        for transaction in transactions_of(observed.recording).values():
            for node, branch in transaction.branches.items():
                if branch.doubt is None:
                    continue
                prepared, ended = branch.doubt
                doubt = observed.interval(prepared.time, ended.time if ended else None)
                doubts_by_node[node].append(doubt)
                doubts_by_node[""].append(doubt)  # All nodes together.

        values = []
        for node, doubts in sorted(doubts_by_node.items()):
            total_ns = sum(doubt.end_ns - doubt.start_ns for doubt in doubts)
            values.append(longest(doubts, node=node, total=total_ns / 1e9))
        return values


class AbortRate:
    """Share of decided transactions that were aborted, by cause.

    `extra.type` gives the share of each cause, and `extra.transactions` the number: `business-refusal` (no cover, sold
    out), `lock-timeout` (also deadlocks), `participant-timeout` (no vote or answer in time), `participant-error` (an
    error of its database), `broker-unavailable`, `check-back` (the broker asked before the local transaction had
    ended), `coordinator-recovery` (undecided when the coordinator crashed: presumed abort), `heuristic-decision` (by an
    operator). Transfers that an outbox's receiver refused count too.
    """

    types: ClassVar[tuple[str, ...]] = CAUSES
    unit: ClassVar[str] = "share"
    better: ClassVar[str] = "lower"
    dimensions: ClassVar[tuple[str, ...]] = ("phase",)
    needs: ClassVar[tuple[str, ...]] = ("event:decided",)

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return a share for each phase with decisions, and one for each cause that occurred."""
        decisions = _decisions(observed)
        causes = sorted({decision.cause for decision in decisions} - {""})
        values = []
        for phase in PHASES:
            counts = Counter(cause for time_ns, cause in decisions if phase in observed.phases_at(time_ns))
            if total := counts.total():
                aborted = sum(counts[cause] for cause in causes)
                values.append(MeasuredValue(aborted / total, total, phase))
                for cause in causes:
                    extra = {"type": cause, "transactions": counts[cause]}
                    values.append(MeasuredValue(counts[cause] / total, total, phase, extra=extra))
        return values


class FracturedReads:
    """Share of audits that saw a part of a transfer without another part."""

    unit: ClassVar[str] = "share"
    better: ClassVar[str] = "lower"
    dimensions: ClassVar[tuple[str, ...]] = ("phase",)
    needs: ClassVar[tuple[str, ...]] = ("event:prepared",)

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return a share for each phase with audits."""
        return _audits_before(observed, lambda transfer: transfer.partial.end_ns)


class DirtyReads:
    """Share of audits that saw a transfer which was undone later."""

    depends_on_time: ClassVar[bool] = False
    unit: ClassVar[str] = "share"
    better: ClassVar[str] = "lower"
    dimensions: ClassVar[tuple[str, ...]] = ("phase",)
    needs: ClassVar[tuple[str, ...]] = ("event:prepared",)

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return a share for each phase with audits."""
        return _audits_before(observed, lambda transfer: transfer.undone_ns)


class Transfer(NamedTuple):
    """A transfer's commits, compensations included. It is `partial` from the first of them to the last."""

    commits: list[Committed]
    partial: Interval
    undone_ns: int | None


def transfers_of(observed: Observed) -> Iterator[Transfer]:
    """Yield each transfer that a node committed. The compensation of `g` is the transaction `g/back`."""
    transactions = transactions_of(observed.recording)
    for gid, transaction in transactions.items():
        commits = transaction.all(Committed)
        if "/" in gid or not commits:
            continue
        compensation = transactions.get(f"{gid}/back")
        undone = compensation.all(Committed) if compensation else []

        times_ns = [event.time for event in commits + undone]
        is_committed_everywhere = transaction.participants <= {event.node for event in commits}
        completed_ns = max(times_ns) if undone or is_committed_everywhere else None
        yield Transfer(
            commits=commits + undone,
            partial=observed.interval(min(times_ns), completed_ns),
            undone_ns=min((event.time for event in undone), default=None),
        )


class _Decision(NamedTuple):
    time_ns: int
    cause: str
    """Why the transaction was aborted; empty for a commit."""


def _decisions(observed: Observed) -> list[_Decision]:
    """Return each transaction's first decision, or else its heuristic or presumed one. A refusal undoes a commit."""
    decisions: dict[str, _Decision] = {}
    recording = observed.recording
    for event in (*events_of(recording, Decided), *events_of(recording, HeuristicDecision, Presumed)):
        cause = (event.cause or NO_CAUSE) if event.decision == "abort" else ""
        decisions.setdefault(event.gid, _Decision(event.time, cause))
    for refusal in events_of(recording, StepRefused):
        decision = decisions.get(refusal.gid)
        if decision is not None and not decision.cause:
            decisions[refusal.gid] = decision._replace(cause=refusal.cause or NO_CAUSE)
    return list(decisions.values())


def _audits_before(observed: Observed, until: Callable[[Transfer], int | None]) -> list[MeasuredValue]:
    """Return the share of audits that began after a transfer's commit on their node and ended before `until`."""
    windows: defaultdict[str, list[tuple[int, int]]] = defaultdict(list)
    for transfer in transfers_of(observed):
        until_ns = until(transfer)
        for commit in transfer.commits:
            if until_ns is not None and commit.time < until_ns:
                windows[commit.node].append((commit.time, until_ns))

    # Of the windows that began before an audit, only the one that ends last matters.
    latest_ends_ns: dict[str, list[int]] = {}
    for node, spans in windows.items():
        spans.sort()
        latest_ends_ns[node] = list(accumulate((end_ns for _, end_ns in spans), max))

    def is_inside(audit: Call) -> bool:
        node = audit.invoked.node
        begun = bisect_right(windows[node], audit.invoked.time, key=lambda span: span[0])
        return begun > 0 and audit.ended_ns < latest_ends_ns[node][begun - 1]

    audits = answered(observed.recording, "audit") if was_emitted(observed.recording, "committed", "decided") else []
    samples = [(audit.invoked.time, is_inside(audit)) for audit in audits if not audit.invoked.final]
    return shares_by_phase(observed, samples)
