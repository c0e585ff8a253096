"""What the reads of registers miss.

A read of a register misses a write if it returns a value that this write has overwritten:

    write 1, ok     write 2, ok     read returns 1      misses the write of 2

A write is *lost* if a final read, at the end of the run, still misses it. But clients cannot see most losses: if the
store loses 1 and a client then writes 2, all later reads are correct. So the lost writes that reads show are a lower
bound. Some nodes report in events which values they replaced or discarded, and these reports reveal the rest.

A store such as Dynamo keeps concurrent writes side by side as *siblings*, so a read may return several values.
"""

from collections import defaultdict
from collections.abc import Hashable, Iterator

from chaosctl.analysis.history.calls import calls_of
from chaosctl.analysis.history.event_types.storage import Replaced
from chaosctl.analysis.history.events import events_of, json_key
from chaosctl.analysis.history.recording import Recording
from chaosctl.analysis.history.records import BEFORE_FIRST_ROW
from chaosctl.analysis.history.registers import (
    CanonicalJson,
    KeyValue,
    discarded_writes,
    final_values,
    is_key_value_pair,
    siblings_of,
    surviving_writes,
)
from chaosctl.analysis.history.visibility.accesses import (
    Read,
    Visibility,
    Write,
    acknowledged_between,
    acknowledged_by_key,
    count_acknowledged_before,
    hashable,
    hashable_set,
    kept_somewhere,
    missed_by_final_reads,
    rolled_back_writes,
    split_transactions,
    vanished_writes,
)
from chaosctl.support.units import END_OF_TIME, NS_PER_S

MAX_REPLICATION_LAG_NS = NS_PER_S
"""How far a replica may lag behind before a write that it lacks counts as lost.

The final reads follow the last writes at once, so those writes may not have reached every replica yet.
"""


def compare_key_value(recording: Recording) -> Visibility:
    """Compare the reads of a key-value store with its `write` and `cas` operations."""
    writes, reads = split_key_value(recording)
    visibility = _with_reported_losses(recording, _compare_values(recording, writes, reads))
    # A write is not lost if the store's promise allows its absence.
    if "cache" in recording.info.contract.promises:
        visibility.lost = set()
    elif "eventual" in recording.info.contract.promises:
        visibility.lost = {write for _read, write in eventually_lost(recording, writes, reads)}
    return visibility


def compare_register_transactions(recording: Recording) -> Visibility:
    """Compare the reads within transactions with their writes."""
    writes, reads = split_transactions(recording, siblings_of)
    return _compare_values(recording, writes, reads)


def split_key_value(recording: Recording) -> tuple[list[Write], list[Read]]:
    """Return the writes and the successful reads of a key-value store."""
    writes = []
    reads = []
    for call in calls_of(recording):
        if call.invoked.f in ("write", "cas"):
            key, value = call.invoked.value
            new_value = value[1] if call.invoked.f == "cas" else value  # A cas has [old, new].
            writes.append(Write(call, str(key), hashable(new_value)))
        elif is_key_value_pair(call.result):
            key, answer = call.result
            reads.append(Read(call, str(key), siblings_of(answer)))
    return writes, reads


def _compare_values(recording: Recording, writes: list[Write], reads: list[Read]) -> Visibility:
    """Fill in what each read missed, and find the lost writes."""
    _fill_in_missed(writes, reads)

    # A write has *vanished* if reads missed it and no later read returned it. If we cannot prove that a vanished write
    # was lost, it may just as well have been overwritten. The number of lost writes is then only a lower bound.
    vanished = vanished_writes(reads)
    lost = missed_by_final_reads(reads) | rolled_back_writes(recording, vanished, reads)
    late = _still_on_their_way(lost, reads)
    return Visibility(writes, reads, lost - late, is_exact=vanished.keys() <= lost and not late)


def _still_on_their_way(missed: set[Write], reads: list[Read]) -> set[Write]:
    """Return the writes that some node has at the end, and that only came too late for the final reads of others."""
    kept = kept_somewhere(missed, reads)
    last_miss_ns: dict[Write, int] = {}
    for read in reads:
        for write in read.missed:
            if write in kept:
                last_miss_ns[write] = read.call.invoked.time
    return {write for write in kept if last_miss_ns[write] - write.call.ended_ns < MAX_REPLICATION_LAG_NS}


