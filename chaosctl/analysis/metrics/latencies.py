"""Percentiles of latency that operations without an answer cannot flatter.

A failed operation has no latency. But if only answers counted, a system would look faster for each slow request that it
drops: with a quarter of all operations timing out, the 99th percentile of the others may well be 20 ms. So a failure
for which the client had to wait counts with that time, as a lower bound. Statistics calls this a censored observation.

- An operation that *timed out* always counts, as slower than the timeout.
- An error counts if it came later than the percentile of the answers. So it can only raise that percentile. If it took
  about as long as an answer, as an abort does, it counts with that time and is no lower bound.
- A quicker error, such as a broken connection, is *left out*. It lowers `availability`, and says nothing about latency.
- An operation that was never sent counts like an error. But chaosctl holds operations back when a node does not
  answer, so they might all have timed out. If they are enough to decide a percentile, it is only a lower bound.
- If nothing was served during a fault, the only answers are those that waited for its end. They are lower bounds too.

Percentiles are by nearest rank and weighted (see `demand.py`), so each is a time that some client has waited.
"""

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from itertools import accumulate
from math import inf
from operator import itemgetter
from typing import NamedTuple, Self

from chaosctl.analysis.history.calls import Call
from chaosctl.analysis.history.recording import Recording, cached_per_recording
from chaosctl.analysis.history.records import NOT_SENT
from chaosctl.analysis.history.spans import Span
from chaosctl.analysis.metrics.demand import SLOW_FACTOR, Sample, Slice, demand_of


class Percentile(NamedTuple):
    """One percentile of a slice, and what it rests on."""

    latency_ns: float
    is_lower_bound: bool
    samples: int
    counted: list[Call]
    """The operations without an answer that count with the time for which their clients waited."""
    left_out: list[Call]
    """The other operations without an answer."""


class Latencies:
    """The distribution of the latencies in one slice.

    chaosctl repairs the faults that are still active at the end, and some operations might never have been answered
    without that repair. `cut_off` has the span of each such operation, whose latency is only a lower bound.
    """

    def __init__(self, samples: Sequence[Sample], cut_off: set[Span], *, was_any_served: bool) -> None:
        self._was_any_served = was_any_served
        answers: list[Sample] = []
        self._failures: list[Sample] = []
        for sample in samples:
            if sample.call.is_answered:
                answers.append(sample)
            else:
                self._failures.append(sample)
        self._answers = _Distribution.of([(sample.call.latency_ns, sample.weight) for sample in answers])
        repaired = []
        if cut_off:  # Most runs have none, and need no second pass over the answers.
            repaired = [sample.call for sample in answers if _span_of(sample.call) in cut_off]
        self._shortest_cut_off_ns = min((call.latency_ns for call in repaired), default=inf)

    def percentile(self, percent: float) -> Percentile | None:
        """Return a percentile above 0 and up to 100, or None if no operation was answered or timed out."""
        answers = self._answers
        percentile_of_answers_ns = _percentile([answers], percent)
        counted = [
            each
            for each in self._failures
            if each.call.has_timed_out or each.call.latency_ns > percentile_of_answers_ns
        ]
        waits = _Distribution.of([(waited_ns(sample.call), sample.weight) for sample in counted])
        latency_ns = _percentile([answers, waits], percent)
        if latency_ns == inf:
            return None

        counted_calls = _calls_by_index(counted)
        left_out = [sample for sample in self._failures if sample.call.invoked.index not in counted_calls]
        unsent_weight = sum(sample.weight for sample in left_out if sample.call.error == NOT_SENT)
        known_weight = answers.weight_up_to(inf)
        total_weight = known_weight + waits.weight_up_to(inf) + unsent_weight
        # If the answers alone do not reach the percentile, it may lie among the operations that were never sent.
        may_be_unsent = unsent_weight > 0 and 100 * known_weight < percent * total_weight
        is_censored = latency_ns >= self._shortest_censored_ns(counted)
        return Percentile(
            latency_ns,
            is_lower_bound=is_censored or may_be_unsent or not self._was_any_served,
            samples=len(answers.sorted_ns) + len(counted),
            counted=list(counted_calls.values()),
            left_out=list(_calls_by_index(left_out).values()),
        )

    def _shortest_censored_ns(self, failures: Sequence[Sample]) -> float:
        """Return the shortest wait that was cut short, or infinity. From there on, a percentile is a lower bound."""
        slow_ns = SLOW_FACTOR * _percentile([self._answers], 50)
        shortest_ns = self._shortest_cut_off_ns
        for sample in failures:
            if _has_given_up(sample.call, slow_ns):
                shortest_ns = min(shortest_ns, waited_ns(sample.call))
        return shortest_ns


@cached_per_recording
def latencies_by_slice(recording: Recording) -> dict[Slice, Latencies]:
    """Return the distribution of each slice in which an operation was due."""
    demand = demand_of(recording)
    waits = [_span_of(call) for call in demand.calls if call.is_answered and demand.is_affected(call)]
    cut_off = set(demand.phases.cut_off_by_repair(waits))
    latencies = {}
    for selection, samples in demand.by_slice.items():
        was_any_served = any(sample.is_available(selection) for sample in samples)
        latencies[selection] = Latencies(samples, cut_off, was_any_served=was_any_served)
    return latencies


def waited_ns(call: Call) -> int:
    """Return the latency of an answer, or the least that a failed operation would have had."""
    if not call.has_timed_out:
        return call.latency_ns
    timeout_ns = call.deadline_ns - call.due_ns
    return max(call.latency_ns, timeout_ns + 1)  # Its answer would have come after the timeout.


def _has_given_up(call: Call, slow_ns: float) -> bool:
    """Return whether the client or the node stopped waiting for an answer that would have taken longer."""
    return call.has_timed_out or call.error == "timeout" or call.latency_ns > slow_ns


class _Distribution(NamedTuple):
    """Weighted latencies. `cumulative_weights[i]` is the weight of all samples up to `sorted_ns[i]`."""

    sorted_ns: Sequence[float]
    cumulative_weights: Sequence[float]

    @classmethod
    def of(cls, weighted_times: list[tuple[int, int]]) -> Self:
        """Build a distribution from pairs of a latency in nanoseconds and its weight."""
        ordered = sorted(weighted_times)
        times_ns = map(itemgetter(0), ordered)
        weights = map(itemgetter(1), ordered)
        # Each operation is in many slices, and an array takes a fifth of the memory of a list.
        return cls(array("d", times_ns), array("d", accumulate(weights)))

    def weight_up_to(self, time_ns: float) -> float:
        count = bisect_right(self.sorted_ns, time_ns)
        return self.cumulative_weights[count - 1] if count else 0


def _percentile(parts: Sequence[_Distribution], percent: float) -> float:
    """Return the percentile of several distributions together, or infinity if all are empty."""

    def weight_up_to(time_ns: float) -> float:
        return sum(part.weight_up_to(time_ns) for part in parts)

    needed_weight = percent * weight_up_to(inf) / 100
    lowest_ns = inf
    for part in parts:
        rank = bisect_left(part.sorted_ns, needed_weight, key=weight_up_to)
        if rank < len(part.sorted_ns):
            lowest_ns = min(lowest_ns, part.sorted_ns[rank])
    return lowest_ns


def _calls_by_index(samples: Sequence[Sample]) -> dict[int, Call]:
    """Return each operation once, although it may have several samples."""
    return {sample.call.invoked.index: sample.call for sample in samples}


def _span_of(call: Call) -> Span:
    return call.due_ns, call.ended_ns
