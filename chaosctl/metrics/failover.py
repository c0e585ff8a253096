"""How fast nodes detect a failure and replace a leader, and how often they suspect a node that is running.

Each change of leader is charged to one fault at most. The metrics of failure detectors follow Chen, Toueg and Aguilera,
"On the Quality of Service of Failure Detectors" (2002). To suspect a paused or partitioned node is a mistake there.

A fault *hits* a leader if it targets it or leaves it without a majority. A *term* is the time in which one node led.
A *monitor* is a node that watches others, and *suspects* those that it believes to have crashed.
"""

from collections.abc import Iterator
from typing import ClassVar, NamedTuple

from chaosctl.history.event_types.elections import Suspected
from chaosctl.history.events import events_of
from chaosctl.history.leadership import LeaderTerm, leader_at
from chaosctl.history.measurements import MeasuredValue
from chaosctl.history.phases import Occurrence
from chaosctl.history.records import FaultRow
from chaosctl.history.suspicions import overlaps, watches_of
from chaosctl.metrics.metric import PHASES, Interval, Observed, longest

SILENCING_FAULTS = ("crash", "pause", "partition")
"""The kinds of fault that stop all of a leader's heartbeats."""


class DetectTime:
    """Time from a fault that hit the leader until a node suspects it or starts an election. The longest counts.

    For `failure-detector`, it is the time from a crash until a monitor suspects the node for good (T_D). If a monitor
    never did and the node stayed down, the time is a lower bound (`at_least`).
    """

    unit: ClassVar[str] = "s"
    better: ClassVar[str] = "lower"
    dimensions: ClassVar[tuple[str, ...]] = ()
    needs: ClassVar[tuple[str, ...]] = ("fault", "event:suspected|event:election_started")

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return the longest time; nothing if there was nothing to detect."""
        if crashes := list(_crash_detections(observed)):
            mean_s = sum(crash.seconds for crash in crashes) / len(crashes)
            return [longest(crashes, mean_s=mean_s)]
        return _slowest(list(_leader_detections(observed)))


class TakeoverTime:
    """Time from a fault that hit the leader until a node becomes leader. This may be the same node.

    The longest counts, and `extra.each` lists all. Faults that the leader survived do not count. If no node took over,
    the time is a lower bound (`at_least`).
    """

    unit: ClassVar[str] = "s"
    better: ClassVar[str] = "lower"
    dimensions: ClassVar[tuple[str, ...]] = ()
    needs: ClassVar[tuple[str, ...]] = ("leader", "fault")

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return the longest time; nothing if no fault ended a leader's term."""
        takeovers = [_takeover(observed, term, faults) for term, faults in _faults_by_term(observed)]
        return _slowest([takeover for takeover in takeovers if takeover is not None])


class MistakeRate:
    """How often per second a monitor wrongly starts to suspect a running node (1 / T_MR). Mean over all pairs."""

    unit: ClassVar[str] = "1/s"
    better: ClassVar[str] = "lower"
    dimensions: ClassVar[tuple[str, ...]] = ("phase",)
    needs: ClassVar[tuple[str, ...]] = ("pattern", "workload:suspects")

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return a rate per phase; nothing without monitors."""
        return [
            MeasuredValue(sums.mistakes * 1e9 / sums.watched_ns, 1, sums.phase, extra={"mistakes": sums.mistakes})
            for sums in _accuracies(observed)
        ]


class QueryAccuracy:
    """Share of the time in which a monitor is right about a running node (P_A). Mean over all pairs.

    The mean duration of a mistake (T_M) is (1 - `query-accuracy`) / `mistake-rate`.
    """

    unit: ClassVar[str] = "share"
    better: ClassVar[str] = "higher"
    dimensions: ClassVar[tuple[str, ...]] = ("phase",)
    needs: ClassVar[tuple[str, ...]] = ("pattern", "workload:suspects")

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return a share per phase; nothing without monitors."""
        return [MeasuredValue(1 - sums.wrong_ns / sums.watched_ns, 1, sums.phase) for sums in _accuracies(observed)]


class _Reaction(NamedTuple):
    """A fault, and the time from its start until it was detected or a node took over."""

    fault: Occurrence
    interval: Interval


def _leader_detections(observed: Observed) -> Iterator[_Reaction]:
    """Yield the time from each fault that hit a leader to the first suspicion or election, if there was one."""
    elections_ns = [row.time for row in observed.events("became_candidate", "election_started")]
    suspicions = events_of(observed.recording, Suspected)
    for term, faults in _faults_by_term(observed):
        takeover = _takeover(observed, term, faults)
        times = elections_ns + [event.time for event in suspicions if event.of == term.node]
        for fault in faults:
            if takeover is not None and takeover.fault is fault:
                until_ns = takeover.interval.end_ns
            else:  # A fault that the leader survived can be detected only while it is the latest one and active.
                later_starts = [other.start_ns for other in faults if other.start_ns > fault.start_ns]
                until_ns = min([fault.end_ns, *later_starts])
            if detected := [time for time in times if fault.start_ns < time <= until_ns]:
                yield _Reaction(fault, Interval(fault.start_ns, min(detected)))


