"""Tells which faults have caused the failure of a run, and which only came before it.

`anomalies.py` finds the *suspects* of each damage by their time. But time proves no cause: a crash may hit a transfer
that a bug would have lost anyway. So a suspect is the cause only if the evidence leads to it, and to no other fault:

    n2 commits, crashes, and commits again                the crash is the cause
    n2 rejects a transfer, crashes, and gets the retry    the crash only came before, because the retry made up for it
    a delayed message reaches a node that has crashed     both came before, because either may have been enough

One recording cannot show what would have happened without a fault. `chaosctl shrink` finds that out with more runs.
"""

from collections.abc import Iterable, Sequence
from itertools import takewhile
from typing import NamedTuple

from chaosctl.analysis.history.files.findings import CheckResult, Evidence, Rank, Verdict
from chaosctl.analysis.history.files.stored_run import StoredRun
from chaosctl.analysis.history.leadership import terms_of
from chaosctl.analysis.history.phases import FaultPeriod
from chaosctl.analysis.history.recording import Recording
from chaosctl.analysis.history.request_flow import first_request
from chaosctl.analysis.verdict.blame import blamed_fault
from chaosctl.analysis.verdict.losses import are_one_cause, faults_between
from chaosctl.faults.link_faults import LinkFault
from chaosctl.faults.partition import Partition
from chaosctl.reports.details.anomalies import BlamedFaults, cause_of_check, distinct_causes, failed_checks
from chaosctl.reports.sequence.excerpt.choose import excerpt_of_check
from chaosctl.reports.sequence.excerpt.followed import calls_behind_reads
from chaosctl.reports.sequence.excerpt.scope import scope_of_failure
from chaosctl.reports.sequence.threads import TracedMessage
from chaosctl.support.errors import BadInput


class Blame(NamedTuple):
    """The faults of a failure, each in the order of their start. No fault is in both fields."""

    causes: tuple[FaultPeriod, ...] = ()
    """The faults to which the evidence leads. A report may say "so" or "because" of these."""
    earlier: tuple[FaultPeriod, ...] = ()
    """The other faults that came before the damage. They may have had a part in it, so a report says only "then"."""


def blame_of(run: StoredRun) -> Blame:
    """Return the faults behind the failed checks of a run. Both fields are empty if no check has failed."""
    known: tuple[StoredRun, Blame] | None = run.recording.cache.get(Blame)
    if known is None or known[0] is not run:  # `check` judges one recording twice.
        known = run.recording.cache[Blame] = run, _find_blame(run)
    return known[1]


def _find_blame(run: StoredRun) -> Blame:
    recording = run.recording
    checks = failed_checks(run)
    causes: list[FaultPeriod] = []
    before: list[FaultPeriod] = []
    for anomaly, suspects in distinct_causes(run):
        finding = _finding_behind(run, suspects, checks[anomaly.check])
        if _are_cause(recording, suspects.faults, finding):
            causes += suspects.faults
        before += suspects.faults
        # A stepwise run has seen the system recover from each earlier step. Otherwise, any earlier fault may matter.
        if suspects.faults and not recording.info.setup.is_stepwise:
            before += faults_between(recording, 0, scope_of_failure(recording, finding).evidence.seen_ns)
    return Blame(_in_order(causes), _in_order(fault for fault in before if fault not in causes))


def _in_order(faults: Iterable[FaultPeriod]) -> tuple[FaultPeriod, ...]:
    by_occurrence = {fault.row.occurrence: fault for fault in faults}
    return tuple(sorted(by_occurrence.values(), key=lambda fault: (fault.start_ns, fault.row.occurrence)))


def _finding_behind(run: StoredRun, suspects: BlamedFaults, check: CheckResult) -> CheckResult:
    """Return the finding whose evidence best tells how these suspects may have made a check fail."""
    if suspects.miss:  # The check may cite another write, which another fault has lost.
        operations = suspects.miss.write.invoked.index, suspects.miss.read.invoked.index
        return CheckResult(Verdict.FAIL, evidence=[Evidence("", operations=operations)])
    # A wrong total has no recorded causes, but a failed check with the same suspects may cite the commit behind it.
    for finding in failed_checks(run).values():
        cites_steps = any(piece.events for piece in finding.evidence)
        if cites_steps and cause_of_check(run.recording, finding).faults == suspects.faults:
            return finding
    return check


def _are_cause(recording: Recording, suspects: Sequence[FaultPeriod], finding: CheckResult) -> bool:
    if not suspects or not are_one_cause(recording, suspects):
        return False
    if recording.info.setup.is_stepwise or finding.has_exits:
        return True  # The run has seen the system work just before the fault, and fail after it.
    # A check may cite the fault itself. But for the data of a real program, `with_blamed_fault` adds one by its time.
    is_cited_by_time = recording.info.has_real_programs and finding.rank is not Rank.PROGRESS
    if blamed_fault(finding, recording) in suspects and not is_cited_by_time:
        return True
    try:
        if recording.info.has_real_programs:
            return _has_met_requests(recording, suspects[0], finding)
        return _TracedFinding(recording, finding).leads_to(suspects[0])
    except BadInput:  # A damaged log must not hide the verdict.
        return False


