"""Leadership as the nodes reported it: elections, times with two leaders, and what old leaders wrote.

Here, a *term* is the time in which one node considered itself the leader (`facts/consensus/leadership.py`). Terms can
overlap: a leader that is partitioned off does not learn at once that the others have elected a new one.

A *fencing token* is a number that grows with each new leader, and that the leader sends with every write. A resource
that remembers the highest token can refuse a leader that has been replaced and does not know it yet (M. Kleppmann, "How
to do distributed locking", 2016). The number of the leader's term is such a token.
"""

from bisect import bisect_right
from itertools import product
from operator import attrgetter

from chaosctl.analysis.facts.consensus.leadership import (
    leader_counts_between,
    leader_failures,
    overlaps_of,
    successor_terms,
)
from chaosctl.analysis.facts.run.phases import ALL, FAULTS
from chaosctl.analysis.metrics.failover import with_polling_precision
from chaosctl.analysis.metrics.metric import (
    PHASES,
    Interval,
    Metric,
    Observed,
    counts_by_phase,
    longest_duration,
)
from chaosctl.analysis.metrics.needs import LEADER, PARTITION, AnyOf
from chaosctl.recording.event_types.consensus import WorkWritten
from chaosctl.recording.events import events_of
from chaosctl.recording.files.measurements import MeasuredValue
from chaosctl.recording.spans import intersect_spans, merge_spans, total_length_ns
from chaosctl.support.units import NS_PER_S


class LeaderChanges(Metric):
    """Number of elections that a node won, including the first one of the run.

    Like etcd's count of leader changes, it excludes elections that no node won. `failover-time` shows their cost.
    A leader that is elected again counts too, which it does not for `failovers`.
    """

    unit = "elections"
    better = "lower"
    dimensions = ("phase",)
    needs = (LEADER,)

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return a count per phase, from the start of the workload to the end of the grace period."""
        if observed.recording.info.leader_event is None:
            return []
        return _count_starts(observed, [term.start_ns for term in observed.terms])


class Failovers(Metric):
    """Number of times that another node took over as the leader.

    If n1 is elected, crashes, and is elected again, the value is 0, although `leader-changes` is 2.
    """

    unit = "failovers"
    better = "lower"
    dimensions = ("phase",)
    needs = (LEADER,)

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return a count per phase, from the start of the workload to the end of the grace period."""
        if observed.recording.info.leader_event is None:
            return []
        return _count_starts(observed, [term.start_ns for term in successor_terms(observed.recording)])


def _count_starts(observed: Observed, starts_ns: list[int]) -> list[MeasuredValue]:
    """Return how many terms began in each phase, from the start of the workload to the end of the grace period."""
    times_ns = [start_ns for start_ns in starts_ns if 0 <= start_ns < observed.phases.end_ns]
    # Without samples, a metric has no value. We count the run as one sample, so that 0 elections are reported too.
    return counts_by_phase(observed, times_ns, samples=1)


