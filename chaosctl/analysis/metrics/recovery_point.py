"""How much time's worth of acknowledged writes a fault has cost: the recovery point, which an RPO limits.

Clients write only now and then, so a run shows two bounds. Here an asynchronous standby replaces a crashed primary:

    survived        lost       lost     lost    crash
                    |--------- at least --------|
    |----------------- at most -----------------|

`facts/visibility/` says which writes are lost. The writes that one fault has lost are an *incident*.
"""

import math
from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Hashable, Iterator, Sequence
from itertools import pairwise
from operator import attrgetter, itemgetter
from typing import NamedTuple

from chaosctl.analysis.facts.consensus.leadership import terms_of
from chaosctl.analysis.facts.data.values import hashable_set
from chaosctl.analysis.facts.run.node_lifetimes import downtimes_of, wiped_nodes
from chaosctl.analysis.facts.run.phases import Phases
from chaosctl.analysis.facts.visibility import COMPARE_BY_DATA_TYPE, visibility_of
from chaosctl.analysis.facts.visibility.accesses import Write
from chaosctl.analysis.facts.visibility.lag import settle_time_ns
from chaosctl.analysis.metrics.consistency import lost_writes
from chaosctl.analysis.metrics.metric import Metric, Observed
from chaosctl.analysis.metrics.needs import WRITES, AnyOf
from chaosctl.experiment.values import TomlTable
from chaosctl.recording.calls import Call
from chaosctl.recording.files.measurements import MeasuredValue
from chaosctl.recording.recording import Recording
from chaosctl.recording.spans import Span
from chaosctl.support.grouping import grouped
from chaosctl.support.units import END_OF_TIME, NS_PER_S, to_ns

ALL_DATA = "all_data"
"""The key in `extra` that says that the system has lost everything that was ever written."""

_sent_ns = attrgetter("call.sent_ns")


