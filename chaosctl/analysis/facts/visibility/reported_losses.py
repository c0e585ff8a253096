"""The lost writes of a key-value store that only the events of its nodes reveal.

If a store loses 1 and a client then writes 2, all later reads are correct. But some nodes report which values each
write has replaced and which of two values they kept, and others which writes they have discarded from their log.
"""

from collections import defaultdict
from collections.abc import Container, Hashable, Iterator
from operator import attrgetter
from typing import NamedTuple

from chaosctl.analysis.facts.data.registers import (
    KeyValue,
    ValuesByName,
    discarded_writes,
    stored_name,
    with_ancestors,
)
from chaosctl.analysis.facts.data.tombstones import TOMBSTONE
from chaosctl.analysis.facts.data.values import hashable, hashable_set
from chaosctl.analysis.facts.run.node_lifetimes import nodes_with_disk_loss
from chaosctl.analysis.facts.visibility.accesses import (
    Read,
    Visibility,
    Write,
    acknowledged_between,
    acknowledged_by_key,
    count_acknowledged_before,
    missed_by_final_reads,
)
from chaosctl.recording.event_types.storage import Discarded, Replaced, Superseded
from chaosctl.recording.events import events_of
from chaosctl.recording.recording import Recording
from chaosctl.support.grouping import grouped
from chaosctl.support.units import END_OF_TIME


def with_reported_losses(recording: Recording, seen_by_clients: Visibility) -> Visibility:
    """Refine what clients saw with what the nodes report. This may change `unmerged` and `oldest_hidden` of reads."""
    values_at_end = _final_values(seen_by_clients)
    if replacements := events_of(recording, Replaced):
        return _with_replacements(recording, seen_by_clients, replacements, values_at_end)
    return _with_discards(seen_by_clients, discarded_writes(recording), values_at_end)


def unreplaced_writes(recording: Recording, visibility: Visibility) -> set[Write]:
    """Return the acknowledged writes from which no final value descends, if the store reports what writes replace.

    If 3 replaced 2 and 2 replaced 1, a final value of 3 accounts for all three writes, but not for a concurrent 4.
    That alone does not make 4 lost, because a register may let a concurrent or newer write win.
    """
    replacements = events_of(recording, Replaced)
    if not replacements:
        return set()
    values_at_end = _final_values(visibility)
    gone = set(map(_as_key_value, visibility.writes)) - with_ancestors(values_at_end, replacements)
    return set(_checkable_writes(visibility, gone, values_at_end))


def was_discarded(write: Write, event: Discarded) -> bool:
    """Return whether this event lists a write among those that its node dropped, or a later one to the same key."""
    if event.time < write.call.ended_ns:
        return False
    return write.value in event.numbers or any(
        stored_name(key) == stored_name(write.key) for key, _value in event.values
    )


class OlderWinner(NamedTuple):
    """At `event`, the place of `loser` went to a write that was acknowledged before `loser` began."""

    event: Superseded
    loser: Write
    winner: Write


def older_winners(recording: Recording, writes: list[Write]) -> list[OlderWinner]:
    """Return the first time that a write gave way to an older one, for each such pair.

    A slow write may come in between: 3 gives way to 2, which is concurrent with both, and 2 then gives way to 1.
    """
    by_value = {_as_key_value(write): write for write in writes}
    newest_beaten = {write: write for write in writes}  # The last to begin, of a write and all that gave way to it.
    found: dict[tuple[Write, Write], OlderWinner] = {}
    for event in events_of(recording, Superseded):
        dropped = by_value.get((stored_name(event.key), hashable(event.value)))
        winner = by_value.get((stored_name(event.key), hashable(event.winner)))
        # A script may write a value twice, and the event may then be about the earlier of those writes.
        if dropped is None or winner is None or event.time < dropped.call.invoked.time:
            continue
        for loser in (dropped, newest_beaten[dropped]):
            if winner.ack_index < loser.invocation_index:
                found.setdefault((loser, winner), OlderWinner(event, loser, winner))
        newest_beaten[winner] = max(newest_beaten[winner], newest_beaten[dropped], key=attrgetter("invocation_index"))
    return list(found.values())


def _final_values(seen: Visibility) -> ValuesByName:
    """Return for each key the values that any node returned in a final read.

    Deleted keys are left out. No event says which values a delete has replaced, so only reads can show a loss there.
    """
    deleted_keys = {write.key for write in seen.writes if write.value == TOMBSTONE}
    values: ValuesByName = {}
    for read in seen.reads:
        if read.call.invoked.final and read.key not in deleted_keys:
            values.setdefault(stored_name(read.key), set()).update(hashable_set(read.values))
    return values