class DualLeaderTime(Metric):
    """Time in which two or more nodes considered themselves the leader. Terms can make this harmless."""

    unit = "s"
    better = "lower"
    dimensions = ("phase",)
    needs = (LEADER,)

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return the total per phase. `all` includes the grace period. A leader that cannot be asked is left out."""
        if observed.recording.info.leader_event is None:
            return []

        whole_run = (0, observed.phases.end_ns)
        # chaosctl polls a real server for its role. A leader that stops answering may still lead, or may have stepped
        # down. So we measure twice: with terms that end when the answers stop, and with the full terms. We report the
        # first time, which is certain. If the second is longer, the first is only a lower bound.
        recording = observed.recording
        certain_spans = [(start_ns, end_ns) for start_ns, end_ns, _ in overlaps_of(recording)]
        possible_spans = [(start_ns, end_ns) for start_ns, end_ns, _ in overlaps_of(recording, with_silent=True)]
        # chaosctl itself decides when to end a fault that waits for a failover. If two nodes still led at that moment,
        # they might have gone on for ever, so the measured time is only a lower bound.
        repairs_ns = [failure.fault.end_ns for failure in leader_failures(recording)]
        lasted_until_repair = any(start < at < end for (start, end), at in product(certain_spans, repairs_ns))
        waits = [Interval(start, end, is_open=end == observed.phases.end_ns) for start, end in possible_spans]

        values = []
        for phase in PHASES:
            phase_spans = [whole_run] if phase == ALL else observed.phases.spans(phase)
            if not phase_spans:
                continue
            certain_ns = total_length_ns(intersect_spans(certain_spans, phase_spans))
            possible_ns = total_length_ns(intersect_spans(possible_spans, phase_spans))
            value = MeasuredValue(certain_ns / NS_PER_S, samples=1, phase=phase)
            is_cut_off = lasted_until_repair and phase in (ALL, FAULTS)
            if certain_ns < possible_ns or is_cut_off or observed.may_be_longer(waits, phase):
                value.mark_as_lower_bound()
            values.append(value)
        return with_polling_precision(values, observed)


class LeaderConvergenceTime(Metric):
    """Time from the end of a partition until exactly one node considers itself the leader.

    If a partition heals at 4 s with two leaders, and the stale one steps down at 4.1 s, the value is 0.1 s.

    - Partitions that overlap, or follow each other without a pause, count as one.
    - The value is a lower bound if there was no single leader before the next partition or the end of the run.
    """

    unit = "s"
    better = "lower"
    needs = (LEADER, PARTITION)

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return the longest time; nothing if no partition ended."""
        if observed.recording.info.leader_event is None:
            return []
        phases = observed.phases
        partitioned_spans = merge_spans((fault.start_ns, fault.end_ns) for fault in phases.faults if fault.row.cuts)
        waits = [_convergence_after(observed, end_ns) for _, end_ns in partitioned_spans if end_ns < phases.end_ns]
        return [longest_duration(observed, waits)] if waits else []


class FencedWrites(Metric):
    """Writes of stale leaders that the resource rejected.

    The resource is what leaders write to, such as shared storage. With *fencing*, it rejects a write of term 4 once it
    has seen term 5, so a leader that was replaced can do no damage.
    """

    unit = "writes"
    better = "lower"
    dimensions = ("phase",)
    needs = (AnyOf(data_types=("fenced-work",)), AnyOf(events=("fenced",)))

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return a count per phase; nothing if no write reached the resource."""
        times_ns = [event.time for event in observed.events("fenced")]
        return counts_by_phase(observed, times_ns, samples=len(observed.events("written", "fenced")))


class UnfencedWrites(Metric):
    """Unfenced writes: those of stale leaders that the resource accepted.

    For example, the leader of term 4 wakes from a pause and writes to shared storage after the leader of term 5 did.
    """

    depends_on_time = False
    measures_damage = True
    unit = "writes"
    better = "lower"
    dimensions = ("phase",)
    needs = (AnyOf(data_types=("fenced-work",)), AnyOf(events=("written",)))

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return per phase how many writes followed one with a higher fencing token."""
        # `position` is the order in which the resource itself applied the writes.
        writes = sorted(events_of(observed.recording, WorkWritten), key=lambda event: event.position)
        highest_token = 0
        damaging_ns = []
        for write in writes:
            if write.token < highest_token:
                damaging_ns.append(write.time)
            highest_token = max(highest_token, write.token)
        return counts_by_phase(observed, damaging_ns, samples=len(writes))


def _convergence_after(observed: Observed, healed_ns: int) -> Interval:
    """Return the time after a partition until one leader remained. It is open if we stopped looking before that."""
    until_ns = _next_disruption_ns(observed, healed_ns)
    counts = leader_counts_between(observed.terms, healed_ns, until_ns)
    # One leader may be followed by two again. The nodes have converged when the last time with two or none ends.
    converged_ns = max((count.end_ns for count in counts if count.leaders != 1), default=healed_ns)
    return Interval(healed_ns, converged_ns, is_open=converged_ns == until_ns)


def _next_disruption_ns(observed: Observed, healed_ns: int) -> int:
    """Return until when we attribute changes of leadership to the partition that healed at `healed_ns`.

    We stop at the next partition, at the next fault that starts while exactly one node leads, or at the end of the run.
    If a fault of another kind starts while two nodes or none lead, we go on, because the nodes are still recovering
    from the healed partition.
    """
    faults = observed.phases.faults
    for fault in faults[bisect_right(faults, healed_ns, key=attrgetter("start_ns")) :]:
        leader_count = sum(term.start_ns < fault.start_ns <= term.end_ns for term in observed.terms)
        if fault.row.cuts or leader_count == 1:
            return min(fault.start_ns, observed.phases.end_ns)
    return observed.phases.end_ns
