"""Finds out when a write was lost or a read was stale, and which faults may have caused that.

A write was lost between the last moment at which it was there and the read that shows that it is gone. A stale read
does not show that, because another node still has the write:

    write 7    partition: n2 reads 6    n1 reads 7    power cut    n1 reads nothing
                          stale                 |----- lost in here ------|

The faults of that time are the *candidates*. If no fault was active, the last one is the candidate, because its effect
may show late. `blame.py` calls a fault the cause only if it is *concurrent* with the loss.
"""

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Hashable, Iterator, Sequence
from operator import attrgetter
from typing import NamedTuple

from chaosctl.analysis.facts.data.values import hashable_set
from chaosctl.analysis.facts.run.phases import FaultPeriod, Phases
from chaosctl.analysis.facts.run.steps import recorded_steps
from chaosctl.analysis.facts.visibility import visibility_of
from chaosctl.analysis.facts.visibility.accesses import Read, Write, kept_somewhere
from chaosctl.recording.calls import Call
from chaosctl.recording.recording import Recording, cached_per_recording
from chaosctl.support.units import END_OF_TIME


class Miss(NamedTuple):
    """An acknowledged write, a later read that lacks it, and the faults that may have caused that."""

    write: Call
    read: Call
    candidates: tuple[FaultPeriod, ...]
    concurrent: tuple[FaultPeriod, ...]
    """The faults that had not healed when the write began, and that the write is not known to have survived."""


@cached_per_recording
def losses_of(recording: Recording) -> list[Miss]:
    """Return each lost write with the read that shows the loss, in the order of those reads."""
    visibility = visibility_of(recording)
    # The lost writes of a counter are a guess: its reads show how many are lost, but not which ones or when.
    if visibility.is_guess or not visibility.lost:
        return []
    kept = kept_somewhere(visibility.lost, visibility.reads)
    answers_by_key: defaultdict[Hashable, list[_IndexedRead]] = defaultdict(list)
    phases = Phases.of(recording)
    for read in visibility.reads:
        is_in_partition = phases.side_of(read.call.node, read.call.invoked.time) is not None
        answers_by_key[read.key].append(
            _IndexedRead(read.call, hashable_set(read.values), set(read.missed), is_in_partition)
        )

    losses = []
    for write in visibility.lost:
        answers = answers_by_key[write.key]
        answers = answers[bisect_right(answers, write.ack_index, key=attrgetter("call.invoked.index")) :]
        if write.call.is_deferred:  # Until it has taken effect, a read says nothing about when it was lost.
            answers = [each for each in answers if write in each.missed or write.effect_index <= each.call.last.index]
        # If some node still has the write, the replicas have diverged. Only the reads at the nodes that lack the write
        # in the end can then tell when it was lost.
        if write in kept:
            nodes = {each.call.node for each in answers if each.call.invoked.final and write in each.missed}
            answers = [each for each in answers if each.call.node in nodes]
        if dated := _date_loss(write, answers):
            streak, proof = dated
            candidates = candidates_between(recording, streak.since_ns, proof.ended_ns)
            losses.append(Miss(write.call, proof, candidates, _not_survived(recording, streak, proof)))
    return sorted(losses, key=lambda loss: (loss.read.ended_ns, loss.write.last.index))


def main_losses(recording: Recording) -> list[Miss]:
    """Return the losses that are worth explaining: the first loss of each cause that is certain.

    The cause of a loss is certain if its candidates are a single fault or a single step, or if it has no candidate at
    all. If no loss has a certain cause, the result is the one loss with the fewest candidates.
    """
    losses = losses_of(recording)
    # The key is the occurrence of the fault, or None for a loss without any fault.
    certain: dict[int | None, Miss] = {}
    for loss in losses:
        if not loss.candidates:
            certain.setdefault(None, loss)
        elif are_one_cause(recording, loss.candidates):
            certain.setdefault(loss.candidates[0].row.occurrence, loss)
    if certain or not losses:
        return list(certain.values())
    return [min(losses, key=lambda loss: len(loss.candidates))]