def _fill_in_missed(writes: list[Write], reads: list[Read]) -> None:
    """Set `missed` of each read to the writes that had certainly overwritten the value which the read returned.

    Such a write began after the returned value was acknowledged, and was itself acknowledged before the read began.

    If a read returns siblings, the one that was acknowledged last counts. The initial value counts as acknowledged
    before the first row. A write without an answer may take effect at any time, so a read of its value misses nothing.
    """
    ack_indexes = {(write.key, write.value): write.ack_index for write in writes}
    writes_by_key = acknowledged_by_key(writes)
    for read in reads:
        returned_values = hashable_set(read.values)
        returned_indexes = [ack_indexes.get((read.key, value), BEFORE_FIRST_ROW) for value in returned_values]
        newest_ack_index = max(returned_indexes, default=BEFORE_FIRST_ROW)

        key_writes = writes_by_key[read.key]
        later_writes = acknowledged_between(key_writes, newest_ack_index, read.invocation_index)
        read.missed = [write for write in later_writes if write.invocation_index > newest_ack_index]
        # A register does not show which older writes have arrived, so a stale replica may lack even the oldest.
        if read.missed:
            read.oldest_hidden = next((write for write in key_writes if write.value not in returned_values), None)


def eventually_lost(recording: Recording, writes: list[Write], reads: list[Read]) -> Iterator[tuple[Read, Write]]:
    """Yield each final read with the acknowledged writes that even an eventually consistent store must not miss.

    Such a store keeps the order of writes only within one node, or within a database that all its nodes share:

        write 1 at n1, ok     write 2 at n1, ok     final read returns 1      2 is lost
        write 1 at n1, ok     write 2 at n2, ok     final read returns 1      allowed: either write may win
    """

    def is_newer(write: Write, other: Write) -> bool:
        has_one_order = recording.info.service.shares_database or write.call.last.node == other.call.last.node
        return has_one_order and write.invocation_index > other.ack_index

    possible_writes: defaultdict[tuple[str, Hashable], list[Write]] = defaultdict(list)  # By key and value.
    for write in writes:
        if write.call.outcome != "fail":
            possible_writes[write.key, write.value].append(write)
    acknowledged = acknowledged_by_key(writes)
    final_reads = [read for read in reads if read.call.invoked.final]
    for read in final_reads:
        # The writes whose value the read returned. If it found nothing, there are none, and every write is lost.
        sources = [write for value in read.values for write in possible_writes[read.key, hashable(value)]]
        for write in acknowledged[read.key]:
            if all(is_newer(write, source) for source in reversed(sources)):
                yield read, write


# What the nodes report.


def _with_reported_losses(recording: Recording, visibility: Visibility) -> Visibility:
    """Refine what clients saw with the values that the nodes report as replaced or discarded.

    If they report replacements, this also fills in `unmerged` of the reads.
    """
    writes = visibility.writes
    reads = visibility.reads
    values_at_end = final_values(recording)
    # Only an acknowledged write can be lost, and only a final read of its key can show that.
    checkable_writes = [write for write in writes if write.ack_index < END_OF_TIME and write.key in values_at_end]

    replacements = events_of(recording, Replaced)
    if replacements:
        # A write has *survived* if a final read returned its value, or a value that replaced it, directly or through
        # other values. Every other write was dropped in a conflict. We count a dropped write as lost only if clients
        # could notice: a stale read returned or missed its value, or a value that replaced it. Without such a read,
        # clients saw only an overwrite, which a linearizable store allows too.
        #
        # For example, B replaces A on one side of a partition, C is written on the other, and the final reads return C.
        # If a stale read returned or missed B, then A and B are lost. `surviving_writes` leads from B back to A.
        survivors = surviving_writes(values_at_end, replacements)
        noticed = surviving_writes(_values_of_stale_reads(reads), replacements) - survivors
        lost = {write for write in checkable_writes if _as_key_value(write) in noticed}
        _fill_in_unmerged([each for each in checkable_writes if _as_key_value(each) in survivors], reads, replacements)
        return Visibility(writes, reads, lost, is_exact=missed_by_final_reads(reads) <= lost)

    # A discarded write is lost, unless a final read shows that another node still has it.
    discarded = discarded_writes(recording) - surviving_writes(values_at_end, replacements=[])
    if discarded:
        lost = {write for write in checkable_writes if _as_key_value(write) in discarded}
        return Visibility(writes, reads, visibility.lost | lost)
    return visibility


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
    for key, key_writes in acknowledged_by_key(writes).items():
        ancestors = _ancestor_masks(key_writes, [event for event in replacements if str(event.key) == key])
        for read in reads:
            if read.key != key:
                continue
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
