"""Decides which reads count as final, and how certain it is that an update which they lack is lost.

The final reads of a set or a counter must show all acknowledged updates. A node that answers no final read is *unread*.
It may be down and have the only copy of an update that it acknowledged, so the checks do not require that update on
other nodes. A node whose file a fault has damaged never counts as unread. Such a node is allowed to stay down for good,
so the other nodes must have its updates.

chaosctl marks the final reads of its own runs. A history that another tool recorded may have no such marks. There, the
reads that began after the last update count as final.

No check decides by itself whether a write is lost. It asks `visibility_of`, for which `as_declared` and
`as_single_object` supply what a history may lack: the meaning of its operations, and the marks of its final reads.
"""

import dataclasses

from msgspec.structs import replace

from chaosctl.analysis.checks.evidence import count_text
from chaosctl.analysis.facts.run.damaged_files import damaged_nodes
from chaosctl.analysis.facts.visibility import visibility_of
from chaosctl.analysis.facts.visibility.accesses import missed_by_final_reads
from chaosctl.analysis.facts.visibility.unread import held_by_unread_nodes
from chaosctl.analysis.findings.advice import still_settling, too_few_final_reads
from chaosctl.analysis.findings.pages import only_first_page
from chaosctl.analysis.findings.result import CheckResult, passed, untested
from chaosctl.recording.calls import Call, calls_of
from chaosctl.recording.files.verdict_document import Overdue
from chaosctl.recording.recording import Recording
from chaosctl.recording.semantics import DataType, Semantics
from chaosctl.support.units import NS_PER_S, duration_words


def as_declared(recording: Recording, semantics: Semantics) -> Recording:
    """Return the recording with this declaration, unless its workload has one. Naming a check says as much."""
    if recording.info.semantics is not None and recording.info.semantics.verbs:
        return recording
    return dataclasses.replace(recording, info=replace(recording.info, semantics=semantics))


def as_single_object(recording: Recording, data_type: DataType, finals: list[Call]) -> Recording:
    """Return the recording `as_declared` for one set or counter. An imported history gets its nodes and marks too.

    Its other successful reads are left out, because they show no loss, and comparing them takes long.
    """
    declared = as_declared(recording, Semantics.with_usual_names(data_type, is_keyed=False))
    if recording.info.nodes:
        return declared
    rows = [replace(row, final=True) for call in finals for row in call.rows]
    for call in calls_of(recording):
        if call.verb != "read" or call.outcome != "ok":
            rows += call.rows
    rows.sort(key=lambda row: row.index)
    nodes = tuple(sorted({row.node for row in rows if row.final}))
    return dataclasses.replace(declared, operations=rows, info=replace(declared.info, nodes=nodes))


def no_final_read() -> CheckResult:
    """Return the result for a history that does not show the final state."""
    why = "Nothing to check: no read began after the last add."
    return untested(why).with_advice("End the history with a read.")


def overdue_in_final_read(recording: Recording, read: Call, since_ns: int, finding: CheckResult) -> CheckResult:
    """Turn a finding about a final read into `overdue`: the update that it lacks may still be on its way.

    `since_ns` is when the update was made. `findings.liveness` later fails the check if the update had enough time to
    reach all replicas before the read. Otherwise it tells the user which period to extend.
    """
    if lagging := why_still_lagging(recording):
        return lagging
    info = recording.info
    # An update may be acknowledged after the read began. Then it had no time to spread, and not a negative time.
    waiting_since_ns = min(since_ns, read.invoked.time)
    # If the update had too little time, the user should extend `settle`, the period without new writes before the final
    # reads. `findings.liveness` gives that advice only if the update was still missing after the grace period, which
    # ends at `end_ns`. So we report a time that is at least 1 ns after `end_ns`.
    last_missing_ns = max(read.invoked.time, info.end_ns + 1)
    nodes = tuple(sorted(info.nodes))
    waiting = Overdue(waiting_since_ns, nodes, info.timing.settle_needed_ns, until_ns=last_missing_ns)
    return replace(finding, overdue=waiting)