def first_stale_read(recording: Recording) -> Miss | None:
    """Return the first stale read that no loss explains. After a loss, reads miss the lost writes too."""
    if visibility_of(recording).is_guess:
        return None
    losing_faults: list[FaultPeriod] = []
    for loss in main_losses(recording):
        if are_one_cause(recording, loss.candidates):  # A mere candidate explains nothing.
            losing_faults += loss.candidates
    for write, read in _stale_reads(recording):
        # A stepwise run waits for a recovery after each step, so only the step of the read can have made it stale.
        since_ns = read.call.invoked.time if recording.info.setup.waits_for_recovery else write.call.ended_ns
        candidates = candidates_between(recording, since_ns, read.call.ended_ns)
        if not any(fault in losing_faults for fault in candidates):
            return Miss(write.call, read.call, candidates, _not_healed(candidates, write))
    return None


def _not_healed(faults: Sequence[FaultPeriod], write: Write) -> tuple[FaultPeriod, ...]:
    return tuple(fault for fault in faults if fault.end_ns >= write.call.invoked.time)


def _stale_reads(recording: Recording) -> Iterator[tuple[Write, Read]]:
    """Yield each read that is the first to miss a write which is not yet proven lost, with the newest such write.

    Only the first miss of a write counts. Later ones may meet other faults, which have not caused them.
    """
    loss_proven_ns = {loss.write.invoked.index: loss.read.ended_ns for loss in losses_of(recording)}
    missed_before: set[Write] = set()
    for read in visibility_of(recording).reads:
        new_misses = [write for write in read.missed if write not in missed_before]
        missed_before.update(new_misses)
        for write in sorted(new_misses, key=attrgetter("ack_index"), reverse=True):
            if read.call.ended_ns < loss_proven_ns.get(write.invocation_index, END_OF_TIME):
                yield write, read
                break


def are_one_cause(recording: Recording, faults: Sequence[FaultPeriod]) -> bool:
    """Return whether these are a single fault, or faults of one step, which act together."""
    if len(faults) <= 1:
        return bool(faults)
    step = _step_of(recording, faults[0])
    return all(fault in step for fault in faults)


def active_faults(recording: Recording, since_ns: int, until_ns: int = END_OF_TIME) -> tuple[FaultPeriod, ...]:
    """Return the faults that were active in this time, and had an effect."""
    begun = [fault for fault in _effective_faults(recording) if fault.start_ns <= until_ns]
    return tuple(fault for fault in begun if fault.end_ns >= since_ns)


def faults_between(recording: Recording, since_ns: int, until_ns: int) -> tuple[FaultPeriod, ...]:
    """Return the active faults of this time, or else the last earlier one, because its effect may show late."""
    return active_faults(recording, since_ns, until_ns) or active_faults(recording, 0, until_ns)[-1:]


def candidates_between(recording: Recording, since_ns: int, until_ns: int) -> tuple[FaultPeriod, ...]:
    """Return the faults between two times. If they all belong to one step, return all faults of that step."""
    faults = faults_between(recording, since_ns, until_ns)
    step = _step_of(recording, faults[-1]) if faults else ()
    return step if all(fault in step for fault in faults) else faults


def _step_of(recording: Recording, fault: FaultPeriod) -> tuple[FaultPeriod, ...]:
    """Return the faults of the step that has this fault, or none if it belongs to no step."""
    return next((step.faults for step in recorded_steps(recording) if fault in step.faults), ())


def _is_step_over(recording: Recording, fault: FaultPeriod, time_ns: int) -> bool:
    """Return whether a stepwise run had seen the system recover from this fault before this time."""
    ends = (step.end for step in recorded_steps(recording) if fault in step.faults)
    return any(end.has_recovered and end.time < time_ns for end in ends)


class _IndexedRead(NamedTuple):
    """A `Read` with sets, because each lost write is looked up in each read."""

    call: Call
    values: set[Hashable]
    missed: set[Write]
    is_in_partition: bool


