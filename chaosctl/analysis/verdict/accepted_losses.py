"""Decides whether the experiment file accepts the lost writes of a run, and which checks that waives.

A file accepts a loss by an upper limit on `lost-writes`, or by a promise for the kind of stop that lost the write.
A file of `explore` may also accept that a write loses against an older one (search/kept_thresholds.py).

A lost write also violates other checks, such as `linearizable`, but only if a client happens to read its key in time.
That luck must not decide the verdict. So a failed check runs again, on a history in which the keys with an accepted
loss end at the moment of that loss. If it then passes, all its violations concerned those keys, and it is
*waived* in this run. No loss explains an earlier violation, or a value that nobody wrote, so those still fail.

A limit accepts only what `lost-writes` counts. So under a limit, deleted data may come back only if its delete is one
of the lost writes.
"""

from collections import defaultdict
from collections.abc import Collection, Hashable
from dataclasses import replace as replace_recording
from operator import attrgetter
from typing import NamedTuple

from msgspec.structs import replace

from chaosctl.analysis.checks import DURABILITY, load_check
from chaosctl.analysis.checks.consistency.resurrection import NO_RESURRECTION, judge_resurrections
from chaosctl.analysis.facts.data.decoding import object_calls, split_key
from chaosctl.analysis.facts.data.registers import stored_name
from chaosctl.analysis.facts.data.resurrections import resurrections_of
from chaosctl.analysis.facts.data.values import hashable, hashable_set
from chaosctl.analysis.facts.records.records import records_of
from chaosctl.analysis.facts.run.phases import FaultPeriod, Phases
from chaosctl.analysis.facts.visibility import has_independent_keys, visibility_of
from chaosctl.analysis.facts.visibility.accesses import Visibility, Write
from chaosctl.analysis.facts.visibility.registers import conflict_losers
from chaosctl.analysis.facts.visibility.reported_losses import OlderWinner, displaced_by_older, older_winners
from chaosctl.analysis.findings.blame import damage_seen_ns, with_blamed_fault
from chaosctl.analysis.findings.liveness import decide_overdue
from chaosctl.analysis.findings.losses import faults_between, losses_of
from chaosctl.analysis.findings.pages import only_first_page
from chaosctl.analysis.findings.result import CheckResult, Evidence, Rank, Verdict, untested
from chaosctl.analysis.metrics.consistency import lost_writes
from chaosctl.analysis.verdict.checking import judge_check
from chaosctl.experiment.guarantees import why_loss_is_allowed
from chaosctl.faults.node_faults import Crash
from chaosctl.recording.recording import Recording
from chaosctl.recording.records import Operation
from chaosctl.recording.semantics import Verb
from chaosctl.support.units import END_OF_TIME


class Judged(NamedTuple):
    """The results of the checks that apply to a run, and why each of the others is waived."""

    checks: dict[str, CheckResult]
    waived: dict[str, str]


def apply_accepted_losses(recording: Recording, checks: dict[str, CheckResult], must_fail: Collection[str]) -> Judged:
    """Return the results of a run's checks, given what its file accepts. Each check of `must_fail` keeps a result."""
    judged = Judged(dict(checks), {})
    # A replica that never catches up is no loss, so nothing accepts it.
    if _has_failed(checks, DURABILITY) and not visibility_of(recording).unreplicated:
        causes = list(_possible_causes(recording).values())
        allowed_stops = [[fault for fault in faults if _why_may_lose(fault, recording)] for faults in causes]
        if why := _why_accepted(recording, causes):
            _waive(recording, judged, f"only keys with lost writes are affected, and {why}")
            if _is_within_limit(recording):
                _keep_uncounted_resurrections(recording, checks, judged)
        elif all(allowed_stops):  # But another fault may have lost one of the writes.
            _waive(recording, judged, "only keys with lost writes are affected")
            del judged.waived[DURABILITY]
            judged.checks[DURABILITY] = _in_doubt(checks[DURABILITY], allowed_stops[0][0], recording)

    if DURABILITY in judged.waived and visibility_of(recording).beyond_page:
        del judged.waived[DURABILITY]
        why = "The final reads lack more than the accepted loss, but may be only a first page."
        judged.checks[DURABILITY] = only_first_page(recording, why)

    # Without keys, we cannot set the lost data apart, so any later violation may follow from it.
    if not has_independent_keys(recording.info):
        for name, result in judged.checks.items():
            if name != DURABILITY and (earlier_stop := _allowed_stop_before(result, recording)):
                judged.checks[name] = _in_doubt(result, earlier_stop, recording)
    for name in judged.waived.keys() & must_fail:
        judged.checks[name] = untested(f"This check does not count: {judged.waived.pop(name)}.")
    return judged


