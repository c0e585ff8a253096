"""Which acknowledged writes each read missed, and which writes are lost, from the clients' history.

A read *misses* a write if the write was acknowledged before the read began, and the answer shows neither the write nor
anything that may have replaced it. "Before" is the order of the history's rows, so concurrent operations never miss
each other. A write is *lost* if a final read misses it.

Each data type has one function here that says what its reads miss. Registers hide most losses, because the next write
covers them up: there the count is a lower bound, unless the nodes report what they replaced or discarded.
"""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Iterator
from dataclasses import dataclass, field
from itertools import accumulate
from typing import Any

from chaosctl.history.calls import Call, answered, calls_of
from chaosctl.history.downtimes import NEVER
from chaosctl.history.event_types.business import TaskAccepted
from chaosctl.history.event_types.storage import Replaced
from chaosctl.history.events import events_of, key_of
from chaosctl.history.phases import end_of, occurrences
from chaosctl.history.recording import Recording, cached_per_recording
from chaosctl.history.registers import discarded_values, final_values, is_pair, kept_values, siblings_of

ONLY_KEY = ""
"""The key in workloads that have a single object."""


@dataclass(eq=False, slots=True)
class Write:
    """One change of one key. A transaction may have several."""

    call: Call
    key: str
    value: Any

    @property
    def begun(self) -> int:
        """Index of the invocation in the history."""
        return self.call.invoked.index

    @property
    def acknowledged(self) -> int:
        """Index of the acknowledgement in the history, or NEVER."""
        return self.call.last.index if self.call.outcome == "ok" else NEVER


@dataclass(eq=False, slots=True)
class Read:
    """The values that one successful operation returned for one key, and the writes that it missed."""

    call: Call
    key: str
    values: list[Any]
    missed: list[Write] = field(default_factory=list)
    unmerged: list[Write] = field(default_factory=list)
    """Surviving writes that had not arrived yet, even if the read returned a newer value."""
    oldest_hidden: Write | None = None
    """The oldest write that a stale read may lack without showing it, behind a sum or a newer value."""

    @property
    def begun(self) -> int:
        """Index of the invocation in the history."""
        return self.call.invoked.index


@dataclass
class Visibility:
    """Writes and reads of a run in order of invocation. Without `is_exact`, more than `lost` may be lost."""

    writes: list[Write]
    reads: list[Read]
    lost: set[Write]
    is_exact: bool = True


@cached_per_recording
def visibility_of(recording: Recording) -> Visibility:
    """Return what reads missed and what is lost. It is empty for a workload that is not in `DATA_TYPES`."""
    if recording.declared.workload not in DATA_TYPES:
        return Visibility([], [], set())
    result = DATA_TYPES[recording.declared.workload](recording)
    result.is_exact &= recording.complete and not _unread_nodes(recording)
    return result


# Registers


def _key_value(recording: Recording) -> Visibility:
    writes, reads = [], []
    for call in calls_of(recording):
        if call.invoked.f in ("write", "cas"):
            key, value = call.invoked.value
            writes.append(Write(call, str(key), _hash_key(value[1] if call.invoked.f == "cas" else value)))
        elif is_pair(call.result):
            reads.append(Read(call, str(call.result[0]), siblings_of(call.result[1])))
    return _with_reported_losses(recording, _registers(recording, writes, reads))


def _with_reported_losses(recording: Recording, result: Visibility) -> Visibility:
    """Refine what clients saw with the values that the nodes report as replaced or discarded."""
    writes, reads = result.writes, result.reads
    final = final_values(recording)
    named = {
        write: (write.key, write.value if isinstance(write.value, bytes) else key_of(write.value))
        for write in writes
        if write.acknowledged < NEVER and write.key in final
    }
    if replaced := events_of(recording, Replaced):
        kept = kept_values(final, replaced)
        lost = {write for write, name in named.items() if name not in kept}
        _note_unmerged([write for write in named if write not in lost], reads, replaced)
        return Visibility(writes, reads, lost, is_exact=_missed_by_final_reads(reads) <= lost)
    if discarded := discarded_values(recording) - kept_values(final, []):
        return Visibility(writes, reads, result.lost | {write for write, name in named.items() if name in discarded})
    return result


