"""Finds when a violation in a real program first showed, and whether the run proves that it needs no fault.

The two directions are not alike. A violation before the first fault proves that none is needed. One that first shows
after a fault proves nothing about that fault, because a rare race may only have come late. A control run adds evidence
for a plan (`search/repeats/step_control.py`), and reports must word it as no more than that.
"""

from collections.abc import Iterable
from typing import NamedTuple

from chaosctl.analysis.facts.data.deletes import may_read_stale
from chaosctl.analysis.facts.run.steps import last_restart_before, recorded_steps
from chaosctl.analysis.findings.blame import Case, Faults, cited_case
from chaosctl.analysis.findings.gravity import violated_by_ns
from chaosctl.analysis.findings.losses import active_faults, are_one_cause, candidates_between
from chaosctl.analysis.findings.result import CheckResult, Rank
from chaosctl.recording.calls import calls_named
from chaosctl.recording.event_types.runner import LastRestart, NotRecovered, UnavailableOperation
from chaosctl.recording.events import events_of, last_event_ns
from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.recording.files.verdict_document import ControlRun
from chaosctl.recording.recording import Recording
from chaosctl.support.units import END_OF_TIME


class Onset(NamedTuple):
    """Where in a run a violation first showed."""

    shown_ns: int | None
    """The earliest time by which the recording shows it. None if only the final reads or the final state do."""
    faults: Faults = ()
    """The faults after which it showed, usually one step. If it showed only at the end, those that it dates from."""
    last_restart: LastRestart | None = None
    """The restart after the final reads, if it showed only after that."""
    needs_no_fault: bool = False
    """Whether the recording proves that."""
    is_conflict_without_fault: bool = False
    """Whether the requests that conflict overlap no fault. One may still precede them or the evidence."""


def onset_of(finding: CheckResult, recording: Recording) -> Onset:
    """Return where the violation of a failed check first showed."""
    case = cited_case(finding, recording)
    shown_ns = _shown_ns(finding, case, recording)
    if shown_ns is not None and (restart := last_restart_before(recording, shown_ns)):
        return Onset(shown_ns, last_restart=restart)
    if not active_faults(recording, 0):
        return Onset(shown_ns, needs_no_fault=True)
    if shown_ns is not None and not active_faults(recording, 0, shown_ns):
        return Onset(shown_ns, needs_no_fault=_is_proven_when_shown(finding, recording))

    is_without_fault = finding.conflict_ns is not None and not case.concurrent
    if shown_ns is None:
        faults = case.concurrent if are_one_cause(recording, case.concurrent) else ()
    else:
        faults = _faults_before(shown_ns, case, recording)
    return Onset(shown_ns, faults, is_conflict_without_fault=is_without_fault)


def earlier_miss(finding: CheckResult, failed: Iterable[CheckResult], recording: Recording) -> CheckResult | None:
    """Return a stale read before any fault, if this finding is about missing writes that no fault is concurrent with.

    The run then has a flaw that needs no fault and makes reads miss writes, so a report begins with that.
    """
    if not recording.info.has_real_programs or not finding.tells_loss:
        return None
    onset = onset_of(finding, recording)
    if onset.needs_no_fault or onset.last_restart or cited_case(finding, recording).concurrent:
        return None
    stale = (other for other in failed if any("stale-reads" in damage.counted_as for damage in other.damage))
    return next((other for other in stale if onset_of(other, recording).needs_no_fault), None)


def is_exit_after_recovery(finding: CheckResult, recording: Recording) -> bool:
    """Return whether a node exited although it had served a request since the last fault ended."""
    if not finding.has_exits or recording.info.setup.waits_for_recovery:  # A plan has a control run instead.
        return False
    case = cited_case(finding, recording)
    return bool(case.suspects) and not case.concurrent


def step_control_of(run: StoredRun) -> ControlRun | None:
    """Return the control run of a failed plan, if it has one."""
    return run.controls[0] if run.controls and run.recording.info.has_real_programs else None


def _shown_ns(finding: CheckResult, case: Case, recording: Recording) -> int | None:
    if finding.shown_by_ns is not None:
        return finding.shown_by_ns
    if case.seen_ns is not None and (finding.has_exits or case.seen_ns < recording.info.end_ns):
        return case.seen_ns
    if finding.rank is Rank.PROGRESS:
        return _outage_ns(finding, case, recording)
    return None


def _is_proven_when_shown(finding: CheckResult, recording: Recording) -> bool:
    """What is only missing, or may be stale, could still have come if no fault had followed."""
    if finding.has_exits:
        return True
    if finding.overdue or finding.rank is Rank.PROGRESS:
        return False
    return finding.shown_by_ns is not None or not may_read_stale(recording.info)


def _faults_before(shown_ns: int, case: Case, recording: Recording) -> Faults:
    """Return the concurrent faults, if they can be named together, and otherwise the last fault or step."""
    concurrent = tuple(fault for fault in case.concurrent if fault.start_ns <= shown_ns)
    if concurrent and (are_one_cause(recording, concurrent) or not recorded_steps(recording)):
        return concurrent
    return tuple(fault for fault in candidates_between(recording, shown_ns, shown_ns) if fault.start_ns <= shown_ns)


# A lack of progress.


def _outage_ns(finding: CheckResult, case: Case, recording: Recording) -> int:
    """Return when the system should have served and did not. Failures during a fault do not show that yet."""
    outages = events_of(recording, NotRecovered)
    if outages and finding.overdue and finding.overdue.since_ns == outages[0].since_ns:
        failing_ns = min(_failing_since_ns(operation, outages[0], recording) for operation in outages[0].unserved)
        is_before_faults = failing_ns < outages[0].since_ns and not active_faults(recording, 0, failing_ns)
        return failing_ns if is_before_faults else outages[0].since_ns
    if case.concurrent:
        return case.concurrent[-1].start_ns
    return min(violated_by_ns(finding), last_event_ns(recording))


def _failing_since_ns(operation: UnavailableOperation, outage: NotRecovered, recording: Recording) -> int:
    """Return the first failure of an operation that no success has followed, or END_OF_TIME."""
    calls = [call for call in calls_named(recording, operation.kind) if call.node == operation.node]
    served_ns = [call.ended_ns for call in calls if call.has_result and call.ended_ns <= outage.until_ns]
    if not (operation.is_required and served_ns):
        return END_OF_TIME
    last_served_ns = max(served_ns)
    return min((call.ended_ns for call in calls if call.sent_ns > last_served_ns), default=END_OF_TIME)
