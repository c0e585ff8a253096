"""Advises the user to declare a weaker guarantee, if that guarantee would explain all that failed in a run.

A service may guarantee less than chaosctl assumes. The user declares this with a *promise* in the experiment file:

    If reads may be stale for a while, write promise = "eventual" in [expect].

Wrong advice does harm here, because a user who follows it hides a bug. So we first test a promise against the
recording. There are two kinds of promise, each with its own test:

1. Some promises remove crashes from the faults that chaosctl chooses. All damage must have begun after such a crash.
   "no-durability" lets any crash lose data, and "no-fsync" only a power cut. With "no-power-safety", a node need not
   even start after a power cut.
2. Other promises, such as "eventual", change the checks. The recording must pass the changed checks, and must show only
   the harm that the promise allows.
"""

import json
from dataclasses import replace as replace_recording
from itertools import pairwise

from msgspec.structs import replace

from chaosctl.analysis.history.damaged_files import damaged_nodes
from chaosctl.analysis.history.files.findings import CheckResult, Rank, VerdictDocument
from chaosctl.analysis.history.leadership import overlaps_of, terms_of
from chaosctl.analysis.history.phases import FAULTS, MINORITY, FaultPeriod, Phases
from chaosctl.analysis.history.recording import Recording
from chaosctl.analysis.history.steps import fatal_last_power_cut
from chaosctl.analysis.history.visibility import visibility_of
from chaosctl.analysis.history.visibility.accesses import Visibility, hashable_set, vanished_writes
from chaosctl.analysis.verdict.blame import action_behind, blamed_fault, last_fault_before
from chaosctl.analysis.verdict.decide import judge_check
from chaosctl.analysis.verdict.losses import losses_of
from chaosctl.experiment.fault_table import POWER_CUT
from chaosctl.experiment.promises import PROMISES, election_checks, promised_checks, promises_for
from chaosctl.faults.node_faults import Crash
from chaosctl.support.units import END_OF_TIME

PROMISES_OF_CHECKS = ("at-least-once", "stale-leader", "no-failover", "eventual", "cache")
"""The promises that change the checks, from the strictest to the most permissive. We advise the first that fits."""


def promise_advice(recording: Recording, verdict: VerdictDocument) -> str:
    """Return the sentence that advises a promise for a failed run, or "" if no promise fits the failure."""
    info = recording.info
    # If a fault has damaged files, we give no advice, because a promise would hide the bug that the damage revealed.
    if verdict.verdict != "fail" or damaged_nodes(recording):
        return ""
    candidates = [name for name in promises_for(info.workload) if name not in info.contract.promises]
    promise = promise_without_crashes(recording, verdict)
    if promise not in candidates:
        fitting = (name for name in PROMISES_OF_CHECKS if name in candidates and _passes_with(name, recording, verdict))
        promise = next(fitting, "")
    if not promise:
        return ""
    value = json.dumps([*info.contract.promises, promise] if info.contract.promises else promise)
    return f"If {PROMISES[promise].allows}, write promise = {value} in [expect]."


# Promises that remove crashes.


def promise_without_crashes(recording: Recording, verdict: VerdictDocument) -> str:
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
    return _promise_for_blamed_crashes(recording, failed)


def _promise_for_blamed_crashes(recording: Recording, failed: dict[str, CheckResult]) -> str:
    """Return the promise that removes the faults behind all failed checks and lost writes, or "" if none does.

    Each of these faults must be a crash that chaosctl chose, which we recognize by `adaptive`.
    """
    causes = [_fault_behind(check, recording) for check in failed.values()]
    # A loss that only the final reads show may have happened at any time, so it points to no fault.
    dated_losses = [loss for loss in losses_of(recording) if not loss.read.invoked.final]
    causes += [last_fault_before(loss.read.ended_ns, recording) for loss in dated_losses]
    crashes = []
    for cause in causes:
        if cause is None or not isinstance(cause.row.fault, Crash) or not cause.row.fault.adaptive:
            return ""  # A promise removes only the crashes that chaosctl chooses.
        if action_behind(cause, recording):
            return ""  # The crash may only have brought out the damage of an administrator's action.
        crashes.append(cause.row.fault)
    if all(crash.signal == "TERM" for crash in crashes):
        return ""  # Only clean stops did damage. The data has survived each kill, so the design means to keep it.
    if any(crash.disk != POWER_CUT for crash in crashes):
        return "no-durability"
    return "no-fsync"


