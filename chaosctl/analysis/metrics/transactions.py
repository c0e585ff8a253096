"""Distributed transactions: how long participants were blocked, what was aborted, and which messages were repeated.

In two-phase commit, a participant that has *prepared* its part must wait for the decision. Until then it is *in doubt*.

    prepared                        committed or aborted
    |---------- in-doubt-time ----------|

Events name a transaction by `gid`, its global ID. `transfers.py` measures what readers saw of unfinished transactions.

Outboxes and brokers deliver at least once. A sender that gets no acknowledgement *redelivers* its message. If the first
copy had arrived, the consumer must *absorb* the second: recognise it and do nothing. A message that the sender gives up
on becomes a *dead letter*.

Each of these counts comes with its `samples`: the number of messages or steps to which it could have happened. A run
without any has no value, rather than a count of 0.
"""

from collections import Counter, defaultdict
from itertools import chain
from typing import NamedTuple

from chaosctl.analysis.facts.run.phases import AFTER, BEFORE, FAULTS
from chaosctl.analysis.facts.transactions.deliveries import dead_letters, final_message_states, first_deliveries
from chaosctl.analysis.facts.transactions.transactions import branches_of
from chaosctl.analysis.metrics.metric import (
    PHASES,
    Interval,
    Metric,
    Observed,
    RatioSample,
    counts_by_phase,
    longest_duration,
    ratios_by_phase,
)
from chaosctl.analysis.metrics.needs import AnyOf
from chaosctl.recording.event_types.transactions import (
    DeadLettered,
    Decided,
    HeuristicDecision,
    Parked,
    Presumed,
    StepRefused,
)
from chaosctl.recording.events import EventName, event_rows, events_of
from chaosctl.recording.files.measurements import MeasuredValue
from chaosctl.support.units import NS_PER_S

UNKNOWN_CAUSE = "untold"
"""The cause of an abort for which the node reported none."""

ABORT_CAUSES = (
    "business-rejection",
    "lock-timeout",
    "participant-timeout",
    "participant-error",
    "broker-unavailable",
    "check-back",
    "coordinator-recovery",
    "heuristic-decision",
    UNKNOWN_CAUSE,
)


class InDoubtTime(Metric):
    """Time in which a participant was prepared but did not know the outcome. The longest counts.

    A participant that has voted yes must wait for the coordinator's decision. If it votes at 1 s and learns the
    decision at 3 s, it was in doubt for 2 s.

    - If a participant was still in doubt at the end of the run, the value is a lower bound.
    - A phase counts only its own part of a wait.
    - `extra.total` is the sum of all these waits.
    """

    unit = "s"
    better = "lower"
    dimensions = ("phase", "node")
    needs = (AnyOf(events=("prepared",)),)

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return the longest time overall, per phase and per node; nothing if no transaction was prepared."""
        by_node = in_doubt_intervals_by_node(observed)
        all_intervals = list(chain.from_iterable(by_node.values()))
        if not all_intervals:
            return []

        values = [longest_duration(observed, all_intervals, total=_total_seconds(all_intervals))]
        for phase in (BEFORE, FAULTS, AFTER):
            if observed.phases.spans(phase):
                values.append(longest_duration(observed, all_intervals, phase=phase))
        for node, intervals in sorted(by_node.items()):
            values.append(longest_duration(observed, intervals, node=node, total=_total_seconds(intervals)))
        return values


class AbortRate(Metric):
    """Fraction of decided transactions that were aborted, by cause.

    A threshold selects a cause with `type`. Transfers that an outbox's receiver rejected count too. The causes are:

    - `business-rejection`: insufficient funds, or sold out.
    - `lock-timeout`: a wait for a lock took too long, as in a deadlock.
    - `participant-timeout`: a participant did not vote or respond in time.
    - `participant-error`: a participant reported another error, such as a full disk.
    - `broker-unavailable`: the message broker was unavailable.
    - `check-back`: the broker queried the outcome before the local transaction had ended.
    - `coordinator-recovery`: the coordinator crashed before it had decided (presumed abort).
    - `heuristic-decision`: an operator forced the abort.
    """

    types = ABORT_CAUSES
    unit = "share"
    better = "lower"
    dimensions = ("phase",)
    needs = (AnyOf(events=("decided",)),)

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return a share for each phase with decisions, and one for each cause that occurred."""
        decisions = _first_decisions(observed)
        causes = sorted({decision.abort_cause for decision in decisions if decision.abort_cause is not None})

        values = []
        for phase in PHASES:
            phase_decisions = [decision for decision in decisions if phase in observed.phases_at(decision.time_ns)]
            if not phase_decisions:
                continue
            total = len(phase_decisions)
            aborts = Counter(decision.abort_cause for decision in phase_decisions if decision.abort_cause is not None)
            values.append(MeasuredValue(aborts.total() / total, samples=total, phase=phase))
            for cause in causes:
                extra = {"type": cause, "transactions": aborts[cause]}
                values.append(MeasuredValue(aborts[cause] / total, samples=total, phase=phase, extra=extra))
        return values


