"""Finds the times in which a group of clients asked, and none got an answer. `outages.py` chooses the groups.

Suppose that clients get an answer at 1 s and the next one at 3 s, and that 40 operations fail in between:

1. `gaps.py` finds this *gap* between two answers, and the 40 operations that were *missed* in it.
2. This module estimates when within the gap the outage began and ended (`outage_estimate.py`).
3. `chance.py` says how likely such a *streak* of failures is without an outage. If it is likely enough, the outage is
   unproven, and only its upper bound of 2 s remains.

We first look at all operations together. Then we look at each kind of operation by itself, because answers to reads
would hide an outage of writes.
"""

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from itertools import pairwise
from operator import attrgetter

from chaosctl.analysis.history.calls import Call
from chaosctl.analysis.history.records import NOT_SENT
from chaosctl.analysis.history.spans import Span
from chaosctl.analysis.metrics.chance import MIN_CHANCE, MIN_MISSED, STRAY_CHANCE, Streak, chance_of
from chaosctl.analysis.metrics.demand import Demand
from chaosctl.analysis.metrics.gaps import Gap, Gaps
from chaosctl.analysis.metrics.outage_estimate import MIN_NOTABLE_NS, OutageEstimate

HUNG_FACTOR = 20
"""An operation that waits for this many times its usual latency says as much as `MIN_MISSED` failures."""

IDLE_INTERVALS = 4
"""Clients have stopped asking if they send nothing for this many times the mean interval between two operations."""

PAUSE_INTERVALS = 20
"""Within a streak, clients have paused if they send nothing for this many times the mean interval of that streak."""


