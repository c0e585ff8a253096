"""Reads and writes of a key-value store: how stale each read was, and which values survived the run.

Staleness comes from the clients' history alone, so it means the same for every store. One write overwrites another if
it was invoked after the other one was acknowledged. Concurrent and indeterminate writes are never known to be
overwritten, so a read counts as stale only if no order of the writes explains it.

*Siblings* are concurrent values that a store such as Dynamo returns together. A *hash key* is the canonical JSON of a
key or value (`events.key_of`), because lists and dicts cannot be keys of a dict.
"""

from bisect import bisect_left
from collections import defaultdict
from operator import attrgetter
from typing import Any

import msgspec

from chaosctl.history.calls import calls_of
from chaosctl.history.downtimes import NEVER
from chaosctl.history.event_types.storage import LogTruncated, Replaced, Sequenced
from chaosctl.history.events import events_of, key_of
from chaosctl.history.recording import Recording
from chaosctl.history.records import Operation

KeyValue = tuple[str, bytes]
"""Identifies a write: its key as text, and the hash key of its value."""


class RegisterWrite(msgspec.Struct, frozen=True):
    """A write that may have taken effect. `acked` and `acked_ns` are NEVER if it is indeterminate."""

    value: bytes
    begun: int
    """Index of the invocation in the history. Unlike times, indexes are never equal."""
    acked: int
    """Index of the acknowledgement."""
    begun_ns: int
    acked_ns: int


class RegisterRead(msgspec.Struct, frozen=True):
    """A successful read and its staleness."""

    key: bytes
    begun_ns: int
    shown: tuple[RegisterWrite, ...]
    """The writes whose values it returned: several for siblings, none for the initial value."""
    behind: int
    """How many acknowledged writes had overwritten all of these when the read began."""
    since_ack_ns: int | None
    """Time since a write of the key was last acknowledged; None before the first one."""


def reads_of(recording: Recording) -> list[RegisterRead]:
    """Return the reads in order of invocation, except final reads and reads of a value that no client wrote."""
    writes = writes_of(recording)
    if not writes:
        return []  # The objects are sets or counters.
    by_value = {(key, write.value): write for key in writes for write in writes[key]}
    by_ack = {key: sorted(writes[key], key=attrgetter("acked")) for key in writes}
    reads = []
    for call in calls_of(recording, "read"):
        if call.invoked.final or not is_pair(call.result):
            continue
        read_key, answer = call.result
        key = key_of(read_key)
        values = values_of(answer)
        if all((key, value) in by_value for value in values):
            shown = tuple(by_value[key, value] for value in values)
            reads.append(_measure_read(key, call.invoked, shown, by_ack.get(key, [])))
    return reads


def writes_of(recording: Recording) -> dict[bytes, list[RegisterWrite]]:
    """Return the writes that did not fail, by the hash key of their key."""
    writes: dict[bytes, list[RegisterWrite]] = defaultdict(list)
    for call in calls_of(recording, "write"):
        if is_pair(call.invoked.value) and call.outcome != "fail":
            key, value = map(key_of, call.invoked.value)
            acked, acked_ns = (call.last.index, call.last.time) if call.outcome == "ok" else (NEVER, NEVER)
            writes[key].append(RegisterWrite(value, call.invoked.index, acked, call.invoked.time, acked_ns))
    return writes


def final_values(recording: Recording) -> dict[str, set[bytes]]:
    """Return for each key the values that the final read of any node returned."""
    final: dict[str, set[bytes]] = {}
    for call in calls_of(recording, "read"):
        if call.invoked.final and is_pair(call.result):
            key, answer = call.result
            final.setdefault(str(key), set()).update(values_of(answer))
    return final


def kept_values(final: dict[str, set[bytes]], replacements: list[Replaced]) -> set[KeyValue]:
    """Return the writes that are not lost: the final values, and all that they replaced, directly or not."""
    parents = {(str(event.key), key_of(event.value)): event.values for event in replacements}
    kept: set[KeyValue] = set()
    pending = [(key, value) for key, values in final.items() for value in values]
    while pending:
        key, value = pending.pop()
        if (key, value) not in kept:
            kept.add((key, value))
            pending += [(key, key_of(parent)) for parent in parents.get((key, value), ())]
    return kept


def discarded_values(recording: Recording) -> set[KeyValue]:
    """Return the writes that a primary put into its log and later discarded."""
    logs: defaultdict[str, dict[int, KeyValue]] = defaultdict(dict)
    discarded: set[KeyValue] = set()
    for event in events_of(recording, Sequenced, LogTruncated):
        match event:
            case Sequenced():
                logs[event.node][event.sequence] = (str(event.key), key_of(event.value))
            case LogTruncated(base=base):
                log = logs.pop(event.node, {})
                discarded.update(write for sequence, write in log.items() if sequence > base)
    return discarded


def siblings_of(value: Any) -> list[Any]:
    """Return the values in a read's answer: one, several siblings, or none if the key was never written."""
    if isinstance(value, dict) and isinstance(value.get("siblings"), list):
        return list(value["siblings"])
    return [] if value is None else [value]


def values_of(value: Any) -> list[bytes]:
    """Return the hash keys of the values in a read's answer."""
    return [key_of(sibling) for sibling in siblings_of(value)]


def is_pair(value: Any) -> bool:
    """Return whether an operation's value has the form [key, value]."""
    return isinstance(value, list | tuple) and len(value) == 2


def _measure_read(
    key: bytes, invoked: Operation, shown: tuple[RegisterWrite, ...], writes: list[RegisterWrite]
) -> RegisterRead:
    """Compare a read with the writes of its key, which must be sorted by `acked`."""
    newest_shown = max((write.acked for write in shown), default=-1)
    # Of the writes acknowledged between that one and the read, those that also began after it have overwritten it.
    first = bisect_left(writes, newest_shown, key=attrgetter("acked"))
    end = bisect_left(writes, invoked.index, key=attrgetter("acked"))
    behind = sum(write.begun > newest_shown for write in writes[first:end])
    since_ack_ns = invoked.time - writes[end - 1].acked_ns if end else None
    return RegisterRead(key, invoked.time, shown, behind, since_ack_ns)
