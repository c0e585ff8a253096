"""Finds the times in which a group of clients asked, and none got an answer. `outages.py` chooses the groups.

The answers cut a run into *gaps*. An operation is *missed* in the gap in which a healthy system would have answered it,
if it failed or had to wait. A gap is an *outage* if chance does not explain its missed operations.

    answers      |   |                        |   |
    missed              x    x   x    x
    at least            [-------------]
    the outage          [---------------------]
    at most          [------------------------]

A failure proves only that the system was down when the operation was sent, because how long it then waited was its
client's choice. So the bounds depend on the rate, and not on the timeout. A gap that is no outage may still hide a
short one, so it has an upper bound too.

If only some operations fail, as with a dead shard, the streaks among them are no outages: see `degradation.py`.
"""

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from itertools import chain, pairwise
from operator import attrgetter
from typing import NamedTuple

from chaosctl.analysis.history.calls import Call
from chaosctl.analysis.history.records import NOT_SENT
from chaosctl.analysis.history.spans import Span, clip_span
from chaosctl.analysis.metrics.demand import Demand
from chaosctl.support.units import NS_PER_MS, NS_PER_S

MIN_CHANCE = 0.001
"""What is less likely than this is no chance."""

STRAY_CHANCE = 0.05
"""The share of operations that even a healthy system may miss. So it takes `MIN_MISSED` in a row to show an outage."""

MIN_MISSED = 3

HUNG_FACTOR = 20
"""An operation that waits for this many times its usual latency says as much as `MIN_MISSED` failures."""

NEARBY_GAPS = (5, 20)
"""So many gaps around a streak show how well the system served then. The fewer suit a short partial outage."""

MIN_STREAKS = 3
"""With so many streaks close together, a system serves only a share of its operations. Fewer are single outages."""

IDLE_INTERVALS = 4
"""Clients have stopped asking if they send nothing for this many times the mean interval between two operations."""

MIN_NOTABLE_NS = 50 * NS_PER_MS
"""Reports neither list nor count shorter outages, because most machines cause some of those."""


class Gap(NamedTuple):
    """The time between two answers, and the outage in it. Without an outage, `start_ns` equals `end_ns`."""

    at_most: Span
    at_least: Span
    start_ns: int
    end_ns: int
    missed: Sequence[Call] = ()
    """In the order in which they were due."""
    f: str = ""
    """The kind of operation, if other kinds got answers meanwhile."""
    is_open: bool = False
    """Whether its outage lasted until the load ended."""

    @property
    def seconds(self) -> float:
        """The length of its outage."""
        return (self.end_ns - self.start_ns) / NS_PER_S

    @property
    def span(self) -> Span:
        return self.start_ns, self.end_ns

    @property
    def earliest_start_ns(self) -> int:
        return self.at_most[0]

    @property
    def latest_end_ns(self) -> int:
        return self.at_most[1]

    def without_outage(self) -> "Gap":
        return self._replace(at_least=(self.start_ns, self.start_ns), end_ns=self.start_ns, is_open=False)

    def within(self, spans: Sequence[Span]) -> Iterator["Gap"]:
        """Yield its parts within sorted, disjoint spans. A part has an outage only if an operation proves one there."""
        for since_ns, until_ns in clip_span(self.at_most, spans):
            first_ns, last_ns = max(since_ns, self.at_least[0]), min(until_ns, self.at_least[1])
            part = self._replace(
                at_most=(since_ns, until_ns),
                at_least=(first_ns, last_ns),
                start_ns=max(since_ns, self.start_ns),
                end_ns=min(until_ns, self.end_ns),
                is_open=self.is_open and until_ns == self.latest_end_ns,
            )
            yield part if first_ns <= last_ns else part.without_outage()


