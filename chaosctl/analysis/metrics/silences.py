"""Splits a run into *silences*, the times between two successes, and finds the operations that each silence has missed.

A valid rejection counts as a success. An operation is *missed* if it failed or had to wait. It belongs to the silence
in which a healthy system would have responded. So if responses usually take 2 ms, a write that is sent at 1 s and times
out at 6 s is missed at 1.002 s.

    successes        |   |                 |   |
    missed                  x   x   x   x
    silence number 0   1          2          3   4

A slow response may have left a node before a fault stopped that node, so it does not show that the system survived the
fault. If responses take 0.8 s to reach some clients, such *stragglers* keep arriving for the first 0.8 s of an outage:

    fault                  ✗
    successes        |  |     s  s   s        |  |
    missed                   x  x  x   x  x

Stragglers end no silence while all newer requests fail, provided that a fast response then shows when the outage ended.
In any other case, they only raise the upper bound (`spans_behind_stragglers`).
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from itertools import pairwise, takewhile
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


class _Stragglers(NamedTuple):
    """The responses to requests from before a fault that arrived after it, but before any newer request succeeded."""

    fault_ns: int
    responses: list[Call]
    """In order of arrival. At least one was already slow when the fault began."""
    fastest_newer: Call | None
    """The fastest success around the first newer one; None if no newer request succeeded."""


class Silences:
    """The silences between the successes among `calls`, which must be sorted by their due time."""

    def __init__(self, demand: Demand, calls: Sequence[Call]) -> None:
        self._demand = demand
        self._calls = calls
        all_successes = sorted((call for call in calls if call.has_result), key=attrgetter("ended_ns"))
        self._stragglers = list(_stragglers_of_faults(demand, calls, all_successes))
        ignored = {call.invoked.index for each in self._stragglers for call in self._amid_failures(each)}
        successes = [call for call in all_successes if call.invoked.index not in ignored]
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
        """Yield the times after faults in which only stragglers succeeded, so that they may hide an outage.

        If all newer responses are slow too, the first of them is that much later than the recovery that it shows.
        """
        for fault_ns, responses, fastest_newer in self._stragglers:
            start_ns, _ = self.span_around(fault_ns)
            _, end_ns = self.span_around(responses[-1].ended_ns)
            if fastest_newer and self._demand.is_affected(fastest_newer):
                end_ns -= fastest_newer.elapsed_ns - self._demand.usual_latencies.latency_ns(fastest_newer)
            if start_ns < end_ns:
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

    def _amid_failures(self, stragglers: _Stragglers) -> list[Call]:
        """Return the stragglers that end no silence, because every request from the fault until after them failed."""
        fault_ns, responses, fastest_newer = stragglers
        if fastest_newer and self._demand.is_affected(fastest_newer):
            return []
        newer = _due_within_and_next(self._calls, (fault_ns, responses[-1].ended_ns))
        failed = list(takewhile(lambda call: not call.has_result, newer))
        if not failed:
            return []
        return [call for call in responses if failed[0].due_ns < call.ended_ns < failed[-1].due_ns]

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


def _stragglers_of_faults(demand: Demand, calls: Sequence[Call], successes: Sequence[Call]) -> Iterator[_Stragglers]:
    """Yield the stragglers of each fault that has any. `successes` must be sorted by the time of their response."""
    successes_by_due = [call for call in calls if call.has_result]
    for fault_ns in demand.fault_starts_ns:
        first = stop = bisect_right(successes, fault_ns, key=attrgetter("ended_ns"))
        while stop < len(successes) and successes[stop].due_ns < fault_ns:
            stop += 1
        responses = list(successes[first:stop])
        if not any(demand.usual_latencies.was_surely_slow_at(call, fault_ns) for call in responses):
            continue
        fastest_newer = None
        if stop < len(successes):
            newer = _due_within_and_next(successes_by_due, (fault_ns, successes[stop].ended_ns))
            fastest_newer = min(newer, key=attrgetter("elapsed_ns"))
        yield _Stragglers(fault_ns, responses, fastest_newer)


def _due_within_and_next(calls: Sequence[Call], span: Span) -> Sequence[Call]:
    """Return those of the sorted calls that were due in a span, and the first one after it."""
    first, stop = (bisect_left(calls, time_ns, key=attrgetter("due_ns")) for time_ns in span)
    return calls[first : stop + 1]
