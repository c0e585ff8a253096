"""How long clients went without answers, and how long failures continued after a fault.

An outage of a group of operations starts when the first one is due that fails or hangs. It ends with the group's next
answer. Each kind of operation and each side of each partition is a group of its own. Otherwise reads that work would
hide writes that do not, and one side would hide the other.

`demand.py` defines when an operation is *due* or *affected*, and what a *slice* is.
"""

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import ClassVar, NamedTuple

from chaosctl.history.calls import Call
from chaosctl.history.measurements import MeasuredValue
from chaosctl.history.phases import ALL, BEFORE, Phases, Side, Span
from chaosctl.metrics.demand import Demand, Slice, demand_of
from chaosctl.metrics.metric import Observed


class LongestUnavailability:
    """Longest time in which clients wanted an answer and got none, for the worst operation and side.

    A node that is down while others answer lowers `availability`, but is no outage of the system. Set `side` to a
    node's name for that node alone. An outage that continues in the grace period counts in full.
    """

    unit: ClassVar[str] = "s"
    better: ClassVar[str] = "lower"
    dimensions: ClassVar[tuple[str, ...]] = ("phase", "side", "f", "node")

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return the longest outage of each slice. `extra` says when the overall one ended."""
        demand = demand_of(observed.recording)
        outages = _outages_by_slice(demand)
        values = []
        for part, samples in demand.by_slice.items():
            spans = outages[part._replace(phase=ALL)]
            if part.phase != ALL:
                spans = _clipped(spans, demand.phases.spans(part.phase))
            start_ns, end_ns = max(spans, key=lambda span: span[1] - span[0], default=(0, 0))
            extra = {"end_ns": end_ns} if part == Slice() and spans else {}
            values.append(MeasuredValue((end_ns - start_ns) / 1e9, len(samples), *part, extra))
        return values


class RecoveryTime:
    """Time from the end of a fault until operations stop failing or hanging, for the worst fault.

    Faults that overlap count as one. If failures continue until the next fault or the end of the run, the time is a
    lower bound. An operation that a node never served before the faults, such as a write to a replica, does not count.
    """

    unit: ClassVar[str] = "s"
    better: ClassVar[str] = "lower"
    dimensions: ClassVar[tuple[str, ...]] = ()
    needs: ClassVar[tuple[str, ...]] = ("fault",)

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return the longest time; no value without faults."""
        demand = demand_of(observed.recording)
        faults = demand.phases.fault_spans
        all_groups = _by_operation_and_node(demand.calls)
        groups = [calls for (f, node), calls in all_groups.items() if _serves(demand, f, node)]
        if not faults or not groups:
            return []

        starts_ns = [start_ns for start_ns, _ in faults]
        ends_ns = [end_ns for _, end_ns in faults]
        recoveries = []
        for end_ns, next_start_ns in zip(ends_ns, [*starts_ns[1:], None], strict=True):
            recoveries += [_recovery(demand, calls, end_ns, next_start_ns) for calls in groups]

        longest_ns = max(recovery.length_ns for recovery in recoveries)
        value = MeasuredValue(longest_ns / 1e9, samples=len(faults))
        is_unobserved = demand.calls[-1].due_ns < ends_ns[-1]
        if is_unobserved or not all(recovery.is_over for recovery in recoveries):
            value.extra["at_least"] = True
        return [value]


def _outages_by_slice(demand: Demand) -> defaultdict[Slice, list[Span]]:
    """Return the outages of the whole run by operation, side and node. A wider slice has those of its groups."""
    outages: defaultdict[Slice, list[Span]] = defaultdict(list)
    by_node = _by_operation_and_node(demand.calls)
    for (f, node), calls in by_node.items():
        outages[Slice(f=f, node=node)] = _outages(demand, calls)
        outages[Slice(node=node)] += outages[Slice(f=f, node=node)]

    for f in dict.fromkeys(f for f, _ in by_node):
        calls = [call for call in demand.calls if call.invoked.f == f]
        outages[Slice(f=f)] = _outages(demand, calls)
        for side, side_outages in _outages_by_side(demand, calls):
            for part in (Slice(f=f, side=side.name), Slice(side=side.name), Slice(f=f)):
                outages[part] += side_outages
        outages[Slice()] += outages[Slice(f=f)]
    return outages


