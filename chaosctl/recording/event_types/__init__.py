"""Typed views of the rows of events.jsonl.gz, for checks and metrics. There is one module per subject.

Nodes emit most events, such as a vote. The runner records the others.

A type here lists the fields that a reader needs, whichever program emitted the event. Other fields are ignored.
Patterns emit events with classes of their own. We do not read with those, because patterns, real servers and users'
programs share one event name and add different fields.

    class Voted(RecordedEvent):     # Reads the rows with "event": "voted".
        term: int
        candidate: str

    votes = events_of(recording, Voted)
"""

from typing import Any, ClassVar, Self

import msgspec

from chaosctl.node.event import snake_case
from chaosctl.recording.records import EventRow


class MalformedEventError(ValueError):
    """A recorded event lacks a field, or a field has the wrong type."""


class RecordedEvent(msgspec.Struct, gc=False, tag_field="event", tag=snake_case):
    """Base of all event types. A subclass reads the rows that have its name in snake case, or its `tag`."""

    from_runner: ClassVar[bool] = False
    """Whether the runner records the event. Otherwise a node emits it."""
    marker: ClassVar[str] = ""
    """A field that a row must have to be read as this type. Empty if the name is enough.

    Unrelated events may share a name. Paxos and a task queue both emit "accepted", but only the latter has a "task".
    """

    name: str
    time: int
    """When the runner read the event, in nanoseconds since the workload started."""
    node: str
    role: str
    incarnation: int
    """How often the node had restarted when it sent the event.

    A node may save an event, crash, and send it after the restart. `events.incarnation_of` gives the earlier count.
    """
    id: str
    """Identifies the event if a node sends it again. May be empty."""

    @classmethod
    def from_row(cls, row: EventRow) -> Self:
        """Validate a row as this type, whatever its name.

        Raises:
            MalformedEventError: The row's fields do not fit.

        """
        values = {
            # This comes first so that the fields override it: the runner's events have the incarnation among them.
            "incarnation": row.incarnation,
            **cls.normalize(row.fields),
            "name": row.event,
            "time": row.time,
            "node": row.node,
            "role": row.role,
            "id": row.id,
        }
        try:
            return msgspec.convert(values, cls)
        except msgspec.ValidationError as error:
            raise MalformedEventError(f'event "{row.event}" of {row.node}: {error}') from None

    @staticmethod
    def normalize(fields: dict[str, Any]) -> dict[str, Any]:
        """Override this if protocols spell a field in different ways. Readers share `fields`, so change only a copy."""
        return fields
