"""Which writes to a key-value store survived a run, according to the final reads and the events of the nodes.

A store such as Dynamo may answer a read with several concurrent values, called *siblings*.
"""

from collections import defaultdict
from collections.abc import Iterable
from typing import Any

from chaosctl.recording.calls import calls_of
from chaosctl.recording.event_types.storage import LogTruncated, Replaced, Sequenced, Superseded
from chaosctl.recording.events import events_of, json_key
from chaosctl.recording.recording import Recording

CanonicalJson = bytes
"""A key or a value as `events.json_key` encodes it, so that even lists and dicts can be hashed."""

KeyValue = tuple[str, CanonicalJson]
"""Identifies a write by its key, as text, and its value."""


# Which writes survived the run.


def final_values(recording: Recording) -> dict[str, set[CanonicalJson]]:
    """Return for each key the values that any node returned in a final read, after the workload had stopped."""
    values: dict[str, set[CanonicalJson]] = {}
    for call in calls_of(recording, "read"):
        if call.invoked.final and is_key_value_pair(call.result):
            key, answer = call.result
            values.setdefault(str(key), set()).update(encoded_siblings(answer))
    return values


def with_ancestors(
    values_by_key: dict[str, set[CanonicalJson]], replacements: Iterable[Replaced | Superseded]
) -> set[KeyValue]:
    """Return these values, and all that they replaced, directly or not.

    If c replaced b, and b replaced a, then c gives all three. For `final_values`, these are the writes that survived.
    """
    parents: defaultdict[KeyValue, list[Any]] = defaultdict(list)
    for event in replacements:
        if isinstance(event, Replaced):
            parents[str(event.key), json_key(event.value)] += event.values
        else:
            parents[str(event.key), json_key(event.winner)].append(event.value)
    found: set[KeyValue] = set()
    to_visit = [(key, value) for key, values in values_by_key.items() for value in values]
    while to_visit:
        key, value = to_visit.pop()
        if (key, value) not in found:
            found.add((key, value))
            to_visit += [(key, json_key(parent)) for parent in parents[key, value]]
    return found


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
