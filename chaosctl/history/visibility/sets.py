"""What the reads of sets and lists miss. A read returns all elements, so it shows exactly which writes it lacks."""

from bisect import bisect_right
from itertools import accumulate

from chaosctl.history.calls import answered, calls_of
from chaosctl.history.downtimes import NEVER
from chaosctl.history.event_types.business import TaskAccepted
from chaosctl.history.events import events_of
from chaosctl.history.recording import Recording
from chaosctl.history.visibility.accesses import (
    ONLY_KEY,
    Read,
    Visibility,
    Write,
    acknowledged_before,
    acknowledged_by_key,
    as_list,
    count_acknowledged_before,
    hash_key,
    hash_keys,
    keyed_writes,
    micro_operations,
)
from chaosctl.history.visibility.losses import missed_by_final_reads, rolled_back, unread_nodes, vanished_writes


def of_growing_set(recording: Recording) -> Visibility:
    """Only an acknowledged element can be lost. One that was merely read and then vanished is a dirty read."""
    adds = [call for call in calls_of(recording) if call.invoked.f != "read"]
    writes = [Write(call, ONLY_KEY, hash_key(call.invoked.value)) for call in adds]
    reads = [Read(call, ONLY_KEY, as_list(call.result)) for call in answered(recording, "read")]
    result = _compare_elements(writes, reads)
    unread = unread_nodes(recording)  # They may still have what they acknowledged.
    result.lost = {write for write in result.lost if write.call.last.node not in unread}
    return result


def of_sets(recording: Recording) -> Visibility:
    """A read misses an add unless a client has asked to remove the element, and a removal if it has the element."""
    adds, removals = (keyed_writes(recording, f) for f in ("add", "remove"))
    reads = [Read(call, str(call.result[0]), as_list(call.result[1])) for call in answered(recording, "read")]
    _compare_elements(adds, reads)  # Fills in `missed` as if there were no removals.
    removed = {(write.key, write.value): write.begun for write in reversed(removals)}
    added = {(write.key, write.value): write.begun for write in adds}
    never_added_again = [write for write in removals if added.get((write.key, write.value), -1) < write.begun]
    by_key = acknowledged_by_key(never_added_again)
    for read in reads:
        shown, ended = hash_keys(read.values), read.call.last.index
        earlier = acknowledged_before(by_key[read.key], read.call)
        read.missed = [add for add in read.missed if removed.get((add.key, add.value), NEVER) > ended]
        read.missed += [removal for removal in earlier if removal.value in shown]
    lost = {write for read in reads if read.call.invoked.final for write in read.missed}
    return Visibility(sorted(adds + removals, key=lambda write: write.begun), reads, lost)


def of_list_transactions(recording: Recording) -> Visibility:
    """Retired keys have no final read. There an append is lost if the list went on without it."""
    result = _compare_elements(*micro_operations(recording, as_list))
    begun = {(write.key, write.value): write.begun for write in result.writes}
    vanished = vanished_writes(result.reads)
    for write, reads in vanished.items():
        if any(begun.get((write.key, value), -1) > write.acknowledged for value in hash_keys(reads[-1].values)):
            result.lost.add(write)
    result.lost |= rolled_back(recording, vanished, result.reads)
    result.is_exact = vanished.keys() <= result.lost
    return result


def of_account(recording: Recording) -> Visibility:
    """A statement lists entries. A balance misses the entries that have a later place than its own."""
    entries = [call for call in calls_of(recording) if call.invoked.f in ("deposit", "withdraw")]
    writes = [Write(call, ONLY_KEY, call.invoked.value["number"]) for call in entries]
    statements = [Read(call, ONLY_KEY, [row[0] for row in call.result]) for call in answered(recording, "statement")]
    result = _compare_elements(writes, statements)
    acknowledged = acknowledged_by_key(writes)[ONLY_KEY]
    places = {write: write.call.result["place"] for write in acknowledged}
    highest_places = list(accumulate(places.values(), max))
    for call in answered(recording, "balance"):
        place = call.result["place"]
        first = bisect_right(highest_places, place)  # No write before this one has a later place.
        earlier = acknowledged[first : count_acknowledged_before(acknowledged, call)]
        result.reads.append(Read(call, ONLY_KEY, [], [write for write in earlier if places[write] > place]))
    result.reads.sort(key=lambda read: read.begun)
    return result


def of_shop(recording: Recording) -> Visibility:
    writes = [Write(call, ONLY_KEY, call.result["number"]) for call in answered(recording, "order")]
    books = [Read(call, ONLY_KEY, [row[0] for row in call.result]) for call in answered(recording, "books")]
    return _compare_elements(writes, books)


def of_tasks(recording: Recording) -> Visibility:
    """A task that a leader reports as `accepted` must be done too, even if its client stopped waiting."""
    writes = [Write(call, ONLY_KEY, str(call.invoked.value)) for call in calls_of(recording, "task")]
    audits = [Read(call, ONLY_KEY, list(call.result)) for call in answered(recording, "audit")]
    result = _compare_elements(writes, audits)
    accepted = {str(event.task) for event in events_of(recording, TaskAccepted)}
    for audit in answered(recording, "audit", final=True):
        result.lost.update(write for write in writes if write.value in accepted and write.value not in audit.result)
    return result


def _compare_elements(writes: list[Write], reads: list[Read]) -> Visibility:
    """A read misses every acknowledged element that it does not return."""
    by_key = acknowledged_by_key(writes)
    for read in reads:
        shown = hash_keys(read.values)
        earlier = acknowledged_before(by_key[read.key], read.call)
        read.missed = [write for write in earlier if write.value not in shown]
    return Visibility(writes, reads, missed_by_final_reads(reads))