def _fault_behind(check: CheckResult, recording: Recording) -> FaultPeriod | None:
    """Return the fault behind a failed check, or None if we cannot tell which fault it was.

    Normally, this is the fault that the check blames. If only the final reads show the damage, any fault may have done
    it. We then return the last fault, but only if all faults were crashes.
    """
    if check.rank is Rank.PROGRESS:  # No promise allows a node that does not serve.
        return None
    if blamed := blamed_fault(check, recording):
        return blamed

    # If the history is not linearizable, `contradiction.stuck` is the operation with the wrong answer.
    was_seen_before_end = check.contradiction is not None and not _is_final(check.contradiction.stuck, recording)
    if was_seen_before_end or not check.evidence:
        return None
    faults = Phases.of(recording).faults
    ends_in_final_read = any(_is_final(row, recording) for row in check.evidence[-1].operations)
    has_only_crashes = all(isinstance(fault.row.fault, Crash) for fault in faults)
    return last_fault_before(END_OF_TIME, recording) if ends_in_final_read and has_only_crashes else None


def _is_final(row_index: int, recording: Recording) -> bool:
    return any(row.index == row_index and row.final for row in recording.operations)


# Promises that change the checks.


def _passes_with(promise: str, recording: Recording, verdict: VerdictDocument) -> bool:
    """Return whether nothing fails if the recording is judged with one more promise.

    For example, "eventual" replaces the check "linearizable" with "eventual-reads". So "linearizable" must be the only
    check that has not passed, and "eventual-reads" must pass on the same recording.
    """
    info = recording.info
    promises = (*info.contract.promises, promise)
    old_checks = _checks_with(info.contract.promises, recording)
    new_checks = _checks_with(promises, recording)
    failed = {name for name, check in verdict.checks.items() if check.result == "fail" or check.is_suspected}
    removed_checks = old_checks - new_checks
    has_missed_threshold = any(each.result == "fail" for each in verdict.thresholds)
    if not failed or not failed.issubset(removed_checks) or has_missed_threshold:
        return False
    has_undecided_checks = any(check.result != "pass" for name, check in verdict.checks.items() if name not in failed)
    if has_undecided_checks or not _describes_all_harm(promise, recording):
        return False
    contract = replace(info.contract, promises=promises)
    weaker = replace_recording(recording, info=replace(info, contract=contract))
    return all(judge_check(name, weaker).result == "pass" for name in new_checks - old_checks)


def _describes_all_harm(promise: str, recording: Recording) -> bool:
    """Return whether the run shows only the harm that the promise allows.

    Judging the run again is not enough. A promise that simply removes the failed check would always pass that test.
    """
    if promise == "cache":  # Keys that vanish in a crash do not show that they may vanish at any time.
        return _is_lost_before_crashes(recording)
    if _has_lost_writes(visibility_of(recording)):
        return False  # None of the remaining promises allows a loss.
    if promise == "no-failover":  # A single takeover during a fault shows that the design does fail over.
        phase_at = Phases.of(recording).phase_at
        successors = (new for old, new in pairwise(terms_of(recording)) if new.node != old.node)
        return all(phase_at(term.start_ns) != FAULTS for term in successors)
    if promise == "stale-leader":
        return _were_stale_leaders_isolated(recording)
    return True


def _were_stale_leaders_isolated(recording: Recording) -> bool:
    """Return whether the old leader was on a minority side whenever two nodes claimed to lead for long.

    An old leader that still reaches a majority could have learned that it was replaced, so no promise excuses it.
    """
    side_at = Phases.of(recording).side_at
    shortest_ns = recording.info.timing.recovery_timeout_ns / 2  # No shorter overlap fails "leader-steps-down".
    for start_ns, end_ns, leaders in overlaps_of(recording):
        if end_ns - start_ns < shortest_ns:
            continue
        old_leader = leaders[0]
        middle_ns = (start_ns + end_ns) // 2
        if side_at(old_leader, middle_ns) != MINORITY:
            return False
    return True


def _is_lost_before_crashes(recording: Recording) -> bool:
    crash_ns = min((row.time for row in recording.faults if row.is_crash_start), default=END_OF_TIME)
    return any(read.missed and read.call.ended_ns < crash_ns for read in visibility_of(recording).reads)


def _checks_with(promises: tuple[str, ...], recording: Recording) -> set[str]:
    of_election = election_checks(promises, has_terms=recording.info.service.has_terms, awaits_takeover=True)
    of_majority = [] if "no-failover" in promises else ["majority-goes-on"]
    return {*promised_checks(recording.info.workload, promises), *of_election, *of_majority}


def _has_lost_writes(visibility: Visibility) -> bool:
    """Return whether any write is lost, even if a later write has hidden the loss.

    For example, n1 returns 7, then the older value 6, and no read returns 7 again. If a client then writes 8, the final
    reads look right. Both reads must come from the same node, because another node may simply never have got the 7.
    """
    if visibility.lost:
        return True
    if visibility.is_guess:  # The reads do not tell which writes they include, so we cannot follow a single write.
        return False
    shown = {(read.call.node, read.key, value) for read in visibility.reads for value in hashable_set(read.values)}
    for write, reads in vanished_writes(visibility.reads).items():
        if any((read.call.node, write.key, write.value) in shown for read in reads):
            return True
    return False