def may_accept_loss(prefix: Recording) -> bool:
    """Return whether the file may accept a write that this first part of a run has lost. Only its end can tell."""
    contract = prefix.info.contract
    if contract.accepted_lost_writes or contract.accepts_older_winners:
        return True
    return any(_why_may_lose(fault, prefix) for fault in Phases.of(prefix).faults)


def _has_failed(checks: dict[str, CheckResult], name: str) -> bool:
    return name in checks and checks[name].result is Verdict.FAIL


# Whether the file accepts the loss.


def _why_accepted(recording: Recording, causes: list[tuple[FaultPeriod, ...]]) -> str:
    """Return a clause that quotes what accepts all lost writes, or "" if nothing does."""
    if _is_within_limit(recording):
        return "a threshold allows that loss"
    if recording.info.contract.accepts_older_winners and _have_all_lost_to_older(recording):
        return "each lost against an older write by design"
    reasons = [_why_may_lose(fault, recording) for faults in causes for fault in faults]
    return reasons[0] if reasons and all(causes) and all(reasons) else ""


def _is_within_limit(recording: Recording) -> bool:
    return lost_writes(recording).lost_count <= recording.info.contract.accepted_lost_writes


def _have_all_lost_to_older(recording: Recording) -> bool:
    visibility = visibility_of(recording)
    names = set(map(stored_name, _keys_with_loss(visibility)))
    others = visibility.lost - displaced_by_older(recording, visibility, names)
    conflicts = older_winners(recording, visibility.writes)
    return all(any(_went_with_loser(write, conflict) for conflict in conflicts) for write in others)


def _went_with_loser(write: Write, conflict: OlderWinner) -> bool:
    """Return whether a write overlapped the loser of a conflict, and is newer than the winner too."""
    _event, loser, winner = conflict
    overlaps = write.invocation_index < loser.ack_index and loser.invocation_index < write.ack_index
    return write.key == loser.key and overlaps and winner.ack_index < write.invocation_index


def _possible_causes(recording: Recording) -> dict[int, tuple[FaultPeriod, ...]]:
    """Return the faults that may have lost each write, by when it was sent. One that ended before then is none."""
    visibility = visibility_of(recording)
    if visibility.is_guess or not visibility.lost:  # The run shows only that something is lost.
        return {0: faults_between(recording, 0, END_OF_TIME)}
    dated = {loss.write.invoked.index: loss for loss in losses_of(recording)}
    causes = {}
    for write in sorted(visibility.lost - conflict_losers(recording, visibility), key=attrgetter("ack_index")):
        sent_ns = write.call.invoked.time
        loss = dated.get(write.invocation_index)
        faults = loss.candidates if loss else faults_between(recording, sent_ns, END_OF_TIME)
        causes[sent_ns] = tuple(fault for fault in faults if fault.end_ns >= sent_ns)
    return causes


def _why_may_lose(fault: FaultPeriod, recording: Recording) -> str:
    """Return a clause that names the promise by which this fault may lose data, or "" if there is none."""
    crash = fault.row.fault
    return why_loss_is_allowed(crash.stop_kind, recording.info.contract.promises) if isinstance(crash, Crash) else ""


# The checks that follow from it.


def _waive(recording: Recording, judged: Judged, why: str) -> None:
    """Move each failed check that the lost writes explain to `waived`."""
    for name, result in list(judged.checks.items()):
        if result.result is not Verdict.FAIL or result.rank is Rank.PROGRESS:
            continue
        if remainder := _other_violation(name, result, recording):
            judged.checks[name] = remainder
        else:
            del judged.checks[name]
            judged.waived[name] = why


def _keep_uncounted_resurrections(recording: Recording, checks: dict[str, CheckResult], judged: Judged) -> None:
    """Judge again what came back although its delete is no lost write. Its key may have been set apart all the same."""
    if not _has_failed(checks, NO_RESURRECTION) or _has_failed(judged.checks, NO_RESURRECTION):
        return
    original = checks[NO_RESURRECTION]
    lost = visibility_of(recording).lost
    if uncounted := [case for case in resurrections_of(recording).cases if case.delete not in lost]:
        finding = replace(judge_resurrections(recording, uncounted), rank=original.rank, anomaly=original.anomaly)
        judged.checks[NO_RESURRECTION] = with_blamed_fault(decide_overdue(finding, recording), recording)
        judged.waived.pop(NO_RESURRECTION, None)


