"""How long clients went without answers, and how long failures continued after a fault.

An operation is *unserved* if it lowers the availability of its phase: it got no answer in time, or only after its fault
had ended. An *outage* is a series of unserved operations that no answer interrupts. It starts when the first is due,
and ends when the last has ended or an answer arrives. Each kind of operation and each side of each partition has its
own outages. Otherwise reads that work would hide writes that do not, and one side would hide the other.

A recovery starts when a fault ends. It lasts until the last operation is due that fails before the next fault.

An operation is *due* when the workload's schedule says to send it. It is *affected* if it got no answer in time, or a
slow one. A *slice* selects operations by phase, side, kind and node. `demand.py` has the exact rules.
"""

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterable, Sequence
from operator import attrgetter
from typing import ClassVar, NamedTuple

from chaosctl.analysis.history.calls import Call
from chaosctl.analysis.history.files.measurements import MeasuredValue
from chaosctl.analysis.history.phases import ALL, BEFORE, Side
from chaosctl.analysis.history.recording import Recording
from chaosctl.analysis.history.spans import Span, clip_span
from chaosctl.analysis.metrics.demand import Demand, Slice, demand_of
from chaosctl.analysis.metrics.metric import FAULT, Dimension, Direction, Observed
from chaosctl.support.units import NS_PER_S


