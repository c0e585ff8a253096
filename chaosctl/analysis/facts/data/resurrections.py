"""Finds the records, keys and elements that a read returned after their delete was acknowledged.

A read *revives* a value if it began after an acknowledged delete, and that delete certainly came after the write of the
value. A register alone would miss some of these, because it lets an update that races with the delete come last.

A system that may serve stale reads is judged only by its final reads. Its delete also need not cover a write that the
deleting node has never seen:

    write 7 at n1    n2 reads 7    delete at n2    final read 7      7 came back
    write 7 at n1                  delete at n2    final read 7      allowed: either may win

But the two are in conflict only until a node has both. If the delete wins there, it has won for good:

    write 7 at n1    n1 reads 7    delete at n2    n1 reads nothing    final read 7      7 came back
"""

from collections import defaultdict
from collections.abc import Hashable, Iterable
from typing import NamedTuple

from chaosctl.analysis.facts.data.deletes import may_read_stale
from chaosctl.analysis.facts.data.tombstones import TOMBSTONE
from chaosctl.analysis.facts.data.values import hashable_set
from chaosctl.analysis.facts.run.phases import Phases
from chaosctl.analysis.facts.visibility import visibility_of
from chaosctl.analysis.facts.visibility.accesses import Read, Visibility, Write, accesses_of, last_final_reads
from chaosctl.recording.recording import Recording, RunInfo, cached_per_recording
from chaosctl.support.units import END_OF_TIME


class Resurrection(NamedTuple):
    """An acknowledged delete, and the later reads that returned what it had deleted."""

    delete: Write
    reads: list[Read]
    proof: Read | None
    """The first of them that shows that the delete is lost. None if it may only have been late."""
    first: Read
    """The earliest of them that is wrong. Where reads may be stale, that is `proof`."""
    racing_write: Write | None
    """The write of the value that `first` returned, if it was not over when the delete was sent."""
    has_stayed: bool
    """Whether the value never left, as far as reads show: no fault and no racing write can have brought it back."""


class Resurrections(NamedTuple):
    """What became of the deletes of a run."""

    compared_count: int
    """How many acknowledged deletes a read could have contradicted."""
    cases: list[Resurrection]
    undone_writes: set[Write]
    """The deletes whose value came back, and the other writes to their registers, which went with them."""


@cached_per_recording
def resurrections_of(recording: Recording) -> Resurrections:
    """Compare each acknowledged delete, or removal from a set, with the later reads."""
    info = recording.info
    visibility = visibility_of(recording) if info.data_type else Visibility(*accesses_of(recording), lost=set())
    deletes = [write for write in visibility.writes if _is_delete(info, write) and write.call.outcome == "ok"]
    keys = _deleted_keys(recording, visibility, deletes)

    compared = [delete for delete in deletes if keys[delete.key].can_contradict(delete)]
    cases: dict[tuple[Hashable, Hashable], Resurrection] = {}  # Of two deletes of one thing, the first is the example.
    for delete in compared:
        if case := keys[delete.key].resurrection_after(delete):
            cases.setdefault((delete.key, delete.value), case)
    return Resurrections(len(compared), list(cases.values()), _undone_writes(info, visibility, cases.values()))


def _undone_writes(info: RunInfo, visibility: Visibility, cases: Iterable[Resurrection]) -> set[Write]:
    undone_deletes = {case.delete for case in cases if case.proof}
    if info.data_type not in ("register", "records"):
        return undone_deletes
    revived_keys = {delete.key for delete in undone_deletes}
    return {write for write in visibility.writes if write.key in revived_keys}


def _deleted_keys(recording: Recording, visibility: Visibility, deletes: list[Write]) -> dict[Hashable, "_Key"]:
    overdue = visibility.lost | visibility.unreplicated
    keys = {delete.key: _Key(recording, overdue) for delete in deletes}
    for write in visibility.writes:
        erases = write.value == TOMBSTONE or _is_delete(recording.info, write)  # A write of null is a tombstone too.
        if write.key in keys and write.may_have_happened and not erases:
            keys[write.key].writes_by_value[write.value].append(write)
    for read in visibility.reads:
        if read.key in keys:
            keys[read.key].returned[read] = hashable_set(read.values)
    return keys


