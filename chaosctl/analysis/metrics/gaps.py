"""Finds the times in which a group of clients asked, and none got an answer. `outages.py` chooses the groups.

The answers cut a run into *gaps*. An operation is *missed* in the gap in which a healthy system would have answered it,
if it failed or had to wait. A gap is an *outage* if chance does not explain its missed operations.

    answers      |   |                        |   |
    missed              x    x   x    x
    at least            [-------------]
    the outage          [---------------------]
    at most          [------------------------]

Clients see the system only when they ask, so each outage has a lower and an upper bound. A failure proves only that
the system was down when the operation was sent, because the client chose how long to wait. So the bounds depend on the
rate, and not on the timeout. A gap without a proven outage may still hide a short outage, so it has an upper bound too.

The operations that are missed in one gap form a *streak*. If only a share of the operations fails, as with a dead
shard, streaks arise by chance. The system is then *degraded*, which is not an outage: see `degradation.py`.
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
"""A streak counts as an outage if the probability that it arose by chance is below this."""

STRAY_CHANCE = 0.05
"""The share of operations that even a healthy system may miss. So it takes `MIN_MISSED` in a row to show an outage."""

MIN_MISSED = 3
"""The length of the shortest streak whose probability in a healthy system is below `MIN_CHANCE`."""

HUNG_FACTOR = 20
"""An operation that waits for this many times its usual latency says as much as `MIN_MISSED` failures."""

NEARBY_GAPS = (5, 20)
"""How many gaps on each side of a streak we look at, to estimate how well the system served at that time.

Both numbers are tried. The smaller number suits a system that was degraded only briefly.
"""

MIN_STREAKS = 3
"""With this many streaks close together, a system counts as degraded. Fewer streaks count as separate outages."""

IDLE_INTERVALS = 4
"""Clients have stopped asking if they send nothing for this many times the mean interval between two operations."""

PAUSE_INTERVALS = 20
"""Within a streak, clients have paused if they send nothing for this many times the mean interval of that streak."""

MIN_NOTABLE_NS = 50 * NS_PER_MS
"""Reports neither list nor count shorter outages, because most machines cause some of those."""


class Gap(NamedTuple):
    """The time between two answers, and the outage in it. Without an outage, `start_ns` equals `end_ns`."""

    at_most: Span
    """The upper bound of the outage, which is the whole time without an answer."""
    at_least: Span
    """The lower bound of the outage, which is the time for which operations prove that the system was down."""
    start_ns: int
    end_ns: int
    missed: Sequence[Call] = ()
    """The operations that were missed in this gap, in the order in which they were due."""
    f: str = ""
    """The kind of operation that was missed, such as "write", if other kinds got answers meanwhile. Otherwise ""."""
    is_open: bool = False
    """Whether its outage lasted until the load ended."""

    @property
    def seconds(self) -> float:
        """The length of its outage."""
        return (self.end_ns - self.start_ns) / NS_PER_S

    @property
    def has_outage(self) -> bool:
        return self.start_ns != self.end_ns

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
        """Yield the parts of this gap that lie within sorted, disjoint spans.

        A part keeps its share of the outage only if it overlaps the proven time, `at_least`.
        """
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
    """Return the gaps between the answers to `calls`, which must be sorted by their due time.

    We first look at all operations together. Then we look at each kind of operation by itself, because answers to reads
    would hide an outage of writes.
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
        if gap.has_outage:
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
    """Return the outages that reports list and count, in order. Where outages overlap, only the longest is kept."""
    outages: list[Gap] = []
    for gap in sorted((gap for gap in gaps if gap.end_ns - gap.start_ns >= MIN_NOTABLE_NS), key=attrgetter("start_ns")):
        if outages and gap.start_ns < outages[-1].end_ns:
            outages[-1] = max(outages[-1], gap, key=attrgetter("seconds"))
        else:
            outages.append(gap)
    return outages


