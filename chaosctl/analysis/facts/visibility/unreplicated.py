"""Tells the writes that are only missing on a replica from those that are lost.

If a system has a single leader at the end, that leader's data is the system's data. So a write that the leader's final
read shows is not lost, but *unreplicated*, if the final read of another node misses it:

    add 1, ok     final read at the leader: [1]     final read at n2: []      1 is missing on n2

With several leaders or none, no copy outranks the others, so the same holds for a write that most nodes still show.

Replicas that share a database all read one copy. If one of them still shows a write, the database may well have it, and
the others may serve a stale cache. So such a write is not proven to be lost either. That holds for all real programs
without a leader, because they may share a database or a file that the experiment does not declare.
"""

from collections import defaultdict
from collections.abc import Hashable, Iterable
from dataclasses import replace
from operator import attrgetter

from chaosctl.analysis.facts.consensus.leadership import terms_of
from chaosctl.analysis.facts.data.values import hashable_set
from chaosctl.analysis.facts.run.phases import Phases
from chaosctl.analysis.facts.visibility.accesses import (
    Read,
    Visibility,
    Write,
    kept_somewhere,
    last_final_reads,
    writes_adjacent_to_lost,
)
from chaosctl.recording.recording import Recording

ANY_REPLICA = "another replica"
"""The `holders` of writes that a single node may be the only one to show."""


def with_unreplicated(recording: Recording, visibility: Visibility) -> Visibility:
    """Move the lost writes that the only leader, or else enough other nodes, still have to `unreplicated`."""
    finals = sorted(last_final_reads(visibility.reads), key=attrgetter("invocation_index"))
    if not visibility.lost or not finals:
        return visibility
    leader = _only_leader(recording, finals)
    leader_finals = [read for read in finals if read.call.node == leader]
    holders = "the leader"
    if leader is None and recording.info.service.shares_database:
        holders = ANY_REPLICA
        kept, shown = _on_any_replica(visibility, finals), set[Write]()  # A cache may show what the database has lost.
    elif leader is None:
        holders = "most nodes"
        kept = shown = _on_most_nodes(visibility, len(recording.info.nodes))
    elif visibility.is_guess:
        kept = shown = _in_whole_sums(leader_finals, visibility.lost)
    else:
        shown = _returned_by(leader_finals, visibility.lost)
        kept = shown | _never_missed_on(leader, visibility, finals)

    adjacent: set[Write] = set()
    if leader is None and recording.info.has_real_programs and (kept_anywhere := _on_any_replica(visibility, finals)):
        if kept_anywhere - kept:
            holders, kept = ANY_REPLICA, kept | kept_anywhere
        if visibility.may_hide_losses:  # This lowers only the lower bound of the count, and never the upper one.
            adjacent = writes_adjacent_to_lost(replace(visibility, lost=visibility.lost - shown))
    return replace(
        visibility,
        lost=visibility.lost - kept,
        adjacent_to_lost=adjacent,
        unreplicated=kept,
        holders=holders,
        lagging_nodes=_nodes_behind(finals, kept) - {leader},
        unverified=visibility.unverified | (kept - shown),  # A newer value may hide a loss.
    )


def state_of_lost(recording: Recording, visibility: Visibility) -> str:
    """Return "lost", unless the writes are corrupted, a cache may hide them, or each is on just one node."""
    if are_misses_corrupt(read for read in visibility.reads if not visibility.lost.isdisjoint(read.missed)):
        return "corrupted"
    if may_be_hidden_by_cache(recording, visibility):
        return "missing from the final reads"
    if terms_of(recording) or recording.info.membership.fixed_leader or visibility.is_guess or not visibility.lost:
        return "lost"
    shown: set[tuple[str, Write]] = set()
    for read in last_final_reads(visibility.reads):
        shown |= {(read.call.node, write) for write in _returned_by([read], visibility.lost)}
    acknowledged = {(write.call.node, write) for write in visibility.lost}
    return "lost on all nodes but one" if shown == acknowledged else "lost"


def are_misses_corrupt(reads: Iterable[Read]) -> bool:
    """Return whether some of these reads missed a write, and each of those returned a value that no client has sent."""
    return {read.is_corrupt for read in reads if read.missed} == {True}