def _note_unmerged(writes: list[Write], reads: list[Read], replaced: list[Replaced]) -> None:
    """Note for each read the earlier writes from which none of its values descends. Sets of writes are bit masks."""
    for key, acknowledged in _acknowledged_by_key(writes).items():
        ancestors = defaultdict(int, {write.value: 1 << bit for bit, write in enumerate(acknowledged)})
        for event in (event for event in replaced if str(event.key) == key):
            for parent in _hash_keys(event.values):
                ancestors[_hash_key(event.value)] |= ancestors[parent]
        for read in (read for read in reads if read.key == key):
            read.oldest_hidden = None  # The ancestors of a value are known, so it hides nothing.
            absent = (1 << len(_acknowledged_before(acknowledged, read.call))) - 1
            for value in _hash_keys(read.values):
                absent &= ~ancestors[value]
            read.unmerged += [acknowledged[bit] for bit in _set_bits(absent)]


def _set_bits(mask: int) -> Iterator[int]:
    """Yield the positions of the bits in a mask, highest first."""
    while mask:
        highest = mask.bit_length() - 1
        yield highest
        mask ^= 1 << highest


def _register_transactions(recording: Recording) -> Visibility:
    return _registers(recording, *_micro_operations(recording, siblings_of))


def _registers(recording: Recording, writes: list[Write], reads: list[Read]) -> Visibility:
    """A read misses the writes that began after its value was acknowledged. An unanswered write may apply any time."""
    ended = {(write.key, write.value): write.acknowledged for write in writes}
    by_key = _acknowledged_by_key(writes)
    for read in reads:
        since = max((ended.get((read.key, value), -1) for value in _hash_keys(read.values)), default=-1)
        between = _acknowledged_between(by_key[read.key], since, read.begun)
        read.missed = [write for write in between if write.begun > since]
        if read.missed:
            shown = _hash_keys(read.values)
            read.oldest_hidden = next((write for write in by_key[read.key] if write.value not in shown), None)
    vanished = _vanished(reads)
    lost = _missed_by_final_reads(reads) | _rolled_back(recording, vanished, reads)
    return Visibility(writes, reads, lost, is_exact=vanished.keys() <= lost)


# Sets and lists


def _growing_set(recording: Recording) -> Visibility:
    """As in Jepsen's set-full, an element that a read has returned must stay, even if its add was not answered."""
    adds = [call for call in calls_of(recording) if call.invoked.f != "read"]
    writes = [Write(call, ONLY_KEY, _hash_key(call.invoked.value)) for call in adds]
    reads = [Read(call, ONLY_KEY, _as_list(call.result)) for call in answered(recording, "read")]
    result = _collections(writes, reads)
    result.lost |= _undone_adds(writes, reads)
    unread = _unread_nodes(recording)  # They may still have what they acknowledged.
    result.lost = {write for write in result.lost if write.call.last.node not in unread}
    return result


def _undone_adds(writes: list[Write], reads: list[Read]) -> set[Write]:
    """Return the indeterminate adds that a read returned and a later final read lacks."""
    indeterminate = {write.value: write for write in writes if write.call.outcome == "info"}
    if not indeterminate:
        return set()
    undone: set[Hashable] = set()
    returned: set[Hashable] = set()
    for read in reads:
        if read.call.invoked.final:
            undone |= returned - _hash_keys(read.values)
        else:
            returned |= indeterminate.keys() & _hash_keys(read.values)
    return {indeterminate[value] for value in undone}


def _sets(recording: Recording) -> Visibility:
    """A read misses an add unless a client has asked to remove the element, and a removal if it has the element."""
    adds, removals = (_keyed_writes(recording, f) for f in ("add", "remove"))
    reads = [Read(call, str(call.result[0]), _as_list(call.result[1])) for call in answered(recording, "read")]
    _collections(adds, reads)  # Fills in `missed` as if there were no removals.
    removed = {(write.key, write.value): write.begun for write in reversed(removals)}
    added = {(write.key, write.value): write.begun for write in adds}
    never_added_again = [write for write in removals if added.get((write.key, write.value), -1) < write.begun]
    by_key = _acknowledged_by_key(never_added_again)
    for read in reads:
        shown, ended = _hash_keys(read.values), read.call.last.index
        earlier = _acknowledged_before(by_key[read.key], read.call)
        read.missed = [add for add in read.missed if removed.get((add.key, add.value), NEVER) > ended]
        read.missed += [removal for removal in earlier if removal.value in shown]
    lost = {write for read in reads if read.call.invoked.final for write in read.missed}
    return Visibility(sorted(adds + removals, key=lambda write: write.begun), reads, lost)


