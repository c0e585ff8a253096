"""Reads the events of a recording as the types in `event_types`.

    for vote in events_of(recording, Voted):
        print(vote.node, vote.term, vote.candidate)

Events are in the order in which the runner read them, which says nothing about their real order on different nodes.
A node may also send a durable event late, or again, after a restart. `events_of` drops such repeats, and `by_node`
restores each node's own order.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator
from typing import Any, NamedTuple, TypeVar

import msgspec

from chaosctl import progress
from chaosctl.history.event_index import EventIndex, EventName
from chaosctl.history.event_types import RecordedEvent
from chaosctl.history.recording import Recording, cached_per_recording
from chaosctl.history.records import Event

E = TypeVar("E", bound=RecordedEvent)


def events_of(recording: Recording, *types: type[E]) -> list[E]:
    """Return the events of these types, each event once. The types must read different event names.

    Raises:
        MalformedEventError: An event does not fit its type. To skip it could hide a violation.

    """
    return list(iter_events(recording, *types))


def iter_events(recording: Recording, *types: type[E]) -> Iterator[E]:
    """Like `events_of`, but one at a time. Use it for events that occur with every operation."""
    by_name = {str(kind.__struct_config__.tag): kind for kind in types}
    assert len(by_name) == len(set(types)), "the types read different event names"
    names = [EventName(name, kind.from_runner) for name, kind in by_name.items()]
    for row in event_rows(recording, names):
        kind = by_name[row.event]
        if not kind.marker or kind.marker in row.fields:
            yield kind.from_row(row)


def node_events(recording: Recording, *names: str) -> list[Event]:
    """Return the rows that nodes emitted under these names, each once. Use `events_of` to read their fields."""
    return list(event_rows(recording, map(EventName, names)))


def was_emitted(recording: Recording, *names: str) -> bool:
    """Return whether a node emitted an event under one of these names."""
    return any(event_rows(recording, map(EventName, names)))


def event_rows(recording: Recording, names: Iterable[EventName]) -> Iterator[Event]:
    """Yield the rows that have one of these names, each once."""
    return _index(recording).rows(names)


@cached_per_recording
def last_event_ns(recording: Recording) -> int:
    """Return the time of the last event, or 0 if there is none."""
    return max((row.time for row in recording.events), default=0)


def by_node(events: Iterable[E]) -> dict[str, list[E]]:
    """Group events by node, in the order of emission. Without IDs such as "n1/0/17", a node's order stays as given."""
    groups: defaultdict[str, list[E]] = defaultdict(list)
    for event in events:
        groups[event.node].append(event)
    return {node: _in_emission_order(group) for node, group in groups.items()}


def incarnation_of(event: RecordedEvent) -> int:
    """Return the incarnation that emitted an event. A later one may have sent it."""
    parsed = _parse_id(event)
    return parsed.incarnation if parsed else event.incarnation


def key_of(value: Any) -> bytes:
    """Return a hash key for a JSON value. Unlike in Python, 1, 1.0 and true differ."""
    return msgspec.json.encode(value, order="deterministic")


@cached_per_recording
def _index(recording: Recording) -> EventIndex:
    with progress.step("Reading events"):
        return EventIndex(recording.events)


def _in_emission_order(events: list[E]) -> list[E]:
    """Sort one node's events by their IDs. If any ID has another form, keep the given order."""
    order = []
    for position, event in enumerate(events):
        event_id = _parse_id(event)
        if event_id is None:
            return events
        order.append((event_id, position))
    return [events[position] for _, position in sorted(order)]


class _EventId(NamedTuple):
    incarnation: int
    number: int


def _parse_id(event: RecordedEvent) -> _EventId | None:
    """Parse an ID such as "n1/0/17". Return None for an ID of another form."""
    match event.id.rsplit("/", 2):
        case [event.node, incarnation, number] if incarnation.isdecimal() and number.isdecimal():
            return _EventId(int(incarnation), int(number))
    return None
