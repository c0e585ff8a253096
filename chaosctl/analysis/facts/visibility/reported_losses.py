"""The lost writes of a key-value store that only the events of its nodes reveal.

If a store loses 1 and a client then writes 2, all later reads are correct. But some nodes report which values each
write has replaced, and others which writes they have discarded from their log.
"""

from collections import defaultdict
from collections.abc import Container, Hashable, Iterator

from chaosctl.analysis.facts.registers import (
    CanonicalJson,
    KeyValue,
    discarded_writes,
    final_values,
    with_ancestors,
)
from chaosctl.analysis.facts.visibility.accesses import (
    Read,
    Visibility,
    Write,
    acknowledged_by_key,
    count_acknowledged_before,
    hashable,
    hashable_set,
    missed_by_final_reads,
)
from chaosctl.recording.event_types.storage import Discarded, Replaced
from chaosctl.recording.events import events_of, json_key
from chaosctl.recording.recording import Recording
from chaosctl.support.units import END_OF_TIME


def with_reported_losses(recording: Recording, seen_by_clients: Visibility) -> Visibility:
    """Refine what clients saw with what the nodes report. This may change `unmerged` and `oldest_hidden` of reads."""
    values_at_end = final_values(recording)
    if replacements := events_of(recording, Replaced):
        return _with_replacements(seen_by_clients, replacements, values_at_end)
    return _with_discards(seen_by_clients, discarded_writes(recording), values_at_end)


def was_discarded(write: Write, event: Discarded) -> bool:
    """Return whether this event lists a write among those that its node dropped, or a later one to the same key."""
    if event.time < write.call.ended_ns:
        return False
    return write.value in event.numbers or any(str(key) == write.key for key, _value in event.values)


def _with_replacements(
    seen: Visibility, replacements: list[Replaced], values_at_end: dict[str, set[CanonicalJson]]
) -> Visibility:
    """Count a write as lost if no final value descends from it, and clients could notice that.

    For example, B replaces A on one side of a partition, C is written on the other, and the final reads return C. If a
    stale read returned or missed B, then B and its ancestor A are lost. Without such a read, clients saw only an
    overwrite, which a linearizable store allows too.
    """
    surviving = with_ancestors(values_at_end, replacements)
    noticed = with_ancestors(_values_of_stale_reads(seen.reads), replacements)
    lost = set(_checkable_writes(seen, noticed - surviving, values_at_end))
    # A write that survives may still have been late to reach the replica that answered a read.
    surviving_writes = _checkable_writes(seen, surviving, values_at_end)
    _fill_in_unmerged(surviving_writes, seen.reads, replacements)
    return Visibility(seen.writes, seen.reads, lost | missed_by_final_reads(seen.reads))


def _with_discards(
    seen: Visibility, discarded: set[KeyValue], values_at_end: dict[str, set[CanonicalJson]]
) -> Visibility:
    """Count a discarded write as lost too, unless a final read shows that another node still has it."""
    gone = {(key, value) for key, value in discarded if value not in values_at_end.get(key, ())}
    if not gone:
        return seen
    lost = set(_checkable_writes(seen, gone, values_at_end))
    return Visibility(seen.writes, seen.reads, seen.lost | lost)


def _checkable_writes(seen: Visibility, values: set[KeyValue], keys_read_at_end: Container[str]) -> list[Write]:
    """Return the writes of these values whose loss could show: they were acknowledged, and their key was read."""
    checkable = [write for write in seen.writes if write.ack_index < END_OF_TIME and write.key in keys_read_at_end]
    return [write for write in checkable if _as_key_value(write) in values]


def _values_of_stale_reads(reads: list[Read]) -> dict[str, set[CanonicalJson]]:
    """Return for each key the values that a stale read returned or missed."""
    values: defaultdict[str, set[CanonicalJson]] = defaultdict(set)
    for read in reads:
        if read.missed:
            values[read.key].update(map(json_key, read.values))
            values[read.key].update(value for _key, value in map(_as_key_value, read.missed))
    return values


def _as_key_value(write: Write) -> KeyValue:
    """Return a write as its key and its value in JSON, the form in which we compare it with the nodes' reports."""
    # `hashable` has left integers and strings as they are, and has already encoded every other value as bytes.
    value = write.value if isinstance(write.value, bytes) else json_key(write.value)
    return write.key, value


def _fill_in_unmerged(writes: list[Write], reads: list[Read], replacements: list[Replaced]) -> None:
    """Set `unmerged` of each read to the earlier writes that its replica had not received yet.

    These are the writes that the read did not return, and from which none of the returned values descends.

    A value descends from the values that it replaced, and from their ancestors. A value can have thousands of
    ancestors, so sets of writes are bit masks: bit i stands for the i-th acknowledged write of a key.

    For example, A, B and C are acknowledged, and C has replaced A. The mask of C is 0b101, so a later read that returns
    only C lacks 0b010, which is B.
    """
    replacements_by_key, reads_by_key = defaultdict(list), defaultdict(list)
    for event in replacements:
        replacements_by_key[str(event.key)].append(event)
    for read in reads:
        reads_by_key[read.key].append(read)

    for key, key_writes in acknowledged_by_key(writes).items():
        ancestors = _ancestor_masks(key_writes, replacements_by_key[key])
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
