"""Consistency as clients saw it: lost writes, stale reads, and the time until a write is visible everywhere.

`history/visibility/` compares reads with writes, in the same way for patterns, programs and servers. Events of the
nodes add what no read can show: messages that a broker dropped, and the steps of transfers and orders.

A read *misses* a write that was acknowledged before the read began and that it does not show. Such a read is *stale*.
The *lag* of a write is the interval in which it was not yet visible everywhere. At the end of a run, when the system
has had time to recover, clients make *final reads*. A write that even those miss is *lost*.

    write acknowledged     read misses it     read misses it     read shows it
    |---------------- lag --------------------|
"""

from collections import defaultdict
from collections.abc import Iterator
from itertools import chain
from typing import ClassVar, NamedTuple

from chaosctl.experiment.metric_needs import AnyOf, MetricNeed
from chaosctl.history.calls import Call, successful_calls
from chaosctl.history.deliveries import acknowledged_messages, lost_messages
from chaosctl.history.effects import final_reading, final_traces
from chaosctl.history.event_types.business import Settled
from chaosctl.history.event_types.transactions import Damaged, Repaired
from chaosctl.history.events import events_of, was_emitted
from chaosctl.history.measurements import MeasuredValue
from chaosctl.history.phases import ALL, PhaseName
from chaosctl.history.recording import Recording
from chaosctl.history.stock_levels import had_level, stock_levels
from chaosctl.history.visibility import DATA_TYPES, visibility_of
from chaosctl.metrics.metric import (
    PHASES,
    Dimension,
    Direction,
    Interval,
    Observation,
    Observed,
    counts_by_phase,
    longest_duration,
    shares_by_phase,
)
from chaosctl.metrics.transactions import transfers_of

WORKLOADS_WITH_FINAL_READS = tuple(DATA_TYPES)

WORKLOADS_WITH_CONCURRENT_READS = tuple(name for name in DATA_TYPES if name != "tasks")
"""Workloads that also read while they write."""


class LostWrites:
    """Acknowledged writes that are missing from a final read, or messages that a broker acknowledged and dropped.

    A write belongs to the phase of its acknowledgement. The count is a lower bound (`at_least`) if a node answered no
    final read, if a counter is wrong, or if a value that reads had missed was overwritten. Sets show every loss.
    """

    depends_on_time: ClassVar[bool] = False
    unit: ClassVar[str] = "writes"
    better: ClassVar[Direction] = "lower"
    dimensions: ClassVar[tuple[Dimension, ...]] = ("phase",)
    needs: ClassVar[tuple[MetricNeed, ...]] = (
        AnyOf(workloads=(*WORKLOADS_WITH_FINAL_READS, "application"), events=("message_acknowledged",)),
    )

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return a count per phase; nothing if no final read was answered."""
        reading = final_reading(observed.recording)
        if reading is not None:  # The system is an application, whose databases show the effects of each operation.
            return _lost_effects(observed, is_conclusive=reading.is_conclusive)

        messages = acknowledged_messages(observed.recording)
        if messages:  # The system has a message broker, which reported what it acknowledged.
            losses_ns = [message.acknowledgement.time for message in lost_messages(observed.recording)]
            return counts_by_phase(observed, losses_ns, samples=len(messages))

        return _lost_values(observed)


class StaleReads:
    """Share of successful reads that missed a write which was acknowledged before they began.

    A run without stale reads need not be linearizable: the check `linearizable` decides that.
    """

    unit: ClassVar[str] = "share"
    better: ClassVar[Direction] = "lower"
    dimensions: ClassVar[tuple[Dimension, ...]] = ("phase", "side")
    needs: ClassVar[tuple[MetricNeed, ...]] = (AnyOf(workloads=WORKLOADS_WITH_CONCURRENT_READS),)

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return a share for each phase and side with reads."""
        reads_by_side: defaultdict[str, list[Observation]] = defaultdict(list)
        for call, is_stale in chain(_value_reads(observed.recording), _stock_reads(observed.recording)):
            read = Observation(call.invoked.time, is_hit=is_stale)
            reads_by_side[""].append(read)  # All sides together.
            read_side = observed.phases.side_at(call.invoked.node, call.invoked.time)
            if read_side is not None:
                reads_by_side[read_side].append(read)

        values = []
        for side, reads in sorted(reads_by_side.items()):
            values += shares_by_phase(observed, reads, side)
        return values