def _gaps_of_single_kinds(demand: Demand, by_kind: dict[str, "_Answers"], explained: set[int]) -> Iterator[Gap]:
    """Yield the gaps in which one kind of operation was missed, as when writes hang while reads work.

    `explained` has the indexes of the operations that were missed in a general outage, which hit all kinds.
    """
    for f, answers in by_kind.items():
        for number, missed in answers.missed.items():
            # A kind that is rarely sent has a long gap around every general outage. So only the operations that were
            # missed outside the general outages can show an outage of this kind alone.
            own = [call for call in missed if call.invoked.index not in explained]
            if not own:
                continue
            # `evidence` gives extra weight to an operation that hung. If this gap contains a general outage, that
            # outage may explain the hang, so each operation counts only once.
            evidence = answers.evidence(number, own) if len(own) == len(missed) else own
            gap = answers.as_outage(number)._replace(f=f)
            # If any kind had such streaks nearby, the system was only degraded.
            chance = max(kind.chance_of(evidence, gap) for kind in by_kind.values())
            if chance < MIN_CHANCE:
                yield gap
                continue

            # No outage is proven. If an outage is still plausible, we keep the gap so that it raises the upper bound.
            # In a healthy system, one operation that failed or hung makes it plausible. A degraded system has such
            # operations all the time, so it takes several.
            needed_count = 1 if chance <= STRAY_CHANCE else MIN_MISSED
            if sum(_has_suffered(demand, call) for call in own) >= needed_count:
                yield gap.without_outage()


