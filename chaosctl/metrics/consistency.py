"""Consistency as clients saw it: lost writes, stale reads, and the time until a write is visible everywhere.

`history/visibility/` compares reads with writes, in the same way for patterns, programs and servers. Events of the
nodes add what no read can show: messages that a broker dropped, and the steps of transfers and orders.

A *final read* is made after the faults and the grace period. A read *misses* a write that was acknowledged before the
read began and that it does not show. The *lag* of a write is the interval in which it was not yet visible everywhere.
"""

from collections import defaultdict
from collections.abc import Iterator
from itertools import chain
from typing import ClassVar

from chaosctl.history.calls import Call, answered
from chaosctl.history.deliveries import acknowledged_messages, lost_messages
from chaosctl.history.effects import final_reading, final_traces
from chaosctl.history.event_types.business import Settled
from chaosctl.history.event_types.transactions import Damaged, Repaired
from chaosctl.history.events import events_of, was_emitted
from chaosctl.history.measurements import MeasuredValue
from chaosctl.history.phases import ALL
from chaosctl.history.recording import Recording
from chaosctl.history.stock_levels import had_level, stock_levels
from chaosctl.history.visibility import DATA_TYPES, visibility_of
from chaosctl.metrics.metric import PHASES, Interval, Observed, counts_by_phase, longest, shares_by_phase
from chaosctl.metrics.transactions import transfers_of

READ_AT_THE_END = "|".join(f"workload:{name}" for name in DATA_TYPES)
"""For `needs`: any workload with final reads."""

READ_UNDER_LOAD = "|".join(f"workload:{name}" for name in DATA_TYPES if name != "tasks")
"""For `needs`: any workload that also reads while it writes."""


class LostWrites:
    """Acknowledged writes that are missing from a final read, or messages that a broker acknowledged and dropped.

    A write belongs to the phase of its acknowledgement. The count is a lower bound (`at_least`) if a node answered no
    final read, if a counter is wrong, or if a value that reads had missed was overwritten. Sets show every loss.
    """

    depends_on_time: ClassVar[bool] = False
    unit: ClassVar[str] = "writes"
    better: ClassVar[str] = "lower"
    dimensions: ClassVar[tuple[str, ...]] = ("phase",)
    needs: ClassVar[tuple[str, ...]] = (f"{READ_AT_THE_END}|workload:application|event:message_acknowledged",)

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return a count per phase; nothing if no final read was answered."""
        if final := final_reading(observed.recording):
            return _lost_effects(observed, is_conclusive=final.is_conclusive)
        if messages := acknowledged_messages(observed.recording):
            times = [lost.acknowledgement.time for lost in lost_messages(observed.recording)]
            return counts_by_phase(observed, times, len(messages))
        return _lost_values(observed)


class StaleReads:
    """Share of successful reads that missed a write which was acknowledged before they began.

    A run without stale reads need not be linearizable: the check `linearizable` decides that.
    """

    unit: ClassVar[str] = "share"
    better: ClassVar[str] = "lower"
    dimensions: ClassVar[tuple[str, ...]] = ("phase", "side")
    needs: ClassVar[tuple[str, ...]] = (READ_UNDER_LOAD,)

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return a share for each phase and side with reads."""
        samples_by_side: defaultdict[str, list[tuple[int, bool]]] = defaultdict(list)
        for call, is_stale in chain(_value_reads(observed.recording), _stock_reads(observed.recording)):
            sample = (call.invoked.time, is_stale)
            samples_by_side[""].append(sample)  # All sides together.
            if side := observed.phases.side(call.invoked.node, call.invoked.time):
                samples_by_side[side].append(sample)

        values = []
        for side, samples in sorted(samples_by_side.items()):
            values += shares_by_phase(observed, samples, side)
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
    better: ClassVar[str] = "lower"
    dimensions: ClassVar[tuple[str, ...]] = ("phase",)
    needs: ClassVar[tuple[str, ...]] = (f"{READ_UNDER_LOAD}|event:prepared",)

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return the longest time per phase; nothing if no write could be observed."""
        unseen = _unseen_writes(observed.recording)
        lags = [*unseen, *_partial_transfers(observed), *_open_orders(observed), *_discrepancies(observed)]
        if not lags:
            return []
        hidden = _hidden_writes(observed.recording)
        values = []
        for phase in PHASES:
            parts = _parts_in(phase, lags, observed)
            if not parts:
                continue
            value = longest(parts, phase=phase)
            longest_s = value.value or 0
            may_hide_longer = any(part.seconds > longest_s for part in _parts_in(phase, hidden, observed))
            never_converged = any(part.is_open for part in _parts_in(phase, unseen, observed))
            if may_hide_longer or never_converged:
                value.extra["at_least"] = True
            values.append(value)
        return values


class Siblings:
    """Highest number of conflicting values in one read. 1 means no conflict."""

    unit: ClassVar[str] = "values"
    better: ClassVar[str] = "lower"
    dimensions: ClassVar[tuple[str, ...]] = ("phase",)
    needs: ClassVar[tuple[str, ...]] = ("workload:key-value",)

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return the highest number for each phase in which a read returned a value."""
        if observed.recording.info.workload != "key-value":
            return []
        sizes: defaultdict[str, list[int]] = defaultdict(list)
        for read in visibility_of(observed.recording).reads:
            if read.values and not read.call.invoked.final:
                for phase in (ALL, observed.phases.phase(read.call.invoked.time)):
                    sizes[phase].append(len(read.values))
        return [MeasuredValue(max(sizes[phase]), len(sizes[phase]), phase) for phase in PHASES if sizes[phase]]


