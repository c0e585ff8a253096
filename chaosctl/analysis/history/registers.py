"""Reads and writes of a key-value store: how stale each read was, and which values survived the run.

Staleness comes from the clients' history alone, so it means the same for every store. One write overwrites another if
it was invoked after the other one was acknowledged. An indeterminate write is never known to be overwritten. So a read
counts as stale only if no order of the writes explains it.

    write 1   |---|
    write 2     |-----|                  concurrent with write 1, so it may have come first
    write 3             |---|            overwrites both
    read                      |---|      if it returns 1, it is one version behind

A store such as Dynamo may answer a read with several concurrent values, called *siblings*.
"""

from bisect import bisect_left
from collections import defaultdict
from operator import attrgetter
from typing import Any

import msgspec

from chaosctl.analysis.history.calls import calls_of
from chaosctl.analysis.history.event_types.storage import LogTruncated, Replaced, Sequenced
from chaosctl.analysis.history.events import events_of, json_key
from chaosctl.analysis.history.recording import Recording
from chaosctl.analysis.history.records import BEFORE_FIRST_ROW, END_OF_TIME, Operation

CanonicalJson = bytes
"""A key or a value as `events.json_key` encodes it, so that even lists and dicts can be hashed."""

KeyValue = tuple[str, CanonicalJson]
"""Identifies a write by its key, as text, and its value."""


class RegisterWrite(msgspec.Struct, frozen=True, kw_only=True):
    """A write that may have taken effect. If it is indeterminate, it is acknowledged at END_OF_TIME."""

    value: CanonicalJson
    invocation_index: int
    """A position in the history. Unlike times, positions are never equal."""
    ack_index: int
    ack_ns: int


class RegisterRead(msgspec.Struct, frozen=True, kw_only=True):
    """A successful read and its staleness."""

    key: CanonicalJson
    invocation_ns: int
    returned_writes: tuple[RegisterWrite, ...]
    """The writes whose values it returned: several for siblings, none for the initial value."""
    versions_behind: int
    """How many acknowledged writes had overwritten all of these when the read began."""
    since_ack_ns: int | None
    """Time since a write of the key was last acknowledged; None before the first one."""


# How stale reads were.


def register_reads(recording: Recording) -> list[RegisterRead]:
    """Return the reads in order of invocation, except final reads and reads of a value that no client wrote."""
    writes_by_key = register_writes(recording)
    if not writes_by_key:
        return []  # The objects are sets or counters.
    write_by_value = {(key, write.value): write for key, writes in writes_by_key.items() for write in writes}
    in_ack_order = {key: sorted(writes, key=attrgetter("ack_index")) for key, writes in writes_by_key.items()}

    reads = []
    for call in calls_of(recording, "read"):
        if call.invoked.final or not is_key_value_pair(call.result):
            continue
        raw_key, answer = call.result
        key = json_key(raw_key)
        values = encoded_siblings(answer)
        if all((key, value) in write_by_value for value in values):
            returned_writes = tuple(write_by_value[key, value] for value in values)
            reads.append(_measure_read(key, call.invoked, returned_writes, in_ack_order.get(key, [])))
    return reads


def register_writes(recording: Recording) -> dict[CanonicalJson, list[RegisterWrite]]:
    """Return the writes of each key that did not fail."""
    writes: dict[CanonicalJson, list[RegisterWrite]] = defaultdict(list)
    for call in calls_of(recording, "write"):
        if call.outcome == "fail" or not is_key_value_pair(call.invoked.value):
            continue
        key, value = call.invoked.value
        is_acknowledged = call.outcome == "ok"
        write = RegisterWrite(
            value=json_key(value),
            invocation_index=call.invoked.index,
            ack_index=call.last.index if is_acknowledged else END_OF_TIME,
            ack_ns=call.last.time if is_acknowledged else END_OF_TIME,
        )
        writes[json_key(key)].append(write)
    return writes


def _measure_read(
    key: CanonicalJson, invocation: Operation, returned_writes: tuple[RegisterWrite, ...], writes: list[RegisterWrite]
) -> RegisterRead:
    """Compare a read with the writes of its key, which must be in order of acknowledgement."""
    newest_ack_index = max((write.ack_index for write in returned_writes), default=BEFORE_FIRST_ROW)

    # `writes[start:stop]` were acknowledged from the newest returned write until the read began. Of these, only the
    # ones that were invoked after that write's acknowledgement have certainly overwritten it.
    start = bisect_left(writes, newest_ack_index, key=attrgetter("ack_index"))
    stop = bisect_left(writes, invocation.index, key=attrgetter("ack_index"))
    return RegisterRead(
        key=key,
        invocation_ns=invocation.time,
        returned_writes=returned_writes,
        versions_behind=sum(write.invocation_index > newest_ack_index for write in writes[start:stop]),
        since_ack_ns=invocation.time - writes[stop - 1].ack_ns if stop else None,
    )


# Which writes survived the run.


def final_values(recording: Recording) -> dict[str, set[CanonicalJson]]:
    """Return for each key the values that any node returned in a final read, after the workload had stopped."""
    values: dict[str, set[CanonicalJson]] = {}
    for call in calls_of(recording, "read"):
        if call.invoked.final and is_key_value_pair(call.result):
            key, answer = call.result
            values.setdefault(str(key), set()).update(encoded_siblings(answer))
    return values


def surviving_writes(values_at_end: dict[str, set[CanonicalJson]], replacements: list[Replaced]) -> set[KeyValue]:
    """Return the writes that are not lost: the final values, and all that they replaced, directly or not.

    If c replaced b, and b replaced a, then a final value c means that all three survived.
    """
    parents = {(str(event.key), json_key(event.value)): event.values for event in replacements}
    survivors: set[KeyValue] = set()
    to_visit = [(key, value) for key, values in values_at_end.items() for value in values]
    while to_visit:
        key, value = to_visit.pop()
        if (key, value) not in survivors:
            survivors.add((key, value))
            to_visit += [(key, json_key(parent)) for parent in parents.get((key, value), ())]
    return survivors


def discarded_writes(recording: Recording) -> set[KeyValue]:
    """Return the writes that a primary put into its log and later discarded.

    A former primary that takes over another node's data drops its own writes after the sequence number `base`.
    """
    logs: defaultdict[str, dict[int, KeyValue]] = defaultdict(dict)  # By node and sequence number.
    discarded: set[KeyValue] = set()
    for event in events_of(recording, Sequenced, LogTruncated):
        match event:
            case Sequenced():
                logs[event.node][event.sequence] = (str(event.key), json_key(event.value))
            case LogTruncated(base=base):
                log = logs.pop(event.node, {})
                discarded.update(write for sequence, write in log.items() if sequence > base)
    return discarded


# The form of values.


def siblings_of(value: object) -> list[Any]:
    """Return the values in a read's answer: one, several siblings, or none if the key was never written."""
    if isinstance(value, dict) and isinstance(value.get("siblings"), list):
        return list(value["siblings"])
    return [] if value is None else [value]


def encoded_siblings(value: object) -> list[CanonicalJson]:
    """Return the values in a read's answer, encoded for comparison."""
    return [json_key(sibling) for sibling in siblings_of(value)]


def is_key_value_pair(value: object) -> bool:
    """Return whether an operation's value has the form [key, value]."""
    return isinstance(value, list | tuple) and len(value) == 2