class _Answers:
    """The answers to some operations, which are sorted by their due time. Gap number i ends with answer number i.

    The last gap has no answer that ends it. Clients that send nothing for `idle_ns` have stopped asking.
    """

    def __init__(self, demand: Demand, calls: Sequence[Call], *, idle_ns: int, is_one_node: bool) -> None:
        self._demand, self._idle_ns, self._is_one_node = demand, idle_ns, is_one_node
        self._answers = sorted((call for call in calls if call.is_answered), key=attrgetter("ended_ns"))
        self._times_ns = times_ns = [call.ended_ns for call in self._answers]
        end_ns = min(demand.phases.end_ns, max(call.ended_ns for call in calls))
        self._spans = list(pairwise([max(demand.startup_end_ns, calls[0].due_ns), *times_ns, end_ns]))

        self.missed: defaultdict[int, list[Call]] = defaultdict(list)
        """The missed operations, by the number of their gap. A gap in which nothing was missed has no entry."""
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

        # In a slow system, an outage may be over before any answer is slow enough to count as affected. So an
        # operation has also waited if no client got an answer until twice its usual latency had passed.
        has_waited = expected_ns + self._demand.usual_latency_ns(call) < until_ns <= call.ended_ns
        if not (has_waited or self._demand.is_affected(call)):
            return False
        # A brief wait long after a failure must not prolong the outage. So a slow answer joins a streak only if it took
        # at least as long as the pause since the previous missed operation.
        if number in self.missed:
            return call.due_ns - self.missed[number][-1].ended_ns <= call.elapsed_ns
        return True

    def longest_quiet_gaps(self) -> list[Gap]:
        """Return the longest of the *quiet* gaps, in which no operation was missed.

        Nobody asked during a quiet gap, so it shows only how long an outage could have gone unnoticed. The starts and
        ends of faults cut the run into periods, and we keep the longest gap within each period. It is shortened to
        `idle_ns`. A gap that crosses into another period counts in full, because that is where outages begin.
        """
        edges_ns = self._demand.phase_edges_ns
        longest: dict[tuple[int, int], Span] = {}
        for number, (since_ns, until_ns) in enumerate(self._spans):
            if number in self.missed:
                continue
            # The numbers of the periods in which the gap begins and ends.
            periods = bisect_left(edges_ns, since_ns), bisect_left(edges_ns, until_ns)
            length_ns = until_ns - since_ns
            if periods[0] == periods[1]:
                length_ns = min(length_ns, self._idle_ns)
            start_ns, end_ns = longest.get(periods, (0, 0))
            if length_ns > end_ns - start_ns:
                longest[periods] = since_ns, since_ns + length_ns
        return [
            Gap(at_most=(since, until), at_least=(since, since), start_ns=since, end_ns=since)
            for since, until in longest.values()
        ]

    def as_outage(self, number: int) -> Gap:
        """Return the gap with this number, on the assumption that its missed operations show an outage.

        This method only finds the start, the end and the bounds. The caller tests the assumption with `chance_of`.
        """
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
            # An operation waited until the end of the gap. That proves an outage up to the end only if there is no
            # other node, or if clients kept asking. Otherwise another node may long have been ready to serve them.
            if self._is_one_node or until_ns - last_ns <= self._idle_ns:
                last_ns = until_ns
        else:
            # The outage counts only for as long as clients went on asking. Without a rate, they ask while they wait.
            asked_until = self._expected_ns if self._demand.has_rate else attrgetter("ended_ns")
            end_ns = min(until_ns, max(last_ns, *map(asked_until, missed)) + self._idle_ns)
        # The outage is open if no answer ends it. It is also open if operations failed and the next answer came only
        # after the load, because the end of the load alone may let an overloaded system answer again.
        has_failed_to_end = until_ns >= self._demand.end_ns and not all(call.is_answered for call in missed)
        is_open = has_failed_to_end or number == len(self._answers)
        return Gap((since_ns, until_ns), (first_ns, last_ns), start_ns, end_ns, self.missed[number], is_open=is_open)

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

    def evidence(self, number: int, missed: list[Call]) -> list[Call]:
        """Return the streak by which `chance_of` should judge these missed operations of a gap.

        One long hang says as much as several failures. So if the first operation hung, it is repeated until the streak
        has `MIN_MISSED` entries.
        """
        first = missed[0]
        waited_ns = min(self._spans[number][1], first.ended_ns) - first.invoked.time
        has_hung = waited_ns > _hung_ns(self._demand, first)
        # A hang counts if a waiting operation got the answer that ends the gap, so that no later one was served first.
        # Without a rate it always counts, because no further operation comes while the clients hang.
        if has_hung and (self._ends_with_wait(number, missed) or not self._demand.has_rate):
            return missed + [first] * (MIN_MISSED - len(missed))
        return missed

    def chance_of(self, streak: Sequence[Call], gap: Gap) -> float:
        """Return the probability that this streak arose by chance, given how well the system served around the gap.

        If half of all operations fail, then five in a row will fail sooner or later. So we estimate from nearby streaks
        which share of the operations fails. Only comparable failures can explain the streak:

        - Failures at the clients of one dead node do not explain failures at other clients.
        - Failures after one fault do not explain failures after the next fault.
        - Answers that are a little slow do not explain a long silence.

        For example, five failures in a row have a chance of 0.05 ** 5 in a healthy system, so they are an outage. If
        half of the nearby operations fail too, and the run has 10 streaks, the chance is about 10 * 0.5 ** 5, or 0.3.
        """
        chances = [STRAY_CHANCE ** len(streak)]  # The probability in a healthy system.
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
        """Return the numbers of the gaps, up to `reach` gaps away, that missed an operation comparable to `example`.

        An operation is comparable if it followed the same fault, and either failed or waited more than half as long.
        """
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
    """Estimate the probability that an operation is missed, from streaks with `answer_count` answers between them."""
    missed_count = sum(map(len, streaks))
    count = missed_count + answer_count
    # There are two estimates: the share of missed operations, and the share of answers that a streak follows. They
    # agree if failures are independent. The second estimate is lower if the streaks are real outages.
    share = min(missed_count / count, len(streaks) / answer_count)
    return (share * count + MIN_MISSED) / (count + MIN_MISSED)  # A small sample may flatter, so we add a few failures.


def _hung_ns(demand: Demand, call: Call) -> int:
    return max(MIN_NOTABLE_NS, HUNG_FACTOR * demand.usual_latency_ns(call))


def _has_suffered(demand: Demand, call: Call) -> bool:
    """Return whether a missed operation failed or hung, and so hints at an outage of its kind.

    An operation that a fault caught under way does not count, because that can happen to operations of any kind.
    """
    is_bad = demand.is_unserved(call) or call.elapsed_ns > _hung_ns(demand, call)
    return is_bad and demand.attributed_time_ns(call) == call.due_ns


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
