"""The rows of all four logs of a run in one order, for transcripts and diagrams."""

from collections import defaultdict
from collections.abc import Iterable, Iterator
from heapq import merge
from itertools import groupby
from operator import attrgetter
from typing import Any

import msgspec

from chaosctl.faults.row import FaultRow
from chaosctl.node.messages import RUNNER
from chaosctl.recording.events import EventIndex
from chaosctl.recording.files.log_parts import Focus, StoredRows
from chaosctl.recording.recording import Recording
from chaosctl.recording.records import EventRow, MessageRow, Operation

Row = Operation | EventRow | MessageRow | FaultRow

# Stand in for the actor of rows that no client or node caused. No real name has a space.
_FAULT_ACTOR = "a fault"
_EXIT_ACTOR = "an end"

_decode_body = msgspec.json.Decoder(dict[str, Any]).decode


def rows_in_order(recording: Recording, focus: Focus | None = None) -> Iterator[Row]:
    """Yield the rows of all four logs in the order in which they happened. Raises BadInput for a damaged log.

    With a `focus`, the events and messages outside it may be missing.
    """
    for _, group in groupby(rows_by_time(recording, focus), key=attrgetter("time")):
        simultaneous = list(group)
        has_only_messages = isinstance(simultaneous[0], MessageRow)  # They come last, and are already in order.
        yield from simultaneous if has_only_messages else _in_causal_order(simultaneous)


def rows_by_time(recording: Recording, focus: Focus | None = None) -> Iterator[Row]:
    """Like `rows_in_order`, but faster, because rows with the same time come log by log."""
    events: Iterable[EventRow] = recording.events
    messages = recording.messages()
    if focus and isinstance(events, EventIndex):
        events = events.in_focus(focus)
    if focus and isinstance(recording.messages, StoredRows):
        messages = recording.messages(focus)
    return merge(recording.faults, recording.operations, events, messages, key=attrgetter("time"))


def body_of(row: MessageRow) -> dict[str, Any]:
    """Return the fields of a message, if it has any. Reading a log does not validate them, so they may be damaged."""
    try:
        return _decode_body(str(row.body, errors="replace"))
    except (msgspec.DecodeError, RecursionError):
        return {}


def _in_causal_order(simultaneous: list[Row]) -> Iterator[Row]:
    """Put rows with the same time into a plausible causal order.

    They come from four files, so their real order is lost. In a simulation, a node often receives a message, reports an
    event and replies, all at the same time. The reader expects the event between the two messages.

    So the messages keep their order, and every other row waits. The rows of an actor are released just before the next
    message that it sends, unless they are events that came after that. Faults are released just before a dropped
    message. Rows that still wait come last.

    `simultaneous` must have the messages after all other rows. `merge` does so, because they are its last input.
    """
    waiting: defaultdict[str, list[Row]] = defaultdict(list)
    for row in simultaneous:
        if not isinstance(row, MessageRow):
            waiting[_actor(row)].append(row)
            continue
        if row.status == "sent":
            own = waiting.pop(row.process, [])
            later = [each for each in own if isinstance(each, EventRow) and 0 < row.id <= each.after_message]
            yield from own[: len(own) - len(later)]
            if later:
                waiting[row.process] += later
        elif row.status == "dropped":
            faults = waiting.pop(_FAULT_ACTOR, [])
            for node in _crashed_nodes(faults):  # Otherwise a dead node would seem to act.
                yield from waiting.pop(node, ())
            yield from faults
        yield row
    yield from sorted((row for rows in waiting.values() for row in rows), key=_leftover_rank)


def _crashed_nodes(faults: list[Row]) -> Iterator[str]:
    for row in faults:
        if isinstance(row, FaultRow) and row.is_crash_start:
            yield from row.targets


def _actor(row: Operation | EventRow | FaultRow) -> str:
    """Return the client or node behind a row.

    Faults and exits get pseudo-actors, which send no messages. If an exit belonged to its node, it would be released
    before the last message of that node, and a dead node would seem to send.
    """
    if isinstance(row, Operation):
        return row.client
    if isinstance(row, FaultRow):
        return _FAULT_ACTOR
    return _EXIT_ACTOR if row.role == RUNNER and row.event in ("killed", "exited") else row.node


def _leftover_rank(row: Row) -> int:
    """Order the remaining rows of an instant: actions of nodes, the faults they triggered, then runner events."""
    if isinstance(row, FaultRow):
        return 1
    return 2 if isinstance(row, EventRow) and row.role == RUNNER else 0
