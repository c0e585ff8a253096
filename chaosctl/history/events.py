"""Reads the events of a recording as the types in `event_types`.

    for vote in events_of(recording, Voted):
        print(vote.node, vote.term, vote.candidate)

Events are in the order in which the runner read them, which says nothing about their real order on different nodes.
A node may also send a durable event late, or again, after a restart. `events_of` drops such repeats, and `by_node`
restores each node's own order.
"""

from collections import defaultdict
from collections.abc import Iterable
from typing import Any, NamedTuple, TypeVar

import msgspec

from chaosctl.history.event_types import RecordedEvent
from chaosctl.history.recording import Recording, cached_per_recording
from chaosctl.history.records import Event
from chaosctl.node.messages import RUNNER

E = TypeVar("E", bound=RecordedEvent)


def events_of(recording: Recording, *types: type[E]) -> list[E]:
    """Return the events of these types, each event once. The types must read different event names.

    Raises:
        MalformedEventError: An event does not fit its type. To skip it could hide a violation.

    """
    index = _index(recording)
    events: dict[int, E] = {}
    for kind in types:
        for position in index.get((str(kind.__struct_config__.tag), kind.from_runner), ()):
            row = recording.events[position]
            if not kind.marker or kind.marker in row.fields:
                events[position] = kind.from_row(row)
    return [events[position] for position in sorted(events)]


def node_events(recording: Recording, *names: str) -> list[Event]:
    """Return the rows that nodes emitted under these names, each once. Use `events_of` to read their fields."""
    index = _index(recording)
    positions = {position for name in names for position in index.get((name, False), ())}
    return [recording.events[position] for position in sorted(positions)]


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
def _index(recording: Recording) -> dict[tuple[str, bool], list[int]]:
    """Map (event name, whether the runner recorded it) to positions in `recording.events`, without repeats."""
    index: dict[tuple[str, bool], list[int]] = {}
    seen_ids: defaultdict[str, set[str]] = defaultdict(set)
    for position, row in enumerate(recording.events):
        if not row.id or row.id not in seen_ids[row.event]:
            seen_ids[row.event].add(row.id)
            index.setdefault((row.event, row.role == RUNNER), []).append(position)
    return index


def _in_emission_order(events: list[E]) -> list[E]:
    order = sorted((parsed, position) for position, event in enumerate(events) if (parsed := _parse_id(event)))
    return [events[position] for _, position in order] if len(order) == len(events) else events


class _EventId(NamedTuple):
    incarnation: int
    number: int


def _parse_id(event: RecordedEvent) -> _EventId | None:
    """Parse an ID such as "n1/0/17". Return None for an ID of another form."""
    match event.id.rsplit("/", 2):
        case [event.node, incarnation, number] if incarnation.isdecimal() and number.isdecimal():
            return _EventId(int(incarnation), int(number))
    return None
