"""What it costs to replace a failed leader: time, and the work that it had under way.

    fault hits the leader      first suspicion or election      new leader
    |───── detection-time ────────|                                |
    |───── failover-time ───────────────────────────────────────|

A *term* is the time in which one node is the leader. A fault *hits* a leader if it targets it or cuts it off
(`facts/consensus/cut_off_leaders.py`). If the leader is cut off when its term ends, the failover began when it was cut
off, and no other fault matters. Otherwise the recording does not say which fault ended the term, so the failover began
somewhere between the first and the last of the faults that can have done it.

The leader of a task queue copies its records to a standby, which is *promoted* if the leader fails. The standby may
lack the newest records, so it asks the workers for theirs, and starts each task again whose state it does not know.
"""

from collections.abc import Iterator, Mapping, Sequence
from operator import attrgetter
from typing import NamedTuple

from chaosctl.analysis.facts.consensus.cut_off_leaders import cut_offs_of, is_partition, separated_from
from chaosctl.analysis.facts.consensus.leadership import (
    LeaderTerm,
    leader_at,
    leader_failures,
    polling_delays_ns,
    polling_precision_ns,
    terms_of,
)
from chaosctl.analysis.facts.consensus.quorums import quorum_at
from chaosctl.analysis.facts.run.phases import FaultPeriod
from chaosctl.analysis.metrics.failure_detectors import crash_detections
from chaosctl.analysis.metrics.fault_onset import onset_of
from chaosctl.analysis.metrics.metric import (
    COMMAND_TIME,
    UNCERTAIN_CAUSE,
    Interval,
    Metric,
    Observed,
    counts_by_phase,
    longest_duration,
)
from chaosctl.analysis.metrics.needs import FAULT, LEADER, AnyOf
from chaosctl.faults.node_faults import Operator
from chaosctl.faults.row import FaultRow
from chaosctl.recording.event_types.consensus import Suspected, TaskStarted
from chaosctl.recording.events import events_of
from chaosctl.recording.files.measurements import MeasuredValue
from chaosctl.recording.recording import Recording, cached_per_recording
from chaosctl.recording.spans import subtract_spans
from chaosctl.support.grouping import repeats_among
from chaosctl.support.units import END_OF_TIME, NS_PER_S


class DetectionTime(Metric):
    """Time from a fault on the leader until a node suspects it or starts an election. The longest counts.

    If the leader crashes at 1 s and the first election starts at 1.2 s, the value is 0.2 s. Nodes that a partition had
    already separated from the leader do not count. If no node reacted or was elected, the value is a lower bound.

    The pattern `failure-detector` has no leader. There, the time runs from a crash until a monitor suspects the node
    permanently. It is a lower bound if some monitor never did so, although the node stayed down, or was down for longer
    than the other detections took.
    """

    unit = "s"
    better = "lower"
    needs = (FAULT, AnyOf(events=("suspected", "election_started")))
    revision = 2  # In revision 1, the time could run from a harmless fault, and not from a crash that cost the quorum.

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return the longest time; nothing if there was nothing to detect."""
        detections = crash_detections(observed)
        if detections:  # The nodes are failure detectors.
            return [longest_duration(observed, detections)]
        return _longest_reaction(observed, list(_leader_detections(observed)), delays_ns={})


class FailoverTime(Metric):
    """Time from a fault that ends a leader's term until a node becomes leader. This may be the same node.

    If the leader crashes at 1 s and n2 wins the election at 1.3 s, the value is 0.3 s. If a long fault also ends later
    terms, each time without a leader counts too, and the report then says so. The value is the longest one.

    - `extra.each` lists all these times.
    - If the leader is crashed, paused or without its majority when its term ends, the time runs from when that began.
      So it runs from the second of two followers that crash, and not from a clock fault that came before.
    - Any other fault counts if it targets the leader, or if the leader steps down while it is active. If several can
      have ended the term, the time runs from the first, and the last widens the bounds by `extra.cause_s`.
    - A fault that the leader survived on its own does not count.
    - Nor does an operator's command that makes a node the leader, or leaves it so.
    - If there was no failover, the value is a lower bound.
    - If some faults have `until = "failover"`, only they count, because others may end before the system reacts.
    - If chaosctl has to poll for the leader, it may see the failover up to `extra.precision_s` seconds late. The
      true value is then in `extra.bounds`, and a threshold between them is `unknown`.
    - A `command` fault takes effect at some moment while `start` runs, which widens the bounds by `extra.command_s`.
    """

    unit = "s"
    better = "lower"
    needs = (LEADER, FAULT)
    # In revision 1, a fault on the followers counted only once the leader stepped down. In revision 2, the time could
    # run from a harmless fault.
    revision = 3

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return the longest time; nothing if no fault ended a leader's term."""
        values = _longest_reaction(observed, _failovers(observed), polling_delays_ns(observed.recording))
        return with_polling_precision(values, observed)