def _is_delete(info: RunInfo, write: Write) -> bool:
    return info.verb_of(write.call.invoked.f) in ("delete", "remove")


class _Key:
    """The reads of one register or set, and its writes other than deletes."""

    def __init__(self, recording: Recording, overdue: set[Write]) -> None:
        self.overdue = overdue
        self.recording = recording
        self.info = recording.info
        self.writes_by_value: defaultdict[Hashable, list[Write]] = defaultdict(list)
        self.returned: dict[Read, set[Hashable]] = {}

    def can_contradict(self, delete: Write) -> bool:
        """Return whether a delete has covered a value, and a later read had to reflect that."""
        return bool(self.deciding_reads(delete) and self.values_deleted_by(delete))

    def resurrection_after(self, delete: Write) -> Resurrection | None:
        """Return the case of a delete, if a deciding read has returned what it had deleted."""
        values = self.values_deleted_by(delete)
        reviving = [read for read in self.reads_after(delete) if not values.isdisjoint(self.returned[read])]
        if set(reviving).isdisjoint(self.deciding_reads(delete)):
            return None
        proof = self.proof_of_return(delete, values, reviving)
        earliest = min(reviving, key=lambda read: read.call.last.index)
        first = proof if proof and may_read_stale(self.info) else earliest
        racing_write = self._racing_write(delete, values & self.returned[first])
        has_stayed = not racing_write and not self._may_have_left(delete, values, first)
        return Resurrection(delete, reviving, proof, first, racing_write, has_stayed)

    def _racing_write(self, delete: Write, values: set[Hashable]) -> Write | None:
        attempts = [write for value in values for write in self.writes_by_value[value]]
        if any(write.ack_index < delete.invocation_index for write in attempts):
            return None
        racing = [write for write in attempts if write.call.last.index > delete.invocation_index]
        return min(racing, key=lambda write: write.invocation_index, default=None)

    def _may_have_left(self, delete: Write, values: set[Hashable], read: Read) -> bool:
        """Return whether a node was seen without the values before this read returned one, or a fault came between.

        Where reads must not be stale, only the node of the read counts, because each replica may have its own cache.
        """
        earlier = [each for each in self.reads_after(delete) if each.call.last.index < read.invocation_index]
        nodes_without = {each.call.node for each in earlier if values.isdisjoint(self.returned[each])}
        if read.call.node in nodes_without or (nodes_without and may_read_stale(self.info)):
            return True
        if delete.effect_index == END_OF_TIME:  # It was only accepted, and has never shown.
            return False
        faults = Phases.of(self.recording).faults
        return any(fault.start_ns <= read.call.ended_ns and delete.call.sent_ns <= fault.end_ns for fault in faults)

    def deciding_reads(self, delete: Write) -> list[Read]:
        """Return the reads that must reflect a delete."""
        reads = self.reads_after(delete)
        finals = last_final_reads(reads)  # Final reads that lag are repeated.
        if may_read_stale(self.info):
            return finals
        return [read for read in reads if not read.call.invoked.final] + finals

    def reads_after(self, delete: Write) -> list[Read]:
        """Return the reads since a delete took effect. A deferred one counts from when it showed, or was overdue."""
        if delete.effect_index == END_OF_TIME and delete in self.overdue:
            return [read for read in self.returned if delete in read.missed]
        return [
            read
            for read in self.returned
            if delete.effect_index < read.invocation_index or read.call is delete.shown_by
        ]

    def values_deleted_by(self, delete: Write) -> set[Hashable]:
        """Return the values that no read may return after this delete."""
        if self.info.verb_of(delete.call.invoked.f) == "remove":
            # A removal may cover only one of several adds, as in an observed-remove set.
            adds = self.writes_by_value.get(delete.value, [])
            is_sent_before = len(adds) == 1 and adds[0].invocation_index < delete.invocation_index
            if is_sent_before and adds[0].call.is_deferred:
                is_sent_before = adds[0].effect_index < delete.invocation_index
            return {delete.value} if is_sent_before and self._must_lose(adds[0], delete) else set()
        return {
            value
            for value, writes in self.writes_by_value.items()
            if self._all_precede(writes, delete) and all(self._must_lose(write, delete) for write in writes)
        }

    def _all_precede(self, writes: list[Write], delete: Write) -> bool:
        is_update = all(self.info.verb_of(write.call.invoked.f) != "create" for write in writes)
        if is_update and self.info.facts.update_refuses_deleted:
            return True  # An update that came after the delete would have had no effect.
        if all(write.effect_index < delete.invocation_index for write in writes):
            return True
        return len(writes) == 1 and bool(self._nodes_that_returned(writes[0], delete))

    def _must_lose(self, write: Write, delete: Write) -> bool:
        """Return whether an earlier write cannot win as one that is concurrent with the delete."""
        return self._has_reached(write, delete) or self._has_lost_at_a_node(write, delete)

    def _has_lost_at_a_node(self, write: Write, delete: Write) -> bool:
        """Return whether a node has returned a write and then its delete, without a crash in between."""
        sightings: dict[str, Read] = {}
        for read, values in self.returned.items():
            if write.value in values:
                sightings[read.call.node] = read
            elif (sighting := sightings.get(read.call.node)) and self._shows_delete(read, delete):
                is_later = sighting.call.last.index < read.invocation_index
                if is_later and not self._has_crash_between(sighting, read):
                    return True
        return False

    def _shows_delete(self, read: Read, delete: Write) -> bool:
        if self.info.verb_of(delete.call.invoked.f) == "remove":
            return delete.invocation_index < read.call.last.index and delete.value not in self.returned[read]
        return self.returned[read] == {TOMBSTONE}

    def _has_crash_between(self, first: Read, last: Read) -> bool:
        crashes = (fault for fault in Phases.of(self.recording).faults if fault.row.is_crash_start)
        return any(crash.start_ns <= last.call.ended_ns and first.call.sent_ns <= crash.end_ns for crash in crashes)

    def _has_reached(self, write: Write, delete: Write) -> bool:
        """Return whether the node of a delete knew of a write. It knew of a create, or it would have had no ID."""
        if not may_read_stale(self.info) or self.info.service.shares_database:
            return True
        if self.info.verb_of(write.call.invoked.f) == "create" or write.call.node == delete.call.node:
            return True
        return delete.call.node in self._nodes_that_returned(write, delete)

    def _nodes_that_returned(self, write: Write, delete: Write) -> set[str]:
        """Return the nodes that had returned the value of a write before a delete was sent."""
        reads = (read for read, values in self.returned.items() if write.value in values)
        return {read.call.node for read in reads if read.call.last.index < delete.invocation_index}

    def proof_of_return(self, delete: Write, values: set[Hashable], reviving: list[Read]) -> Read | None:
        """Return the first read that is more than late: after a miss at its node, after a new fault, or at the end.

        It shows that the damage lasts, and does not date it: the fault may only have come between two wrong reads.
        """
        gone_indexes: dict[str, int] = {}
        for read in self.reads_after(delete):
            if values.isdisjoint(self.returned[read]):
                gone_indexes.setdefault(read.call.node, read.call.last.index)
        starts_ns = (fault.start_ns for fault in Phases.of(self.recording).faults)
        fault_ns = min((start_ns for start_ns in starts_ns if start_ns >= delete.call.ended_ns), default=END_OF_TIME)
        for read in reviving:
            was_gone = gone_indexes.get(read.call.node, END_OF_TIME) < read.invocation_index
            if was_gone or fault_ns < read.call.sent_ns or read.call.invoked.final:
                return read
        return None