def _lost_effects(observed: Observed, *, is_conclusive: bool) -> list[MeasuredValue]:
    """Count the acknowledged operations of an application whose effects are incomplete at the end."""
    traces = [trace for trace in final_traces(observed.recording) if trace.is_acknowledged]
    times = [trace.attempt.row.time for trace in traces if trace.attempt and trace.is_incomplete]
    may_be_late = bool(times) and not is_conclusive
    if not traces or may_be_late:
        return []
    return counts_by_phase(observed, times, len(traces))


def _lost_values(observed: Observed) -> list[MeasuredValue]:
    """Count the writes that a store's reads show to be lost."""
    visibility = visibility_of(observed.recording)
    if not visibility.lost and not any(read.call.invoked.final for read in visibility.reads):
        return []
    samples = sum(write.call.outcome == "ok" or write in visibility.lost for write in visibility.writes)
    times = [write.call.ended_ns for write in visibility.lost]
    return counts_by_phase(observed, times, samples, at_least=not visibility.is_exact)


def _value_reads(recording: Recording) -> Iterator[tuple[Call, bool]]:
    """Yield each operation that read values, and whether any of them was stale. Final reads are left out."""
    reads = [read for read in visibility_of(recording).reads if not read.call.invoked.final]
    # One operation can read several keys.
    calls_by_index = {read.call.invoked.index: read.call for read in reads}
    stale_indexes = {read.call.invoked.index for read in reads if read.missed}
    for index, call in calls_by_index.items():
        yield call, index in stale_indexes


def _stock_reads(recording: Recording) -> Iterator[tuple[Call, bool]]:
    """Yield each `browse` of a shop, and whether it showed a level that a stock did not have during the call."""
    levels = stock_levels(recording)
    if not levels:
        return
    for call in answered(recording, "browse"):
        is_current = all(
            had_level(levels.get((stock, call.result["item"]), []), left, call.invoked.time, call.ended_ns)
            for stock, left in call.result["left"].items()
        )
        yield call, not is_current


def _unseen_writes(recording: Recording) -> list[Interval]:
    """Return for each acknowledged write how long reads missed it. Final reads alone cannot tell."""
    visibility = visibility_of(recording)
    if all(read.call.invoked.final for read in visibility.reads):
        return []

    last_miss_ns = {}
    last_final_reads = {}
    for read in visibility.reads:
        for write in read.missed + read.unmerged:
            last_miss_ns[write] = read.call.invoked.time
        if read.call.invoked.final:
            last_final_reads[read.call.invoked.node, read.key] = read
    never_seen = {write for read in last_final_reads.values() for write in read.missed}

    lags = []
    for write in visibility.writes:
        if write.call.outcome == "ok":
            acknowledged_ns = write.call.ended_ns
            until_ns = last_miss_ns.get(write, acknowledged_ns)
            lags.append(Interval(acknowledged_ns, until_ns, is_open=write in never_seen))
    return lags


def _hidden_writes(recording: Recording) -> list[Interval]:
    """Return for how long stale reads may have lacked a write without showing it."""
    return [
        Interval(read.oldest_hidden.call.ended_ns, read.call.invoked.time)
        for read in visibility_of(recording).reads
        if read.oldest_hidden
    ]


def _parts_in(phase: str, lags: list[Interval], observed: Observed) -> list[Interval]:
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


def _partial_transfers(observed: Observed) -> list[Interval]:
    """Return for each transfer the time from its first commit to its last."""
    return [transfer.partial for transfer in transfers_of(observed)]


def _open_orders(observed: Observed) -> list[Interval]:
    """Return for each order of a shop the time from its request until it was settled."""
    settled = {event.order: event.time for event in events_of(observed.recording, Settled)}
    orders = answered(observed.recording, "order") if was_emitted(observed.recording, "stocked", "settled") else []
    return [observed.interval(call.invoked.time, settled.get(call.result["number"])) for call in orders]


def _discrepancies(observed: Observed) -> list[Interval]:
    """Return for each piece of damaged data the time until it was repaired."""
    repaired_ns = {event.subject: event.time for event in events_of(observed.recording, Repaired)}
    damage = events_of(observed.recording, Damaged)
    return [observed.interval(event.time, repaired_ns.get(event.subject)) for event in damage]
