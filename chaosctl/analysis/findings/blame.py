"""Finds the fault after which the damage appeared that a check has found in a service.

The fault to blame is the last one that began before the first wrong answer. A stepwise run reads the data back after
each fault, so that answer comes early. The fault need not be the one that followed the write:

    write 7     partition     read 7     crash     read nothing     power cut     final read: nothing
                                         ^ blamed

If the run does not show when the damage appeared, no fault is blamed. Nor is one that has not met the lost or missed
write (`losses.py`).
"""

from contextlib import suppress

from msgspec.structs import replace

from chaosctl.analysis.facts.effects import EffectsVanished, final_reading, final_traces
from chaosctl.analysis.facts.phases import FaultPeriod, Phases
from chaosctl.analysis.facts.request_flow import first_request
from chaosctl.analysis.facts.steps import last_restart_before
from chaosctl.analysis.findings.losses import faults_between, first_stale_read, losses_of, main_losses
from chaosctl.analysis.findings.result import CheckResult, Rank, Verdict
from chaosctl.faults.node_faults import Operator
from chaosctl.faults.row import FaultRow
from chaosctl.faults.wording import name_nodes
from chaosctl.recording.calls import calls_of
from chaosctl.recording.event_types.runner import Exited, StepEnded
from chaosctl.recording.events import events_of
from chaosctl.recording.recording import Recording
from chaosctl.support.errors import BadInput


def with_blamed_fault(result: CheckResult, recording: Recording) -> CheckResult:
    """Return a failure of a service with its fault, in the reason and in the first evidence."""
    is_about_data = result.result is Verdict.FAIL and result.rank is not Rank.PROGRESS  # `progress` names its fault.
    if not (is_about_data and result.evidence and recording.info.has_real_programs):
        return result
    if final_reading(recording) is not None:  # The check has judged the effects of an application.
        fault = _fault_of_effects(result, recording) if events_of(recording, StepEnded) else None
    else:
        wrong_ns = damage_seen_ns(result, recording)
        fault = None if wrong_ns is None else last_fault_before(wrong_ns, recording)
        if wrong_ns is not None and fault is None and Phases.of(recording).faults:
            return replace(result, why=f"{result.why} The anomaly appeared before any fault.")
        if fault is not None and is_between_faults(result, recording):
            return replace(result, why=f"{result.why} The anomaly appeared while no fault was active.")
    if fault is None:
        return result
    first, *others = result.evidence
    return replace(
        result,
        why=f"{result.why} The anomaly appeared after {describe_blamed(fault, recording)}.",
        evidence=[replace(first, faults=(fault.row.occurrence,)), *others],
    )


def is_between_faults(result: CheckResult, recording: Recording) -> bool:
    """Return whether a failure cites lost or missed writes, and no fault has met any of them."""
    cited_rows = {row for evidence in result.evidence for row in evidence.operations}
    misses = filter(None, [*losses_of(recording), first_stale_read(recording)])
    cited = [miss for miss in misses if any(row.index in cited_rows for row in miss.write.rows)]
    return bool(cited) and not any(miss.met for miss in cited)


def describe_blamed(fault: FaultPeriod, recording: Recording) -> str:
    """Return the name of a fault, or the action of its step. A crash after an action may only bring out its damage."""
    row = action_behind(fault, recording)
    if row is None or not isinstance(row.fault, Operator):
        return fault.row.name
    action = f'the action "{row.fault.command}" at {name_nodes(row.targets)}'
    return action if row.occurrence == fault.row.occurrence else f"{action}, followed by {fault.row.name}"


def action_behind(fault: FaultPeriod, recording: Recording) -> FaultRow | None:
    """Return the administrator's action that this fault is, or with which it forms a step."""
    step_ends_ns = [end.time for end in events_of(recording, StepEnded)]
    step_start_ns = max(
        (ns for ns in step_ends_ns if ns <= fault.start_ns), default=0 if step_ends_ns else fault.start_ns
    )
    actions = (row for row in recording.faults if isinstance(row.fault, Operator) and row.phase == "applied")
    return next((row for row in actions if step_start_ns <= row.time <= fault.start_ns), None)


def blamed_fault(result: CheckResult, recording: Recording) -> FaultPeriod | None:
    """Return the fault that `with_blamed_fault` has named for a result, or that its first evidence cites."""
    occurrences = result.evidence[0].faults if result.evidence else ()
    return next((fault for fault in Phases.of(recording).faults if fault.row.occurrence in occurrences), None)


def last_fault_before(time_ns: int, recording: Recording) -> FaultPeriod | None:
    """Return the fault that began last before this time, among those that had an effect."""
    if last_restart_before(recording, time_ns):
        return None
    faults = faults_between(recording, 0, time_ns)
    return faults[-1] if faults else None


def _fault_of_effects(result: CheckResult, recording: Recording) -> FaultPeriod | None:
    """Return the fault that erased the effects of the first request in the evidence, or else the one that it met."""
    cited_rows = result.evidence[0].operations
    cited_ids = {
        trace.id for trace in final_traces(recording) if trace.attempt and trace.attempt.row.index in cited_rows
    }
    for event in events_of(recording, EffectsVanished):
        if cited_ids.intersection(event.ids):
            return last_fault_before(event.time, recording)
    with suppress(BadInput):  # A damaged log must not hide the verdict.
        flow = first_request(recording, result) if cited_ids else None
        if flow and len(flow.faults) == 1:
            return flow.faults[0]
    return None


def damage_seen_ns(result: CheckResult, recording: Recording) -> int | None:
    """Return when the damage that a check has found was first seen, or None if only final reads show it."""
    cited_ns = _cited_answer_ns(result, recording)
    if cited_ns is None:
        return next((loss.read.ended_ns for loss in main_losses(recording) if not loss.read.invoked.final), None)
    return cited_ns


def _cited_answer_ns(result: CheckResult, recording: Recording) -> int | None:
    """Return when the answers that the check cites had become wrong. Final reads, after all faults, do not tell."""
    if result.contradiction is not None:  # The operation that it blames may have been valid until this later answer.
        last = (call for call in calls_of(recording) if call.last.index == result.contradiction.until)
        return next((call.ended_ns for call in last if not call.invoked.final), None)
    times_ns = [evidence.time_ns for evidence in result.evidence if evidence.time_ns is not None]
    if times_ns and result.overdue is None and max(times_ns) < recording.info.end_ns:
        return max(times_ns)
    return None


def first_exit_ns(recording: Recording) -> int | None:
    """Return when a node first exited unexpectedly, without a fault that allows it."""
    event = first_exit(recording)
    return event.time if event else None


def first_exit(recording: Recording) -> Exited | None:
    """Return the first exit that no fault allows."""
    return next((event for event in events_of(recording, Exited) if not event.expected), None)