def _list_transactions(recording: Recording) -> Visibility:
    """Retired keys have no final read. There an append is lost if the list went on without it."""
    result = _collections(*_micro_operations(recording, _as_list))
    begun = {(write.key, write.value): write.begun for write in result.writes}
    vanished = _vanished(result.reads)
    for write, reads in vanished.items():
        if any(begun.get((write.key, value), -1) > write.acknowledged for value in _hash_keys(reads[-1].values)):
            result.lost.add(write)
    result.lost |= _rolled_back(recording, vanished, result.reads)
    result.is_exact = vanished.keys() <= result.lost
    return result


def _account(recording: Recording) -> Visibility:
    """A statement lists entries. A balance misses the entries that have a later place than its own."""
    entries = [call for call in calls_of(recording) if call.invoked.f in ("deposit", "withdraw")]
    writes = [Write(call, ONLY_KEY, call.invoked.value["number"]) for call in entries]
    statements = [Read(call, ONLY_KEY, [row[0] for row in call.result]) for call in answered(recording, "statement")]
    result = _collections(writes, statements)
    acknowledged = _acknowledged_by_key(writes)[ONLY_KEY]
    places = {write: write.call.result["place"] for write in acknowledged}
    for call in answered(recording, "balance"):
        place = call.result["place"]
        earlier = _acknowledged_before(acknowledged, call)
        result.reads.append(Read(call, ONLY_KEY, [], [write for write in earlier if places[write] > place]))
    result.reads.sort(key=lambda read: read.begun)
    return result


def _shop(recording: Recording) -> Visibility:
    writes = [Write(call, ONLY_KEY, call.result["number"]) for call in answered(recording, "order")]
    books = [Read(call, ONLY_KEY, [row[0] for row in call.result]) for call in answered(recording, "books")]
    return _collections(writes, books)


def _tasks(recording: Recording) -> Visibility:
    """A task that a leader reports as `accepted` must be done too, even if its client stopped waiting."""
    writes = [Write(call, ONLY_KEY, str(call.invoked.value)) for call in calls_of(recording, "task")]
    result = _collections(writes, [Read(call, ONLY_KEY, list(call.result)) for call in answered(recording, "audit")])
    accepted = {str(event.task) for event in events_of(recording, TaskAccepted)}
    for audit in answered(recording, "audit", final=True):
        result.lost.update(write for write in writes if write.value in accepted and write.value not in audit.result)
    return result


def _collections(writes: list[Write], reads: list[Read]) -> Visibility:
    """A read misses every acknowledged element that it does not return."""
    by_key = _acknowledged_by_key(writes)
    for read in reads:
        shown = _hash_keys(read.values)
        earlier = _acknowledged_before(by_key[read.key], read.call)
        read.missed = [write for write in earlier if write.value not in shown]
    return Visibility(writes, reads, _missed_by_final_reads(reads))


# Counters


def _counter(recording: Recording) -> Visibility:
    writes = [
        Write(call, ONLY_KEY, call.invoked.value) for call in calls_of(recording, "add") if call.outcome != "fail"
    ]
    return _sums(recording, writes, [Read(call, ONLY_KEY, [call.result]) for call in answered(recording, "read")])


def _counters(recording: Recording) -> Visibility:
    reads = [Read(call, str(call.result[0]), [call.result[1] or 0]) for call in answered(recording, "read")]
    return _sums(recording, _keyed_writes(recording, "increment"), reads)