def _has_met_requests(recording: Recording, fault: FaultPeriod, finding: CheckResult) -> bool:
    """Return whether a fault was active between the request whose data is damaged and the discovery of the damage."""
    if (flow := first_request(recording, finding)) and fault in flow.faults:
        return True
    scope = scope_of_failure(recording, finding)
    calls = scope.evidence.calls | calls_behind_reads(recording, scope)
    times_ns = [call.invoked.time for call in calls.values()]
    times_ns += [piece.time_ns for piece in finding.evidence if piece.time_ns is not None]
    if finding.overdue:
        times_ns.append(finding.overdue.since_ns)
    if not times_ns:
        return blamed_fault(finding, recording) == fault
    return min(times_ns) <= fault.end_ns


class _TracedFinding:
    """A finding with the messages and events that led to it (sequence/excerpt/trail.py)."""

    def __init__(self, recording: Recording, finding: CheckResult) -> None:
        excerpt = excerpt_of_check(recording, finding)
        assert excerpt.trail is not None, "the excerpt of a check has a trail"
        self._recording = recording
        self._trail = excerpt.trail
        self._evidence = excerpt.scope.evidence
        self._actions = list(dict.fromkeys([*self._trail.work, *self._trail.causes]))
        self._messages = [action for action in self._actions if isinstance(action, TracedMessage)]
        # A message that was sent later could not have arrived before the damage, so its fate does not matter.
        between_nodes = [each for each in excerpt.logs.messages if each.sender != each.receiver]
        latencies_ns = (each.delivered_ns - each.row.time for each in between_nodes if each.delivered_ns is not None)
        self._last_departure_ns = self._evidence.seen_ns - min(latencies_ns, default=0)

    def leads_to(self, suspect: FaultPeriod) -> bool:
        """Return whether the suspect is the only fault that has hit the work behind the finding.

        A fault can also act through what it has left on a node, which no message shows. That counts only if no other
        fault has disturbed the same nodes.
        """
        if self._was_made_up_for(suspect):
            return False
        faults = faults_between(self._recording, 0, self._evidence.seen_ns)
        if hitting := [fault for fault in faults if self._has_hit_message(fault) or self._has_hit_workers(fault)]:
            return hitting == [suspect]
        return [fault for fault in faults if self._has_disturbed_nodes(fault)] == [suspect]

    def _was_made_up_for(self, fault: FaultPeriod) -> bool:
        """Return whether a fault came after all cited steps, and each message that it stopped arrived on a retry."""
        if self._evidence.last_ns > fault.start_ns:
            return False
        lost = [each for each in self._messages if each.lost_because and _has_affected(fault, each)]
        last_attempts = {(each.sender, each.receiver, each.name): each for each in self._messages}
        return bool(lost) and not any(
            last_attempts[each.sender, each.receiver, each.name].lost_because for each in lost
        )

    def _has_hit_message(self, fault: FaultPeriod) -> bool:
        """Return whether a fault has dropped, delayed or duplicated one of the messages behind the finding."""
        for message in self._messages:
            is_disturbed = message.lost_because or message.is_late or message.is_duplicated
            is_in_time = message.row.time <= self._last_departure_ns
            if is_disturbed and is_in_time and fault.row.occurrence in message.faults:
                return True
        return False

    def _has_hit_workers(self, fault: FaultPeriod) -> bool:
        """Return whether a fault stopped or separated nodes in the middle of the work behind the finding."""
        times_ns = [action.row.time for action in self._actions if action.node in fault.row.targets]
        if fault.row.is_crash_start:
            return any(time_ns <= fault.start_ns for time_ns in times_ns)
        if fault.row.fault.stops_node_as or fault.row.fault.holds_one_task:
            return any(fault.start_ns <= time_ns <= fault.end_ns for time_ns in times_ns)
        is_during_work = any(fault.start_ns <= action.row.time <= fault.end_ns for action in self._actions)
        return is_during_work and any(self._trail.cited_nodes.issuperset(cut) for cut in fault.row.cuts)

    def _has_disturbed_nodes(self, fault: FaultPeriod) -> bool:
        nodes = self._trail.nodes
        if not isinstance(fault.row.fault, LinkFault | Partition):
            # All nodes notice what happens to their leader.
            leaders = {
                term.node for term in terms_of(self._recording) if term.start_ns <= fault.start_ns <= term.end_ns
            }
            return not (nodes | leaders).isdisjoint(fault.row.targets)
        # The fault may lie before the excerpt, so we read the whole log.
        sent_in_time = set()
        for row in takewhile(lambda row: row.time <= self._evidence.seen_ns, self._recording.messages()):
            if row.status == "sent" and row.dest in nodes and row.time <= self._last_departure_ns:
                sent_in_time.add(row.id)
            if fault.row.occurrence in row.faults and row.id in sent_in_time:
                return True
        return False


def _has_affected(fault: FaultPeriod, message: TracedMessage) -> bool:
    is_to_target = message.receiver in fault.row.targets and fault.start_ns <= message.row.time <= fault.end_ns
    return is_to_target or fault.row.occurrence in message.faults