def find_gaps(demand: Demand, calls: Sequence[Call], *, is_one_node: bool) -> list[Gap]:
    """Return the gaps of some operations, which are sorted by their due time.

    These are the gaps of all of them together, and those in which one kind was missed while others worked.
    """
    idle_ns = IDLE_INTERVALS * (calls[-1].due_ns - calls[0].due_ns) // len(calls)
    answers_to = partial(_Answers, demand, idle_ns=idle_ns, is_one_node=is_one_node)

    together = answers_to(calls)
    gaps = together.longest_quiet_gaps()
    explained: set[int] = set()  # The operations that an outage of all kinds has missed, by their index.
    for number, missed in together.missed.items():
        gap = together.as_outage(number)
        if together.chance_of(together.evidence(number, missed), gap) >= MIN_CHANCE:
            gap = gap.without_outage()
        if gap.seconds:
            explained.update(call.invoked.index for call in missed)
        gaps.append(gap)

    kinds = sorted({call.invoked.f for call in calls})
    if together.missed and len(kinds) > 1:
        by_kind = {}
        for f in kinds:
            by_kind[f] = answers_to([call for call in calls if call.invoked.f == f])
        gaps += _gaps_of_single_kinds(demand, by_kind, explained)
    return sorted(gaps, key=attrgetter("start_ns"))


def notable_outages(gaps: Iterable[Gap]) -> list[Gap]:
    """Return the outages to list and count, in order. Of those that overlap, the longest stands for all."""
    outages: list[Gap] = []
    for gap in sorted((gap for gap in gaps if gap.end_ns - gap.start_ns >= MIN_NOTABLE_NS), key=attrgetter("start_ns")):
        if outages and gap.start_ns < outages[-1].end_ns:
            outages[-1] = max(outages[-1], gap, key=attrgetter("seconds"))
        else:
            outages.append(gap)
    return outages


def _gaps_of_single_kinds(demand: Demand, by_kind: dict[str, "_Answers"], explained: set[int]) -> Iterator[Gap]:
    """Yield the gaps in which one kind of operation was missed, as when writes hang while reads work."""
    for f, answers in by_kind.items():
        for number, missed in answers.missed.items():
            # A rare kind has long gaps around every outage. So only what it has missed beyond those can show its own.
            own = [call for call in missed if call.invoked.index not in explained]
            if not own:
                continue
            # An operation that hung through an outage of all kinds says no more than any other.
            evidence = answers.evidence(number, own) if len(own) == len(missed) else own
            gap = answers.as_outage(number)._replace(f=f)
            # If any kind had such streaks nearby, the system was only degraded.
            chance = max(kind.chance_of(evidence, gap) for kind in by_kind.values())
            if chance < MIN_CHANCE:
                yield gap
                continue

            # It is no proven outage, but it may be one, and then raises the upper bound.
            # In a healthy system, one bad operation is enough for that. A degraded one has them all the time.
            needed_count = 1 if chance <= STRAY_CHANCE else MIN_MISSED
            if sum(_has_suffered(demand, call) for call in own) >= needed_count:
                yield gap.without_outage()


