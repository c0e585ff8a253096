"""Sentences about what outlasts a run's faults: lost writes, and answers that stay slow.

A check stops at the first wrong answer, which is often a stale read. A reader must first learn of the worst harm:

    At least 19 acknowledged writes are lost. n1 acknowledged the first of them during isolate-n1.

And a run can pass every check although the system is worse off than before:

    But latency stayed high after crash: the median was 352 ms at the end, and 2.5 ms before the faults.

This module also tells how a real program was crashed, if the crash struck at a *point*: the moment just before or after
one of its file calls, such as "unlink log:pre". Some of these runs are stepwise: they wait for the system to recover
after each *step*, which is a group of faults that act together.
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
    describe_blamed,
)
from chaosctl.analysis.verdict.losses import are_one_cause, main_losses, step_of
from chaosctl.experiment.fault_table import POWER_CUT
from chaosctl.faults.node_faults import Crash
from chaosctl.faults.wording import NO_ROLES, name_nodes
from chaosctl.node.file_points import PHASES, split_point, torn_file
from chaosctl.reports.details.harms import distinct_causes
from chaosctl.reports.details.tables import overall_value
from chaosctl.reports.wording.fault_text import fault_clause
from chaosctl.reports.wording.formatting import format_rounded, join_nonempty
from chaosctl.support.text import plural
from chaosctl.support.units import NS_PER_MS

MAX_CHAIN = 6
"""How many faults of one step a sentence names."""

MAX_CALLS_CHARS = 400
"""The room for a list of file calls. The oldest calls are dropped, because those next to the crash matter most."""

LASTING_RISE = 3
"""Latency has stayed high if its median at the end is this many times its median before the faults."""

DISTURBED_RISE = 20
"""The factor that replaces LASTING_RISE on a busy machine, whose own load can raise the latency."""

MIN_RISE_NS = 10 * NS_PER_MS
"""The median must also rise by this much, because a smaller rise may be the noise of the machine."""

MIN_ANSWERS = 10
"""A median of fewer answers says too little."""

LAST_SHARE = 0.2
"""The end of a run is this share of the answers after its faults. Earlier ones may be part of the recovery."""


def blamed_faults(run: StoredRun) -> list[FaultPeriod]:
    """Return the faults that caused the failed checks.

    If any of several independent faults may have done a harm, none of them is blamed for that harm.
    """
    faults: list[FaultPeriod] = []
    for _harm, cause in distinct_causes(run):
        if are_one_cause(run.recording, cause.faults):
            faults += cause.faults
    return faults


def loss_sentence(run: StoredRun, explained: CheckResult) -> str:
    """Return how many acknowledged writes are lost, and where and when if that is known.

    Return "" if no write is lost. `explained` is the failed check that the report explains. If that explanation is
    already about lost writes, the result is "" as well.
    """
    lost = overall_value(run, "lost-writes")
    if lost is None or not lost.value or explained.tells_loss:
        return ""
    count = int(lost.value)
    at_least = "At least " if lost.is_lower_bound else ""
    verb = "is" if count == 1 else "are"
    writes = f"{at_least}{count} acknowledged {plural(count, 'write')} {verb} lost"
    return join_nonempty(" ", f"{writes}{_where_lost(run.recording)}.", _when_lost(run))


def _where_lost(recording: Recording) -> str:
    """Return words such as " on n3" if only some nodes have lost the writes, and otherwise "".

    Every lost write must still exist on another node, which means that the replicas have diverged.
    """
    visibility = visibility_of(recording)
    if not visibility.lost or visibility.is_guess:
        return ""
    lost_everywhere = visibility.lost - kept_somewhere(visibility.lost, visibility.reads)
    if lost_everywhere:
        return ""
    finals = (read for read in visibility.reads if read.call.invoked.final)
    nodes = {read.call.node for read in finals if not visibility.lost.isdisjoint(read.missed)}
    return f" on {name_nodes(sorted(nodes))}" if nodes else ""


def _when_lost(run: StoredRun) -> str:
    """Return a sentence that ties the first lost write to its fault, or "" if the run does not show which fault."""
    recording = run.recording
    losses = main_losses(recording)
    if not losses or not Phases.of(recording).faults:
        return ""
    write, _read, faults = losses[0]
    which_write = "it" if len(visibility_of(recording).lost) == 1 else "the first of them"
    if not faults:
        return f"Reads missed {which_write} before any fault."
    if not are_one_cause(recording, faults):
        return ""
    if faults[-1].start_ns <= write.ended_ns < faults[-1].end_ns:
        return f"{write.node} acknowledged {which_write} during {faults[-1].row.name}."
    return f"Reads missed {which_write} after {describe_blamed(faults[-1], recording)}."


def file_call_sentences(run: StoredRun) -> Iterator[str]:
    """Yield the chain of faults and the last file calls, if the step to blame crashed a real program at a point."""
    recording = run.recording
    rows = [fault.row for fault in _step_to_explain(run)[:MAX_CHAIN]]
    at_points = [row for row in rows if row.fault.file_point and row.point]
    if not at_points:
        return
    chain = "; then ".join(fault_clause(row, recording.info.nodes, NO_ROLES) for row in rows)
    yield f"The order of faults: {chain}."
    for row in at_points:
        if not isinstance(row.fault, Crash):
            continue
        passes = [each for each in events_of(recording, PointReached) if each.time <= row.time]
        own_passes = [each for each in passes if each.node in row.targets]
        if own_passes:
            yield _last_calls_sentence(own_passes[-1], row.fault)
        if row.fault.sole_copy:  # The plan kept the other replicas from repairing what this node lost.
            yield f"Of the majority that returned first, only {name_nodes(row.targets)} had seen the last writes."


def _step_to_explain(run: StoredRun) -> Sequence[FaultPeriod]:
    """Return the faults of the step to blame, or no faults if we cannot tell which step that is.

    If only the final reads show the damage, there may be no blamed fault. We then look at the steps that crashed a
    program at a point. If they all use the same points, the first of these steps stands for them all.
    """
    recording = run.recording
    if blamed := blamed_faults(run):
        return step_of(recording, blamed[0]) if recording.info.setup.is_stepwise else blamed[:1]
    first_by_points: dict[tuple[str, ...], Sequence[FaultPeriod]] = {}
    for step in recorded_steps(recording):
        if any(fault.row.point for fault in step.faults):
            first_by_points.setdefault(tuple(fault.row.fault.file_point for fault in step.faults), step.faults)
    steps = list(first_by_points.values())
    return steps[0] if len(steps) == 1 else ()


def _last_calls_sentence(reached: PointReached, crash: Crash) -> str:
    """Return a sentence that lists the last file calls of a node, and ends with the crash."""
    phase, file_call, side = split_point(reached.point)
    if file := torn_file(reached.point):  # "tear log" is our name for a sync that keeps only part of an append.
        file_call = f"sync {file}"
    kill = "POWER CUT" if crash.disk == POWER_CUT else "KILL"
    calls = [*reached.file_calls, f"{kill} (before {file_call})" if side == "pre" else kill]
    while len(", ".join(calls)) > MAX_CALLS_CHARS and len(calls) > 2:  # Keep the crash and the call before it.
        del calls[0]
    return f"The last file calls of {reached.node}{PHASES.get(phase, '')}: {', '.join(calls)}."


def lasting_slowness(recording: Recording, *, is_disturbed: bool) -> Iterator[str]:
    """Yield a sentence if the answers of the system, or else those of one node, stayed slow after a fault."""
    if "stages" in recording.info.load.load_keys:  # The load itself has changed.
        return
    rise = DISTURBED_RISE if is_disturbed else LASTING_RISE
    demand = demand_of(recording)
    answers = [call for call in demand.calls if call.is_answered]
    for node in ("", *recording.info.nodes):  # "" stands for the whole system.
        calls = [call for call in answers if not node or call.node == node]
        before = [call for call in calls if demand.phases.phase_at(call.due_ns) == BEFORE]
        after = [call for call in calls if demand.phases.phase_at(call.due_ns) == AFTER]
        if min(len(before), len(after)) < MIN_ANSWERS:
            continue
        usual_ns = _median_ns(before)
        slow_ns = max(rise * usual_ns, usual_ns + MIN_RISE_NS)
        last_count = max(MIN_ANSWERS, int(LAST_SHARE * len(after)))
        last = after[-last_count:]
        # The very last answers must be slow too. Otherwise the system has recovered, though late.
        if min(_median_ns(last), _median_ns(last[-MIN_ANSWERS:])) >= slow_ns:
            end = format_rounded(_median_ns(last) / NS_PER_MS, "ms")
            usual = format_rounded(usual_ns / NS_PER_MS, "ms")
            where = f" at {node}" if node else ""
            fault = _fault_before_rise(after, slow_ns, recording)
            yield (
                f"But latency{where} stayed high after {fault}: "
                f"the median was {end} at the end, and {usual} before the faults."
            )
            return


def _fault_before_rise(after: Sequence[Call], slow_ns: float, recording: Recording) -> str:
    """Return the name of the fault after which the answers became slow for good.

    `after` has the calls that were due after a fault had ended. We go backwards from the last fault, and look at the
    calls between each fault and the next. While those calls were already slow, the blame moves to the earlier fault.
    Here it moves from the crash to the partition, and stops there:

        pause, fast answers, partition, slow answers, crash, slow answers
    """
    faults = Phases.of(recording).faults
    culprit = faults[-1]
    until = len(after)
    for fault in reversed(faults):
        since = next((index for index, call in enumerate(after) if call.due_ns >= fault.start_ns), until)
        if since >= until:  # No answer lies between this fault and the next.
            continue
        # The last answers need no test, because the caller has found that the run ends slow.
        has_later_answers = until < len(after)
        if has_later_answers and _median_ns(after[since:until]) < slow_ns:
            break
        culprit = fault
        until = since
    return culprit.row.name


def _median_ns(calls: Sequence[Call]) -> float:
    return median(call.latency_ns for call in calls)