def _outages_by_side(demand: Demand, calls: Sequence[Call]) -> Iterator[tuple[Side, list[Span]]]:
    """Yield each side of each partition, with the outages of the operations that were sent to its nodes."""
    outages_by_nodes = {}  # A repeated partition often has the same sides.
    for side in demand.phases.sides:
        if side.nodes not in outages_by_nodes:
            side_calls = [call for call in calls if call.invoked.node in side.nodes]
            outages_by_nodes[side.nodes] = _outages(demand, side_calls)
        yield side, _caused_by(side, outages_by_nodes[side.nodes], demand.phases)


def _outages(demand: Demand, calls: Sequence[Call]) -> list[Span]:
    """Return the outages of one group, whose operations are in the order in which they were due.

    The answers cut the run into gaps. Each gap has at most one outage: from its first affected operation to its end.

        answers      |   |                  |   |
        affected            x    x    x
        outage              [---------------]
    """
    answers_ns = sorted(call.ended_ns for call in calls if call.is_answered)
    gave_up_ns = max((call.ended_ns for call in calls), default=0)
    ends_ns = [*answers_ns, min(gave_up_ns, demand.phases.end_ns)]

    starts_by_end: dict[int, int] = {}
    for call in filter(demand.is_affected, calls):
        due_ns = max(demand.charged_at(call), demand.started_ns)
        next_answer = bisect_right(answers_ns, due_ns)
        if due_ns < call.ended_ns or not call.is_answered:
            starts_by_end.setdefault(ends_ns[next_answer], due_ns)
        if demand.is_weighted:  # Without a rate, no later operation marks the outage if all clients are blocked.
            for index in range(next_answer, bisect_left(answers_ns, call.ended_ns)):
                starts_by_end[ends_ns[index + 1]] = answers_ns[index]
    return [(start_ns, end_ns) for end_ns, start_ns in starts_by_end.items() if start_ns < end_ns]


def _caused_by(side: Side, outages: list[Span], phases: Phases) -> list[Span]:
    """Return the outages of a side. One that began in its partition counts beyond the heal, up to the next one."""
    next_ns = min((other.start_ns for other in phases.sides if other.start_ns >= side.end_ns), default=phases.end_ns)
    begun = [(start, min(end, next_ns)) for start, end in outages if side.start_ns <= start < side.end_ns]
    return begun + _clipped(outages, [(side.start_ns, side.end_ns)])


class _Recovery(NamedTuple):
    """How long operations were affected after a fault. Unless it `is_over`, the length is a lower bound."""

    length_ns: int
    is_over: bool


def _recovery(demand: Demand, calls: list[Call], fault_end_ns: int, next_fault_ns: int | None) -> _Recovery:
    """Return for how long (ns) one operation at one node was affected after a fault, and whether that ended."""
    until_ns = demand.phases.end_ns + 1 if next_fault_ns is None else next_fault_ns
    first = bisect_left(calls, fault_end_ns, key=lambda call: call.due_ns)
    stop = bisect_left(calls, until_ns, key=lambda call: call.due_ns)
    after = [call for call in calls[first:stop] if demand.charged_at(call) < until_ns]

    failed = [call for call in after if not call.in_time]
    recovered_ns = failed[-1].due_ns if failed else fault_end_ns
    # A node that is still starting lets operations wait: it has recovered with its first answer.
    answered = next((call for call in after if call.in_time and call.due_ns >= recovered_ns), None)
    if answered is not None and demand.is_affected(answered):
        recovered_ns = min(answered.ended_ns, until_ns)
    return _Recovery(recovered_ns - fault_end_ns, is_over=answered is not None or not failed)


def _serves(demand: Demand, f: str, node: str) -> bool:
    """Return False if the node failed every such operation before the first fault."""
    before = demand.by_slice.get(Slice(BEFORE, f=f, node=node))
    return not before or any(sample.call.in_time for sample in before)


def _by_operation_and_node(calls: Iterable[Call]) -> dict[tuple[str, str], list[Call]]:
    groups: dict[tuple[str, str], list[Call]] = {}
    for call in calls:
        groups.setdefault((call.invoked.f, call.invoked.node), []).append(call)
    return groups


def _clipped(outages: Iterable[Span], spans: Sequence[Span]) -> list[Span]:
    """Return the parts of the outages that lie within the spans."""
    parts = ((max(start, first), min(end, last)) for start, end in outages for first, last in spans)
    return [(start_ns, end_ns) for start_ns, end_ns in parts if start_ns < end_ns]