class Rpo(Metric):
    """Longest stretch of time whose acknowledged writes are lost. A recovery point objective (RPO) limits it.

    A primary crashes at 60 s. The oldest write that its standby lacks was acknowledged at 31 s, and the last one that
    has survived was sent at 29 s. So 29 to 31 s of writes are lost, and a threshold between these bounds is `unknown`.
    In a split brain, the time lasts until the last lost write. A wipe of the only copy loses *all data*, which misses
    every limit. A threshold such as `rpo <= 30s` accepts lost writes, as one on `lost-writes` does. Only a file that
    names this metric in a threshold or in `highlight` gets it.

    The bounds are in `extra.bounds`. A higher rate narrows them, and so does a set, because no write hides its losses.

    - The lower bound lasts from the oldest lost write to the fault, or to the last lost write if that came later, as in
      a split brain. It is at least the latency of a lost write, so any loss misses `rpo <= 0s`.
    - The upper bound begins with the last older write from before the fault that is known to have survived. It ends
      when the node crashed, or when its clients next had a write that failed or survived. It includes the writes that
      only may be lost.
    - If no older write has survived, the value is a lower bound. So it is for a counter, which does not show which
      writes it lacks.
    - *All data* is lost (`extra.all_data`) if no write from before the fault has survived, and no lag explains that:
      every disk was wiped, or a lost write was older than the settle time and than each duration among the options.
      That misses every limit.
    - If no write is lost, the value is 0. But a design that loses writes in a failover or a crash, such as an
      asynchronous standby, may only have been idle. Its upper bound is then the time from the last write to the fault,
      unless the acknowledgement of a write has triggered that fault.
    - Each write counts for the first fault that had not ended by then. The losses of two faults count as one stretch,
      unless their clients had writes in between that survived.
    """

    depends_on_time = False
    measures_damage = True
    unit = "s"
    better = "lower"
    needs = (AnyOf(data_types=tuple(COMPARE_BY_DATA_TYPE)), WRITES)

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return one value for the whole run; nothing if no final read was answered."""
        point = recovery_point_of(observed.recording)
        if point is None:
            return []
        value = MeasuredValue(point.low_s, samples=lost_writes(observed.recording).samples)
        if point.is_all_data:
            value.extra[ALL_DATA] = True
        if point.high_s == math.inf:
            value.mark_as_lower_bound()
        elif point.high_s > point.low_s:
            value.extra["bounds"] = [point.low_s, point.high_s]
        return [value]


class RecoveryPoint(NamedTuple):
    """The bounds of the metric `rpo`."""

    low_s: float
    high_s: float
    """Infinite if the run shows only a lower bound."""
    is_all_data: bool = False


class SkippedTime(NamedTuple):
    """A steady part of a run that stands for a longer time."""

    steady: Span
    seconds: float
    """By how much it is longer in reality."""


def recovery_point_of(recording: Recording, skipped: SkippedTime | None = None) -> RecoveryPoint | None:
    """Return the worst incident of a run, or None if its reads cannot show a lost write.

    Losses that go on through the `skipped` time are that much longer.
    """
    if recording.info.data_type not in COMPARE_BY_DATA_TYPE or not lost_writes(recording).samples:
        return None
    visibility = visibility_of(recording)
    if visibility.is_guess and visibility.lost:
        acknowledged = [write for write in visibility.writes if write.call.outcome == "ok"]
        return RecoveryPoint(_shortest_latency_ns(acknowledged) / NS_PER_S, math.inf)

    history = _WriteHistory(recording)
    points = [history.recovery_point(incident, skipped) for incident in history.incidents()]
    points += [RecoveryPoint(0, history.idle_before_s(time_ns)) for time_ns in _unaimed_risks_ns(recording)]
    high_s = max((point.high_s for point in points), default=0.0)
    return RecoveryPoint(
        low_s=max((point.low_s for point in points), default=0.0),
        high_s=high_s if visibility.has_upper_bound else math.inf,
        is_all_data=any(point.is_all_data for point in points),
    )


def may_have_been_idle(recording: Recording) -> bool:
    """Return whether no write is lost, although a fault would have lost one that came just before it."""
    point = recovery_point_of(recording)
    return point is not None and not point.low_s and bool(_unaimed_risks_ns(recording))


def aim_at_write(recording: Recording, before_s: float) -> tuple[float, TomlTable] | None:
    """Return the `at` and the `when` of a fault that hits as the last write before this time is acknowledged.

    It is a write of the clients that are nearest to their node, because a partition could cut off a longer response.
    """
    calls = [write.call for write in visibility_of(recording).writes]
    calls = [call for call in calls if call.outcome == "ok" and call.ended_ns < to_ns(before_s)]
    if not calls:
        return None
    fastest = min(calls, key=attrgetter("latency_ns"))
    nearest = [call for call in calls if (call.home, call.region) == (fastest.home, fastest.region)]
    last = max(nearest, key=attrgetter("sent_ns"))
    return last.sent_ns / NS_PER_S, {"message": _acknowledgement_of(last)}


class _WriteHistory:
    """The writes of a run by their fate. Each list is in the order in which they were sent."""

    def __init__(self, recording: Recording) -> None:
        visibility = visibility_of(recording)
        self.recording = recording
        self.phases = Phases.of(recording)
        self.lost = visibility.lost
        self.missed = visibility.lost | visibility.unverified | visibility.pending
        suspected = visibility.lost | visibility.perhaps_lost
        writes = sorted(visibility.writes, key=_sent_ns)
        acknowledged = [write for write in writes if write.call.outcome == "ok"]

        self.suspected = [write for write in acknowledged if write in suspected]
        """Those that are lost, or may be."""
        self.others = [write for write in acknowledged if write not in suspected]
        self.survivors = self._shown_after_loss(self.others) if visibility.may_hide_losses else self.others
        self.survivors_by_home = grouped(self.survivors, attrgetter("call.home"))
        self.failures_by_home = grouped([each for each in writes if not each.call.has_result], attrgetter("call.home"))

    def _shown_after_loss(self, writes: Sequence[Write]) -> list[Write]:
        """Return the writes that a read still returned when they would have been lost. Others were overwritten."""
        losing_until_ns = {write.call.node: write.call.ended_ns for write in self.suspected}
        shown_ns: defaultdict[tuple[Hashable, Hashable], int] = defaultdict(int)
        for read in visibility_of(self.recording).reads:
            read_ns = END_OF_TIME if read.call.invoked.final else read.call.sent_ns
            if read_ns > losing_until_ns.get(read.call.node, 0):
                for value in hashable_set(read.values):
                    shown_ns[read.key, value] = max(shown_ns[read.key, value], read_ns)
        return [write for write in writes if shown_ns[write.key, write.value] >= self._fault_ns(write)]

    def _fault_ns(self, write: Write) -> int:
        """Return the start of the first fault that had not ended when a write was sent, or END_OF_TIME."""
        spans = self.phases.fault_spans
        index = bisect_left(spans, write.call.sent_ns, key=itemgetter(1))
        return spans[index][0] if index < len(spans) else END_OF_TIME

    def incidents(self) -> list[list[Write]]:
        """Return the suspected writes, split where one fault's losses end and those of another begin."""
        incidents = [self.suspected[:1]] if self.suspected else []
        for earlier, write in pairwise(self.suspected):
            is_other_fault = self._fault_ns(write) != self._fault_ns(incidents[-1][0])
            # In a split brain, the writes of the other side survive all the time, so only these clients count.
            homes = earlier.call.home, write.call.home
            next_ends_ns = [_next_end_ns(self.survivors_by_home[home], earlier) for home in homes]
            if is_other_fault and max(next_ends_ns) < write.call.ended_ns:
                incidents.append([])
            incidents[-1].append(write)
        return incidents

    def recovery_point(self, incident: Sequence[Write], skipped: SkippedTime | None) -> RecoveryPoint:
        """Return the bounds of one incident."""
        lost = [write for write in incident if write in self.lost]
        start_ns = self._last_survivor_ns(min(incident[0].call.sent_ns, self._fault_ns(incident[0])))
        end_ns = self._latest_end_ns(incident)
        low_s = self._certain_ns(lost) / NS_PER_S
        high_s = max(low_s, (end_ns - start_ns) / NS_PER_S)

        if skipped:
            steady_start_ns, steady_end_ns = skipped.steady
            if start_ns < steady_end_ns and steady_start_ns < end_ns:
                high_s += skipped.seconds
            # Losses in both halves show that they belong to the steady state, and not to its start or its end.
            middle_ns = (steady_start_ns + steady_end_ns) // 2
            if lost and lost[0].call.sent_ns < middle_ns < lost[-1].call.sent_ns:
                low_s += skipped.seconds
        return RecoveryPoint(low_s, high_s, is_all_data=bool(lost) and self._is_all_data(lost[0]))

    def idle_before_s(self, fault_ns: int) -> float:
        """Return for how long before a fault no write is known to have survived."""
        return (fault_ns - self._last_survivor_ns(fault_ns)) / NS_PER_S

    def _last_survivor_ns(self, before_ns: int) -> float:
        """Return when the last survivor before this time was sent, or minus infinity."""
        count = bisect_left(self.survivors, before_ns, key=_sent_ns)
        # One that was still in flight may have been committed after the fault, by another node.
        for index in reversed(range(count)):
            survivor = self.survivors[index]
            if survivor.call.ended_ns <= before_ns:
                return survivor.call.sent_ns
        return -math.inf

    def _certain_ns(self, lost: Sequence[Write]) -> int:
        if not lost:
            return 0
        end_ns = lost[-1].call.sent_ns
        fault_ns = self._fault_ns(lost[-1])
        if end_ns < fault_ns < END_OF_TIME and _next_end_ns(self.others, lost[-1]) > fault_ns:
            end_ns = fault_ns
        return max(end_ns - min(write.call.ended_ns for write in lost), _shortest_latency_ns(lost))

    def _latest_end_ns(self, incident: Sequence[Write]) -> int:
        """Return from when on no further write would have been acknowledged and then lost."""
        last_by_home = {write.call.home: write for write in incident}
        ends_ns = []
        for home, last in last_by_home.items():
            next_survivor_ns = _next_end_ns(self.survivors_by_home[home], last)
            ends_ns.append(min(next_survivor_ns, _next_end_ns(self.failures_by_home[home], last)))

        # The writes next to lost ones are suspected only as a part of their streak, which a crash ends.
        missed = [write for write in incident if write in self.missed] or incident
        crashes_ns = []
        for node in {write.call.node for write in missed}:
            crashes_ns += [each.died_ns for each in downtimes_of(self.recording).get(node, ()) if each.is_death]
        later_crashes_ns = [time_ns for time_ns in crashes_ns if time_ns >= missed[-1].call.sent_ns]
        return min(max(ends_ns), self.phases.end_ns, *later_crashes_ns)

    def _is_all_data(self, oldest: Write) -> bool:
        """Return whether a fault has left none of the earlier writes, although the oldest was no longer on its way."""
        fault_ns = self._fault_ns(oldest)
        if fault_ns == END_OF_TIME or any(write.call.ended_ns < fault_ns for write in self.others[:1]):
            return False
        is_every_disk_wiped = wiped_nodes(self.recording).issuperset(self.recording.info.nodes)
        age_ns = fault_ns - oldest.call.ended_ns
        return is_every_disk_wiped or age_ns > _longest_lag_ns(self.recording)