def _sums(recording: Recording, writes: list[Write], reads: list[Read]) -> Visibility:
    """A sum does not say which increments it lacks, so assume the best: the newest, and in a final read the fewest."""
    writes = [write for write in writes if isinstance(write.value, int)]
    reads = [read for read in reads if isinstance(read.values[0], int)]
    is_exact = True
    for key, acknowledged in _acknowledged_by_key(writes).items():
        invoked = [write for write in writes if write.key == key]
        acknowledged_up, acknowledged_down = _totals(acknowledged)
        invoked_up, invoked_down = _totals(invoked)
        for read in (read for read in reads if read.key == key):
            earlier = _acknowledged_before(acknowledged, read.call)
            begun = bisect_left(invoked, read.call.last.index, key=lambda write: write.begun)
            value = read.values[0] - (recording.declared.initial_value(key) or 0)
            lowest = acknowledged_up[len(earlier)] + invoked_down[begun]
            highest = acknowledged_down[len(earlier)] + invoked_up[begun]
            gap = min(max(value, lowest), highest) - value  # The distance to the nearest sum that misses nothing.
            if gap and read.call.invoked.final:
                earlier.sort(key=lambda write: abs(write.value))
                is_exact = False
            read.missed = list(_covering(gap, reversed(earlier)))
            read.oldest_hidden = acknowledged[0] if read.missed else None
    lost = {write for read in reads if read.call.invoked.final for write in read.missed}
    return Visibility(writes, reads, lost, is_exact)


def _totals(writes: list[Write]) -> tuple[list[int], list[int]]:
    """Return the running totals of the positive and of the negative increments, from 0."""
    up = accumulate((max(0, write.value) for write in writes), initial=0)
    down = accumulate((min(0, write.value) for write in writes), initial=0)
    return list(up), list(down)


def _covering(gap: int, writes: Iterable[Write]) -> Iterator[Write]:
    """Yield the first increments with the sign of `gap`, until they add up to it."""
    left = abs(gap)
    for write in writes:
        if left <= 0:
            return
        if write.value * gap > 0:
            left -= abs(write.value)
            yield write


# Queues and logs


def _queue(recording: Recording) -> Visibility:
    """A dequeue that finds nothing misses the waiting messages, unless unanswered dequeues may have taken them all."""
    writes = [Write(call, ONLY_KEY, _hash_key(call.invoked.value)) for call in answered(recording, "enqueue")]
    reads = [
        Read(call, ONLY_KEY, [] if call.result is None else [call.result]) for call in answered(recording, "dequeue")
    ]
    taken = {_hash_key(value): read.begun for read in reversed(reads) for value in read.values}
    unanswered = [call.invoked.index for call in calls_of(recording, "dequeue") if call.outcome == "info"]
    acknowledged, since = _acknowledged_by_key(writes)[ONLY_KEY], -1
    waiting: list[Write] = []
    for read in (read for read in reads if not read.values):
        waiting += _acknowledged_between(acknowledged, since, read.begun)
        since = read.begun
        waiting = [write for write in waiting if taken.get(write.value, NEVER) > since]
        missed = [write for write in waiting if taken.get(write.value, NEVER) > read.call.last.index]
        read.missed = missed if len(missed) > bisect_left(unanswered, read.call.last.index) else []
    missing = {write for write in writes if write.value not in taken}
    lost = missing.intersection(waiting)
    if len(lost) <= len(unanswered):
        lost = set()
    return Visibility(writes, reads, lost, is_exact=lost == missing)


def _logs(recording: Recording) -> Visibility:
    """A poll may stop early. It misses the messages that it skips, or all from its offset on if it returns none."""
    writes = _keyed_writes(recording, "send")
    by_key, reads = _acknowledged_by_key(writes), []
    offsets = {write: write.call.result for write in writes}
    for call in answered(recording, "poll"):
        for key, first in call.invoked.value.items():
            log = call.result.get(key, [])
            read = Read(call, key, [message for _, message in log])
            last = max((offset for offset, _ in log), default=NEVER)
            shown = _hash_keys(read.values)
            earlier = _acknowledged_before(by_key[key], call)
            read.missed = [write for write in earlier if first <= offsets[write] <= last and write.value not in shown]
            reads.append(read)
    return Visibility(writes, reads, _missed_by_final_reads(reads))


DATA_TYPES: dict[str, Callable[[Recording], Visibility]] = {
    "key-value": _key_value,
    "txn-rw-register": _register_transactions,
    "g-set": _growing_set,
    "broadcast": _growing_set,
    "set": _sets,
    "txn-list-append": _list_transactions,
    "account": _account,
    "shop": _shop,
    "tasks": _tasks,
    "g-counter": _counter,
    "pn-counter": _counter,
    "counter": _counters,
    "queue": _queue,
    "kafka": _logs,
}
"""The workloads whose reads show writes, each with the function that compares them."""


