"""Finds the promise that excuses the crashes after which all damage of a run began.

Such a promise removes crashes from the faults that chaosctl chooses. "no-durability" lets any stop lose data,
"saves-at-stop" any but a clean one, and "no-fsync" only a power cut. With "no-power-safety", a
node need not even start after a power cut.
"""

from chaosctl.analysis.facts.phases import FaultPeriod, Phases
from chaosctl.analysis.facts.power_cuts import lacks_only_directory_fsync
from chaosctl.analysis.facts.steps import fatal_last_power_cut, recorded_steps
from chaosctl.analysis.facts.visibility import visibility_of
from chaosctl.analysis.verdict.blame import action_behind, blamed_fault, last_fault_before
from chaosctl.analysis.verdict.losses import losses_of
from chaosctl.experiment.fault_table import POWER_CUT
from chaosctl.faults.node_faults import Crash
from chaosctl.recording.event_types.runner import FileReverted
from chaosctl.recording.events import events_of
from chaosctl.recording.files.verdict_document import CheckResult, Rank, VerdictDocument
from chaosctl.recording.recording import Recording
from chaosctl.support.units import END_OF_TIME


def promise_excusing_crashes(recording: Recording, verdict: VerdictDocument) -> str:
    """Return the promise that removes the faults after which all damage began, or "" if there is none."""
    if any(row.fault.file_point for row in recording.faults):
        # A failure after a crash at one particular file call shows that the program makes its calls in the wrong order.
        # It does not show a design that gives up data.
        return ""
    visibility = visibility_of(recording)
    if not visibility.lost and any(read.missed for read in visibility.reads):
        return ""  # Reads were stale, but no crash has lost anything.

    failed = {name: check for name, check in verdict.checks.items() if check.result == "fail"}
    if list(failed) == ["progress"] and fatal_last_power_cut(recording):
        return "no-power-safety"  # All went well until the system did not come back from the run's last power cut.
    promise = _promise_for_blamed_crashes(recording, failed)
    if promise == "no-fsync" and lacks_only_directory_fsync(recording, events_of(recording, FileReverted)):
        return ""  # A program that syncs its files means to keep its data.
    return promise


def _promise_for_blamed_crashes(recording: Recording, failed: dict[str, CheckResult]) -> str:
    """Return the promise that removes the faults behind all failed checks and lost writes, or "" if none does."""
    causes = [_fault_behind(check, recording) for check in failed.values()]
    # A loss that only the final reads show may have happened at any time, so it points to no fault.
    dated_losses = [loss for loss in losses_of(recording) if not loss.read.invoked.final]
    # A key may be read again only several faults after its loss, so a fault that is to blame anyway explains it.
    unexplained = [loss for loss in dated_losses if not any(fault in causes for fault in loss.candidates)]
    causes += [last_fault_before(loss.read.ended_ns, recording) for loss in unexplained]
    if not causes:
        return ""

    crashes = []
    for cause in causes:
        if cause is None or not isinstance(cause.row.fault, Crash):
            return ""
        is_chosen_by_chaosctl = cause.row.fault.adaptive
        if not is_chosen_by_chaosctl:
            return ""  # No promise would remove it.
        if action_behind(cause, recording):
            return ""  # The crash may only have brought out the damage of an administrator's action.
        crashes.append(cause.row.fault)
    if all(crash.is_graceful_shutdown() for crash in crashes):
        # Only graceful shutdowns did damage. The data has survived each kill, so the design means to keep it.
        return ""
    return _strictest_promise(recording, crashes)


def _strictest_promise(recording: Recording, crashes: list[Crash]) -> str:
    if all(crash.disk == POWER_CUT for crash in crashes):
        return "no-fsync"
    return "saves-at-stop" if _has_graceful_shutdown_kept_data(recording) else "no-durability"


def _has_graceful_shutdown_kept_data(recording: Recording) -> bool:
    """Return whether all nodes stopped cleanly after the last kill, and kept the writes since that kill's step."""
    steps = [step for step in recorded_steps(recording) if step.faults[-1].row.is_crash_start]
    losses = losses_of(recording)
    if len(steps) < 2 or not losses:
        return False
    previous, stop = steps[-2], steps[-1].faults[-1].row
    if not stop.fault.is_graceful_shutdown() or set(stop.targets) != set(recording.info.nodes):
        return False
    return all(loss.write.ended_ns < previous.end.time for loss in losses)


def _fault_behind(check: CheckResult, recording: Recording) -> FaultPeriod | None:
    """Return the fault behind a failed check, or None if we cannot tell which fault it was.

    Normally, this is the fault that the check blames. If only the final reads show the damage, any fault may have done
    it. We then return the last fault, but only if all faults were crashes.
    """
    if check.rank is Rank.PROGRESS:  # No promise allows a node that does not serve.
        return None
    if blamed := blamed_fault(check, recording):
        return blamed
    has_only_crashes = all(isinstance(fault.row.fault, Crash) for fault in Phases.of(recording).faults)
    if has_only_crashes and _is_shown_only_by_final_reads(check, recording):
        return last_fault_before(END_OF_TIME, recording)
    return None


def _is_shown_only_by_final_reads(check: CheckResult, recording: Recording) -> bool:
    if not check.evidence:
        return False
    # If the history is not linearizable, `contradiction.stuck` is the operation with the wrong answer.
    if check.contradiction is not None and not _is_final(check.contradiction.stuck, recording):
        return False
    return any(_is_final(row, recording) for row in check.evidence[-1].operations)


def _is_final(row_index: int, recording: Recording) -> bool:
    return any(row.index == row_index and row.final for row in recording.operations)
