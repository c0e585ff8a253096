"""The types as which checks and metrics read the rows of events.jsonl.gz, one module per subject.

A type here is the reader's contract: the fields that an event must have, whichever program emitted it. It is separate
from the classes that patterns emit, because several patterns, real servers and users' programs share one event name and
add different fields. Fields that a type does not list are ignored.
"""

from typing import Any, ClassVar, Self

import msgspec

from chaosctl.events import snake_case
from chaosctl.history.records import Event


class MalformedEventError(ValueError):
    """A recorded event lacks a field, or a field has the wrong type."""


class RecordedEvent(msgspec.Struct, gc=False, tag_field="event", tag=snake_case):
    """Base of all event types. A subclass reads the rows that have its name in snake case, or its `tag`."""

    from_runner: ClassVar[bool] = False
    """Whether the runner records the event. Otherwise a node emits it."""
    marker: ClassVar[str] = ""
    """If unrelated events have the same name: the field that only this one has."""

    name: str
    time: int
    """When the runner read the event, in nanoseconds since the workload started."""
    node: str
    role: str
    incarnation: int
    """How often the node had restarted when it sent the event. See also `events.incarnation_of`."""
    id: str
    """Identifies the event if a node sends it again. May be empty."""

    @classmethod
    def from_row(cls, row: Event) -> Self:
        """Validate a row as this type, whatever its name.

        Raises:
            MalformedEventError: The row's fields do not fit.

        """
        values = {
            "incarnation": row.incarnation,  # The runner's events have it among their fields.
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
