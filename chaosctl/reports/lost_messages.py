"""Find the message behind a failed check: one that carried an update from the evidence, and that a fault dropped.

The system's protocol is unknown, so this is a heuristic. A message carries an update if its body contains all the
numbers and strings of the update's value.
"""

from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple

import msgspec

from chaosctl.errors import BadInput
from chaosctl.history.folder import StoredRun
from chaosctl.history.records import MessageRow, Operation

MAX_DROPPED_MESSAGES = 100_000
"""Later losses are ignored, which bounds memory."""

ENVELOPE = frozenset({"type", "msg_id", "in_reply_to"})
"""Fields that every message has, whatever it is about."""


class LostMessage(NamedTuple):
    """A dropped message: its "sent" row, the scalars in its body, and the occurrence of the fault that dropped it."""

    sent: MessageRow
    scalars: set[float | str]
    occurrence: int


def lost_messages(run: StoredRun) -> list[LostMessage]:
    """Return the messages between nodes that a fault dropped."""
    try:
        return list(_read_lost_messages(run))
    except (BadInput, msgspec.DecodeError):  # A damaged log must not hide the verdict that was reached.
        return []


def lost_message(lost: Sequence[LostMessage], updates: Sequence[Operation], last: Operation) -> LostMessage | None:
    """Return the earliest lost message that carried one of the updates before the operation `last`.

    A message to the node that answered `last` is preferred, because that node lacked the update.
    """
    written = [(update.time, set(_scalars(update.value))) for update in updates]
    carriers = [
        message
        for message in lost
        for time_ns, values in written
        if values and values <= message.scalars and time_ns <= message.sent.time <= last.time
    ]
    return min(carriers, key=lambda message: (message.sent.dest != last.node, message.sent.time), default=None)


def _read_lost_messages(run: StoredRun) -> Iterator[LostMessage]:
    """Read the log twice: a message's body is in its "sent" row, which comes before the row that says "dropped"."""
    fault_by_message: dict[int, int] = {}
    for row in run.recording.messages():
        if row.status == "dropped" and row.faults and len(fault_by_message) < MAX_DROPPED_MESSAGES:
            fault_by_message[row.id] = row.faults[-1]
    if not fault_by_message:
        return

    nodes = set(run.recording.info.nodes)
    for row in run.recording.messages():
        is_between_nodes = row.process in nodes and row.dest in nodes
        if row.status == "sent" and row.id in fault_by_message and is_between_nodes:
            body = msgspec.json.decode(row.body)
            payload = [value for key, value in body.items() if key not in ENVELOPE]
            yield LostMessage(row, set(_scalars(payload)), fault_by_message[row.id])


def _scalars(value: Any) -> Iterator[float | str]:
    """Yield the strings and numbers in a JSON value. Signs are dropped: a withdrawal may be sent as negative."""
    if isinstance(value, dict):
        value = list(value.values())
    if isinstance(value, list | tuple):
        for item in value:
            yield from _scalars(item)
    elif value is not None:
        yield abs(value) if isinstance(value, int | float) else value