def _next_end_ns(writes: Sequence[Write], earlier: Write) -> int:
    """Return the end of the first of these writes that was sent after another had ended, or END_OF_TIME."""
    index = bisect_right(writes, earlier.call.ended_ns, key=_sent_ns)
    return writes[index].call.ended_ns if index < len(writes) else END_OF_TIME


def _shortest_latency_ns(writes: Sequence[Write]) -> int:
    return max(1, min(write.call.ended_ns - write.call.sent_ns for write in writes))


def _longest_lag_ns(recording: Recording) -> int:
    """Return for how long the system may hold a write back. This is an upper bound.

    Any option with the type of a duration may be such a lag. A bound that is too high only withholds "all data".
    """
    durations_s = recording.info.timing.durations_s.values()
    return max([settle_time_ns(recording), *map(to_ns, durations_s)])


def _acknowledgement_of(write: Call) -> str:
    return f"{write.invoked.f}_ok"


def _unaimed_risks_ns(recording: Recording) -> list[int]:
    """Return the risky faults that may have fallen between two writes, because no acknowledgement triggered them."""
    acknowledgements = {_acknowledgement_of(write.call) for write in visibility_of(recording).writes}
    aimed_ns = set()
    for fault in Phases.of(recording).faults:
        trigger = fault.row.fault.when
        if trigger and trigger.message in acknowledgements:
            aimed_ns.add(fault.start_ns)
    return [time_ns for time_ns in _risky_faults_ns(recording) if time_ns not in aimed_ns]


def _risky_faults_ns(recording: Recording) -> Iterator[int]:
    """Yield the start of each fault in which this design would have lost a write that came just before it."""
    trade_offs = recording.info.contract.loss_trade_offs
    phases = Phases.of(recording)
    if "crash" in trade_offs:
        yield from (fault.start_ns for fault in phases.faults if fault.row.is_crash_start)
    if "failover" in trade_offs:
        terms = sorted(terms_of(recording), key=attrgetter("start_ns"))
        for previous, term in pairwise(terms):
            begun_count = bisect_right(phases.fault_spans, term.start_ns, key=itemgetter(0))
            if begun_count and term.node != previous.node:
                yield phases.fault_spans[begun_count - 1][0]
