"""How much of a request's wait is explained by the faults that only add latency, such as a delay or a slow disk."""

from bisect import bisect_left
from collections.abc import Sequence
from math import inf
from operator import attrgetter
from typing import NamedTuple

from chaosctl.analysis.facts.run.phases import FaultPeriod
from chaosctl.experiment.timeouts import ROUND_TRIPS_IN_A_ROW
from chaosctl.recording.calls import Call
from chaosctl.recording.spans import Span
from chaosctl.support.units import to_ns


class SlowPeriod(NamedTuple):
    """A time in which each message or fsync took longer. Delays that overlap count as one, and add up."""

    start_ns: int
    end_ns: int
    added_ns: int

    def explains_ns(self, call: Call) -> int:
        """Return the longest wait that it can cause: at every hop of a request, but only until it is over."""
        return min(2 * ROUND_TRIPS_IN_A_ROW * self.added_ns, self.end_ns + self.added_ns - call.sent_ns)


class Delays:
    """The delays among the faults of a run."""

    def __init__(self, faults: Sequence[FaultPeriod]) -> None:
        self._delays: list[SlowPeriod] = []
        self._other_starts_ns = []
        for fault in faults:
            added_s = fault.row.fault.added_latency_s()
            if added_s == inf:
                self._other_starts_ns.append(fault.start_ns)
                continue
            delay = SlowPeriod(fault.start_ns, fault.end_ns, to_ns(added_s))
            if self._delays and delay.start_ns <= self._delays[-1].end_ns:
                earlier = self._delays.pop()
                delay = SlowPeriod(
                    earlier.start_ns, max(earlier.end_ns, delay.end_ns), earlier.added_ns + delay.added_ns
                )
            self._delays.append(delay)

    def met_by(self, call: Call) -> SlowPeriod | None:
        """Return the last delay that was active while a request was in flight."""
        count = bisect_left(self._delays, call.ended_ns, key=attrgetter("start_ns"))
        if count and call.sent_ns < self._delays[count - 1].end_ns:
            return self._delays[count - 1]
        return None

    def has_other_cause(self, span: Span) -> bool:
        """Return whether a fault that may stop requests began within a span."""
        start_ns, end_ns = span
        return bisect_left(self._other_starts_ns, start_ns) < bisect_left(self._other_starts_ns, end_ns)