def _with_replacements(
    recording: Recording, seen: Visibility, replacements: list[Replaced], values_at_end: ValuesByName
) -> Visibility:
    """Count a write as lost if no final value descends from it, and nothing or an older write has taken its place.

    For example, one side of a partition writes A and replaces it with B. The other side writes C, which wins:

        A  B  C      nothing is lost, even if a stale read returned B after C was written
        A  C  B      B is lost
        C  A  B      A and B are lost
    """
    surviving = with_ancestors(values_at_end, replacements)
    surviving_writes = _checkable_writes(seen, surviving, values_at_end)
    displaced = displaced_by_older(recording, seen, values_at_end).difference(surviving_writes)

    # A write without a successor may still wait on a replica that no final read has asked. So it counts only if a disk
    # has lost data, or if a stale read has met it.
    with_successor = with_ancestors(values_at_end, [*replacements, *events_of(recording, Superseded)])
    if nodes_with_disk_loss(recording):
        suspects = set(map(_as_key_value, seen.writes))
    else:
        suspects = with_ancestors(_values_of_stale_reads(seen.reads), replacements)
    erased = _checkable_writes(seen, suspects - with_successor, values_at_end)

    # A write that survives may still have been late to reach the replica that answered a read.
    _fill_in_unmerged(surviving_writes, seen.reads, replacements)
    return Visibility(seen.writes, seen.reads, displaced.union(erased, missed_by_final_reads(seen.reads)))


def displaced_by_older(recording: Recording, seen: Visibility, keys_read_at_end: Container[str]) -> set[Write]:
    """Return the acknowledged writes that lost against an older one, and those between the two, as a read would."""
    acknowledged = acknowledged_by_key(write for write in seen.writes if stored_name(write.key) in keys_read_at_end)
    displaced: set[Write] = set()
    for _event, loser, winner in older_winners(recording, seen.writes):
        between = acknowledged_between(acknowledged[loser.key], winner.ack_index, loser.invocation_index)
        displaced.update(write for write in between if write.invocation_index > winner.ack_index)
        if loser.ack_index < END_OF_TIME and stored_name(loser.key) in keys_read_at_end:
            displaced.add(loser)
    return displaced


def _with_discards(seen: Visibility, discarded: set[KeyValue], values_at_end: ValuesByName) -> Visibility:
    """Count a discarded write as lost too, unless a final read shows that another node still has it."""
    gone = {(key, value) for key, value in discarded if value not in values_at_end.get(key, ())}
    if not gone:
        return seen
    lost = set(_checkable_writes(seen, gone, values_at_end))
    return Visibility(seen.writes, seen.reads, seen.lost | lost)


def _checkable_writes(seen: Visibility, values: set[KeyValue], keys_read_at_end: Container[str]) -> list[Write]:
    """Return the writes of these values whose loss could show: they were acknowledged, and their key was read."""
    checkable = [
        write for write in seen.writes if write.ack_index < END_OF_TIME and stored_name(write.key) in keys_read_at_end
    ]
    return [write for write in checkable if _as_key_value(write) in values]


def _values_of_stale_reads(reads: list[Read]) -> ValuesByName:
    """Return for each key the values that a stale read returned or missed."""
    values: defaultdict[str, set[Hashable]] = defaultdict(set)
    for read in reads:
        if read.missed:
            values[stored_name(read.key)] |= hashable_set(read.values)
            values[stored_name(read.key)].update(write.value for write in read.missed)
    return values


def _as_key_value(write: Write) -> KeyValue:
    return stored_name(write.key), write.value


def _fill_in_unmerged(writes: list[Write], reads: list[Read], replacements: list[Replaced]) -> None:
    """Set `unmerged` of each read to the earlier writes that its replica had not received yet.

    These are the writes that the read did not return, and from which none of the returned values descends.

    A value descends from the values that it replaced, and from their ancestors. A value can have thousands of
    ancestors, so sets of writes are bit masks: bit i stands for the i-th acknowledged write of a key.

    For example, A, B and C are acknowledged, and C has replaced A. The mask of C is 0b101, so a later read that returns
    only C lacks 0b010, which is B.
    """
    replacements_by_key = grouped(replacements, lambda event: stored_name(event.key))
    reads_by_key = grouped(reads, attrgetter("key"))

    for key, key_writes in acknowledged_by_key(writes).items():
        ancestors = _ancestor_masks(key_writes, replacements_by_key[stored_name(key)])
        for read in reads_by_key[key]:
            read.oldest_hidden = None  # The ancestors of a value are known, so it hides nothing.
            earlier_count = count_acknowledged_before(key_writes, read.call)
            absent_mask = (1 << earlier_count) - 1  # At first, all earlier writes.
            for value in hashable_set(read.values):
                absent_mask &= ~ancestors[value]
            read.unmerged += [key_writes[bit] for bit in _positions_of_ones(absent_mask)]


def _ancestor_masks(key_writes: list[Write], replacements: list[Replaced]) -> defaultdict[Hashable, int]:
    """Return for each value of one key the mask of its own write and of those that it descends from."""
    masks: defaultdict[Hashable, int] = defaultdict(int)
    for bit, write in enumerate(key_writes):
        masks[write.value] = 1 << bit
    for event in replacements:
        for parent in hashable_set(event.values):
            masks[hashable(event.value)] |= masks[parent]
    return masks


def _positions_of_ones(mask: int) -> Iterator[int]:
    """Yield the positions of the bits in a mask, highest first."""
    while mask:
        highest = mask.bit_length() - 1
        yield highest
        mask ^= 1 << highest
