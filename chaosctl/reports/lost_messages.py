"""Find the message behind a failed check: one that carried a write, and that a fault dropped.

Suppose that a client adds 7 to a set at n1, and a later read at n2 lacks the 7. If a partition dropped a message from
n1 to n2 with a 7 in its body, the report names that message as the likely cause.

The system's protocol is unknown, so this is a heuristic. We assume that a message carries an update (a write) if its
body contains all the scalars of the written value. Scalars are the numbers and strings in a JSON value.
"""

from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple

import msgspec

from chaosctl.analysis.history.files.stored_run import StoredRun
from chaosctl.analysis.history.records import MessageRow, Operation
from chaosctl.support.errors import BadInput

MAX_DROPPED_MESSAGES = 100_000
"""Later losses are ignored, which bounds memory."""

ENVELOPE_FIELDS = frozenset({"type", "msg_id", "in_reply_to"})
"""Fields that every message has, whatever it is about."""


class LostMessage(NamedTuple):
    """A message that a fault dropped."""

    sent: MessageRow
    scalars: set[float | str]
    """The numbers and strings in its body."""
    occurrence: int
    """Which application of a fault dropped it (`FaultRow.occurrence`)."""


def lost_messages(run: StoredRun) -> list[LostMessage]:
    """Return the messages between nodes that a fault dropped."""
    try:
        return list(_read_lost_messages(run))
    except (BadInput, msgspec.DecodeError):  # A damaged log must not hide the verdict that was reached.
        return []


def find_lost_update(
    messages: Sequence[LostMessage], updates: Sequence[Operation], observer: Operation
) -> LostMessage | None:
    """Return the earliest lost message that carried one of the updates, or None.

    `observer` is the operation that revealed the problem, such as a read that lacks a value. Only a message between the
    update and that operation can explain it. A message to the node that answered `observer` is preferred, because that
    node lacked the update.
    """
    written = [(update.time, set(_scalars(update.value))) for update in updates]
    carriers = []
    for message in messages:
        for written_ns, values in written:
            if values and values <= message.scalars and written_ns <= message.sent.time <= observer.time:
                carriers.append(message)

    to_observed_node = [message for message in carriers if message.sent.dest == observer.node]
    return min(to_observed_node or carriers, key=lambda message: message.sent.time, default=None)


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
            payload = [value for key, value in body.items() if key not in ENVELOPE_FIELDS]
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