class LongestUnavailability:
    """Length of the longest unbroken series of unserved operations, for the worst operation and side.

    An operation is unserved if it got no answer in time, or only after its fault. Idle time after the series does not
    count. A node that is down while others answer lowers `availability`, but is no outage of the system. Set `side` to
    a node's name for that node alone. An outage that continues in the grace period counts in full. If one
    has not ended when the run does, the time is a lower bound (`at_least`).
    """

    unit: ClassVar[str] = "s"
    better: ClassVar[Direction] = "lower"
    dimensions: ClassVar[tuple[Dimension, ...]] = ("phase", "side", "f", "node")

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return the longest outage of each slice. `extra` has its `f`, `side` and `start_ns`."""
        demand = demand_of(observed.recording)
        outages_by_slice = _outages_by_slice(observed.recording)
        values = []
        for selection, samples in demand.by_slice.items():
            outages = outages_by_slice[selection._replace(phase=ALL)]
            if selection.phase != ALL:
                spans = demand.phases.spans(selection.phase)
                outages = [part for outage in outages for part in outage.within(spans)]
            longest = max(outages, key=attrgetter("seconds"), default=None)

            value = selection.measured_value(longest.seconds if longest else 0.0, samples=len(samples))
            if longest:
                side = longest.side.name if longest.side else ""
                value.extra = {"f": longest.f, "side": side, "start_ns": longest.start_ns}
            if any(outage.is_open for outage in outages):  # Even a short one may have gone on to become the longest.
                value.mark_as_lower_bound()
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
    needs = (FAULT,)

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


class Outage(NamedTuple):
    """A series of unserved operations that no answer interrupts."""

    start_ns: int
    end_ns: int
    next_answer_ns: int | None
    """When such an operation was answered in time again, if ever. That is later than `end_ns` if clients were idle."""
    f: str
    """The kind of operation; empty for all kinds together."""
    only_call: Call | None
    """Its operation, if it has only one."""
    is_open: bool
    """Whether it may have lasted beyond `end_ns`, because no answer followed until the run ended."""
    side: Side | None = None
    """The side of a partition that the operations were sent to; None for all nodes together."""

    @property
    def seconds(self) -> float:
        """The length."""
        return (self.end_ns - self.start_ns) / NS_PER_S

    def within(self, spans: Sequence[Span]) -> list["Outage"]:
        """Return the parts that lie within sorted, disjoint spans."""
        parts = clip_span((self.start_ns, self.end_ns), spans)
        return [
            self._replace(start_ns=start_ns, end_ns=end_ns, is_open=self.is_open and end_ns == self.end_ns)
            for start_ns, end_ns in parts
        ]


def outages_of(recording: Recording, f: str = "") -> list[Outage]:
    """Return the outages of one kind of operation, or of all together: of the whole system, then of each side.

    An outage that began during a partition counts for its side even after the partition heals, until the next one
    starts. Of an earlier outage, only the part during the partition counts.
    """
    demand = demand_of(recording)
    sides = demand.phases.sides
    calls = [call for call in demand.calls if f in ("", call.invoked.f)]
    outages = _find_outages(recording, calls, f)

    outages_by_nodes = {}  # A repeated partition often has the same sides.
    for side in sides:
        if side.nodes not in outages_by_nodes:
            side_calls = [call for call in calls if call.invoked.node in side.nodes]
            outages_by_nodes[side.nodes] = _find_outages(recording, side_calls, f)
        of_nodes = outages_by_nodes[side.nodes]
        first = bisect_right(of_nodes, side.start_ns, key=attrgetter("end_ns"))
        stop = bisect_left(of_nodes, side.end_ns, key=attrgetter("start_ns"))

        next_side = bisect_left(sides, side.end_ns, key=attrgetter("start_ns"))
        next_partition_ns = sides[next_side].start_ns if next_side < len(sides) else demand.phases.end_ns
        for outage in of_nodes[first:stop]:
            until_ns = next_partition_ns if outage.start_ns >= side.start_ns else side.end_ns
            outages += outage._replace(side=side).within([(side.start_ns, until_ns)])
    return outages


def _outages_by_slice(recording: Recording) -> defaultdict[Slice, list[Outage]]:
    """Return the outages of the whole run by operation, side and node.

    A slice for all kinds of operation has the outages of each kind. The whole system also has the outages of each side,
    but not those of single nodes, because other nodes may have answered meanwhile.
    """
    outages: defaultdict[Slice, list[Outage]] = defaultdict(list)
    groups = _group_by_operation_and_node(demand_of(recording).calls)
    for (f, node), calls in groups.items():
        outages[Slice(f=f, node=node)] = _find_outages(recording, calls, f)
        outages[Slice(node=node)] += outages[Slice(f=f, node=node)]

    for f in dict.fromkeys(f for f, _node in groups):  # An ordered set.
        for outage in outages_of(recording, f):
            for side in ("", outage.side.name) if outage.side else ("",):
                outages[Slice(side=side)].append(outage)
                outages[Slice(side=side, f=f)].append(outage)
    return outages


def _find_outages(recording: Recording, calls: Sequence[Call], f: str) -> list[Outage]:
    """Return the outages among these operations, in order.

    The answers cut the run into gaps. Each gap has at most one outage, which spans its unserved operations.

        answers      |   |                        |   |
        unserved            x--  x--  x--
        outage              [-----------]
    """
    demand = demand_of(recording)
    answers_ns = sorted(call.ended_ns for call in calls if call.is_in_time)
    gap_ends_ns = [*answers_ns, demand.phases.end_ns]  # Gap number i ends with answer number i.

    spans_by_gap: dict[int, Span] = {}
    only_calls: dict[int, Call | None] = {}
    for call in filter(demand.is_unserved, calls):
        since_ns = max(demand.attributed_time_ns(call), demand.startup_end_ns)
        until_ns = min(call.ended_ns, call.deadline_ns)
        first_gap = bisect_right(answers_ns, since_ns)
        # Without a rate, a client sends its next operation only after an answer. If all clients hang, no new operation
        # becomes due to mark the later gaps. So this one counts in each gap in which it still waits.
        last_gap = first_gap if demand.has_rate else max(first_gap, bisect_left(answers_ns, until_ns))
        for gap in range(first_gap, last_gap + 1):
            start_ns = since_ns if gap == first_gap else answers_ns[gap - 1]
            end_ns = min(until_ns, gap_ends_ns[gap])
            only_calls[gap] = None if gap in only_calls else call
            known_start_ns, known_end_ns = spans_by_gap.get(gap, (start_ns, end_ns))
            spans_by_gap[gap] = (min(start_ns, known_start_ns), max(end_ns, known_end_ns))

    return [
        Outage(
            start_ns,
            end_ns,
            answers_ns[gap] if gap < len(answers_ns) else None,
            f,
            only_calls[gap],
            is_open=gap == len(answers_ns),
        )
        for gap, (start_ns, end_ns) in sorted(spans_by_gap.items())
        if start_ns < end_ns
    ]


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
