"""How long a write took to become visible everywhere: its *lag*.

    write acknowledged     read misses it     read misses it     read shows it
    |---------------- at least ---------------|
    |---------------- at most --------------------------------------------------|

For the values of a store, `facts/visibility/` says which reads missed which writes. The lags of transfers, orders and
repairs come from the events of the nodes, and are exact.
"""

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Hashable
from operator import attrgetter, itemgetter
from typing import NamedTuple

from chaosctl.analysis.facts.data.registers import stored_name
from chaosctl.analysis.facts.visibility import visibility_of
from chaosctl.analysis.facts.visibility.accesses import Read, Write, missed_by_final_reads
from chaosctl.analysis.metrics.consistency import WITH_CONCURRENT_READS
from chaosctl.analysis.metrics.metric import (
    COMMAND_TIME,
    PHASES,
    Interval,
    Metric,
    Observed,
    longest_duration,
    longest_part_s,
)
from chaosctl.analysis.metrics.needs import READS, WRITES, AnyOf
from chaosctl.analysis.metrics.transfers import partial_commit_intervals
from chaosctl.recording.calls import successful_calls
from chaosctl.recording.event_types import MalformedEventError
from chaosctl.recording.event_types.storage import Stored
from chaosctl.recording.event_types.transactions import Damaged, Repaired, Settled
from chaosctl.recording.events import events_of, was_emitted
from chaosctl.recording.files.measurements import MeasuredValue
from chaosctl.recording.recording import Recording
from chaosctl.recording.spans import Span
from chaosctl.support.grouping import grouped
from chaosctl.support.units import END_OF_TIME


