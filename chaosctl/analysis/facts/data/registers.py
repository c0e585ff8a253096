"""Which writes to a key-value store survived a run, according to the final reads and the events of the nodes."""

from collections import defaultdict
from collections.abc import Hashable, Iterable
from typing import Any

from chaosctl.analysis.facts.data.values import hashable
from chaosctl.recording.event_types.storage import LogTruncated, Replaced, Sequenced, Superseded
from chaosctl.recording.events import events_of
from chaosctl.recording.recording import Recording

KeyValue = tuple[str, Hashable]
"""Identifies a write in the events of the nodes: by the `stored_name` of its key, and its `hashable` value."""

ValuesByName = dict[str, set[Hashable]]
"""Values by the `stored_name` of their key."""


def stored_name(key: object) -> str:
    """Return the text by which nodes and run.json name a key. It only joins their reports with the history."""
    return str(key)


# Which writes survived the run.


def with_ancestors(values_by_key: ValuesByName, replacements: Iterable[Replaced | Superseded]) -> set[KeyValue]:
    """Return these values, and all that they replaced, directly or not.

    If c replaced b, and b replaced a, then c gives all three. For the final values, these are the writes that survived.
    """
    parents: defaultdict[KeyValue, list[Any]] = defaultdict(list)
    for event in replacements:
        if isinstance(event, Replaced):
            parents[stored_name(event.key), hashable(event.value)] += event.values
        else:
            parents[stored_name(event.key), hashable(event.winner)].append(event.value)
    found: set[KeyValue] = set()
    to_visit = [(key, value) for key, values in values_by_key.items() for value in values]
    while to_visit:
        key, value = to_visit.pop()
        if (key, value) not in found:
            found.add((key, value))
            to_visit += [(key, hashable(parent)) for parent in parents[key, value]]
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
                logs[event.node][event.sequence] = (stored_name(event.key), hashable(event.value))
            case LogTruncated(base=base):
                log = logs.pop(event.node, {})
                discarded.update(write for sequence, write in log.items() if sequence > base)
    return discarded
