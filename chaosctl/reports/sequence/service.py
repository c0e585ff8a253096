"""Chooses the operations that show how a service failed, where the evidence of its check does not.

A check stops at the first wrong answer, but a report begins with the worst harm. So if writes are lost, the diagram
shows one of them, and the read that missed it. And a node that never serves again gives no wrong answer to cite, so the
diagram shows its last failure.
"""

from msgspec.structs import replace

from chaosctl.analysis.history.calls import Call, calls_of
from chaosctl.analysis.history.event_types.runner import NotRecovered
from chaosctl.analysis.history.events import events_of
from chaosctl.analysis.history.files.findings import CheckResult, Evidence
from chaosctl.analysis.history.files.stored_run import StoredRun
from chaosctl.analysis.history.phases import FaultPeriod
from chaosctl.analysis.history.recording import Recording
from chaosctl.analysis.history.records import NOT_SENT
from chaosctl.analysis.history.visibility import visibility_of
from chaosctl.analysis.verdict.losses import main_losses
from chaosctl.reports.details.tables import overall_value
from chaosctl.reports.sequence.excerpt import excerpt_of_failure
from chaosctl.reports.sequence.words import request_words

MAX_FAULTS_OF_LOSS = 3
"""If more lie between a write and its read, the diagram cites only the likeliest."""


def lost_operations(run: StoredRun) -> frozenset[int]:
    """Return the invocations of the writes that a service has acknowledged and lost."""
    measured = overall_value(run, "lost-writes")
    if not run.recording.info.has_real_programs or measured is None or not measured.value:
        return frozenset()
    visibility = visibility_of(run.recording)
    lost = () if visibility.is_guess else visibility.lost
    return frozenset(write.call.invoked.index for write in lost if write.call.outcome == "ok")


def failure_to_draw(run: StoredRun, name: str, check: CheckResult) -> tuple[str, CheckResult]:
    """Return the name and the evidence of what to draw for this failed check. Mostly, they are its own."""
    recording = run.recording
    lost = lost_operations(run)
    if lost and (losses := main_losses(recording)):
        write, read, faults = losses[0]
        cited = excerpt_of_failure(recording, check).calls
        # A final read hides when the loss happened. All faults lie before it, and would seem to be the cause.
        is_cited_late = any(call.invoked.final for call in cited.values()) and not read.invoked.final
        if lost.isdisjoint(cited) or is_cited_late:
            loss = _loss_evidence(write, read, faults)
            if check.tells_loss:
                return name, CheckResult(check.result, check.why, [loss])
            return "lost-writes", CheckResult(check.result, loss.text, [loss])
    cites_operations = any(finding.operations for finding in check.evidence)
    if check.overdue and not cites_operations and (failure := _last_failure(recording)):
        return name, replace(check, evidence=[*check.evidence, failure])
    return name, check


def _loss_evidence(write: Call, read: Call, faults: tuple[FaultPeriod, ...]) -> Evidence:
    """Cite both operations, and the last faults before the read. The diagram begins with the first of those."""
    if len(faults) > MAX_FAULTS_OF_LOSS:
        faults = faults[:1] if read.invoked.final else faults[-1:]
    text = f'{write.node} acknowledged "{request_words(write)}", but {read.node} answered a later read without it.'
    occurrences = tuple(fault.row.occurrence for fault in faults)
    return Evidence(text, operations=(write.invoked.index, read.invoked.index), faults=occurrences)


def _last_failure(recording: Recording) -> Evidence | None:
    """Cite the last failed attempt at an operation that the system never served again, preferably a required one."""
    outages = events_of(recording, NotRecovered)
    if not outages or not outages[0].unserved:
        return None
    outage = outages[0]
    worst = max(outage.unserved, key=lambda operation: operation.is_required)
    for call in reversed(calls_of(recording, worst.kind)):
        is_attempt = call.node == worst.node and outage.since_ns <= call.ended_ns <= outage.until_ns
        if is_attempt and call.outcome != "ok" and call.error != NOT_SENT:
            return Evidence("", operations=(call.invoked.index,))
    return None