class OutageDetector:
    """Estimates the outages that `calls` show. They must be sorted by their due time."""

    def __init__(self, demand: Demand, calls: Sequence[Call], *, is_one_node: bool) -> None:
        self._demand = demand
        self._calls = calls
        self._is_one_node = is_one_node
        self._idle_ns = IDLE_INTERVALS * (calls[-1].due_ns - calls[0].due_ns) // len(calls)
        """After this time without an operation, clients have stopped asking, and an outage no longer counts."""

    def estimates(self) -> list[OutageEstimate]:
        """Return the proven and the unproven outages, in order of their start."""
        gaps = Gaps(self._demand, self._calls)
        general = list(self._general_outages(gaps))
        estimates = self._longest_unnoticed_outages(gaps) + general
        kinds = sorted({call.invoked.f for call in self._calls})
        if gaps.with_misses and len(kinds) > 1:
            estimates += self._outages_of_single_kinds(kinds, general)
        return sorted(estimates, key=attrgetter("start_ns"))

    def _general_outages(self, gaps: Gaps) -> Iterator[OutageEstimate]:
        """Yield the outages in which no kind of operation got an answer."""
        for gap in gaps.with_misses.values():
            outage = self._assumed_outage_in(gap)
            streak = Streak(gap, gap.missed, self._begins_with_hang(gap))
            is_chance = chance_of(streak, outage, gaps, self._demand) >= MIN_CHANCE
            yield outage.as_unproven() if is_chance else outage

    def _outages_of_single_kinds(self, kinds: list[str], general: list[OutageEstimate]) -> Iterator[OutageEstimate]:
        """Yield the outages of one kind of operation, as when writes hang while reads work."""
        in_general_outage: set[int] = set()
        for outage in general:
            if outage.is_proven:
                in_general_outage.update(call.invoked.index for call in outage.missed)
        gaps_by_kind = {}
        for f in kinds:
            gaps_by_kind[f] = Gaps(self._demand, [call for call in self._calls if call.invoked.f == f])

        for f, gaps in gaps_by_kind.items():
            for gap in gaps.with_misses.values():
                # A kind that is rarely sent has a long gap around every general outage. What was missed in that outage
                # says nothing about this kind alone, and neither does a hang in such a gap.
                own = [call for call in gap.missed if call.invoked.index not in in_general_outage]
                if not own:
                    continue
                streak = Streak(gap, own, begins_with_hang=len(own) == len(gap.missed) and self._begins_with_hang(gap))
                outage = self._assumed_outage_in(gap)._replace(f=f)
                # If any kind had such streaks nearby, the system was only degraded.
                chance = max(chance_of(streak, outage, each, self._demand) for each in gaps_by_kind.values())
                if chance < MIN_CHANCE:
                    yield outage
                elif self._is_outage_plausible(streak, chance):
                    yield outage.as_unproven()

    def _longest_unnoticed_outages(self, gaps: Gaps) -> list[OutageEstimate]:
        """Return the longest outages that could hide in the gaps in which nothing was missed. All are unproven.

        The starts and ends of faults cut the run into periods, and we keep the longest gap within each period. It is
        shortened to `_idle_ns`. A gap that crosses into another period counts in full, because outages begin there.
        """
        edges_ns = self._demand.phase_edges_ns
        longest: dict[tuple[int, int], Span] = {}
        for start_ns, end_ns in gaps.spans_without_misses():
            first_period, last_period = bisect_left(edges_ns, start_ns), bisect_left(edges_ns, end_ns)
            length_ns = end_ns - start_ns
            if first_period == last_period:
                length_ns = min(length_ns, self._idle_ns)
            longest_start_ns, longest_end_ns = longest.get((first_period, last_period), (0, 0))
            if length_ns > longest_end_ns - longest_start_ns:
                longest[first_period, last_period] = start_ns, start_ns + length_ns
        return [
            OutageEstimate(at_most=(start, end), at_least=(start, start), start_ns=start, end_ns=start)
            for start, end in longest.values()
        ]

    # When an outage began and ended.

    def _assumed_outage_in(self, gap: Gap) -> OutageEstimate:
        """Return the start, the end and the bounds, on the assumption that the missed operations show an outage.

        Say that the gap lasts from 1 s to 9 s, but clients asked only from 2 s to 4 s, and were refused at once. Then
        `at_most` is the whole gap, and `at_least` about 2 s to 4 s. The estimate ends `_idle_ns` after the latter.
        """
        demand = self._demand
        missed = _without_pause(gap.missed, self._idle_ns)
        start_ns = min(gap.end_ns, max(gap.start_ns, demand.attributed_time_ns(missed[0])))
        proven_since_ns, proven_until_ns = self._proven_span(missed, start_ns)

        if gap.is_ended_by(missed):
            end_ns = gap.end_ns
            # An operation waited until the end of the gap. That proves an outage up to the end only if there is no
            # other node, or if clients kept asking. Otherwise another node may long have been ready to serve them.
            if self._is_one_node or gap.end_ns - proven_until_ns <= self._idle_ns:
                proven_until_ns = gap.end_ns
        else:
            # The outage counts only for as long as clients went on asking. Without a rate, they ask while they wait.
            asked_until = demand.usual_latencies.expected_answer_ns if demand.has_rate else attrgetter("ended_ns")
            end_ns = min(gap.end_ns, max(proven_until_ns, *map(asked_until, missed)) + self._idle_ns)

        # An answer after the load shows no recovery, because the end of the load alone may relieve an overload.
        has_failed_until_load_ended = gap.end_ns >= demand.end_ns and not all(call.is_answered for call in missed)
        return OutageEstimate(
            at_most=(gap.start_ns, gap.end_ns),
            at_least=(proven_since_ns, proven_until_ns),
            start_ns=start_ns,
            end_ns=end_ns,
            missed=gap.missed,
            is_open=has_failed_until_load_ended or gap.ending_answer is None,
        )

    def _proven_span(self, missed: list[Call], start_ns: int) -> Span:
        """Return the first and the last proof of an outage that began at `start_ns`.

        Each operation that was sent proves that the system was down when its answer was expected.
        """
        usual = self._demand.usual_latencies
        proofs_ns = [max(start_ns, usual.expected_answer_ns(call)) for call in missed if call.error != NOT_SENT]
        first_ns, last_ns = min(proofs_ns, default=start_ns), max(proofs_ns, default=start_ns)
        if unsent := [call for call in missed if call.error == NOT_SENT]:
            last_ns = self._last_failed_probe_ns(unsent, since_ns=last_ns)
        return first_ns, last_ns

    def _last_failed_probe_ns(self, unsent: list[Call], since_ns: int) -> int:
        """Return until when failed probes prove that an outage went on, or `since_ns` if no probe does.

        In a long outage, the runner holds the load back and sends only probes. The `unsent` operations prove nothing,
        so we use the probes of the same kind of operation at the same node.
        """
        routes = {(call.invoked.f, call.home) for call in unsent}
        last_ns = since_ns
        for probe in self._demand.probes:
            if since_ns < probe.invoked.time <= unsent[-1].due_ns and (probe.invoked.f, probe.node) in routes:
                if probe.is_answered:
                    break
                last_ns = probe.invoked.time
        return last_ns

    # How much a streak says.

    def _begins_with_hang(self, gap: Gap) -> bool:
        first = gap.missed[0]
        waited_ns = min(gap.end_ns, first.ended_ns) - first.invoked.time
        if waited_ns <= self._hung_above_ns(first):
            return False
        # A hang counts if a waiting operation got the answer that ends the gap, so that no later one was served first.
        # Without a rate it always counts, because no further operation comes while the clients hang.
        return gap.is_ended_by(gap.missed) or not self._demand.has_rate

    def _is_outage_plausible(self, streak: Streak, chance: float) -> bool:
        """Return whether a streak of one kind of operation, which proves no outage, should raise the upper bound.

        In a healthy system, one operation that failed or hung is enough. A degraded system has such operations all the
        time, so it takes several. One that a fault caught under way does not count, because that happens to any kind.
        """
        count = 0
        for call in streak.calls:
            has_failed_or_hung = self._demand.is_unserved(call) or call.elapsed_ns > self._hung_above_ns(call)
            if has_failed_or_hung and not self._was_caught_by_fault(call):
                count += 1
        needed_count = 1 if chance <= STRAY_CHANCE else MIN_MISSED
        return count >= needed_count

    def _was_caught_by_fault(self, call: Call) -> bool:
        """Return whether a fault hit an operation under way, which then counts from the start of that fault."""
        return self._demand.attributed_time_ns(call) != call.due_ns

    def _hung_above_ns(self, call: Call) -> int:
        return max(MIN_NOTABLE_NS, HUNG_FACTOR * self._demand.usual_latencies.latency_ns(call))


def _without_pause(missed: list[Call], idle_ns: int) -> list[Call]:
    """Return a part of a streak during which the clients kept asking.

    Clients may pause, as in a stage with a rate of 0, and nothing is known about the system in that time. So we cut the
    streak at such a pause, and keep the part with more operations.
    """
    pauses_ns = [later.due_ns - earlier.ended_ns for earlier, later in pairwise(missed)]
    pause_ns = max(pauses_ns, default=0)
    interval_ns = (missed[-1].due_ns - missed[0].due_ns - pause_ns) / len(missed)
    if pause_ns <= max(idle_ns, PAUSE_INTERVALS * interval_ns):
        return missed
    cut = pauses_ns.index(pause_ns) + 1
    return _without_pause(max(missed[:cut], missed[cut:], key=len), idle_ns)