def why_still_lagging(recording: Recording) -> CheckResult | None:
    """Return an unknown result if the lag of the reads may explain all that the final reads lack."""
    visibility = visibility_of(recording)
    if visibility.lost or visibility.unreplicated:
        return None
    if not (visibility.lag_ns and visibility.pending) or visibility.awaited:
        return why_still_deferred(recording)
    lag_s = visibility.lag_ns / NS_PER_S
    lag = duration_words(lag_s, digits=3)
    return still_settling(recording, f"The final reads lack recent writes, but reads lagged by up to {lag}.")


def why_still_deferred(recording: Recording, *verbs: str) -> CheckResult | None:
    """Return an unknown result if the final reads lack writes that the service may still carry out.

    With `verbs`, only such writes count.
    """
    awaited = visibility_of(recording).awaited
    if verbs:
        awaited = {write for write in awaited if recording.info.verb_of(write.call.invoked.f) in verbs}
    if awaited:
        writes = count_text(len(awaited), "write")
        return untested(f"The final reads lack {writes} with status 202, which may still take effect.").with_detail(
            "That proves a loss only after every node has served for `recovery_timeout`."
        )
    return None


def why_paged(recording: Recording) -> CheckResult | None:
    """Return an unknown result if all that the final reads of a set lack may be on other pages."""
    visibility = visibility_of(recording)
    if visibility.beyond_page and not visibility.missing_at_end:
        lacking = count_text(len(visibility.beyond_page), "element")
        return only_first_page(recording, f"The final reads lack {lacking}, but may be only a first page.")
    return None


def why_held_elsewhere(recording: Recording) -> CheckResult | None:
    """Return an unknown result if the final reads lack updates that an unread node may still have."""
    visibility = visibility_of(recording)
    held = held_by_unread_nodes(recording, visibility.writes)
    if held and missed_by_final_reads(visibility.reads):
        return too_few_final_reads(recording, why_unread({write.call.node for write in held}))
    return None


def result_of_prefix(reads: list[Call]) -> CheckResult:
    """Return the result for a run of the model checker in which the check has found no wrong read.

    Such a run is only a prefix of a whole run. It stops before the final reads, so it cannot show a lost update.
    """
    if not reads:
        return untested("No read succeeded.")
    return passed("Every read was valid.", reads=len(reads)).with_detail(
        "The run has no final reads, which would show a loss."
    )


def marks_final_reads(recording: Recording) -> bool:
    """Return whether this history marks its final reads, so that an unmarked read is never final.

    chaosctl's own runs always do, even if they ended before any final read. We recognize them by their list of nodes.
    """
    return bool(recording.info.nodes) or any(row.final for row in recording.operations)


def final_reads_of(recording: Recording, adds: list[Call], reads: list[Call]) -> list[Call]:
    """Return each node's last final read. In an imported history, every read after the last add is final."""
    if marks_final_reads(recording):
        finals = [read for read in reads if read.invoked.final]
    else:
        last_add_row = max(add.last.index for add in adds)
        finals = [read for read in reads if read.invoked.index > last_add_row]
    last_by_node = {read.last.node: read for read in finals}
    return list(last_by_node.values())


def unread_nodes(recording: Recording, finals: list[Call]) -> set[str]:
    """Return the undamaged nodes that were asked for a final read, and answered none.

    If the history has no request for a final read at all, every node counts as asked.
    """
    asked_nodes = {row.node for row in recording.operations if row.final}
    expected_nodes = asked_nodes or set(recording.info.nodes)
    return expected_nodes - {read.last.node for read in finals} - damaged_nodes(recording)


def why_unread(unread: set[str]) -> str:
    """Return the reason of a result that is unknown because of these nodes."""
    return f"{', '.join(sorted(unread))} completed no final read."