class DuplicateExecutions(Metric):
    """Duplicate executions of tasks, beyond the first execution of each."""

    unit = "runs"
    better = "lower"
    dimensions = ("phase",)
    needs = (AnyOf(events=("started",)),)

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return a count per phase; nothing if no task was started."""
        runs = events_of(observed.recording, TaskStarted)
        repeats_ns = [run.time for run in repeats_among(runs, attrgetter("task"))]
        return counts_by_phase(observed, repeats_ns, samples=len(runs))


class TasksRecovered(Metric):
    """Entries that a new leader lacked and recovered from its workers."""

    unit = "tasks"
    better = "lower"
    needs = (AnyOf(events=("recovered",)),)

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return the count; nothing in a run without tasks or promotions."""
        # Only a run with tasks or a promotion could have recovered anything. In any other, 0 would mean nothing.
        samples = len(observed.events("started", "promoted"))
        if not samples:
            return []
        return [MeasuredValue(len(observed.events("recovered")), samples=samples)]


def is_failover_time_from_fault(recording: Recording) -> bool:
    """Return False if the `failover-time` is a later time without a leader, which did not begin with its fault."""
    longest = _longest_failover(recording)
    return longest is None or longest.interval.start_ns == longest.fault.start_ns


def returning_leader(recording: Recording) -> str:
    """Return the node that was the leader both before and after the `failover-time`, or "" if there is none."""
    longest = _longest_failover(recording)
    if longest is None or longest.interval.is_open:
        return ""
    terms = [term for term in terms_of(recording) if not term.is_empty]
    before = [term.node for term in terms if term.start_ns <= longest.interval.start_ns][-1:]
    after = [term.node for term in terms if term.start_ns == longest.interval.end_ns]
    return after[0] if after and after == before else ""


@cached_per_recording
def _longest_failover(recording: Recording) -> "_Reaction | None":
    return max(_failovers(Observed(recording)), key=lambda each: each.interval.seconds, default=None)


def with_polling_precision(values: list[MeasuredValue], observed: Observed) -> list[MeasuredValue]:
    """Add `extra.precision_s` to times of leaders, if chaosctl had to ask the nodes who leads."""
    if precision_ns := polling_precision_ns(observed.recording):
        for value in values:
            value.extra["precision_s"] = precision_ns / NS_PER_S
    return values


class _Reaction(NamedTuple):
    """A fault, and the time from its start until it was detected or a node took over."""

    fault: FaultPeriod
    interval: Interval
    latest_start_ns: int = 0
    """If another fault may be the cause instead, the latest time at which the interval may have started."""


def _failovers(observed: Observed) -> list[_Reaction]:
    return list(_awaited_failovers(observed)) or _all_failovers(observed)


def _awaited_failovers(observed: Observed) -> Iterator[_Reaction]:
    for fault, _, successor in leader_failures(observed.recording):
        if successor is None:
            yield _Reaction(fault, Interval(fault.start_ns, fault.end_ns, is_open=True))
        elif successor.start_ns > fault.start_ns:
            yield _Reaction(fault, Interval(fault.start_ns, successor.start_ns))