def may_be_hidden_by_cache(recording: Recording, visibility: Visibility) -> bool:
    """Return whether the database or the files of a service may have all the lost writes, behind stale caches.

    Clients read only through the replicas, so they cannot tell. It is possible if each final read that misses a write
    repeats what its node has returned or written before, and likely if writes go missing even after the last fault.
    """
    info = recording.info
    has_one_copy = info.service.shares_database or (info.subject_kind == "service" and not info.service.peers)
    if not has_one_copy or visibility.is_guess or not visibility.reads_whole_keys:
        return False
    faults_end_ns = Phases.of(recording).faults_end_ns or 0
    if not any(write.call.sent_ns >= faults_end_ns for write in visibility.lost):
        return False

    known = {(write.call.node, write.key, frozenset([write.value])) for write in visibility.writes}
    for read in visibility.reads:
        if read.values and not read.call.invoked.final:
            known.add(_response_of(read))
    return all(_response_of(read) in known for read in last_final_reads(visibility.reads) if read.missed)


def _response_of(read: Read) -> tuple[str, Hashable, frozenset[Hashable]]:
    return read.call.node, read.key, frozenset(hashable_set(read.values))


def _only_leader(recording: Recording, finals: list[Read]) -> str | None:
    """Return the node that was the leader after the last final read, if no other node was since the first."""
    if fixed := recording.info.membership.fixed_leader:
        return fixed
    start_ns = finals[0].call.invoked.time
    end_ns = max(read.call.ended_ns for read in finals)
    begun = [term for term in terms_of(recording) if term.start_ns <= end_ns]
    terms = [term for term in begun if not term.is_over or term.end_ns > start_ns]
    if len(terms) != 1 or (terms[0].is_over and terms[0].end_ns < end_ns):
        return None
    return terms[0].node


def _on_any_replica(visibility: Visibility, finals: list[Read]) -> set[Write]:
    """Return the lost writes that the final read of one node misses, while that of another does not."""
    if not visibility.reads_whole_keys:
        return set()
    if visibility.is_guess:  # A sum cannot show a single increment.
        whole_keys = {read.key for read in finals if not read.missed}
        return {write for write in visibility.lost if write.key in whole_keys}
    return kept_somewhere(visibility.lost, finals)


def _on_most_nodes(visibility: Visibility, node_count: int) -> set[Write]:
    """Return the lost writes that a final read misses, while those of more than half of all nodes do not."""
    if not visibility.reads_whole_keys:
        return set()
    finals = last_final_reads(visibility.reads)
    misses_by_key: defaultdict[object, list[set[Write]]] = defaultdict(list)
    for read in finals:
        misses_by_key[read.key].append(set(read.missed))

    def is_shown(write: Write, missed: set[Write]) -> bool:
        return not missed if visibility.is_guess else write not in missed  # A sum cannot show a single increment.

    kept = set()
    for write in visibility.lost & _missed_by(finals):
        if 2 * sum(is_shown(write, missed) for missed in misses_by_key[write.key]) > node_count:
            kept.add(write)
    return kept


def _returned_by(reads: list[Read], writes: set[Write]) -> set[Write]:
    values_by_key: defaultdict[object, set[object]] = defaultdict(set)
    for read in reads:
        values_by_key[read.key] |= hashable_set(read.values)
    return {write for write in writes - _missed_by(reads) if write.value in values_by_key[write.key]}


def _in_whole_sums(reads: list[Read], writes: set[Write]) -> set[Write]:
    """Return the increments of the counters whose sums lack nothing. A sum cannot show a single increment."""
    whole_keys = {read.key for read in reads} - {write.key for write in _missed_by(reads)}
    return {write for write in writes if write.key in whole_keys}


def _never_missed_on(leader: str, visibility: Visibility, finals: list[Read]) -> set[Write]:
    """Return the lost writes that final reads missed, but no read at the leader ever did.

    A register returns only its newest value, which stands for the writes that it has replaced.
    """
    if not visibility.reads_whole_keys:
        return set()
    leader_reads = [read for read in visibility.reads if read.call.node == leader]
    read_keys = {read.key for read in leader_reads if read.call.invoked.final}
    missed_elsewhere = _missed_by(finals) - _missed_by(leader_reads)
    return {write for write in visibility.lost & missed_elsewhere if write.key in read_keys}


def _nodes_behind(finals: list[Read], writes: set[Write]) -> set[str]:
    keys = {write.key for write in writes}
    return {read.call.node for read in finals if read.missed and read.key in keys}


def _missed_by(reads: list[Read]) -> set[Write]:
    return set().union(*(read.missed for read in reads))