class _Streak(NamedTuple):
    """Reads in a row that miss a write."""

    since_ns: int
    """The last time before them at which the write, or a newer one, was there."""
    misses: list[_IndexedRead]
    everywhere_ns: int
    """Until when it was on all nodes that miss it. That is the start of the write if one of them never had it."""

    @property
    def nodes(self) -> set[str]:
        return {miss.call.node for miss in self.misses}


def _date_loss(write: Write, answers: list[_IndexedRead]) -> tuple[_Streak, Call] | None:
    """Return the reads that miss a lost write, and the one that shows that it is gone. None if no read missed it.

    A streak of reads that miss the write shows a loss if it includes every node, or if it is the last such streak.
    For example, with two nodes and a write of 7 over 6:

        n2 reads 6    n1 reads 7    n1 reads 6    n2 reads 6    n1 reads 8
        stale         last there    |------- streak -------|    a newer write ends the streak, but undoes no loss
    """
    streaks, holders = _follow_write(write, answers)
    if not streaks:
        return None
    readers = {answer.call.node for answer in answers}
    last_streak = max(streaks, key=attrgetter("since_ns"))
    streak = next((each for each in streaks if each.nodes == readers), last_streak)
    # Without a proof, we know only that the write was gone at the end.
    return streak, _first_proof(streak.misses, holders, readers) or answers[-1].call


def _follow_write(write: Write, answers: list[_IndexedRead]) -> tuple[list[_Streak], set[str]]:
    """Return the streaks since a read last returned the write, and the nodes that have acknowledged or returned it."""
    last_not_missed_ns = write.call.ended_ns
    misses_since: dict[int, list[_IndexedRead]] = {}
    returned_ns: dict[str, int] = {}
    for answer in answers:
        if write in answer.missed:
            misses_since.setdefault(last_not_missed_ns, []).append(answer)
            continue
        last_not_missed_ns = answer.call.invoked.time
        if write.value in answer.values:
            returned_ns[answer.call.node] = answer.call.invoked.time
            misses_since.clear()  # The write still exists, so the earlier misses were only stale reads.
    streaks = []
    for since_ns, misses in misses_since.items():
        everywhere_ns = min(returned_ns.get(miss.call.node, write.call.invoked.time) for miss in misses)
        streaks.append(_Streak(since_ns, misses, everywhere_ns))
    return streaks, {write.call.node, *returned_ns}


def _first_proof(misses: list[_IndexedRead], holders: set[str], readers: set[str]) -> Call | None:
    """Return the first of these reads that proves a loss, because it cannot be merely stale.

    `readers` are all nodes that were read, and `holders` are the nodes that once acknowledged or returned the write.
    The loss is proven when all readers have missed the write, or when a holder misses it. But a holder may only have
    forwarded the operation to another node, so its miss proves nothing during a partition.
    """
    missing_nodes = set()
    for miss in misses:
        missing_nodes.add(miss.call.node)
        if missing_nodes == readers or (miss.call.node in holders and not miss.is_in_partition):
            return miss.call
    return None


def _not_survived(recording: Recording, streak: _Streak, proof: Call) -> tuple[FaultPeriod, ...]:
    """Return the faults since a lost write was last on all nodes. One node alone may only have been slow to drop it.

    A stepwise run waits for the nodes to recover, so there it is enough if one has kept it until the end of the step.
    """
    faults = active_faults(recording, streak.everywhere_ns, proof.ended_ns)
    read_after = [fault for fault in faults if fault.end_ns < streak.since_ns]
    survived = [fault for fault in read_after if _is_step_over(recording, fault, proof.ended_ns)]
    concurrent = tuple(fault for fault in faults if fault not in survived)
    was_missing_before = all(streak.misses[0].call.ended_ns < fault.start_ns for fault in concurrent)
    return () if was_missing_before else concurrent


@cached_per_recording
def _effective_faults(recording: Recording) -> list[FaultPeriod]:
    ineffective = {row.occurrence for row in recording.faults if row.met_no_traffic}
    return [fault for fault in Phases.of(recording).faults if fault.row.occurrence not in ineffective]
