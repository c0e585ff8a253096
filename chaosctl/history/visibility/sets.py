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
    """Compare the reads of a grow-only set, or of a broadcast, with the added elements.

    Only an acknowledged element can be lost. One that was merely read and then vanished is a dirty read.
    """
    adds = [call for call in calls_of(recording) if call.invoked.f != "read"]
    writes = [Write(call, ONLY_KEY, hash_key(call.invoked.value)) for call in adds]
    reads = [Read(call, ONLY_KEY, as_list(call.result)) for call in answered(recording, "read")]
    result = _compare_elements(writes, reads)
    unread = unread_nodes(recording)  # They may still have what they acknowledged.
    result.lost = {write for write in result.lost if write.call.last.node not in unread}
    return result


def of_sets(recording: Recording) -> Visibility:
    """Compare the reads of one set per key with its `add` and `remove` operations.

    A read misses an add if it lacks the element and no client has asked to remove it. It misses a removal if it still
    has the element and no client added that again.
    """
    adds = keyed_writes(recording, "add")
    removals = keyed_writes(recording, "remove")
    reads = [Read(call, str(call.result[0]), as_list(call.result[1])) for call in answered(recording, "read")]
    _compare_elements(adds, reads)  # Fills in `missed` as if there were no removals.

    # Indexes in the history: the first removal and the last add of each element.
    removed = {(write.key, write.value): write.begun for write in reversed(removals)}
    added = {(write.key, write.value): write.begun for write in adds}
    never_added_again = [write for write in removals if added.get((write.key, write.value), -1) < write.begun]
    by_key = acknowledged_by_key(never_added_again)

    for read in reads:
        shown = hash_keys(read.values)
        ended = read.call.last.index
        earlier = acknowledged_before(by_key[read.key], read.call)
        read.missed = [add for add in read.missed if removed.get((add.key, add.value), NEVER) > ended]
        read.missed += [removal for removal in earlier if removal.value in shown]
    lost = {write for read in reads if read.call.invoked.final for write in read.missed}
    return Visibility(sorted(adds + removals, key=lambda write: write.begun), reads, lost)


def of_list_transactions(recording: Recording) -> Visibility:
    """Compare the lists that transactions read with their appends.

    Keys that the workload stopped using have no final read. There an append is lost if the list went on without it.
    """
    result = _compare_elements(*micro_operations(recording, as_list))
    begun = {(write.key, write.value): write.begun for write in result.writes}
    vanished = vanished_writes(result.reads)
    for write, reads in vanished.items():
        last_shown = hash_keys(reads[-1].values)
        has_later_append = any(begun.get((write.key, value), -1) > write.acknowledged for value in last_shown)
        if has_later_append:
            result.lost.add(write)
    result.lost |= rolled_back(recording, vanished, result.reads)
    result.is_exact = vanished.keys() <= result.lost
    return result


def of_account(recording: Recording) -> Visibility:
    """Compare the statements and balances of an account with its entries: deposits and withdrawals.

    A statement lists the entries. A balance reports only a `place`, the line of the statement up to which it counts.
    It misses the entries with a later place.
    """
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
        missed = [write for write in earlier if places[write] > place]
        result.reads.append(Read(call, ONLY_KEY, values=[], missed=missed))
    result.reads.sort(key=lambda read: read.begun)
    return result


def of_shop(recording: Recording) -> Visibility:
    """Compare the books of a shop with its orders. Each row of the books starts with the number of an order."""
    writes = [Write(call, ONLY_KEY, call.result["number"]) for call in answered(recording, "order")]
    books = [Read(call, ONLY_KEY, [row[0] for row in call.result]) for call in answered(recording, "books")]
    return _compare_elements(writes, books)


def of_tasks(recording: Recording) -> Visibility:
    """Compare the finished tasks that audits list with the submitted ones.

    A task that a leader reports as `accepted` must be done too, even if its client stopped waiting.
    """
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