class Redeliveries(Metric):
    """Messages that were sent to their consumer again."""

    unit = "messages"
    better = "lower"
    dimensions = ("phase",)
    needs = (AnyOf(events=("redelivered",)),)

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return a count per phase; nothing if no message was stored."""
        times_ns = [event.time for event in observed.events("redelivered")]
        return counts_by_phase(observed, times_ns, samples=len(observed.events("message_stored")))


class DeduplicatedMessages(Metric):
    """Messages and steps that were deduplicated, and so had no effect.

    These are messages of an outbox or broker, prepares and commits, Try, Confirm and Cancel, and steps and
    compensations. A second commit that a broker ignores counts too. Aborts of two-phase commit do not count, because
    nodes do not record them.
    """

    unit = "messages"
    better = ""
    dimensions = ("phase",)
    needs = (AnyOf(events=("absorbed",)),)

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return a count per phase; nothing without transactions."""
        duplicates = list(observed.events("absorbed", "commit_ignored"))
        if unprepared := observed.events("nothing_prepared"):
            commits = event_rows(observed.recording, [EventName("committed")])
            committed = {(event.node, event.fields.get("gid")) for event in commits}
            # A node that has not committed has aborted, and repeats nothing.
            duplicates += [event for event in unprepared if (event.node, event.fields.get("gid")) in committed]
        # Every delivery is a sample: the duplicates, the first prepare of a transaction, and each stored message.
        deliveries = len(duplicates) + len(observed.events("prepared", "message_stored"))
        return counts_by_phase(observed, [event.time for event in duplicates], samples=deliveries)


class ReorderedMessages(Metric):
    """Fraction of messages that their consumer processed after a later message of the same producer.

    If a producer commits the messages 1, 2, 3 and 4, and their consumer processes 3, 1, 2 and 4, then 1 and 2 were
    overtaken, and the value is 50 %. This is the reordered packet ratio of RFC 4737.

    Only the first delivery of a message counts, and it counts in the phase in which the producer committed it.
    """

    unit = "share"
    better = "lower"
    dimensions = ("phase",)
    needs = (AnyOf(events=("message_stored",)),)

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return a share per phase; nothing if no consumer got two messages of one producer, as there was no order."""
        if not observed.events("message_stored"):
            return []
        newest: dict[tuple[str, str], int] = {}  # By producer and consumer: the highest position so far.
        samples = []
        for delivery in first_deliveries(observed.recording):
            pair = delivery.producer, delivery.consumer
            newest[pair] = max(newest.get(pair, 0), delivery.position)
            samples.append(RatioSample(delivery.produced_ns, is_hit=delivery.position < newest[pair]))
        return ratios_by_phase(observed, samples) if len(samples) > len(newest) else []


class DeadLetters(Metric):
    """Messages in the dead-letter queue at the end of the run. `extra.ever` includes those delivered later."""

    unit = "messages"
    better = "lower"
    needs = (AnyOf(events=("message_stored",)),)

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return the count; nothing if no message was stored."""
        stored_messages = {event.message for event in final_message_states(observed.recording)}
        if not stored_messages:
            return []
        dead_at_end = dead_letters(observed.recording)
        ever_dead = {event.message for event in events_of(observed.recording, DeadLettered, Parked)}
        return [MeasuredValue(len(dead_at_end), samples=len(stored_messages), extra={"ever": len(ever_dead)})]


def in_doubt_intervals_by_node(observed: Observed) -> dict[str, list[Interval]]:
    """Return the times in which each participant was in doubt."""
    intervals: defaultdict[str, list[Interval]] = defaultdict(list)
    for branch in branches_of(observed.recording):
        for prepare, outcome in branch.in_doubt_periods():
            intervals[branch.node].append(observed.interval(prepare.time, outcome.time if outcome else None))
    return intervals


def _total_seconds(intervals: list[Interval]) -> float:
    return sum(interval.end_ns - interval.start_ns for interval in intervals) / NS_PER_S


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
    by_precedence: list[Decided | HeuristicDecision | Presumed] = [*events_of(recording, Decided)]
    by_precedence += events_of(recording, HeuristicDecision, Presumed)
    for event in by_precedence:
        if event.gid in decisions:
            continue
        if event.decision != "abort":
            decisions[event.gid] = _Decision(event.time, abort_cause=None)
        elif isinstance(event, Presumed):  # Only a crash makes a coordinator forget what it has not decided.
            decisions[event.gid] = _Decision(event.time, abort_cause="coordinator-recovery")
        else:
            decisions[event.gid] = _Decision(event.time, abort_cause=event.cause or UNKNOWN_CAUSE)

    # With an outbox, the sender commits first and the receiver may refuse later. That transfer counts as aborted.
    for refusal in events_of(recording, StepRefused):
        decision = decisions.get(refusal.gid)
        if decision is not None and decision.abort_cause is None:
            decisions[refusal.gid] = decision._replace(abort_cause=refusal.cause or UNKNOWN_CAUSE)
    return list(decisions.values())
