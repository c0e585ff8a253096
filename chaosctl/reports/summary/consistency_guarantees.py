"""Tests a promise that changes the checks, such as "eventual", against a failed run.

The recording must pass the changed checks, and must show only the anomaly that the promise allows.
"""

from dataclasses import replace as replace_recording

from msgspec.structs import replace

from chaosctl.analysis.checks import DURABILITY
from chaosctl.analysis.facts.leadership import overlaps_of, successor_terms
from chaosctl.analysis.facts.phases import FAULTS, MINORITY, Phases
from chaosctl.analysis.facts.visibility import visibility_of
from chaosctl.analysis.facts.visibility.accesses import Visibility, hashable_set, vanished_writes
from chaosctl.analysis.verdict.checking import judge_check
from chaosctl.experiment.guarantees import election_checks, promised_checks
from chaosctl.recording.files.verdict_document import VerdictDocument
from chaosctl.recording.recording import Recording
from chaosctl.support.units import END_OF_TIME


def passes_with(promise: str, recording: Recording, verdict: VerdictDocument) -> bool:
    """Return whether nothing fails if the recording is judged with one more promise.

    For example, "eventual" replaces the check "linearizable" with "eventual-consistency". So "linearizable" must be the
    only check that has not passed, and "eventual-consistency" must pass on the same recording.
    """
    info = recording.info
    promises = (*info.contract.promises, promise)
    old_checks = _checks_with(info.contract.promises, recording)
    new_checks = _checks_with(promises, recording)
    failed = {name for name, check in verdict.checks.items() if check.result == "fail" or check.is_suspected}
    removed_checks = old_checks - new_checks
    if promise == "cache":  # An eviction is no loss.
        removed_checks.add(DURABILITY)
    has_missed_threshold = any(each.result == "fail" for each in verdict.thresholds)
    if not failed or not failed.issubset(removed_checks) or has_missed_threshold:
        return False
    has_undecided_checks = any(check.result != "pass" for name, check in verdict.checks.items() if name not in failed)
    if has_undecided_checks or not _describes_all_anomaly(promise, recording):
        return False
    contract = replace(info.contract, promises=promises)
    weaker = replace_recording(recording, info=replace(info, contract=contract))
    return all(judge_check(name, weaker).result == "pass" for name in new_checks - old_checks)


def _checks_with(promises: tuple[str, ...], recording: Recording) -> set[str]:
    of_election = election_checks(promises, has_terms=recording.info.service.has_terms, awaits_failover=True)
    of_majority = [] if "no-failover" in promises else ["majority-available"]
    return {*promised_checks(recording.info.workload, promises), *of_election, *of_majority}


def _describes_all_anomaly(promise: str, recording: Recording) -> bool:
    """Return whether the run shows only the anomaly that the promise allows.

    Judging the run again is not enough. A promise that simply removes the failed check would always pass that test.
    """
    if promise == "cache":  # Keys that vanish in a crash do not show that they may vanish at any time.
        return _is_lost_before_crashes(recording)
    visibility = visibility_of(recording)
    if visibility.lost or visibility.unreplicated or visibility.pending:
        return False  # None of the remaining promises allows a loss.
    if promise == "eventual":
        return _were_missed_writes_only_late(visibility)
    if promise == "no-failover":  # A single failover during a fault shows that the design does fail over.
        phase_at = Phases.of(recording).phase_at
        return all(phase_at(term.start_ns) != FAULTS for term in successor_terms(recording))
    if promise == "stale-leader":
        return _were_stale_leaders_isolated(recording)
    return True


def _is_lost_before_crashes(recording: Recording) -> bool:
    crash_ns = min((row.time for row in recording.faults if row.is_crash_start), default=END_OF_TIME)
    return any(read.missed and read.call.ended_ns < crash_ns for read in visibility_of(recording).reads)


def _were_missed_writes_only_late(visibility: Visibility) -> bool:
    """Return whether the run shows late writes, and no sign of a loss that a later write has hidden.

    A write was late if a read missed it, and a later one returned it. One that was never seen again proves nothing. It
    is a sign of a loss if the node that misses it has returned it before, because another node may never have got it.
    """
    if visibility.is_guess:  # The reads do not tell which writes they include, but the final ones lack none.
        return True
    vanished = vanished_writes(visibility.reads)
    shown = {(read.call.node, read.key, value) for read in visibility.reads for value in hashable_set(read.values)}
    for write, reads in vanished.items():
        if any((read.call.node, write.key, write.value) in shown for read in reads):
            return False
    return any(write not in vanished for read in visibility.reads for write in read.missed)


def _were_stale_leaders_isolated(recording: Recording) -> bool:
    """Return whether the old leader was on a minority side whenever two nodes claimed to be leader for long.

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
