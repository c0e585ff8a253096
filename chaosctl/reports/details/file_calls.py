"""Tells what a real program was doing with its files when chaosctl crashed it.

    The last file system calls of n1: write draft, rename draft to snapshot, KILL (before unlink log).

This is known if the crash struck at a *point*: the moment just before or after a file call, such as "unlink log:pre".
A *step* is a group of faults that act together, and after which a stepwise run waits for the system to recover.
"""

from collections.abc import Iterator, Sequence

from chaosctl.analysis.facts.phases import FaultPeriod
from chaosctl.analysis.facts.steps import recorded_steps
from chaosctl.analysis.verdict.losses import step_of
from chaosctl.experiment.fault_table import POWER_CUT
from chaosctl.faults.node_faults import Crash
from chaosctl.faults.wording import NO_ROLES, name_nodes
from chaosctl.node.file_points import PHASES, split_point, torn_file
from chaosctl.recording.event_types.runner import PointReached
from chaosctl.recording.events import events_of
from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.reports.details.blame import blame_of
from chaosctl.reports.wording.fault_text import fault_clause

MAX_CHAIN = 6
"""How many faults of one step a sentence names."""

MAX_CALLS_CHARS = 400
"""The room for a list of file calls. The oldest calls are dropped, because those next to the crash matter most."""


def file_call_sentences(run: StoredRun) -> Iterator[str]:
    """Yield the chain of faults and the last file calls, if the step to blame crashed a real program at a point."""
    recording = run.recording
    rows = [fault.row for fault in _step_to_explain(run)[:MAX_CHAIN]]
    at_points = {row.point: row for row in rows if row.fault.file_point and row.point}  # The last crash at each.
    if not at_points:
        return
    chain = "; then ".join(fault_clause(row, recording.info.nodes, NO_ROLES) for row in rows)
    yield f"The order of faults: {chain}."
    for row in at_points.values():
        if not isinstance(row.fault, Crash):
            continue
        passes = [each for each in events_of(recording, PointReached) if each.time <= row.time]
        own_passes = [each for each in passes if each.node in row.targets]
        if own_passes:
            yield _last_calls_sentence(own_passes[-1], row.fault)
        if row.fault.sole_copy:  # The plan kept the other replicas from repairing what this node lost.
            yield f"Of the majority that restarted first, only {name_nodes(row.targets)} had seen the last writes."


def _step_to_explain(run: StoredRun) -> Sequence[FaultPeriod]:
    """Return the faults of the step to blame, or no faults if we cannot tell which step that is.

    If only the final reads show the damage, there may be no blamed fault. We then look at the steps that crashed a
    program at a point. If they all use the same points, the first of these steps stands for them all.
    """
    recording = run.recording
    if blamed := blame_of(run).causes:
        return step_of(recording, blamed[0]) if recording.info.setup.waits_for_recovery else blamed[:1]
    first_by_points: dict[frozenset[str], Sequence[FaultPeriod]] = {}
    for step in recorded_steps(recording):
        if points := frozenset(fault.row.fault.file_point for fault in step.faults if fault.row.point):
            first_by_points.setdefault(points, step.faults)
    steps = list(first_by_points.values())
    return steps[0] if len(steps) == 1 else ()


def _last_calls_sentence(reached: PointReached, crash: Crash) -> str:
    """Return a sentence that lists the last file calls of a node, and ends with the crash."""
    phase, file_call, side = split_point(reached.point)
    if file := torn_file(reached.point):  # "tear log" is our name for a sync that keeps only part of a write.
        file_call = f"sync {file}"
    kill = "POWER CUT" if crash.disk == POWER_CUT else "KILL"
    calls = [*reached.file_calls, f"{kill} (before {file_call})" if side == "pre" else kill]
    while len(", ".join(calls)) > MAX_CALLS_CHARS and len(calls) > 2:  # Keep the crash and the call before it.
        del calls[0]
    return f"The last file system calls of {reached.node}{PHASES.get(phase, '')}: {', '.join(calls)}."