def _all_failovers(observed: Observed) -> list[_Reaction]:
    """Return the failover after each fault that ended a term, and each other time without a leader, in order."""
    found = (_failover_after(observed, term, faults) for term, faults in _faults_by_term(observed))
    failovers = [failover for failover in found if failover is not None]
    # One long fault can end several terms, and a fault on the followers can end a term too.
    for vacancy in _times_without_leader(observed):
        active_faults = [fault for fault in observed.phases.faults if fault.start_ns <= vacancy.start_ns < fault.end_ns]
        waits = [failover.interval for failover in failovers]
        is_counted = any(wait.start_ns <= vacancy.start_ns and vacancy.end_ns <= wait.end_ns for wait in waits)
        if active_faults and not is_counted:
            failovers.append(_wait_for_leader(observed, active_faults, vacancy))
    return sorted(failovers, key=lambda failover: failover.interval.start_ns)


def _wait_for_leader(observed: Observed, active_faults: list[FaultPeriod], vacancy: Interval) -> _Reaction:
    """Return the wait that ends with a time without a leader. The first one of a fault begins with that fault."""
    elected_ns = max(term.start_ns for term in observed.terms if term.start_ns <= vacancy.start_ns)
    new_faults = [fault for fault in active_faults if fault.start_ns >= elected_ns]
    if not new_faults:
        return _Reaction(active_faults[-1], vacancy)
    latest_ns = _latest_start_ns(active_faults, elected_ns, vacancy.start_ns)
    return _Reaction(new_faults[0], vacancy._replace(start_ns=new_faults[0].start_ns), latest_ns)


def _latest_start_ns(suspects: list[FaultPeriod], elected_ns: int, ended_ns: int) -> int:
    """Return the latest time at which one of these faults can have begun to end a term."""
    if suspects[0].start_ns < elected_ns:  # The leader was elected despite it, so it may have struck at any time.
        return ended_ns
    return suspects[-1].start_ns


def _times_without_leader(observed: Observed) -> Iterator[Interval]:
    """Yield each interval after the first election in which no node was the leader."""
    run_end_ns = observed.phases.end_ns
    terms = [(term.start_ns, term.end_ns) for term in observed.terms]
    elected_ns = terms[0][0] if terms else run_end_ns
    for start_ns, end_ns in subtract_spans((elected_ns, run_end_ns), terms):
        yield Interval(start_ns, end_ns, is_open=end_ns == run_end_ns)


def _leader_detections(observed: Observed) -> Iterator[_Reaction]:
    """Yield the time from each fault that hit a leader to the first suspicion or election."""
    elections = [_Alarm(row.time, row.node) for row in observed.events("became_candidate", "election_started")]
    suspicions = events_of(observed.recording, Suspected)
    if not elections and not suspicions:  # The nodes may not report them.
        return
    for term, faults in _faults_by_term(observed):
        failover = _failover_after(observed, term, faults)
        alarms = elections + [_Alarm(event.time, event.node) for event in suspicions if event.of == term.node]
        for fault in faults:
            alarm_ns = _first_alarm_ns(observed, alarms, term.node, fault)
            if failover is not None and failover.fault == fault:
                if alarm_ns <= failover.interval.end_ns:
                    yield failover._replace(interval=Interval(fault.start_ns, alarm_ns))
                elif observed.may_be_longer([failover.interval]):
                    yield failover
                break  # Later faults hit a leader that had already failed.

            # The leader survived this fault. An alarm after its end, or after the start of the next fault, probably has
            # another cause.
            later_starts_ns = [other.start_ns for other in faults if other.start_ns > fault.start_ns]
            if alarm_ns <= min([fault.end_ns, *later_starts_ns]):
                yield _Reaction(fault, Interval(fault.start_ns, alarm_ns))


class _Alarm(NamedTuple):
    """A node suspected the leader, or started an election."""

    time_ns: int
    node: str