def _other_violation(name: str, result: CheckResult, recording: Recording) -> CheckResult | None:
    """Return what a failed check finds apart from the lost writes, or None if it finds nothing else."""
    if name == DURABILITY:
        return None
    if load_check(name, info=recording.info).holds_despite_loss:
        return result
    if not has_independent_keys(recording.info):
        is_only_loss = bool(result.damage) and all("lost-writes" in damage.counted_as for damage in result.damage)
        return None if is_only_loss else result

    other_keys = replace_recording(recording, operations=_history_without_loss(recording))
    remainder = judge_check(name, other_keys)
    visibility = visibility_of(recording)
    has_other_keys = bool({write.key for write in visibility.writes} - _keys_with_loss(visibility))
    if name == NO_RESURRECTION:  # It judges only the keys with a delete.
        has_other_keys = resurrections_of(other_keys).compared_count > 0
    has_nothing_to_judge = remainder.result is Verdict.UNKNOWN and not has_other_keys
    return None if remainder.result is Verdict.PASS or has_nothing_to_judge else remainder


def _keys_with_loss(visibility: Visibility) -> set[Hashable]:
    return {write.key for write in visibility.lost | visibility.adjacent_to_lost}


def _history_without_loss(recording: Recording) -> list[Operation]:
    """Return the history without what happened to the keys with lost writes, from the first loss on."""
    visibility = visibility_of(recording)
    keys = _keys_with_loss(visibility)
    # A write is not lost before it was sent, nor before the first fault that may have lost it.
    loss_ns = min(
        max(sent_ns, faults[0].start_ns) if faults else sent_ns
        for sent_ns, faults in _possible_causes(recording).items()
    )
    invented = _reads_of_unwritten_values(visibility)
    if recording.info.data_type == "records":
        keys = _records_with_ids_of(recording, keys)
        invented -= _reads_of_other_records(recording)
    rows: list[Operation | None] = []
    for call in object_calls(recording):
        is_elsewhere = _without_keys(call.invoked, call.verb, keys) == call.invoked
        if is_elsewhere or call.ended_ns < loss_ns or call.invoked.index in invented:
            rows += call.rows
        elif call.invoked.time < loss_ns:
            rows.append(call.invoked)  # It was in flight, so its outcome is unknown.
        else:
            rows += [_without_keys(row, call.verb, keys) for row in call.rows]
    return sorted(filter(None, rows), key=attrgetter("index"))


def _records_with_ids_of(recording: Recording, keys: set[Hashable]) -> set[Hashable]:
    """Return the names of these records, and of all that share an ID with one, as a service that lost it may give."""
    names: set[Hashable] = set()
    for holders in records_of(recording).holders.values():
        if any(record.key in keys for record, _create in holders):
            names.update(record.name for record, _create in holders)
    return names


def _reads_of_other_records(recording: Recording) -> set[int]:
    """Return the invocations of the reads that returned the value of any record."""
    records = records_of(recording)
    return {read.invocation_index for read in visibility_of(recording).reads if records.owner_of(read.answer)}


def _reads_of_unwritten_values(visibility: Visibility) -> set[int]:
    """Return the invocations of the reads that returned a value which no client wrote to that key."""
    if visibility.is_guess:  # A sum is not the value of any write.
        return set()
    written: defaultdict[Hashable, set[object]] = defaultdict(set)
    for write in visibility.writes:
        written[write.key].add(write.value)
    return {read.invocation_index for read in visibility.reads if not hashable_set(read.values) <= written[read.key]}


def _without_keys(row: Operation, verb: Verb, keys: set[Hashable]) -> Operation | None:
    """Return a row of the history without its steps on these keys, or None if it has no others."""
    if verb == "list":
        return row
    if verb != "txn":
        parts = split_key(row.value, is_keyed=True)
        return None if parts is not None and parts[0] in keys else row
    steps = [step for step in row.value if hashable(step[1]) not in keys]
    return replace(row, value=steps) if steps else None


def _allowed_stop_before(result: CheckResult, recording: Recording) -> FaultPeriod | None:
    """Return a stop that may lose data, if a check of the clients' data has failed only after it."""
    is_about_data = result.rank is not Rank.PROGRESS and recording.info.load.has_clients
    if not (recording.info.contract.promises and is_about_data and result.result is Verdict.FAIL):
        return None
    seen_ns = damage_seen_ns(result, recording) or END_OF_TIME
    earlier = (fault for fault in Phases.of(recording).faults if fault.start_ns < seen_ns)
    return next((fault for fault in earlier if _why_may_lose(fault, recording)), None)


def _in_doubt(result: CheckResult, stop: FaultPeriod, recording: Recording) -> CheckResult:
    """Return a failure as unknown, because the run cannot tell whether it follows from a stop that may lose data."""
    why = f'The fault "{stop.row.name}" may lose data, because {_why_may_lose(stop, recording)}.'
    advice = "To check the data, remove that fault or the promise."
    inconclusive = untested(why, Evidence(result.why)).with_advice(advice)
    return replace(inconclusive, rank=result.rank, anomaly=result.anomaly)
