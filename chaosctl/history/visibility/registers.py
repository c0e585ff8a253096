"""What the reads of registers miss.

Registers hide most losses, because the next write covers them up. So the count is a lower bound, unless the nodes
report what they replaced or discarded.
"""

from collections import defaultdict
from collections.abc import Hashable, Iterator

from chaosctl.history.calls import calls_of
from chaosctl.history.downtimes import NEVER
from chaosctl.history.event_types.storage import Replaced
from chaosctl.history.events import events_of, key_of
from chaosctl.history.recording import Recording
from chaosctl.history.registers import discarded_values, final_values, is_pair, kept_values, siblings_of
from chaosctl.history.visibility.accesses import (
    Read,
    Visibility,
    Write,
    acknowledged_between,
    acknowledged_by_key,
    count_acknowledged_before,
    hash_key,
    hash_keys,
    micro_operations,
)
from chaosctl.history.visibility.losses import missed_by_final_reads, rolled_back, vanished_writes


def of_key_value(recording: Recording) -> Visibility:
    """Compare the reads of a key-value store with its `write` and `cas` operations."""
    writes = []
    reads = []
    for call in calls_of(recording):
        if call.invoked.f in ("write", "cas"):
            key, value = call.invoked.value
            new_value = value[1] if call.invoked.f == "cas" else value  # A cas has [old, new].
            writes.append(Write(call, str(key), hash_key(new_value)))
        elif is_pair(call.result):
            key, answer = call.result
            reads.append(Read(call, str(key), siblings_of(answer)))
    return _with_reported_losses(recording, _compare_values(recording, writes, reads))


def of_register_transactions(recording: Recording) -> Visibility:
    """Compare the reads within transactions with their writes."""
    writes, reads = micro_operations(recording, siblings_of)
    return _compare_values(recording, writes, reads)


def _compare_values(recording: Recording, writes: list[Write], reads: list[Read]) -> Visibility:
    """A read misses the writes that began after its value was acknowledged. An unanswered write may apply any time."""
    acknowledged_at = {(write.key, write.value): write.acknowledged for write in writes}
    by_key = acknowledged_by_key(writes)
    for read in reads:
        # The row at which the newest of the returned values was acknowledged; -1 for the initial value.
        since = max((acknowledged_at.get((read.key, value), -1) for value in hash_keys(read.values)), default=-1)
        between = acknowledged_between(by_key[read.key], since, read.begun)
        read.missed = [write for write in between if write.begun > since]
        if read.missed:
            shown = hash_keys(read.values)
            read.oldest_hidden = next((write for write in by_key[read.key] if write.value not in shown), None)
    vanished = vanished_writes(reads)
    lost = missed_by_final_reads(reads) | rolled_back(recording, vanished, reads)
    return Visibility(writes, reads, lost, is_exact=vanished.keys() <= lost)


def _with_reported_losses(recording: Recording, result: Visibility) -> Visibility:
    """Refine what clients saw with the values that the nodes report as replaced or discarded."""
    writes = result.writes
    reads = result.reads
    final = final_values(recording)
    encoded = {  # As (key, value in JSON), the form in which the nodes' reports are compared.
        write: (write.key, write.value if isinstance(write.value, bytes) else key_of(write.value))
        for write in writes
        if write.acknowledged < NEVER and write.key in final
    }
    if replaced := events_of(recording, Replaced):
        kept = kept_values(final, replaced)
        lost = {write for write, pair in encoded.items() if pair not in kept}
        _fill_in_unmerged([write for write in encoded if write not in lost], reads, replaced)
        return Visibility(writes, reads, lost, is_exact=missed_by_final_reads(reads) <= lost)
    if discarded := discarded_values(recording) - kept_values(final, []):
        lost = {write for write, pair in encoded.items() if pair in discarded}
        return Visibility(writes, reads, result.lost | lost)
    return result


def _fill_in_unmerged(writes: list[Write], reads: list[Read], replaced: list[Replaced]) -> None:
    """Give each read the earlier writes from which none of its values descends.

    A value descends from the values that it replaced, and from their ancestors. A value can have thousands of
    ancestors, so sets of writes are bit masks: bit i stands for the i-th acknowledged write of a key.
    """
    for key, acknowledged in acknowledged_by_key(writes).items():
        ancestors = _ancestor_masks(acknowledged, [event for event in replaced if str(event.key) == key])
        for read in reads:
            if read.key != key:
                continue
            read.oldest_hidden = None  # The ancestors of a value are known, so it hides nothing.
            earlier_count = count_acknowledged_before(acknowledged, read.call)
            absent = (1 << earlier_count) - 1  # At first, all earlier writes.
            for value in hash_keys(read.values):
                absent &= ~ancestors[value]
            read.unmerged += [acknowledged[bit] for bit in _set_bits(absent)]


def _ancestor_masks(acknowledged: list[Write], replaced: list[Replaced]) -> defaultdict[Hashable, int]:
    """Return for each value of one key the mask of its own write and of those that it descends from."""
    masks: defaultdict[Hashable, int] = defaultdict(int)
    for bit, write in enumerate(acknowledged):
        masks[write.value] = 1 << bit
    for event in replaced:
        for parent in hash_keys(event.values):
            masks[hash_key(event.value)] |= masks[parent]
    return masks


def _set_bits(mask: int) -> Iterator[int]:
    """Yield the positions of the bits in a mask, highest first."""
    while mask:
        highest = mask.bit_length() - 1
        yield highest
        mask ^= 1 << highest
