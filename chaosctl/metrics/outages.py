"""How long clients went without answers, and how long failures continued after a fault.

An outage of a group of operations starts when the first one is due that fails or hangs. It ends with the group's next
answer. Each kind of operation and each side of each partition is a group of its own. Otherwise reads that work would
hide writes that do not, and one side would hide the other.

A recovery starts when a fault ends. It lasts until the last operation is due that fails before the next fault.

An operation is *due* when the workload's schedule says to send it. It is *affected* if it got no answer in time, or a
slow one. A *slice* selects operations by phase, side, kind and node. `demand.py` has the exact rules.
"""

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from operator import attrgetter
from typing import ClassVar, NamedTuple

from chaosctl.experiment.metric_needs import Feature, MetricNeed
from chaosctl.history.calls import Call
from chaosctl.history.measurements import MeasuredValue
from chaosctl.history.phases import ALL, BEFORE, Phases, Side
from chaosctl.history.spans import Span, clip_span, overlapping_spans
from chaosctl.metrics.demand import Demand, Slice, demand_of
from chaosctl.metrics.metric import Dimension, Direction, Observed
from chaosctl.units import NS_PER_S


class LongestUnavailability:
    """Longest time in which clients wanted an answer and got none, for the worst operation and side.

    A node that is down while others answer lowers `availability`, but is no outage of the system. Set `side` to a
    node's name for that node alone. An outage that continues in the grace period counts in full.
    """

    unit: ClassVar[str] = "s"
    better: ClassVar[Direction] = "lower"
    dimensions: ClassVar[tuple[Dimension, ...]] = ("phase", "side", "f", "node")

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return the longest outage of each slice. `extra` says when the overall one ended."""
        demand = demand_of(observed.recording)
        outages = _outages_by_slice(demand)
        values = []
        for selection, samples in demand.by_slice.items():
            spans = outages[selection._replace(phase=ALL)]
            if selection.phase != ALL:
                phase_spans = demand.phases.spans(selection.phase)
                spans = [part for outage in spans for part in clip_span(outage, phase_spans)]
            start_ns, end_ns = max(spans, key=lambda span: span[1] - span[0], default=(0, 0))

            value = selection.measured_value((end_ns - start_ns) / NS_PER_S, samples=len(samples))
            is_overall = selection == Slice()
            if is_overall and spans:
                value.extra["end_ns"] = end_ns
            values.append(value)
        return values


class RecoveryTime:
    """Time from the end of a fault until operations stop failing or hanging, for the worst fault.

    Faults that overlap count as one. If failures continue until the next fault or the end of the run, the time is a
    lower bound. An operation that a node never served before the faults, such as a write to a replica, does not count.
    """

    unit: ClassVar[str] = "s"
    better: ClassVar[Direction] = "lower"
    dimensions: ClassVar[tuple[Dimension, ...]] = ()
    needs: ClassVar[tuple[MetricNeed, ...]] = (Feature.FAULT,)

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return the longest time; no value without faults."""
        demand = demand_of(observed.recording)
        faults = demand.phases.fault_spans
        all_groups = _group_by_operation_and_node(demand.calls)
        groups = [calls for (f, node), calls in all_groups.items() if _served_before_faults(demand, f, node)]
        if not faults or not groups:
            return []

        starts_ns = [start_ns for start_ns, _ in faults]
        ends_ns = [end_ns for _, end_ns in faults]
        recoveries = []
        for end_ns, next_start_ns in zip(ends_ns, [*starts_ns[1:], None], strict=True):
            recoveries += [_measure_recovery(demand, calls, end_ns, next_start_ns) for calls in groups]

        longest_ns = max(recovery.length_ns for recovery in recoveries)
        value = MeasuredValue(longest_ns / NS_PER_S, samples=len(faults))
        is_unobserved = demand.calls[-1].due_ns < ends_ns[-1]  # No operation tested the system after the last fault.
        if is_unobserved or not all(recovery.is_over for recovery in recoveries):
            value.mark_as_lower_bound()
        return [value]


# Outages.


def _outages_by_slice(demand: Demand) -> defaultdict[Slice, list[Span]]:
    """Return the outages of the whole run by operation, side and node.

    A slice for all kinds of operation has the outages of each kind. The whole system also has the outages of each side,
    but not those of single nodes, because other nodes may have answered meanwhile.
    """
    outages: defaultdict[Slice, list[Span]] = defaultdict(list)
    groups = _group_by_operation_and_node(demand.calls)
    for (f, node), calls in groups.items():
        outages[Slice(f=f, node=node)] = _find_outages(demand, calls)
        outages[Slice(node=node)] += outages[Slice(f=f, node=node)]

    operations = dict.fromkeys(f for f, _node in groups)  # An ordered set.
    for f in operations:
        calls = [call for call in demand.calls if call.invoked.f == f]
        outages[Slice(f=f)] = _find_outages(demand, calls)
        for side, side_outages in _outages_by_side(demand, calls):
            for selection in (Slice(f=f, side=side.name), Slice(side=side.name), Slice(f=f)):
                outages[selection] += side_outages
        outages[Slice()] += outages[Slice(f=f)]
    return outages


