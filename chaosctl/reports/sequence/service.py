"""Chooses the operations that show how a service failed, where the evidence of its check does not.

A check stops at the first wrong answer, but a report begins with the worst anomaly. So if writes are lost, the diagram
shows a lost write, and the read that missed it.

A node that never serves again gives no wrong answer that a check could cite. The diagram then shows the last operation
that failed at this node.
"""

from msgspec.structs import replace

from chaosctl.analysis.facts.phases import FaultPeriod
from chaosctl.analysis.facts.visibility import visibility_of
from chaosctl.analysis.verdict.losses import main_losses
from chaosctl.recording.calls import Call, calls_of
from chaosctl.recording.event_types.runner import NotRecovered
from chaosctl.recording.events import events_of
from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.recording.files.verdict_document import CheckResult, Evidence
from chaosctl.recording.recording import Recording
from chaosctl.recording.records import NOT_SENT
from chaosctl.reports.details.tables import overall_value
from chaosctl.reports.sequence.excerpt.scope import scope_of_failure
from chaosctl.reports.sequence.words import request_words

MAX_FAULTS_OF_LOSS = 3
"""If more faults than this may have lost a write, the diagram shows only the likeliest fault."""


def lost_operations(run: StoredRun) -> frozenset[int]:
    """Return the invocations of the writes that a service has acknowledged and lost."""
    measured = overall_value(run, "lost-writes")
    if not run.recording.info.has_real_programs or measured is None or not measured.value:
        return frozenset()
    visibility = visibility_of(run.recording)
    lost = () if visibility.is_guess else visibility.lost
    return frozenset(write.call.invoked.index for write in lost if write.call.outcome == "ok")


def failure_to_draw(run: StoredRun, name: str, check: CheckResult) -> tuple[str, CheckResult]:
    """Return the name and the result of the failure to draw, given the failed check `name`.

    Usually, these are the arguments themselves. If writes are lost and the check's evidence does not show that well, a
    lost write replaces the evidence. If the system never served again, its last failed operation is added.
    """
    loss = _better_evidence_of_loss(run, check)
    if loss is None:
        return name, _with_last_failure(run.recording, check)
    # The diagram labels the failure "name: why", which must fit what it draws. So if the check's own words are not
    # about lost writes, we use the name of the metric that counts them, and the words of the new evidence.
    if check.tells_loss:
        return name, CheckResult(check.result, check.why, [loss])
    return "lost-writes", CheckResult(check.result, loss.text, [loss])


def _better_evidence_of_loss(run: StoredRun, check: CheckResult) -> Evidence | None:
    """Return evidence of a lost write, or None if there is none or the check already shows one well."""
    lost_writes = lost_operations(run)
    if not lost_writes:
        return None
    examples = main_losses(run.recording)
    if not examples:
        return None
    write, read, faults = examples[0]

    cited = scope_of_failure(run.recording, check).evidence.calls
    cites_lost_write = not lost_writes.isdisjoint(cited)
    # If the check cites a final read, we prefer an earlier read that shows the loss. A final read comes after all
    # faults, so all of them would seem to be the cause.
    is_cited_late = any(call.invoked.final for call in cited.values()) and not read.invoked.final
    if cites_lost_write and not is_cited_late:
        return None
    return _loss_evidence(write, read, faults)


def _loss_evidence(write: Call, read: Call, faults: tuple[FaultPeriod, ...]) -> Evidence:
    """Return evidence that cites a lost write, the read that missed it, and the faults that may have lost it.

    If there are too many faults, we cite only the last fault before the read. A final read does not show when the loss
    happened, so we then cite the first fault.
    """
    if len(faults) > MAX_FAULTS_OF_LOSS:
        faults = faults[:1] if read.invoked.final else faults[-1:]
    text = f'{write.node} acknowledged "{request_words(write)}", but {read.node} served a later read without it.'
    occurrences = tuple(fault.row.occurrence for fault in faults)
    return Evidence(text, operations=(write.invoked.index, read.invoked.index), faults=occurrences)


def _with_last_failure(recording: Recording, check: CheckResult) -> CheckResult:
    """Return the result with the last failed operation added, if the check waited in vain and cites no operation."""
    cites_operations = any(piece.operations for piece in check.evidence)
    if check.overdue and not cites_operations and (failure := _last_failure(recording)):
        return replace(check, evidence=[*check.evidence, failure])
    return check


def _last_failure(recording: Recording) -> Evidence | None:
    """Return evidence that cites the last failed attempt at an operation that the system never served again.

    If there are several such operations, we prefer one that the system is required to serve.
    """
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
