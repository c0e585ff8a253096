"""The check `no-resurrection`: what a client has deleted stays deleted.

`facts/data/resurrections.py` has the exact rule.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from chaosctl.analysis.checks.check import Check, Timing
from chaosctl.analysis.checks.evidence import caller_name, client_evidence, key_name, operation_evidence, value_text
from chaosctl.analysis.checks.final_reads import why_still_deferred, why_still_lagging
from chaosctl.analysis.checks.needs import CompleteRun, Succeeded
from chaosctl.analysis.facts.data.decoding import with_rows
from chaosctl.analysis.facts.data.deletes import may_read_stale
from chaosctl.analysis.facts.data.resurrections import Resurrection, resurrections_of
from chaosctl.analysis.facts.data.undeclared import declaration_of
from chaosctl.analysis.facts.visibility.accesses import Read
from chaosctl.analysis.facts.visibility.lag import settle_time_ns
from chaosctl.analysis.findings.advice import too_few_operations
from chaosctl.analysis.findings.damage import CAME_BACK, MISSED_WRITES, MISSING_WRITES, STILL_RETURNED
from chaosctl.analysis.findings.result import Anomaly, CheckResult, Damage, Rank, passed, violated
from chaosctl.analysis.findings.unstated import untested_unless_stated
from chaosctl.recording.files.verdict_document import Overdue
from chaosctl.recording.recording import Recording, RunInfo

NO_RESURRECTION = "no-resurrection"


class NoResurrection(Check):
    """A deleted record or key, or an element that was removed from a set, never comes back.

    It fails if a read that began after the acknowledged delete returns the old value. The usual causes are a delete
    that is missing from a log or a snapshot, a replica that missed the delete and finds no tombstone, a cache that
    keeps the record, and an update that races with the delete or follows it.

    Over HTTP, a delete that found nothing counts as acknowledged too, because a proxy may have repeated it.

    If the system may serve stale reads, as with `promise = "eventual"`, only the final reads count. A write that the
    deleting node had not seen may then win against the delete, unless a node has returned first the write and then
    the delete.

    A threshold on `lost-writes` accepts a record that came back only if it counts the delete as a lost write.
    """

    violation = "deleted data came back"
    anomaly = Anomaly("resurrected data", is_main=False)
    rank = Rank.DATA
    timing = Timing.END_OF_RUN
    is_decided_by_prefix = True
    needs = (Succeeded("delete", "remove"), CompleteRun())

    def judge(self, recording: Recording) -> CheckResult:
        compared_count, cases, _undone = resurrections_of(recording)
        unit = _unit(recording.info)
        if not cases and (awaited := why_still_deferred(recording, "delete", "remove")):
            return awaited
        if not compared_count:
            return too_few_operations(recording, f"No {unit} could be compared with a later read.")
        if not cases:
            result = passed(f"No {unit} came back.", deletes=compared_count)
            if _may_rest_on_upserts(recording):
                return untested_unless_stated(recording, result, "update_refuses_deleted", "workload")
            return result
        return judge_resurrections(recording, cases)


def _may_rest_on_upserts(recording: Recording) -> bool:
    """Return whether an update has brought a record back, which an unexplained option may have promised not to do."""
    info = recording.info
    if info.data_type != "records" or not info.contract.unexplained_options:
        return False
    strict_info = replace(info, facts=replace(info.facts, update_refuses_deleted=True))
    return bool(resurrections_of(with_rows(recording, recording.operations, strict_info)).cases)


def judge_resurrections(recording: Recording, cases: Sequence[Resurrection]) -> CheckResult:
    """Return the result for these cases, of which there is at least one."""
    finding = _report(recording, cases)
    if not (may_read_stale(recording.info) and any(case.proof for case in cases)):
        return finding
    oldest = min(cases, key=lambda case: case.delete.ack_index)  # The delete may still be on its way.
    since_ns, until_ns = oldest.delete.call.ended_ns, max(oldest.reads[-1].call.sent_ns, recording.info.end_ns + 1)
    waiting = Overdue(since_ns, recording.info.nodes, settle_time_ns(recording), until_ns)
    return why_still_lagging(recording) or replace(finding, overdue=waiting)


def report_resurrections(recording: Recording) -> CheckResult:
    """Return the finding for the lost deletes. There must be one."""
    return _report(recording, resurrections_of(recording).cases)


def _report(recording: Recording, cases: Sequence[Resurrection]) -> CheckResult:
    """Report the case that a read has shown first."""
    info = recording.info
    lost = [case for case in cases if case.proof]
    unit = _unit(info)
    if lost and all(case.has_stayed and case.delete.call.is_deferred for case in cases):
        unit, effect, cases = "acknowledged delete", "lost", lost  # They got status 202, and were never carried out.
    elif _have_stayed(info, cases):
        effect = STILL_RETURNED
    elif lost:
        effect, cases = CAME_BACK, lost
    else:
        effect = "returned by a stale read"
    damage = Damage.of_cases(
        (case.first.call.ended_ns for case in cases),
        unit,
        effect,
        out_of=resurrections_of(recording).compared_count,
        counted_as=MISSING_WRITES if lost else MISSED_WRITES,
        predicate=CAME_BACK if effect == CAME_BACK else "",
    )
    case = min(cases, key=lambda each: each.first.call.last.index)
    deleted, found = _what_happened(recording, case, case.first)
    evidence = [client_evidence(case.delete.call.last, deleted), operation_evidence(case.first.call.last, found)]
    if may_read_stale(info) and not case.first.call.invoked.final:  # Only a final read shows that it stays.
        last = case.reads[-1]
        evidence.append(operation_evidence(last.call.last, _what_happened(recording, case, last)[1]))
    finding = violated(f"{damage.text}: {deleted}, but {found}.", *evidence, resurrected=len(cases))
    return _with_racing_write(replace(finding, tells_loss=bool(lost)).with_damage(damage), info, case)


def _have_stayed(info: RunInfo, cases: Sequence[Resurrection]) -> bool:
    """Return whether "came back" would be wrong. Where reads may be stale, some are bound to miss a short absence."""
    if may_read_stale(info):
        return all(case.has_stayed for case in cases)
    return any(case.has_stayed for case in cases)


def _with_racing_write(finding: CheckResult, info: RunInfo, case: Resurrection) -> CheckResult:
    """Cite the update that has raced with the delete of a record, or followed it, if a read returned its value."""
    if case.racing_write is None or info.data_type != "records":
        return finding
    update, delete = case.racing_write.call, case.delete.call
    value = value_text(case.racing_write.value)
    if update.invoked.index > delete.last.index:
        step, detail = f"updated the deleted record to {value}", f"The update to {value} was sent after the delete."
    else:
        step, detail = f"raced the delete with an update to {value}", f"The update to {value} had raced the delete."
    deleted, *reads = finding.evidence
    updated = client_evidence(update.last, f"{caller_name(update)} {step}")
    finding = replace(finding, evidence=[deleted, updated, *reads]).with_detail(detail)
    return finding.with_conflict(min(update.sent_ns, delete.sent_ns), max(update.ended_ns, delete.ended_ns))


def _unit(info: RunInfo) -> str:
    return {"records": "deleted record", "register": "deleted key"}.get(info.data_type, "removed element")


def _what_happened(recording: Recording, case: Resurrection, read: Read) -> tuple[str, str]:
    """Return a clause for the delete, and one for the read."""
    delete = case.delete.call
    key = case.delete.key
    is_keyed = declaration_of(recording).is_keyed
    remark = ", which found nothing" if delete.error else ""
    if recording.info.verb_of(delete.invoked.f) == "delete":
        name = key_name(delete, key) if is_keyed else "the value"
        value = value_text(read.answer)
        deleted = f"{caller_name(delete)} deleted {name} through {delete.node}{remark}"
        returned = f"still returned {name}" if case.has_stayed else f"returned {name} again"
        return deleted, f"{read.call.node} {returned}: {value}"
    element = f"element {value_text(case.delete.value)}"
    origin = f" from {key_name(delete, key)}" if is_keyed else ""
    removed = f"{caller_name(delete)} removed {element}{origin} through {delete.node}{remark}"
    return removed, f"{read.call.node} returned the removed {element}"