class _Answers:
    """The answers to some operations, which are sorted by their due time. Gap number i ends with answer number i."""

    def __init__(self, demand: Demand, calls: Sequence[Call], *, idle_ns: int, is_one_node: bool) -> None:
        self._demand, self._idle_ns, self._is_one_node = demand, idle_ns, is_one_node
        self._answers = sorted((call for call in calls if call.is_answered), key=attrgetter("ended_ns"))
        self._times_ns = times_ns = [call.ended_ns for call in self._answers]
        end_ns = min(demand.phases.end_ns, max(call.ended_ns for call in calls))
        self._spans = list(pairwise([max(demand.startup_end_ns, calls[0].due_ns), *times_ns, end_ns]))

        self.missed: defaultdict[int, list[Call]] = defaultdict(list)
        """By the number of their gap."""
        for call in calls:
            expected_ns = self._expected_ns(call)
            number = bisect_right(times_ns, expected_ns)
            if self._is_missed(call, expected_ns, number):
                self.missed[number].append(call)

    def _is_missed(self, call: Call, expected_ns: int, number: int) -> bool:
        """Return whether an operation failed or had to wait in the gap in which its answer was expected."""
        since_ns, until_ns = self._spans[number]
        if max(since_ns, expected_ns) >= until_ns:  # The run ended before the answer was due.
            return False
        if not call.is_answered:
            return True
        if call.ended_ns <= expected_ns:
            return False

        # In a slow system, an outage may be over before any answer is slow enough to count as affected.
        has_waited = expected_ns + self._demand.usual_latency_ns(call) < until_ns <= call.ended_ns
        if not (has_waited or self._demand.is_affected(call)):
            return False
        if number in self.missed:  # A brief wait long after a failure does not prolong its outage.
            return call.due_ns - self.missed[number][-1].ended_ns <= call.elapsed_ns
        return True

    def longest_quiet_gaps(self) -> list[Gap]:
        """Return the gaps that missed nothing, but only the longest between any two starts or ends of faults.

        Nobody asked in such a gap, so it shows only how short an outage the rate could overlook. An unusually long one
        counts in full only where a fault starts or ends, because that is where outages begin.
        """
        edges_ns = self._demand.phase_edges_ns
        longest: dict[tuple[int, int], Span] = {}
        for number, (since_ns, until_ns) in enumerate(self._spans):
            if number in self.missed:
                continue
            # The edges cut the run into periods. These are the numbers of those in which the gap begins and ends.
            periods = bisect_left(edges_ns, since_ns), bisect_left(edges_ns, until_ns)
            length_ns = until_ns - since_ns
            if periods[0] == periods[1]:
                length_ns = min(length_ns, self._idle_ns)
            start_ns, end_ns = longest.get(periods, (0, 0))
            if length_ns > end_ns - start_ns:
                longest[periods] = since_ns, since_ns + length_ns
        return [Gap((since, until), (since, since), since, since) for since, until in longest.values()]

    def as_outage(self, number: int) -> Gap:
        """Return a gap with the outage that its missed operations show, unless they are chance."""
        since_ns, until_ns = self._spans[number]
        missed = _without_pause(self.missed[number], self._idle_ns)
        start_ns = min(until_ns, max(since_ns, self._demand.attributed_time_ns(missed[0])))

        # Each operation that was sent proves that the system was down when its answer was expected.
        proofs_ns = [max(start_ns, self._expected_ns(call)) for call in missed if call.error != NOT_SENT]
        first_ns, last_ns = min(proofs_ns, default=start_ns), max(proofs_ns, default=start_ns)
        if unsent := [call for call in missed if call.error == NOT_SENT]:
            last_ns = self._last_failed_probe_ns(unsent, since_ns=last_ns)

        if self._ends_with_wait(number, missed):
            end_ns = until_ns
            # If clients hang and send nothing more, another node may long have been ready to serve them.
            if self._is_one_node or until_ns - last_ns <= self._idle_ns:
                last_ns = until_ns
        else:
            # The outage counts only for as long as clients went on asking. Without a rate, they ask while they wait.
            asked_until = self._expected_ns if self._demand.has_rate else attrgetter("ended_ns")
            end_ns = min(until_ns, max(last_ns, *map(asked_until, missed)) + self._idle_ns)
        # The end of the load alone may let an overloaded system answer again.
        has_failed_to_end = until_ns >= self._demand.end_ns and not all(call.is_answered for call in missed)
        is_open = has_failed_to_end or number == len(self._answers)
        return Gap((since_ns, until_ns), (first_ns, last_ns), start_ns, end_ns, self.missed[number], is_open=is_open)

    def _last_failed_probe_ns(self, unsent: list[Call], since_ns: int) -> int:
        """Return until when probes prove an outage. In a long one, the runner holds the load back, and only probes."""
        routes = {(call.invoked.f, call.home) for call in unsent}
        last_ns = since_ns
        for probe in self._demand.probes:
            if since_ns < probe.invoked.time <= unsent[-1].due_ns and (probe.invoked.f, probe.node) in routes:
                if probe.is_answered:
                    break
                last_ns = probe.invoked.time
        return last_ns

    def evidence(self, number: int, missed: list[Call]) -> list[Call]:
        """Return operations that a gap has missed, with the first one several times if it hung."""
        first = missed[0]
        waited_ns = min(self._spans[number][1], first.ended_ns) - first.invoked.time
        has_hung = waited_ns > _hung_ns(self._demand, first)
        # Without a rate, no further operation comes while the clients hang.
        if has_hung and (self._ends_with_wait(number, missed) or not self._demand.has_rate):
            return missed + [first] * (MIN_MISSED - len(missed))
        return missed

    def chance_of(self, streak: Sequence[Call], gap: Gap) -> float:
        """Return how likely a system that serves as it did around a gap is to miss this streak of operations.

        If half of all operations fail, five in a row will sooner or later. But failures at the clients of one dead node
        do not explain those of other clients, nor failures after one fault those after the next. And answers that are
        a little slow do not explain a long silence.
        """
        chances = [STRAY_CHANCE ** len(streak)]  # That of a healthy system.
        for reach in NEARBY_GAPS:
            numbers = self._gaps_like(streak[0], gap, reach)
            if len(numbers) < MIN_STREAKS:
                continue
            others = [self.missed[number] for number in numbers if self.missed[number] is not gap.missed]
            share = _share_that_fails(others, answer_count=numbers[-1] - numbers[0])

            failing_homes = {call.home for call in chain(*others)}
            explained_count = sum(call.home in failing_homes for call in streak)
            stray_count = len(streak) - explained_count
            chance = share**explained_count * STRAY_CHANCE**stray_count
            if not stray_count:
                chance *= len(self.missed)  # Each streak of the run could have grown that long.
            chances.append(chance)
        return max(chances)

    def _gaps_like(self, example: Call, gap: Gap, reach: int) -> list[int]:
        """Return the numbers of the nearby gaps that missed an operation about as badly, and after the same fault."""
        wait_ns = gap.end_ns - gap.start_ns
        if example.is_answered:
            wait_ns = min(wait_ns, example.elapsed_ns)

        def faults_before(call: Call) -> int:
            return bisect_right(self._demand.fault_starts_ns, self._demand.attributed_time_ns(call))

        fault_count = faults_before(example)

        def is_alike(call: Call) -> bool:
            is_as_bad = not call.is_answered or 2 * call.elapsed_ns > wait_ns
            return is_as_bad and faults_before(call) == fault_count

        first = bisect_right(self._times_ns, gap.earliest_start_ns) - reach
        last = bisect_left(self._times_ns, gap.latest_end_ns) + reach
        return [number for number in range(first, last + 1) if any(map(is_alike, self.missed.get(number, ())))]

    def _expected_ns(self, call: Call) -> int:
        """Return when a healthy system would have answered."""
        sent_ns = call.due_ns if call.error == NOT_SENT else call.invoked.time
        return sent_ns + self._demand.usual_latency_ns(call)

    def _ends_with_wait(self, number: int, missed: Sequence[Call]) -> bool:
        """Return whether the answer that ends a gap is among these operations."""
        return number < len(self._answers) and any(call is self._answers[number] for call in missed)