def _first_alarm_ns(observed: Observed, alarms: list[_Alarm], leader: str, fault: FaultPeriod) -> int:
    """Return the time of the first alarm that a fault can have caused, or END_OF_TIME.

    A node that was already separated from the leader raises alarms whatever happens to the leader.
    """
    for earlier in observed.phases.faults:
        if earlier.start_ns < fault.start_ns < earlier.end_ns:
            separated = separated_from(leader, earlier.row)
            alarms = [alarm for alarm in alarms if alarm.node not in separated or alarm.time_ns >= earlier.end_ns]
    return min((alarm.time_ns for alarm in alarms if alarm.time_ns > fault.start_ns), default=END_OF_TIME)


def _faults_by_term(observed: Observed) -> Iterator[tuple[LeaderTerm, list[FaultPeriod]]]:
    """Yield each term whose leader was hit by faults, with these faults in order."""
    faults_with_terms = [(fault, leader_at(observed.terms, fault.start_ns)) for fault in observed.phases.faults]
    for term in observed.terms:
        during_term = [fault for fault, current_term in faults_with_terms if current_term is term]
        hitting_faults = [fault for fault in during_term if _hits_leader(fault, term, observed.recording)]
        if hitting_faults:
            yield term, hitting_faults


def _hits_leader(fault: FaultPeriod, term: LeaderTerm, recording: Recording) -> bool:
    """Return whether a fault targets the leader of a term, or leaves it without a majority."""
    row = fault.row
    if isinstance(row.fault, Operator) and _is_promotion(row, term, recording):
        return False
    if any(cut_off.fault == fault for cut_off in cut_offs_of(recording, term.node)):
        return True
    if not is_partition(row):
        return term.node in row.targets
    reachable = set(recording.info.nodes) - separated_from(term.node, row)
    return not quorum_at(recording, row.time).is_met_by(reachable)


def _is_promotion(command: FaultRow, term: LeaderTerm, recording: Recording) -> bool:
    """Return whether a command of a pattern has made the leader of this term a leader, or has left it one."""
    if recording.info.subject_kind != "pattern":  # The action of a service may stop its target for a while.
        return False
    if command.time == term.start_ns:  # In a simulation, it starts the term in the same instant.
        return True
    next_term = next((other for other in terms_of(recording) if other.start_ns > command.time), None)
    return next_term is not None and next_term.node == term.node


def _failover_after(observed: Observed, term: LeaderTerm, faults: list[FaultPeriod]) -> _Reaction | None:
    """Return the fault that ended a term, with the time until the next leader; None if none of these did."""
    later_terms = [other for other in observed.terms if other.start_ns > faults[0].start_ns]
    later_terms_ns = [other.start_ns for other in later_terms if not other.is_empty]
    # A leader that is cut off may not notice that it was replaced. For us, its term ends when the next one starts.
    ended_ns = min([term.end_ns, *later_terms_ns])
    if (later_terms_ns or term.is_over) and (suspects := _faults_that_can_have_ended(observed, term, faults, ended_ns)):
        first = next(fault for fault in suspects if fault.start_ns >= term.start_ns)
        wait = observed.interval(first.start_ns, min(later_terms_ns, default=None))
        return _Reaction(first, wait, _latest_start_ns(suspects, term.start_ns, ended_ns))
    # The leader survived all faults. But if it needed chaosctl's repair for that, a failover was due until then.
    fault = next(filter(_silences_until_repair, faults), None)
    return None if fault is None else _Reaction(fault, Interval(fault.start_ns, fault.end_ns))


def _silences_until_repair(fault: FaultPeriod) -> bool:
    return fault.is_cut_short and fault.row.silences_node


