"""Splits a run into *silences*, the times between two successes, and finds the operations that each silence has missed.

A valid rejection counts as a success. An operation is *missed* if it failed or had to wait. It belongs to the silence
in which a healthy system would have responded. So if responses usually take 2 ms, a write that is sent at 1 s and times
out at 6 s is missed at 1.002 s.

    successes        |   |                 |   |
    missed                  x   x   x   x
    silence number 0   1          2          3   4

A slow response may have left a node before a fault stopped that node, so it does not show that the system survived the
fault. If responses take 0.8 s to reach some clients, they keep arriving for the first 0.8 s of an outage. Such a
*straggler* does not end a silence while all newer requests fail. If those only wait, it may still hide an outage.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from itertools import pairwise
from operator import attrgetter
from typing import NamedTuple

from chaosctl.analysis.history.calls import Call
from chaosctl.analysis.history.spans import Span
from chaosctl.analysis.metrics.demand import Demand


class Silence(NamedTuple):
    """A time between two successes, in which operations were missed."""

    start_ns: int
    end_ns: int
    missed: list[Call]
    """In the order in which they were due."""
    ending_success: Call | None
    """None for the last silence of a run."""


class Silences:
    """The silences between the successes among `calls`, which must be sorted by their due time."""

    def __init__(self, demand: Demand, calls: Sequence[Call]) -> None:
        self._demand = demand
        self._calls = calls
        self._successes_by_due = [call for call in calls if call.has_result]
        self._successes_by_end = sorted(self._successes_by_due, key=attrgetter("ended_ns"))
        successes = [call for call in self._successes_by_end if not self._is_straggler_amid_failures(call)]
        self._successes_ns = [call.ended_ns for call in successes]
        # If a fault came before the first operation, an outage may have begun with that fault.
        earlier_faults_ns = [time_ns for time_ns in demand.fault_starts_ns if time_ns < calls[0].due_ns]
        start_ns = max(demand.startup.end_ns, max(earlier_faults_ns, default=calls[0].due_ns))
        end_ns = min(demand.phases.end_ns, max(call.ended_ns for call in calls))
        self._spans = list(pairwise([start_ns, *self._successes_ns, end_ns]))

        self.with_misses: dict[int, Silence] = {}
        """The silences in which something was missed, by their number."""
        for call in calls:
            expected_ns = demand.usual_latencies.expected_response_ns(call)
            number = bisect_right(self._successes_ns, expected_ns)
            if not self._is_missed(call, expected_ns, number):
                continue
            if number not in self.with_misses:
                next_success = successes[number] if number < len(successes) else None
                self.with_misses[number] = Silence(*self._spans[number], missed=[], ending_success=next_success)
            self.with_misses[number].missed.append(call)

    def spans_without_misses(self) -> list[Span]:
        return [span for number, span in enumerate(self._spans) if number not in self.with_misses]

    def spans_behind_stragglers(self) -> Iterator[Span]:
        """Yield each time after a fault in which the only successes were responses that had been slow before it.

        We skip it if the newer requests were about as slow. Responses then keep their order, so that an outage would
        leave a silence between them anyway.
        """
        successes = self._successes_by_end
        for fault_ns in self._demand.fault_starts_ns:
            first = stop = bisect_right(successes, fault_ns, key=attrgetter("ended_ns"))
            while stop < len(successes) and successes[stop].due_ns < fault_ns:
                stop += 1
            older = successes[first:stop]
            if not any(self._demand.usual_latencies.was_surely_slow_at(call, fault_ns) for call in older):
                continue
            start_ns, _ = self.span_around(fault_ns)
            _, end_ns = self.span_around(older[-1].ended_ns)
            newer = _due_within_and_next(self._successes_by_due, (fault_ns, end_ns))
            if not newer or 2 * min(call.elapsed_ns for call in newer) < end_ns - fault_ns:
                yield start_ns, end_ns

    def span_around(self, time_ns: int) -> Span:
        """Return the silence in which a time lies."""
        return self._spans[bisect_right(self._successes_ns, time_ns)]

    def has_success_within(self, span: Span) -> bool:
        start_ns, end_ns = span
        return bisect_right(self._successes_ns, start_ns) < bisect_left(self._successes_ns, end_ns)

    def near(self, span: Span, reach: int) -> dict[int, Silence]:
        """Return the part of `with_misses` that lies in a span, or up to `reach` successes before or after it."""
        start_ns, end_ns = span
        first = bisect_right(self._successes_ns, start_ns) - reach
        last = bisect_left(self._successes_ns, end_ns) + reach
        return {number: self.with_misses[number] for number in range(first, last + 1) if number in self.with_misses}

    def _is_straggler_amid_failures(self, success: Call) -> bool:
        """Return whether a fault began during a slow operation, and all requests from then on failed, even the next."""
        starts_ns = self._demand.fault_starts_ns
        started_count = bisect_left(starts_ns, success.ended_ns)
        if not started_count or starts_ns[started_count - 1] <= success.due_ns:
            return False
        if not self._demand.is_affected(success):
            return False
        newer = _due_within_and_next(self._calls, (starts_ns[started_count - 1], success.ended_ns))
        is_amid_newer = bool(newer) and newer[0].due_ns < success.ended_ns < newer[-1].due_ns
        return is_amid_newer and not any(call.has_result for call in newer)

    def _is_missed(self, call: Call, expected_ns: int, number: int) -> bool:
        """Return whether an operation failed or had to wait in the silence in which its response was expected."""
        since_ns, until_ns = self._spans[number]
        if max(since_ns, expected_ns) >= until_ns:  # The run ended before the response was due.
            return False
        if not call.has_result:
            return True
        if call.ended_ns <= expected_ns:
            return False

        # In a slow system, an outage may be over before any response is slow enough to count as affected. So an
        # operation has also waited if no request succeeded until twice its usual latency had passed.
        has_waited = expected_ns + self._demand.usual_latencies.latency_ns(call) < until_ns <= call.ended_ns
        return has_waited or self._demand.is_affected(call)


def _due_within_and_next(calls: Sequence[Call], span: Span) -> Sequence[Call]:
    """Return those of the sorted calls that were due in a span, and the first one after it."""
    first, stop = (bisect_left(calls, time_ns, key=attrgetter("due_ns")) for time_ns in span)
    return calls[first : stop + 1]