def _faults_by_term(observed: Observed) -> Iterator[tuple[LeaderTerm, list[Occurrence]]]:
    """Yield each term whose leader was hit by faults, with these faults in order."""
    nodes = observed.recording.info.nodes
    faults = [(fault, leader_at(observed.terms, fault.start_ns)) for fault in observed.phases.occurrences]
    for term in observed.terms:
        during_term = [fault for fault, current_term in faults if current_term is term]
        hits = [fault for fault in during_term if _hits(fault.row, term.node, nodes)]
        if hits:
            yield term, hits


def _hits(row: FaultRow, leader: str, nodes: tuple[str, ...]) -> bool:
    """Return whether a fault targets the leader, or leaves it without a majority."""
    if row.cuts:
        unreachable = {node for cut in row.cuts if leader in cut for node in cut if node != leader}
    elif row.groups:
        unreachable = {node for group in row.groups if leader not in group for node in group}
    else:
        return leader in row.targets
    reachable = len(nodes) - len(unreachable.intersection(nodes))
    return 2 * reachable <= len(nodes)


def _takeover(observed: Observed, term: LeaderTerm, faults: list[Occurrence]) -> _Reaction | None:
    """Return the fault that ended a term, with the time until the next leader; None if none of these did."""
    later_starts = [other.start_ns for other in observed.terms if other.start_ns > faults[0].start_ns]
    if not later_starts and not term.is_over:
        return None
    cause = _fault_that_ended_term(observed, faults, ended_ns=min([term.end_ns, *later_starts]))
    if cause is None:
        return None
    next_leader_ns = min(later_starts, default=None)
    return _Reaction(cause, observed.interval(cause.start_ns, next_leader_ns))


def _fault_that_ended_term(observed: Observed, faults: list[Occurrence], ended_ns: int) -> Occurrence | None:
    """Return which of the faults that hit a leader explains the end of its term, if any."""
    started = [fault for fault in faults if fault.start_ns <= ended_ns]
    active = [fault for fault in started if ended_ns <= fault.end_ns]
    for fault in active:
        if fault.row.kind in SILENCING_FAULTS:
            return fault

    # The latest fault counts even if it has just ended: an election that it set off may finish later.
    latest = started[-1]
    is_recent = ended_ns <= latest.end_ns + observed.recording.info.timeout * 1e9
    is_superseded = any(latest.end_ns < other.start_ns <= ended_ns for other in observed.phases.occurrences)
    if is_recent and not is_superseded:
        return latest
    return active[-1] if active else None


def _slowest(reactions: list[_Reaction]) -> list[MeasuredValue]:
    """Return the longest reaction time, with all reactions in `extra.each`."""
    if not reactions:
        return []
    entries = []
    for fault, interval in reactions:
        entry = {"fault": fault.row.name, "occurrence": fault.row.occurrence, "seconds": interval.seconds}
        if interval.is_open:
            entry["at_least"] = True
        entries.append(entry)
    return [longest([reaction.interval for reaction in reactions], each=entries)]


def _crash_detections(observed: Observed) -> Iterator[Interval]:
    """Yield how long each monitor took for each crash, except where the node restarted first."""
    for watch in watches_of(observed.recording):
        fully_watched = [span for span in watch.down if overlaps([span], watch.watching) == [span]]
        for down_ns, up_ns in fully_watched:
            since_ns = next((start for start, end in watch.suspecting if start < up_ns <= end), None)
            if since_ns is not None:
                yield observed.interval(down_ns, since_ns)
            elif up_ns >= observed.phases.duration_ns:
                yield Interval(down_ns, up_ns, is_open=True)


class _Accuracy(NamedTuple):
    """Sums over all pairs of a monitor and a node, for the time in which both were running."""

    phase: str
    watched_ns: int
    wrong_ns: int
    mistakes: int


def _accuracies(observed: Observed) -> Iterator[_Accuracy]:
    """Yield the sums of each phase in which a monitor watched a running node."""
    watches = watches_of(observed.recording)
    for phase in PHASES:
        watched_ns = wrong_ns = mistakes = 0
        for watch in watches:
            running = [part for span in observed.phases.spans(phase) for part in watch.both_running(span)]
            watched_ns += sum(end - start for start, end in running)
            wrong_ns += sum(end - start for start, end in overlaps(watch.suspecting, running))
            mistakes += sum(start <= since < end for since, _ in watch.suspecting for start, end in running)
        if watched_ns:
            yield _Accuracy(phase, watched_ns, wrong_ns, mistakes)