class ConvergenceTime:
    """Longest time until a write was visible everywhere.

    It runs from the acknowledgement to the last read that missed the write, so it is as precise as reads are frequent.
    A transfer takes from its first commit to its last, an order until it is settled, and a discrepancy until it is
    repaired. A phase counts only its own part: `after` is the time from the end of a fault.

    The time is a lower bound (`at_least`) if a write never became visible, or if a stale read may lack older writes
    than it shows: a counter's sum and a register's newer value hide them. Sets hide nothing.
    """

    unit: ClassVar[str] = "s"
    better: ClassVar[Direction] = "lower"
    dimensions: ClassVar[tuple[Dimension, ...]] = ("phase",)
    needs: ClassVar[tuple[MetricNeed, ...]] = (AnyOf(workloads=WORKLOADS_WITH_CONCURRENT_READS, events=("prepared",)),)

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return the longest time per phase; nothing if no write could be observed."""
        write_lags = _write_lags(observed.recording)
        lags = [*write_lags, *_transfer_lags(observed), *_order_lags(observed), *_repair_lags(observed)]
        if not lags:
            return []

        hidden_lags = _hidden_lags(observed.recording)
        values = []
        for phase in PHASES:
            parts = _clip_to_phase(phase, lags, observed)
            if not parts:
                continue
            value = longest_duration(parts, phase=phase)
            longest_s = value.value or 0
            # The true time may be longer if a read could have hidden a longer lag, or if a write never arrived.
            may_hide_longer = any(part.seconds > longest_s for part in _clip_to_phase(phase, hidden_lags, observed))
            never_converged = any(part.is_open for part in _clip_to_phase(phase, write_lags, observed))
            if may_hide_longer or never_converged:
                value.mark_as_lower_bound()
            values.append(value)
        return values


class Siblings:
    """Highest number of conflicting values in one read. 1 means no conflict."""

    unit: ClassVar[str] = "values"
    better: ClassVar[Direction] = "lower"
    dimensions: ClassVar[tuple[Dimension, ...]] = ("phase",)
    needs: ClassVar[tuple[MetricNeed, ...]] = (AnyOf(workloads=("key-value",)),)

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return the highest number for each phase in which a read returned a value."""
        if observed.recording.info.workload != "key-value":
            return []
        value_counts: defaultdict[str, list[int]] = defaultdict(list)
        for read in visibility_of(observed.recording).reads:
            if read.values and not read.call.invoked.final:
                for phase in (ALL, observed.phases.phase_at(read.call.invoked.time)):
                    value_counts[phase].append(len(read.values))

        phases = [phase for phase in PHASES if value_counts[phase]]
        return [
            MeasuredValue(max(value_counts[phase]), samples=len(value_counts[phase]), phase=phase) for phase in phases
        ]


# Lost writes.


def _lost_effects(observed: Observed, *, is_conclusive: bool) -> list[MeasuredValue]:
    """Count the acknowledged operations of an application whose effects are incomplete at the end.

    An effect is something that an operation must leave behind, such as a row, and a trace has the effects of one
    operation. Unless the last look at them `is_conclusive`, a missing effect may only be late, and we report no value.
    """
    traces = [trace for trace in final_traces(observed.recording) if trace.is_acknowledged]
    losses_ns = [trace.attempt.row.time for trace in traces if trace.attempt and trace.is_incomplete]
    may_be_late = bool(losses_ns) and not is_conclusive
    if not traces or may_be_late:
        return []
    return counts_by_phase(observed, losses_ns, samples=len(traces))


def _lost_values(observed: Observed) -> list[MeasuredValue]:
    """Count the writes that a store's reads show to be lost."""
    visibility = visibility_of(observed.recording)
    if not visibility.lost and not any(read.call.invoked.final for read in visibility.reads):
        return []
    samples = sum(write.call.outcome == "ok" or write in visibility.lost for write in visibility.writes)
    losses_ns = [write.call.ended_ns for write in visibility.lost]
    return counts_by_phase(observed, losses_ns, samples, is_lower_bound=not visibility.is_exact)


