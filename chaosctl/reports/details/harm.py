"""The harm that outlasts a run's faults: lost or doubled writes, and answers that stay slow.

A check stops at the first wrong answer, which is often a stale read. A reader must first learn of the worst harm:

    At least 19 acknowledged writes are lost. n1 acknowledged the first of them during isolate-n1.

And a run can pass every check although the system is worse off than before:

    But latency stayed high after crash: the median was 352 ms at the end, and 2.5 ms before the faults.
"""

from collections.abc import Iterator, Sequence
from statistics import median

from chaosctl.analysis.history.calls import Call
from chaosctl.analysis.history.event_types.runner import PointReached
from chaosctl.analysis.history.events import events_of
from chaosctl.analysis.history.files.findings import CheckResult
from chaosctl.analysis.history.files.stored_run import StoredRun
from chaosctl.analysis.history.phases import AFTER, BEFORE, FaultPeriod, Phases
from chaosctl.analysis.history.recording import Recording
from chaosctl.analysis.history.steps import recorded_steps
from chaosctl.analysis.history.visibility import visibility_of
from chaosctl.analysis.history.visibility.accesses import kept_somewhere
from chaosctl.analysis.metrics.demand import demand_of
from chaosctl.analysis.verdict.blame import (
    Loss,
    blamed_fault,
    damage_seen_ns,
    describe_blamed,
    earliest_loss,
    first_exit_ns,
    last_fault_before,
)
from chaosctl.analysis.verdict.result import in_report_order
from chaosctl.experiment.fault_table import POWER_CUT
from chaosctl.faults.node_faults import Crash
from chaosctl.faults.wording import NO_ROLES, name_nodes
from chaosctl.node.file_points import RECOVERY
from chaosctl.reports.details.tables import overall_value
from chaosctl.reports.sequence.scene import scene_of_failure
from chaosctl.reports.wording.fault_text import fault_clause
from chaosctl.reports.wording.formatting import format_rounded, join_nonempty
from chaosctl.support.text import plural
from chaosctl.support.units import NS_PER_MS

MAX_CHAIN = 6
"""How many faults of one step a sentence names."""

MAX_CALLS_CHARS = 400
"""With long names, fewer file calls are listed, because the end of the sentence matters most."""

LASTING_RISE = 3
"""Latency has stayed high if its median is this many times that before the faults."""

DISTURBED_RISE = 20
"""The same on a busy machine, whose load comes and goes."""

MIN_RISE_NS = 10 * NS_PER_MS
"""A smaller rise may be the noise of the machine."""

MIN_ANSWERS = 10
"""A median of fewer answers says too little."""

LAST_SHARE = 0.2
"""The end of a run is this share of the answers after its faults. Earlier ones may be part of the recovery."""


def failed_checks(run: StoredRun) -> dict[str, CheckResult]:
    """Return the checks that failed by name, the most important first."""
    checks = run.verdict.checks if run.verdict is not None else {}
    failed = {name: check for name, check in checks.items() if check.result == "fail"}
    return {name: failed[name] for name in in_report_order(failed, run.experiment.expect.violates)}


def blamed_faults(run: StoredRun) -> Sequence[FaultPeriod]:
    """Return the faults behind a failed check, or none if the run does not show which ones they are."""
    recording, faults = run.recording, Phases.of(run.recording).faults
    check = next(iter(failed_checks(run).values()), None)
    if check is None:
        return ()
    if last := fault_to_blame(run, check):
        if step := next((step for step in recorded_steps(recording) if last in step.faults), None):
            return step.faults
        # Nobody reads the data back between timed faults, so any of them since the lost write may have done it.
        loss = first_loss(run)
        since_ns = min(last.start_ns, loss.write.invoked.time) if loss else last.start_ns
        return [each for each in faults if each.start_ns <= last.start_ns and each.end_ns >= since_ns]
    # A system that does not serve again has no wrong answer to cite. Its plan ends with the step that did it.
    if stuck := [step for step in recorded_steps(recording) if check.overdue and not step.end.has_recovered]:
        return stuck[0].faults
    seen_ns = damage_seen_ns(check, recording)
    if seen_ns is not None and last_fault_before(seen_ns, recording) is None:
        return ()
    return () if recording.info.has_real_programs and len(faults) > 1 else scene_of_failure(recording, check).faults


def first_loss(run: StoredRun) -> Loss | None:
    """Return the loss that the report of a failed run is about, unless only the final reads show its losses."""
    checks = run.verdict.checks.values() if run.verdict else ()
    return earliest_loss(run.recording) if any(check.result == "fail" for check in checks) else None


def fault_to_blame(run: StoredRun, check: CheckResult) -> FaultPeriod | None:
    """Return the fault behind the worst harm: the first lost write, or else what this check has found."""
    recording = run.recording
    if loss := first_loss(run):
        return loss.fault
    if check.counts.get("exits"):
        return last_fault_before(first_exit_ns(recording) or 0, recording)
    return blamed_fault(check, recording)


def doubled_count(run: StoredRun) -> int:
    """Return how many messages or effects a failed check has found more than once."""
    checks = run.verdict.checks.values() if run.verdict and "at-least-once" not in run.recording.info.promises else ()
    return max((check.counts.get("duplicated", 0) for check in checks if check.result == "fail"), default=0)