def _share_that_fails(streaks: Sequence[Sequence[Call]], answer_count: int) -> float:
    """Estimate how likely each operation is to be missed, from streaks that have so many answers between them."""
    missed_count = sum(map(len, streaks))
    count = missed_count + answer_count
    # For independent failures, both shares are the same. The second is lower if the streaks are real outages.
    share = min(missed_count / count, len(streaks) / answer_count)
    return (share * count + MIN_MISSED) / (count + MIN_MISSED)  # A small sample may flatter, so we add a few failures.


def _hung_ns(demand: Demand, call: Call) -> int:
    return max(MIN_NOTABLE_NS, HUNG_FACTOR * demand.usual_latency_ns(call))


def _has_suffered(demand: Demand, call: Call) -> bool:
    """Return whether a missed operation failed or hung, unless a fault caught it under way, as it may any kind."""
    is_bad = demand.is_unserved(call) or call.elapsed_ns > _hung_ns(demand, call)
    return is_bad and demand.attributed_time_ns(call) == call.due_ns


def _without_pause(missed: list[Call], idle_ns: int) -> list[Call]:
    """Return the most operations in a row between which clients did not stop asking, as in a stage with a rate of 0."""
    pauses_ns = [later.due_ns - earlier.ended_ns for earlier, later in pairwise(missed)]
    pause_ns = max(pauses_ns, default=0)
    interval_ns = (missed[-1].due_ns - missed[0].due_ns - pause_ns) / len(missed)
    if pause_ns <= max(idle_ns, HUNG_FACTOR * interval_ns):
        return missed
    cut = pauses_ns.index(pause_ns) + 1
    return _without_pause(max(missed[:cut], missed[cut:], key=len), idle_ns)
