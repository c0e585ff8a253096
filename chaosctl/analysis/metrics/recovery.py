"""How long operations kept failing after a fault had ended.

    fault         ▓▓▓▓▓▓▓▓▓▓
    operations    x   x   x   x   ok  x   ok  ok          x is a failure
    recovery                |---------|

A *recovery* starts when a fault ends. It lasts until the last operation is due that fails before the next fault, so a
lucky success does not end it. Each kind of operation at each node recovers on its own, and the slowest counts.
`demand.py` says when an operation is *due*, and when it is *affected*.
"""

from bisect import bisect_left
from typing import ClassVar

from chaosctl.analysis.history.calls import Call
from chaosctl.analysis.history.files.measurements import MeasuredValue
from chaosctl.analysis.history.phases import BEFORE
from chaosctl.analysis.metrics.demand import Demand, Route, Slice, demand_of
from chaosctl.analysis.metrics.metric import Dimension, Direction, Interval, Observed
from chaosctl.analysis.metrics.needs import FAULT


class RecoveryTime:
    """Time from the end of a fault until operations stop failing or hanging, for the worst fault.

    If a partition heals at 4 s and operations keep failing until 4.5 s, the value is 0.5 s.

    - Faults that overlap count as one.
    - If failures continue until the next fault or the end of the run, the value is a lower bound.
    - Operations that a node did not serve before the faults either, such as writes to a replica, are ignored.
    """

    unit: ClassVar[str] = "s"
    better: ClassVar[Direction] = "lower"
    dimensions: ClassVar[tuple[Dimension, ...]] = ()
    needs = (FAULT,)

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return the longest time; no value without faults."""
        demand = demand_of(observed.recording)
        faults = demand.phases.fault_spans
        groups = [calls for route, calls in demand.calls_by_route.items() if _served_before_faults(demand, route)]
        if not faults or not groups:
            return []

        ends_ns = [end_ns for _, end_ns in faults]
        # The + 1 includes an operation that is due just as the run ends.
        next_starts_ns = [start_ns for start_ns, _ in faults[1:]] + [demand.phases.end_ns + 1]
        recoveries = [
            _recovery(demand, calls, end_ns, next_start_ns)
            for end_ns, next_start_ns in zip(ends_ns, next_starts_ns, strict=True)
            for calls in groups
        ]

        value = MeasuredValue(max(recovery.seconds for recovery in recoveries), samples=len(faults))
        is_unobserved = demand.calls[-1].due_ns < ends_ns[-1]  # No operation tested the system after the last fault.
        if is_unobserved or any(recovery.is_open for recovery in recoveries):
            value.mark_as_lower_bound()
        return [value]


def _served_before_faults(demand: Demand, route: Route) -> bool:
    """Return False if the node failed every such operation before the first fault."""
    samples = demand.by_slice.get(Slice(BEFORE, f=route.f, node=route.node))
    return not samples or any(sample.call.is_in_time for sample in samples)


def _recovery(demand: Demand, calls: list[Call], fault_end_ns: int, next_fault_ns: int) -> Interval:
    """Return for how long the calls of one route were affected after a fault. It is open if none succeeded again."""
    start = bisect_left(calls, fault_end_ns, key=lambda call: call.due_ns)
    stop = bisect_left(calls, next_fault_ns, key=lambda call: call.due_ns)
    # An operation that the next fault caught under way counts for that fault, and not for this recovery.
    later_calls = [call for call in calls[start:stop] if demand.attributed_time_ns(call) < next_fault_ns]

    failures = [call for call in later_calls if not call.is_in_time]
    recovered_ns = failures[-1].due_ns if failures else fault_end_ns
    first_success = next((call for call in later_calls if call.is_in_time and call.due_ns >= recovered_ns), None)
    if first_success is None:
        return Interval(fault_end_ns, recovered_ns, is_open=bool(failures))
    if demand.is_affected(first_success):
        # A node that is still starting may let operations wait instead of failing them. So if the first success was
        # slow, the node has recovered only when that answer arrives.
        recovered_ns = min(first_success.ended_ns, next_fault_ns)
    return Interval(fault_end_ns, recovered_ns)