def loss_sentence(run: StoredRun, explained: CheckResult) -> str:
    """Return how many writes are lost, unless none is, or the check that the report explains counts them itself."""
    lost = overall_value(run, "lost-writes")
    if lost is None or not lost.value or explained.counts.get("lost"):
        return ""
    count = int(lost.value)
    at_least = "At least " if lost.is_lower_bound else ""
    writes = f"{at_least}{count} acknowledged {plural(count, 'write')} {'is' if count == 1 else 'are'} lost"
    return join_nonempty(" ", f"{writes}{_where_lost(run.recording)}.", _when_lost(run))


def _where_lost(recording: Recording) -> str:
    """Return " on n3" if other nodes still have all these writes, so that the replicas have diverged."""
    visibility = visibility_of(recording)
    if (
        not visibility.lost
        or visibility.is_guess
        or visibility.lost - kept_somewhere(visibility.lost, visibility.reads)
    ):
        return ""
    finals = (read for read in visibility.reads if read.call.invoked.final)
    nodes = {read.call.node for read in finals if not visibility.lost.isdisjoint(read.missed)}
    return f" on {name_nodes(sorted(nodes))}" if nodes else ""


def _when_lost(run: StoredRun) -> str:
    loss = first_loss(run)
    is_ambiguous = len(blamed_faults(run)) > 1 and not recorded_steps(run.recording)
    if loss is None or is_ambiguous or not Phases.of(run.recording).faults:
        return ""
    one = "it" if len(visibility_of(run.recording).lost) == 1 else "the first of them"
    if loss.fault is None:
        return f"Reads missed {one} before any fault."
    if loss.write.outcome == "ok" and loss.fault.start_ns <= loss.write.ended_ns < loss.fault.end_ns:
        return f"{loss.write.node} acknowledged {one} during {loss.fault.row.name}."
    return f"Reads missed {one} after {describe_blamed(loss.fault, run.recording)}."


def file_call_sentences(run: StoredRun) -> Iterator[str]:
    """Yield the chain of faults and the last file calls, if the step to blame crashed a real program at a point.

    If only the final reads show the damage, they are those of the first such step, provided that all are alike.
    """
    recording = run.recording
    faults = blamed_faults(run)
    at_points = [step.faults for step in recorded_steps(recording) if any(each.row.point for each in step.faults)]
    if not faults and len({tuple(each.row.fault.file_point for each in step) for step in at_points}) == 1:
        faults = at_points[0]
    rows = [fault.row for fault in faults[:MAX_CHAIN]]
    crashes = [(row, row.fault) for row in rows if isinstance(row.fault, Crash) and row.fault.file_point and row.point]
    if not crashes:
        return
    chain = "; then ".join(fault_clause(row, recording.info.nodes, NO_ROLES) for row in rows)
    yield f"The order of faults: {chain}."
    for row, crash in crashes:
        passes = (each for each in reversed(events_of(recording, PointReached)) if each.time <= row.time)
        if reached := next((each for each in passes if each.node in row.targets), None):
            step, _, side = reached.point.removeprefix(RECOVERY).rpartition(":")
            kill = "POWER CUT" if crash.disk == POWER_CUT else "KILL"
            calls = [*reached.file_calls, f"{kill} (before {step})" if side == "pre" else kill]
            while len(", ".join(calls)) > MAX_CALLS_CHARS and calls[2:]:
                del calls[0]
            phase = " in its recovery" * reached.point.startswith(RECOVERY)
            yield f"The last file calls of {reached.node}{phase}: {', '.join(calls)}."
        if crash.sole_copy:
            yield f"Of the majority that returned first, only {name_nodes(row.targets)} had seen the last writes."


def lasting_slowness(recording: Recording, *, is_disturbed: bool) -> Iterator[str]:
    """Yield a sentence if the answers of the system, or else those of one node, stayed slow after a fault."""
    if "stages" in recording.info.load_keys:  # The load itself has changed.
        return
    demand = demand_of(recording)
    answers = [call for call in demand.calls if call.is_answered]
    for node in ("", *recording.info.nodes):
        calls = [call for call in answers if node in ("", call.node)]
        before, after = (
            [call for call in calls if demand.phases.phase_at(call.due_ns) == each] for each in (BEFORE, AFTER)
        )
        if min(len(before), len(after)) < MIN_ANSWERS:
            continue
        usual_ns = _median_ns(before)
        slow_ns = max((DISTURBED_RISE if is_disturbed else LASTING_RISE) * usual_ns, usual_ns + MIN_RISE_NS)
        last = after[-max(MIN_ANSWERS, int(LAST_SHARE * len(after))) :]
        if min(_median_ns(last), _median_ns(last[-MIN_ANSWERS:])) >= slow_ns:
            end, usual = (format_rounded(each / NS_PER_MS, "ms") for each in (_median_ns(last), usual_ns))
            fault = _fault_before_rise(after, slow_ns, recording)
            yield (
                f"But latency{node and f' at {node}'} stayed high after {fault}: "
                f"the median was {end} at the end, and {usual} before the faults."
            )
            return


def _fault_before_rise(after: Sequence[Call], slow_ns: float, recording: Recording) -> str:
    """Return the name of the earliest fault from which on the answers were slow between all faults."""
    faults = Phases.of(recording).faults
    culprit, until = faults[-1], len(after)
    for fault in reversed(faults):
        since = next((index for index, call in enumerate(after) if call.due_ns >= fault.start_ns), until)
        if since < until:
            if _median_ns(after[since:until]) < slow_ns and until < len(after):
                break
            culprit, until = fault, since
    return culprit.row.name


def _median_ns(calls: Sequence[Call]) -> float:
    return median(call.latency_ns for call in calls)
