"""Events: what a node reports, for checks, metrics and faults that wait for one.

An event is a class beside the protocol that emits it, as a message is. Its name in the event log is the class name in
snake case, or the class's `tag`. `self.emit(Voted(term=3, candidate="n2"))` becomes a row with the event `voted` and
the fields `{"term": 3, "candidate": "n2"}`.

A field that only some protocols have gets the default `UNSET`, which leaves it out of the row. Checks and metrics read
the rows as the types in `history.event_types`.
"""

import re
from typing import Any, ClassVar

import msgspec


def snake_case(name: str) -> str:
    """Return `AppendEntries` as `append_entries`."""
    return re.sub(r"(?<!^)(?=[A-Z])", "_", name).lower()


class Event(msgspec.Struct, tag_field="event", tag=snake_case):
    """Something that happened at a node, such as a vote."""

    caption: ClassVar[str] = ""
    """Its words in a sequence diagram, in the form of `Message.caption`. Without any, only evidence is drawn."""


def fields_of(event: Event) -> dict[str, Any]:
    """Return an event's fields for its row, without those that are unset."""
    return {name: value for name, value in msgspec.structs.asdict(event).items() if value is not msgspec.UNSET}


# A real service, such as etcd, emits no events. Its adapter polls it, and reports what it sees under these names.

LEADER_SILENT = "leader_silent"
"""A leading server stopped answering chaosctl's polls for its role."""

LEADER_CONFIRMED = "leader_confirmed"
"""After `LEADER_SILENT`, the server answered again and said that it still leads."""

TERMINATED = "terminated"
"""A service has ended after SIGTERM."""