# Stale reads.


class _CheckedRead(NamedTuple):
    call: Call
    is_stale: bool


def _value_reads(recording: Recording) -> Iterator[_CheckedRead]:
    """Yield each operation that read values, and whether any of them was stale. Final reads are left out."""
    reads = [read for read in visibility_of(recording).reads if not read.call.invoked.final]
    # One operation can read several keys.
    calls_by_index = {read.call.invoked.index: read.call for read in reads}
    stale_indexes = {read.call.invoked.index for read in reads if read.missed}
    for index, call in calls_by_index.items():
        yield _CheckedRead(call, is_stale=index in stale_indexes)


def _stock_reads(recording: Recording) -> Iterator[_CheckedRead]:
    """Yield each `browse` of a shop, and whether it showed a level that a stock did not have during the call."""
    levels = stock_levels(recording)
    if not levels:
        return
    for call in successful_calls(recording, "browse"):
        is_current = all(
            had_level(levels.get((stock, call.result["item"]), []), left, call.invoked.time, call.ended_ns)
            for stock, left in call.result["left"].items()
        )
        yield _CheckedRead(call, is_stale=not is_current)


# Lags.


def _write_lags(recording: Recording) -> list[Interval]:
    """Return for each acknowledged write how long reads missed it.

    If a run has only final reads, it does not show when a write arrived, and the result is empty.
    """
    visibility = visibility_of(recording)
    if all(read.call.invoked.final for read in visibility.reads):
        return []

    last_miss_ns = {}
    last_final_reads = {}
    for read in visibility.reads:
        # An `unmerged` write had not reached the node either, although the read returned a newer value.
        for write in read.missed + read.unmerged:
            last_miss_ns[write] = read.call.invoked.time
        if read.call.invoked.final:
            last_final_reads[read.call.invoked.node, read.key] = read
    # Clients may repeat a final read. Only the last one of each node and key says that a write never arrived.
    never_seen = {write for read in last_final_reads.values() for write in read.missed}

    lags = []
    for write in visibility.writes:
        if write.call.outcome == "ok":
            acknowledged_ns = write.call.ended_ns
            until_ns = last_miss_ns.get(write, acknowledged_ns)
            lags.append(Interval(acknowledged_ns, until_ns, is_open=write in never_seen))
    return lags


def _hidden_lags(recording: Recording) -> list[Interval]:
    """Return for how long stale reads may have lacked a write without showing it.

    A counter that is 1 too low may lack the newest increment, or a much older one. These intervals assume the oldest.
    """
    return [
        Interval(read.oldest_hidden.call.ended_ns, read.call.invoked.time)
        for read in visibility_of(recording).reads
        if read.oldest_hidden
    ]


def _clip_to_phase(phase: PhaseName, lags: list[Interval], observed: Observed) -> list[Interval]:
    """Return the longest part of each lag within a phase; nothing if the run has no such phase."""
    if phase == ALL:
        return lags
    spans = observed.phases.spans(phase)
    if not spans:
        return []
    longest_parts = []
    for lag in lags:
        parts = [lag.within(*span) for span in spans]
        longest_parts.append(max(parts, key=lambda part: part.seconds))
    return longest_parts


def _transfer_lags(observed: Observed) -> list[Interval]:
    """Return for each transfer the time from its first commit to its last."""
    return [transfer.partial for transfer in transfers_of(observed)]


def _order_lags(observed: Observed) -> list[Interval]:
    """Return for each order of a shop the time from its request until it was settled."""
    if not was_emitted(observed.recording, "stocked", "settled"):
        return []
    settled_ns = {event.order: event.time for event in events_of(observed.recording, Settled)}
    orders = successful_calls(observed.recording, "order")
    return [observed.interval(call.invoked.time, settled_ns.get(call.result["number"])) for call in orders]


def _repair_lags(observed: Observed) -> list[Interval]:
    """Return for each piece of damaged data the time until it was repaired."""
    repaired_ns = {event.subject: event.time for event in events_of(observed.recording, Repaired)}
    damage = events_of(observed.recording, Damaged)
    return [observed.interval(event.time, repaired_ns.get(event.subject)) for event in damage]
