"""How long a write took to become visible everywhere: its *lag*.

    write acknowledged     read misses it     read misses it     read shows it
    |---------------- lag --------------------|

For the values of a store, `history/visibility/` says which reads missed which writes. If even the final reads miss a
write, its lag is an open interval. The lags of transfers, orders and repairs come from the events of the nodes.
"""

from typing import ClassVar

from chaosctl.analysis.history.calls import successful_calls
from chaosctl.analysis.history.event_types.transactions import Damaged, Repaired, Settled
from chaosctl.analysis.history.events import events_of, was_emitted
from chaosctl.analysis.history.files.measurements import MeasuredValue
from chaosctl.analysis.history.recording import Recording
from chaosctl.analysis.history.spans import Span
from chaosctl.analysis.history.visibility import visibility_of
from chaosctl.analysis.history.visibility.accesses import Write
from chaosctl.analysis.metrics.consistency import WORKLOADS_WITH_CONCURRENT_READS
from chaosctl.analysis.metrics.metric import (
    PHASES,
    Dimension,
    Direction,
    Interval,
    Observed,
    clip_to_phase,
    longest_duration,
)
from chaosctl.analysis.metrics.needs import AnyOf
from chaosctl.analysis.metrics.transfers import transfers_of


class ConvergenceTime:
    """Longest time until a write was visible everywhere.

    If a write is acknowledged at 2 s and the last read that misses it begins at 2.4 s, it took 0.4 s. Only reads reveal
    this time, so more frequent reads make it more precise.

    - A transfer is timed from its first commit to its last.
    - An order is timed until it is settled, and damaged data until it is repaired.
    - A phase counts only its own part of the time. If a fault ends at 2.3 s in this example, `after` gets 0.1 s.
    - The value is a lower bound if a write never became visible.

    The value is also a lower bound if a read may hide a longer delay. A counter that is 1 too low may lack the newest
    increment or a much older one. Registers can hide old writes too, but a set shows exactly what is missing.
    """

    unit: ClassVar[str] = "s"
    better: ClassVar[Direction] = "lower"
    dimensions: ClassVar[tuple[Dimension, ...]] = ("phase",)
    needs = (AnyOf(workloads=WORKLOADS_WITH_CONCURRENT_READS, events=("prepared",)),)

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return the longest time per phase; nothing if no write could be observed."""
        lags = [
            *_write_lags(observed.recording),
            *_transfer_lags(observed),
            *_order_lags(observed),
            *_repair_lags(observed),
        ]
        if not lags:
            return []

        hidden_lags = _hidden_lags(observed.recording)
        unconfirmed = _unconfirmed_lags(observed)
        values = []
        for phase in PHASES:
            parts = clip_to_phase(phase, lags, observed)
            if not parts:
                continue
            value = longest_duration(observed, parts, phase=phase)
            longest_s = value.value or 0
            if any(part.seconds > longest_s for part in clip_to_phase(phase, hidden_lags, observed)):
                value.mark_as_lower_bound()  # A read may have hidden a longer lag.
            if observed.phases.cut_off_by_repair(unconfirmed, phase):
                value.mark_as_lower_bound()
            values.append(value)
        return values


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
            last_final_reads[read.call.node, read.key] = read
    # Clients may repeat a final read. Only the last one of each node and key says that a write never arrived.
    never_seen = {write for read in last_final_reads.values() for write in read.missed}

    lags = []
    for write in visibility.writes:
        if write.call.outcome == "ok":
            acknowledged_ns = write.call.ended_ns
            until_ns = last_miss_ns.get(write, acknowledged_ns)
            lags.append(Interval(acknowledged_ns, until_ns, is_open=write in never_seen))
    return lags


def _unconfirmed_lags(observed: Observed) -> list[Span]:
    """Return for each missed write the time until every node that had missed it was read again.

    A lag ends with a miss, which may come just before chaosctl's repair. Only the next read shows that it was over.
    """
    next_read_ns: dict[tuple[str, str], int] = {}  # By node and key.
    confirmed_ns: dict[Write, int] = {}
    for read in reversed(visibility_of(observed.recording).reads):
        replica = read.call.node, read.key
        until_ns = next_read_ns.get(replica, observed.phases.end_ns)
        for write in read.missed + read.unmerged:
            confirmed_ns[write] = max(until_ns, confirmed_ns.get(write, 0))
        next_read_ns[replica] = read.call.ended_ns
    return [(write.call.ended_ns, until_ns) for write, until_ns in confirmed_ns.items()]


def _hidden_lags(recording: Recording) -> list[Interval]:
    """Return for how long stale reads may have lacked a write without showing it.

    A counter that is 1 too low may lack the newest increment, or a much older one. These intervals assume the oldest.
    """
    return [
        Interval(read.oldest_hidden.call.ended_ns, read.call.invoked.time)
        for read in visibility_of(recording).reads
        if read.oldest_hidden
    ]


def _transfer_lags(observed: Observed) -> list[Interval]:
    """Return for each transfer the time from its first commit to its last."""
    return [transfer.partly_committed for transfer in transfers_of(observed)]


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