class ConvergenceTime(Metric):
    """Longest time until a write was visible everywhere.

    If a write is acknowledged at 2 s and the last read that misses it begins at 2.4 s, the value is 0.4 s. The write
    may have arrived somewhat later, so the value has two bounds, and a threshold between them is `unknown`. More reads
    of fewer keys narrow the bounds.

    The bounds are in `extra.bounds`. The upper one lasts until every node was read again, or until all replicas
    reported the same version (event `stored`).

    - A store that is checked for linearizability gets exactly 0, if no read missed a write and it reports no versions.
    - Without versions, the bounds follow a write from the grace period only until the load ends, or its last miss.
    - Without versions, a write to a canary key has arrived when the next write to another key has, unless it is missed.
    - A transfer is timed from its first commit to its last. Duplicates do not count.
    - A commit that a disk has lost is timed from the crash until the node commits it again.
    - An order is timed until it is settled, and damaged data until it is repaired.
    - A phase counts only its own part of the time. If a fault ends at 2.3 s in this example, `after` gets 0.1 s.
    - The value is a lower bound if a write never became visible, or a lost commit was never repeated.

    The value is also a lower bound if a read may hide a longer delay. A counter that is 1 too low may lack the newest
    increment or a much older one. Registers can hide old writes too, but a set shows exactly what is missing.
    """

    unit = "s"
    better = "lower"
    dimensions = ("phase",)
    needs = (AnyOf(data_types=WITH_CONCURRENT_READS, events=("prepared",)), READS, WRITES)

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return the longest time per phase; nothing if no write could be observed."""
        writes = _write_lags(observed)
        lags = [write.at_least for write in writes]
        lags += [*partial_commit_intervals(observed), *_order_lags(observed), *_repair_lags(observed)]
        if not lags:
            return []

        hidden = _hidden_lags(observed.recording)
        possible = [write.at_most for write in writes]
        # With rare reads, any write waits long for its confirmation, which would make a held one look ordinary.
        missed = [write.at_most for write in writes if write.at_least.seconds]
        values = []
        for phase in filter(observed.phases.spans, PHASES):
            value = longest_duration(observed, lags, phase)
            at_least_s = value.value or 0
            at_most_s = longest_part_s(observed, possible, phase, is_upper_bound=True)
            is_cut_off = observed.may_be_longer(possible, phase) or observed.may_be_longer(missed, phase)
            hidden_s = longest_part_s(observed, hidden, phase, is_upper_bound=True)
            if is_cut_off or hidden_s > longest_part_s(observed, lags, phase, is_upper_bound=True):
                value.mark_as_lower_bound()
            elif at_most_s > at_least_s:
                value.extra["bounds"] = [at_least_s, at_most_s]
                if command_s := at_most_s - longest_part_s(observed, possible, phase):
                    value.extra[COMMAND_TIME] = command_s
            values.append(value)
        return values


class _WriteLag(NamedTuple):
    at_least: Interval
    at_most: Interval
    """It is open and has no end if a node that missed the write was never seen to have it."""


def _write_lags(observed: Observed) -> list[_WriteLag]:
    """Return the lag of each acknowledged write; none if the run has only final reads, which show no times."""
    visibility = visibility_of(observed.recording)
    if all(read.call.invoked.final for read in visibility.reads):
        return []

    reads_by_key: defaultdict[Hashable, dict[str, list[Read]]] = defaultdict(dict)
    last_misses: dict[Write, dict[str, Read]] = {}
    for read in visibility.reads:
        node = read.call.node
        reads_by_key[read.key].setdefault(node, []).append(read)
        # An `unmerged` write had not reached the node either, although the read returned a newer value.
        for write in read.missed + read.unmerged:
            last_misses.setdefault(write, {})[node] = read
    agreements = _agreements(observed.recording)
    never_arrived = missed_by_final_reads(visibility.reads)
    may_lag = bool(last_misses or agreements) or observed.recording.info.contract.allows_stale_reads

    canary_keys = set(observed.recording.info.load.canary_keys)
    next_arrival_ns = END_OF_TIME  # That of the next write to another key.

    lags = []
    for write in reversed(visibility.writes):
        if write.call.outcome != "ok":
            continue
        acknowledged_ns = write.call.ended_ns
        misses = last_misses.get(write, {})
        missed_ns = max((read.call.invoked.time for read in misses.values()), default=acknowledged_ns)
        if write in never_arrived:
            arrived_ns = END_OF_TIME
        elif may_lag:
            read_ns = _read_everywhere_ns(write, misses, reads_by_key[write.key])
            arrived_ns = min(read_ns, _next_agreement_ns(agreements.get(stored_name(write.key), []), missed_ns))
            if stored_name(write.key) not in canary_keys:
                next_arrival_ns = arrived_ns
            elif not agreements:  # Clients hardly read a canary key, so the next write stands for it.
                arrived_ns = min(arrived_ns, max(missed_ns, next_arrival_ns))
            # Only the final reads follow the last writes, and that says nothing about the system's speed.
            if acknowledged_ns > observed.phases.duration_ns and not agreements:
                arrived_ns = min(arrived_ns, max(missed_ns, observed.phases.end_ns))
        else:
            arrived_ns = acknowledged_ns
        at_most = Interval(acknowledged_ns, arrived_ns, is_open=arrived_ns == END_OF_TIME)
        lags.append(_WriteLag(Interval(acknowledged_ns, missed_ns), at_most))
    return lags


def _read_everywhere_ns(write: Write, last_misses: dict[str, Read], reads_by_node: dict[str, list[Read]]) -> int:
    """Return by when each node that was still read had shown a write for good; END_OF_TIME if one never did."""
    shown_ns = write.call.ended_ns
    for node, reads in reads_by_node.items():
        since_index = last_misses[node].invocation_index if node in last_misses else write.ack_index
        position = bisect_right(reads, since_index, key=attrgetter("invocation_index"))
        if position < len(reads):
            shown_ns = max(shown_ns, reads[position].call.ended_ns)
        elif node in last_misses:
            return END_OF_TIME
    return shown_ns


def _agreements(recording: Recording) -> dict[str, list[Span]]:
    """Return for each key when all its replicas had the same version, in order; nothing if they report none."""
    try:
        events = events_of(recording, Stored)
    except MalformedEventError:  # A program may use this name for an event of its own.
        return {}
    events_by_key = grouped(events, lambda event: stored_name(event.key))

    agreements: dict[str, list[Span]] = {key: [] for key in events_by_key}
    for key, key_events in events_by_key.items():
        versions = dict.fromkeys(event.node for event in key_events)
        ends_ns = [event.time for event in key_events[1:]] + [END_OF_TIME]
        for event, end_ns in zip(key_events, ends_ns, strict=True):
            versions[event.node] = event.version
            if all(version == event.version for version in versions.values()):
                agreements[key].append((event.time, end_ns))
    return agreements


def _next_agreement_ns(agreements: list[Span], since_ns: int) -> int:
    """Return the first moment from `since_ns` on at which the replicas agreed, or END_OF_TIME."""
    position = bisect_right(agreements, since_ns, key=itemgetter(1))
    if position == len(agreements):
        return END_OF_TIME
    start_ns, _ = agreements[position]
    return max(since_ns, start_ns)


def _hidden_lags(recording: Recording) -> list[Interval]:
    """Return for how long stale reads may have lacked a write without showing it.

    A counter that is 1 too low may lack the newest increment, or a much older one. These intervals assume the oldest.
    """
    return [
        Interval(read.oldest_hidden.call.ended_ns, read.call.invoked.time)
        for read in visibility_of(recording).reads
        if read.oldest_hidden
    ]


def _order_lags(observed: Observed) -> list[Interval]:
    """Return for each order of a shop the time from its request until it was settled."""
    if not was_emitted(observed.recording, "stocked", "settled"):
        return []
    settled_ns = {event.order: event.time for event in events_of(observed.recording, Settled)}
    orders = successful_calls(observed.recording, "order")
    return [observed.interval(call.invoked.time, settled_ns.get(call.result["number"])) for call in orders]


def _repair_lags(observed: Observed) -> list[Interval]:
    """Return for each piece of damaged data the time until it was repaired."""
    repairs = grouped(events_of(observed.recording, Repaired), lambda repair: repair.subject)
    lags = []
    for damage in events_of(observed.recording, Damaged):
        # A repair may need several attempts, and an earlier one was for something else, such as a lost message.
        attempts_ns = [repair.time for repair in repairs[damage.subject] if repair.time >= damage.time]
        lags.append(observed.interval(damage.time, max(attempts_ns, default=None)))
    return lags