def _faults_that_can_have_ended(
    observed: Observed, term: LeaderTerm, hitting_faults: list[FaultPeriod], ended_ns: int
) -> list[FaultPeriod]:
    """Return the faults that may explain the end of a term, in order; none unless one of them has hit its leader.

    That is the fault that had cut the leader off. Without one, it is each fault that was active, or had ended up to one
    client timeout ago, because an election that it set off takes time.
    """
    for cut_off in cut_offs_of(observed.recording, term.node):
        if cut_off.fault in hitting_faults and cut_off.fault.start_ns <= ended_ns <= cut_off.end_ns:
            return [cut_off.fault]
    # A crash may have no duration. And without quorums, a node may have won its election while it was cut off.
    for fault in hitting_faults:
        if fault.row.silences_node and fault.start_ns <= ended_ns <= fault.end_ns:
            return [fault]

    recent_ns = ended_ns - observed.recording.info.timeout * NS_PER_S
    recent = [fault for fault in observed.phases.faults if fault.start_ns <= ended_ns and recent_ns <= fault.end_ns]
    if not any(fault in hitting_faults for fault in recent):
        return []
    # A command to another node is how an operator ends a failover, and not what began it.
    return [fault for fault in recent if fault in hitting_faults or not isinstance(fault.row.fault, Operator)]


def _longest_reaction(
    observed: Observed, reactions: list[_Reaction], delays_ns: Mapping[int, int]
) -> list[MeasuredValue]:
    """Return the longest reaction time with its bounds. `delays_ns` says how late each end may have been seen."""
    if not reactions:
        return []
    from_earliest, from_latest = zip(*(_from_onset(observed, reaction) for reaction in reactions), strict=True)
    value = _longest_of(observed, from_earliest)
    if command_s := _proven_s(from_earliest, delays_ns) - _proven_s(from_latest, delays_ns):
        value.extra[COMMAND_TIME] = command_s
    from_last_suspect = tuple(map(_from_last_suspect, from_latest))
    at_least_s = _proven_s(from_last_suspect, delays_ns)
    if cause_s := _proven_s(from_latest, delays_ns) - at_least_s:
        value.extra[UNCERTAIN_CAUSE] = cause_s
    if cause_s or from_earliest != from_latest or any(delays_ns.values()):
        value.extra["bounds"] = [at_least_s, value.value]
    return [value]


def _from_onset(observed: Observed, reaction: _Reaction) -> tuple[_Reaction, _Reaction]:
    """Return a reaction as timed from the earliest, and from the latest moment at which its fault took effect."""
    fault, interval = reaction.fault, reaction.interval
    if interval.start_ns != fault.start_ns:
        return reaction, reaction
    earliest_ns, latest_ns = onset_of(fault, observed, interval.end_ns)
    if interval.is_open:  # Its length is reported as a lower bound.
        earliest_ns = latest_ns = max(latest_ns, reaction.latest_start_ns)
    earliest = reaction._replace(interval=interval._replace(start_ns=earliest_ns))
    return earliest, reaction._replace(interval=interval._replace(start_ns=latest_ns))


def _from_last_suspect(reaction: _Reaction) -> _Reaction:
    """Return a reaction as timed from the last fault that may be its cause."""
    interval = reaction.interval
    start_ns = min(max(interval.start_ns, reaction.latest_start_ns), interval.end_ns)
    return reaction._replace(interval=interval._replace(start_ns=start_ns))


def _proven_s(reactions: Sequence[_Reaction], delays_ns: Mapping[int, int]) -> float:
    proven_ns = [wait.end_ns - delays_ns.get(wait.end_ns, 0) - wait.start_ns for _, wait, _ in reactions]
    return max(0, *proven_ns) / NS_PER_S


def _longest_of(observed: Observed, reactions: Sequence[_Reaction]) -> MeasuredValue:
    """Return the longest reaction time, with all reactions in `extra.each`."""
    intervals = [reaction.interval for reaction in reactions]
    cut_off = observed.phases.cut_off_by_repair([interval.span for interval in intervals])
    entries = []
    for fault, interval, _ in reactions:
        entry = {"fault": fault.row.name, "occurrence": fault.row.occurrence, "seconds": interval.seconds}
        if interval.is_open or interval.span in cut_off:
            entry["at_least"] = True
        entries.append(entry)
    return longest_duration(observed, intervals, each=entries)
