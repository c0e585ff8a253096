"""Events: what a node reports, for checks, metrics and faults that wait for one.

An event is a class beside the protocol that emits it, as a message is. Its name in `events.jsonl` is the class name in
snake case, or the class's `tag`. `self.emit(Voted(term=3, candidate="n2"))` becomes a row with the event `voted` and
the fields `{"term": 3, "candidate": "n2"}`.

A field that was added later, or that only some protocols know, has the default `UNSET` and is left out of the row: a
recording without it can still be read.
"""

import re
from typing import Any

import msgspec


def snake_case(name: str) -> str:
    """Return `AppendEntries` as `append_entries`."""
    return re.sub(r"(?<!^)(?=[A-Z])", "_", name).lower()


class Event(msgspec.Struct, tag_field="event", tag=snake_case):
    """Something that happened at a node, such as a vote."""


def fields_of(event: Event) -> dict[str, Any]:
    """Return an event's fields as they stand in its row."""
    return {name: value for name, value in msgspec.structs.asdict(event).items() if value is not msgspec.UNSET}


LEADER_SILENT, LEADER_CONFIRMED = "leader_silent", "leader_confirmed"
"""A real server that led could not be asked whether it still does; and it has answered again that it does."""

TERMINATED = "terminated"
"""A service has ended after SIGTERM."""