def _missed_by_final_reads(reads: list[Read]) -> set[Write]:
    """Return the writes that a node's final read missed, and that the node did not return when asked again."""
    missed: defaultdict[tuple[str, str], set[Write]] = defaultdict(set)
    for read in (read for read in reads if read.call.invoked.final):
        place, shown = (read.call.invoked.node, read.key), _hash_keys(read.values)
        missed[place] = {write for write in missed[place] if write.value not in shown}.union(read.missed)
    return set().union(*missed.values())


def _vanished(reads: list[Read]) -> dict[Write, list[Read]]:
    """Return the writes that reads missed after the last read that returned them, each with these reads."""
    last_seen = {(read.key, value): read.begun for read in reads for value in _hash_keys(read.values)}
    vanished: defaultdict[Write, list[Read]] = defaultdict(list)
    for read in reads:
        for write in read.missed:
            if last_seen.get((write.key, write.value), -1) < read.begun:
                vanished[write].append(read)
    return vanished


def _rolled_back(recording: Recording, vanished: dict[Write, list[Read]], reads: list[Read]) -> set[Write]:
    """Return the writes that vanished on every node after a crash."""
    nodes = {read.call.last.node for read in reads}
    crashes = [fault.end_ns for fault in occurrences(recording, end_of(recording)) if fault.row.kind == "crash"]
    lost = set()
    for write, missing in vanished.items():
        restart_ns = min((time for time in crashes if time > write.call.invoked.time), default=NEVER)
        if nodes == {read.call.last.node for read in missing if read.call.ended_ns >= restart_ns}:
            lost.add(write)
    return lost


def _unread_nodes(recording: Recording) -> set[str]:
    """Return the nodes that answered no attempt of some final read."""
    finals = [call for call in calls_of(recording) if call.invoked.final]
    asked = [(call.invoked.node, call.invoked.f, key_of(call.invoked.value)) for call in finals]
    done = {request for request, call in zip(asked, finals, strict=True) if call.outcome == "ok"}
    return {node for node, _, _ in set(asked) - done}


def _micro_operations(recording: Recording, values: Callable[[Any], list[Any]]) -> tuple[list[Write], list[Read]]:
    writes, reads = [], []
    for call in calls_of(recording, "txn"):
        for f, key, value in call.result or call.invoked.value:
            if f != "r":
                writes.append(Write(call, str(key), _hash_key(value)))
            elif call.outcome == "ok":
                reads.append(Read(call, str(key), values(value)))
    return writes, reads


def _keyed_writes(recording: Recording, f: str) -> list[Write]:
    calls = [call for call in calls_of(recording, f) if call.outcome != "fail"]
    return [Write(call, str(call.invoked.value[0]), _hash_key(call.invoked.value[1])) for call in calls]


def _acknowledged_by_key(writes: Iterable[Write]) -> defaultdict[str, list[Write]]:
    """Return the acknowledged writes of each key, in order of acknowledgement."""
    by_key: defaultdict[str, list[Write]] = defaultdict(list)
    for write in sorted(writes, key=lambda write: write.acknowledged):
        if write.acknowledged < NEVER:
            by_key[write.key].append(write)
    return by_key


def _acknowledged_before(writes: list[Write], call: Call) -> list[Write]:
    return _acknowledged_between(writes, -1, call.invoked.index)


def _acknowledged_between(writes: list[Write], start: int, end: int) -> list[Write]:
    """Return the writes acknowledged between two row indexes. `writes` must be in order of acknowledgement."""
    first, last = (bisect_left(writes, index, key=lambda write: write.acknowledged) for index in (start, end))
    return writes[first:last]


def _as_list(value: Any) -> list[Any]:
    return value if isinstance(value, list) else []


def _hash_key(value: Any) -> Hashable:
    """Return a hash key for a JSON value. Unlike in Python, 1, 1.0 and true differ."""
    return value if type(value) in (int, str) else key_of(value)


def _hash_keys(values: list[Any]) -> set[Hashable]:
    return set(values) if set(map(type, values)) <= {int, str} else set(map(_hash_key, values))