def _outages_by_side(demand: Demand, calls: Sequence[Call]) -> Iterator[tuple[Side, list[Span]]]:
    """Yield each side of each partition, with the outages of the operations that were sent to its nodes."""
    outages_by_nodes = {}  # A repeated partition often has the same sides.
    for side in demand.phases.sides:
        if side.nodes not in outages_by_nodes:
            side_calls = [call for call in calls if call.invoked.node in side.nodes]
            outages_by_nodes[side.nodes] = sorted(_find_outages(demand, side_calls))
        yield side, _outages_caused_by(side, outages_by_nodes[side.nodes], demand.phases)


def _find_outages(demand: Demand, calls: Sequence[Call]) -> list[Span]:
    """Return the outages of one group, whose operations are in the order in which they were due.

    The answers cut the run into gaps. Each gap has at most one outage: from its first affected operation to its end.

        answers      |   |                  |   |
        affected            x    x    x
        outage              [---------------]
    """
    answers_ns = sorted(call.ended_ns for call in calls if call.is_answered)
    # Gap number i ends with answer number i. The last gap ends when the last operation or the run does.
    last_call_end_ns = max((call.ended_ns for call in calls), default=0)
    gap_ends_ns = [*answers_ns, min(last_call_end_ns, demand.phases.end_ns)]

    outage_starts_by_gap_end: dict[int, int] = {}
    for call in filter(demand.is_affected, calls):
        waiting_since_ns = max(demand.attributed_time_ns(call), demand.startup_end_ns)
        first_gap = bisect_right(answers_ns, waiting_since_ns)
        had_to_wait = waiting_since_ns < call.ended_ns or not call.is_answered
        if had_to_wait and gap_ends_ns[first_gap] not in outage_starts_by_gap_end:
            outage_starts_by_gap_end[gap_ends_ns[first_gap]] = waiting_since_ns

        if not demand.has_rate:
            # A client sends its next operation only after an answer. If all clients hang, no new operation becomes due
            # to mark the later gaps. So each later gap in which this operation still waits is an outage from its start.
            last_gap = bisect_left(answers_ns, call.ended_ns)
            for gap in range(first_gap + 1, last_gap + 1):
                outage_starts_by_gap_end[gap_ends_ns[gap]] = answers_ns[gap - 1]
    return [(start_ns, end_ns) for end_ns, start_ns in outage_starts_by_gap_end.items() if start_ns < end_ns]


def _outages_caused_by(side: Side, outages: list[Span], phases: Phases) -> list[Span]:
    """Select from the sorted outages of a side's nodes those that belong to its partition.

    An outage that began during the partition counts even after the partition heals, until the next partition starts.
    Of an earlier outage, only the part during the partition counts. The result may overlap: only its longest is used.
    """
    next_side = bisect_left(phases.sides, side.end_ns, key=attrgetter("start_ns"))
    next_partition_ns = phases.sides[next_side].start_ns if next_side < len(phases.sides) else phases.end_ns

    partition = (side.start_ns, side.end_ns)
    begun_in_partition = [
        (start_ns, min(end_ns, next_partition_ns))
        for start_ns, end_ns in overlapping_spans(outages, partition)
        if start_ns >= side.start_ns
    ]
    return begun_in_partition + clip_span(partition, outages)


# Recoveries.


class _Recovery(NamedTuple):
    """How long operations were affected after a fault. Unless it `is_over`, the length is a lower bound."""

    length_ns: int
    is_over: bool


def _measure_recovery(demand: Demand, calls: list[Call], fault_end_ns: int, next_fault_ns: int | None) -> _Recovery:
    """Return for how long one kind of operation at one node was affected after a fault, and whether that ended."""
    # `until_ns` is exclusive. After the last fault, the + 1 includes an operation that is due just as the run ends.
    until_ns = demand.phases.end_ns + 1 if next_fault_ns is None else next_fault_ns
    start = bisect_left(calls, fault_end_ns, key=lambda call: call.due_ns)
    stop = bisect_left(calls, until_ns, key=lambda call: call.due_ns)
    # An operation that the next fault caught under way counts for that fault, and not for this recovery.
    later_calls = [call for call in calls[start:stop] if demand.attributed_time_ns(call) < until_ns]

    failures = [call for call in later_calls if not call.is_in_time]
    recovered_ns = failures[-1].due_ns if failures else fault_end_ns
    # A node that is still starting may let operations wait instead of failing them. So if the first success was slow,
    # the node has recovered only when that answer arrives.
    first_success = next((call for call in later_calls if call.is_in_time and call.due_ns >= recovered_ns), None)
    if first_success is not None and demand.is_affected(first_success):
        recovered_ns = min(first_success.ended_ns, until_ns)
    return _Recovery(recovered_ns - fault_end_ns, is_over=first_success is not None or not failures)


def _served_before_faults(demand: Demand, f: str, node: str) -> bool:
    """Return False if the node failed every such operation before the first fault."""
    samples = demand.by_slice.get(Slice(BEFORE, f=f, node=node))
    return not samples or any(sample.call.is_in_time for sample in samples)


def _group_by_operation_and_node(calls: Iterable[Call]) -> dict[tuple[str, str], list[Call]]:
    groups: dict[tuple[str, str], list[Call]] = {}
    for call in calls:
        groups.setdefault((call.invoked.f, call.invoked.node), []).append(call)
    return groups
