"""The check `no-resurrection`: what a client has deleted stays deleted. `facts/resurrections.py` has the exact rule."""

from collections.abc import Sequence

from msgspec.structs import replace

from chaosctl.analysis.checks.check import Check, Timing
from chaosctl.analysis.checks.evidence import caller_name, key_name, operation_evidence, value_text
from chaosctl.analysis.checks.final_reads import why_still_deferred, why_still_lagging
from chaosctl.analysis.checks.needs import CompleteRun, Succeeded
from chaosctl.analysis.facts.deletes import may_read_stale
from chaosctl.analysis.facts.resurrections import Resurrection, resurrections_of
from chaosctl.analysis.facts.visibility.accesses import Read
from chaosctl.analysis.facts.visibility.lag import settle_time_ns
from chaosctl.analysis.findings.advice import too_few_operations
from chaosctl.analysis.findings.damage import CAME_BACK, MISSED_WRITES, MISSING_WRITES
from chaosctl.analysis.findings.result import Anomaly, CheckResult, Damage, Rank, passed, violated
from chaosctl.recording.calls import Call
from chaosctl.recording.files.verdict_document import Overdue
from chaosctl.recording.recording import Recording, RunInfo

NO_RESURRECTION = "no-resurrection"


class NoResurrection(Check):
    """A deleted record or key, or an element that was removed from a set, never comes back.

    It fails if a read that began after the acknowledged delete returns the old value. The usual causes are a delete
    that is missing from a log or a snapshot, and a replica that missed the delete and finds no tombstone.

    Over HTTP, a delete that found nothing counts as acknowledged too, because a proxy may have repeated it.

    If the system may serve stale reads, as with `promise = "eventual"`, only the final reads count. A write that the
    deleting node had not seen may then win against the delete, unless a node has returned first the write and then
    the delete.

    A threshold on `lost-writes` accepts a record that came back only if it counts the delete as a lost write.
    """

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
            return passed(f"No {unit} came back.", deletes=compared_count)
        return judge_resurrections(recording, cases)


def judge_resurrections(recording: Recording, cases: Sequence[Resurrection]) -> CheckResult:
    """Return the result for these cases, of which there is at least one."""
    if not any(case.proof for case in cases):
        return _report(recording, [(case, case.reads[0]) for case in cases], "returned by a stale read")
    finding = _report_proven(recording, cases)
    if not may_read_stale(recording.info):
        return finding
    oldest = min(cases, key=lambda case: case.delete.ack_index)  # The delete may still be on its way.
    since_ns, until_ns = oldest.delete.call.ended_ns, max(oldest.reads[-1].call.sent_ns, recording.info.end_ns + 1)
    waiting = Overdue(since_ns, recording.info.nodes, settle_time_ns(recording), until_ns)
    return why_still_lagging(recording) or replace(finding, overdue=waiting)


def report_resurrections(recording: Recording) -> CheckResult:
    """Return the finding for what came back. Something must have."""
    return _report_proven(recording, resurrections_of(recording).cases)


def _report_proven(recording: Recording, cases: Sequence[Resurrection]) -> CheckResult:
    proven = [(case, case.proof) for case in cases if case.proof]
    return replace(_report(recording, proven, CAME_BACK), tells_loss=True)


def _report(recording: Recording, cases: Sequence[tuple[Resurrection, Read]], effect: str) -> CheckResult:
    """Report the case that a read has shown first."""
    damage = Damage.of_cases(
        (read.call.ended_ns for _case, read in cases),
        _unit(recording.info),
        effect,
        out_of=resurrections_of(recording).compared_count,
        counted_as=MISSING_WRITES if effect == CAME_BACK else MISSED_WRITES,
    )
    case, read = min(cases, key=lambda each: each[1].call.last.index)
    deleted, found = _what_happened(recording.info, case.delete.call, read.call)
    evidence = [operation_evidence(case.delete.call.last, deleted), operation_evidence(read.call.last, found)]
    if may_read_stale(recording.info) and not read.call.invoked.final:  # Only a final read shows that it stays.
        last = case.reads[-1].call
        evidence.append(operation_evidence(last.last, _what_happened(recording.info, case.delete.call, last)[1]))
    return violated(f"{damage.text}: {deleted}, but {found}.", *evidence, resurrected=len(cases)).with_damage(damage)


def _unit(info: RunInfo) -> str:
    return {"records": "deleted record", "register": "deleted key"}.get(info.data_type, "removed element")


def _what_happened(info: RunInfo, delete: Call, read: Call) -> tuple[str, str]:
    """Return a clause for the delete, and one for the read."""
    is_keyed = info.semantics is None or info.semantics.is_keyed
    key, argument = delete.invoked.value if is_keyed else (None, delete.invoked.value)
    remark = ", which found nothing" if delete.error else ""
    if info.verb_of(delete.invoked.f) == "delete":
        name = key_name(delete, key) if is_keyed else "the value"
        value = value_text(read.result[1] if is_keyed else read.result)
        deleted = f"{caller_name(delete)} deleted {name} through {delete.node}{remark}"
        return deleted, f"{read.node} returned {name} again: {value}"
    element = f"element {value_text(argument)}"
    origin = f" from {key_name(delete, key)}" if is_keyed else ""
    removed = f"{caller_name(delete)} removed {element}{origin} through {delete.node}{remark}"
    return removed, f"{read.node} returned the removed {element}"
