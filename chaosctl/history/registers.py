"""Reads and writes of a key-value store: how old what a read saw was, and what became of each write.

From the clients' rows alone, so that it means the same for every store. A write has overwritten another where it began
after that had ended, in the order of the history's rows (`index`: two of one instant have an order too). Of concurrent
writes none is older, and an unanswered one is never known to have ended. So a read is called stale only where no order
of the writes excuses it.
"""

from bisect import bisect_left
from collections import defaultdict
from typing import Any

import msgspec

from chaosctl.history.calls import calls_of
from chaosctl.history.events import events_of, key_of
from chaosctl.history.recording import Recording
from chaosctl.history.records import Event, Operation

NEVER = 2**62
"""The end of a write that nobody answered, as a place in the history and as a time."""


class Written(msgspec.Struct, frozen=True):
    """A write of one key: where in the history it began and was acknowledged (NEVER: it was not), and when that was."""

    value: bytes
    begun: int
    acked: int
    begun_ns: int
    acked_ns: int


class SeenRead(msgspec.Struct, frozen=True):
    """A read that was ok: what it showed (several where they are siblings, none: the key as it began).

    `behind` counts the acknowledged writes by which all that it showed had been overwritten when it began.
    `since_ack_ns` is the time since the last acknowledged write (None: there was none).
    """

    key: bytes
    node: str
    begun_ns: int
    shown: tuple[Written, ...]
    behind: int
    since_ack_ns: int | None


def reads_of(recording: Recording) -> list[SeenRead]:
    """Return the load's reads in order of invocation; those of a value that nobody wrote say nothing of age."""
    writes = writes_of(recording)
    if not writes:
        return []  # What is read is no register: a set, a counter.
    values = {key: {write.value: write for write in of} for key, of in writes.items()}
    acked = {key: sorted([w for w in of if w.acked < NEVER], key=_acked) for key, of in writes.items()}
    found = []
    for invoked, completed, _ in calls_of(recording, "read"):
        if completed is None or completed.type != "ok" or invoked.final or not is_pair(completed.value):
            continue
        key = key_of(completed.value[0])
        shown = [values.get(key, {}).get(value) for value in values_of(completed.value[1])]
        if None not in shown:
            found.append(_seen(key, invoked, [write for write in shown if write is not None], acked.get(key, [])))
    return found


def writes_of(recording: Recording) -> dict[bytes, list[Written]]:
    """Return every write of each key that may have happened."""
    writes: dict[bytes, list[Written]] = defaultdict(list)
    for invoked, completed, _ in calls_of(recording, "write"):
        if is_pair(invoked.value) and (completed is None or completed.type != "fail"):
            key, value = (key_of(part) for part in invoked.value)
            acked, acked_ns = NEVER, NEVER
            if completed is not None and completed.type == "ok":
                acked, acked_ns = completed.index, completed.time
            writes[key].append(Written(value, invoked.index, acked, invoked.time, acked_ns))
    return writes


def _seen(key: bytes, invoked: Operation, shown: list[Written], acked: list[Written]) -> SeenRead:
    """Return what a read saw; `acked` are the acknowledged writes of its key in order of acknowledgement."""
    shown_until = max((write.acked for write in shown), default=-1)
    ended = bisect_left(acked, invoked.index, key=_acked)
    behind = 0
    for place in range(ended - 1, -1, -1):
        if acked[place].acked <= shown_until:
            break
        if acked[place].begun > shown_until:
            behind += 1
    last = acked[ended - 1] if ended else None
    return SeenRead(
        key=key,
        node=invoked.node,
        begun_ns=invoked.time,
        shown=tuple(shown),
        behind=behind,
        since_ack_ns=invoked.time - last.acked_ns if last else None,
    )


def _acked(write: Written) -> int:
    return write.acked


# What became of writes: what the final reads showed, and which values those replaced, step by step.
#
# The event `replaced` {key, value, values} tells which values a write's coordinator had seen when it made it.


def siblings_of(value: Any) -> list[Any]:
    """Return what a read's answer shows: one value, several siblings, or nothing if the key was never written."""
    if isinstance(value, dict) and isinstance(value.get("siblings"), list):
        return list(value["siblings"])
    return [] if value is None else [value]


def values_of(value: Any) -> list[bytes]:
    """Return the values of a read's answer in a form that can be compared and hashed."""
    return [key_of(each) for each in siblings_of(value)]


def discarded_values(recording: Recording) -> set[tuple[str, bytes]]:
    """Return key and value of each write that a primary had `sequenced` and later `discarded`."""
    logs: defaultdict[str, dict[int, tuple[str, bytes]]] = defaultdict(dict)
    discarded: set[tuple[str, bytes]] = set()
    for event in events_of(recording, "sequenced", "discarded"):
        match event.fields:
            case {"sequence": int(sequence), "key": key, "value": value}:
                logs[event.node][sequence] = (str(key), key_of(value))
            case {"base": int(base)}:
                discarded.update(write for sequence, write in logs.pop(event.node, {}).items() if sequence > base)
    return discarded


def final_values(recording: Recording) -> dict[str, set[bytes]]:
    """Return what the final reads of each key showed, all nodes together."""
    final: dict[str, set[bytes]] = {}
    for call in calls_of(recording, "read"):
        if call.invoked.final and is_pair(call.result):
            final.setdefault(str(call.result[0]), set()).update(values_of(call.result[1]))
    return final


def kept_values(final: dict[str, set[bytes]], replaced: list[Event]) -> set[tuple[str, bytes]]:
    """Return the final values, and all that they replaced, step by step."""
    before: dict[tuple[str, bytes], list[bytes]] = {}
    for event in replaced:
        values = event.fields.get("values")
        if isinstance(values, list):  # Nodes may write anything.
            name = str(event.fields.get("key")), key_of(event.fields.get("value"))
            before[name] = [key_of(each) for each in values]
    kept: set[tuple[str, bytes]] = set()
    found = [(key, value) for key, values in final.items() for value in values]
    while found:
        pair = found.pop()
        if pair not in kept:
            kept.add(pair)
            found += [(pair[0], value) for value in before.get(pair, ())]
    return kept


def is_pair(value: Any) -> bool:
    """Return whether this is a key with its value, as operations of a key-value store have it."""
    return isinstance(value, list | tuple) and len(value) == 2
