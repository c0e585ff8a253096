"""Tells which client operation caused each message and event, so that a diagram can follow a few operations.

A *thread* is an operation with all that it caused. The logs do not record causes, so they are inferred, in this order:

1. A reply belongs to the thread of its request.
2. A row with the ID of a transaction or a task belongs to the thread in which that ID first appeared.
3. Any other row belongs to the thread of the message that its node has just received, or has waited for the disk with.

What remains is *background*: a node did it because a timer fired. So is every message of an election.

    c1 ─ write ─► n1         begins the thread of this write
    n1 ─ append ─► n2        the same thread, by rule 3
    n2 ─ ok ─► n1            the same thread, by rule 1
    n1 ─ heartbeat ─► n2     background, because nothing has just arrived

A wrong guess only puts a row into the wrong thread. Each row that a diagram shows is in the logs.
"""

from collections import defaultdict, deque
from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from chaosctl.analysis.history.recording import Recording
from chaosctl.analysis.history.records import EventRow, FaultRow, MessageRow, Operation
from chaosctl.node.messages import RUNNER
from chaosctl.reports.transcript import Row, body_of, rows_in_order
from chaosctl.support.units import NS_PER_MS

MAX_ROWS = 60_000
"""Reading stops after this many rows of the time span."""

REACTION_NS = 3 * NS_PER_MS
"""How soon a real process reacts to a message. A simulated node reacts in the same instant."""

MAX_REMEMBERED = 32
"""Deliveries per node."""

WORK_ID_FIELDS = ("gid", "message", "task")
"""The fields in which patterns name a transaction, a queued message or a task."""

MIN_PERIODIC_ROUNDS = 8
"""A type that timers send so often, and through most of the time span, is periodic even if no class says so."""

Thread = int | None
"""The index of an operation's invocation, or a negative number if we missed that. None stands for the background."""


@dataclass
class Sent:
    """A message, and what became of it."""

    row: MessageRow
    fields: dict[str, Any]
    thread: Thread
    is_periodic: bool
    request: "Sent | None"
    """The message that it answers."""
    lost_because: str = ""
    delivered_ns: int | None = None
    faults: set[int] = field(default_factory=set)
    """The fault occurrences that affected it."""


@dataclass
class Delivered:
    """A copy of a message arrived."""

    time_ns: int
    message: Sent


@dataclass
class Emitted:
    """An event of a node or of the runner."""

    row: EventRow
    thread: Thread
    received: list[Sent]
    """The messages that the node had just received, in order."""


Entry = Sent | Delivered | Emitted | FaultRow | Operation


def entries_between(recording: Recording, start_ns: int, end_ns: int) -> list[Entry]:
    """Return what happened in a closed time span, in order. Raises BadInput for a damaged log."""
    tracker = _Tracker(recording)
    entries: list[Entry] = []
    for row in rows_in_order(recording):
        if row.time > end_ns or len(entries) >= MAX_ROWS:
            break
        if row.time >= start_ns and (entry := tracker.entry(row)):
            entries.append(entry)
    _mark_periodic([entry for entry in entries if isinstance(entry, Sent)], recording.info.election_messages)
    return entries


class _Tracker:
    """Follows the rows of a run in order, and remembers what the next ones may refer to."""

    def __init__(self, recording: Recording) -> None:
        self._info = recording.info
        self._causes = _Causes(0 if recording.info.is_simulated else REACTION_NS)
        self._messages: dict[int, Sent] = {}  # By the ID of their row.
        self._requests: dict[tuple[str, int | None], Sent] = {}  # By sender and msg_id.
        self._operations: dict[str, Thread] = {}  # The latest of each client.
        self._deliveries: defaultdict[str, deque[Delivered]] = defaultdict(partial(deque, maxlen=MAX_REMEMBERED))
        self._event_ids: set[str] = set()

    def entry(self, row: Row) -> Entry | None:
        match row:
            case MessageRow():
                return self._sent(row) if row.status == "sent" else self._arrived(row)
            case EventRow():
                return self._emitted(row)
            case Operation(type="invoke"):
                self._operations[row.client] = row.index
        return row

    def _sent(self, row: MessageRow) -> Sent:
        fields = body_of(row)
        request = self._requests.get((row.dest, row.in_reply_to)) if row.in_reply_to is not None else None
        if row.process in self._operations:
            thread = self._operations[row.process]
        elif row.type in self._info.election_messages:
            thread = None
        elif request is not None:
            thread = request.thread
        else:
            thread = self._causes.thread_of(row.process, row.time, fields)
        is_periodic = row.type in self._info.periodic_messages
        message = self._messages[row.id] = Sent(row, fields, None if is_periodic else thread, is_periodic, request)
        self._requests[row.src or row.process, row.msg_id] = message
        return message

    def _arrived(self, row: MessageRow) -> Delivered | None:
        message = self._messages.get(row.id)
        if message is None:
            return None
        message.faults.update(row.faults)
        if row.status == "dropped":
            message.lost_because = "" if message.delivered_ns is not None else row.why
            return None
        message.lost_because = ""
        if message.delivered_ns is None:
            message.delivered_ns = row.time
        delivery = Delivered(row.time, message)
        self._deliveries[message.row.dest].append(delivery)
        if not message.is_periodic:
            self._causes.wake(message.row.dest, row.time, message.thread)
        return delivery

    def _emitted(self, row: EventRow) -> Emitted | None:
        if row.role == RUNNER and row.event == "synced":
            # The handler that waited for the disk goes on now.
            duration_ns = row.fields.get("duration_ns")
            began_ns = row.time - duration_ns if isinstance(duration_ns, int) else row.time
            self._causes.wake(row.node, row.time, self._causes.thread_of(row.node, began_ns, {}))
            return None
        if row.id in self._event_ids:  # A node sends its durable events again after a restart.
            return None
        if row.id:
            self._event_ids.add(row.id)
        received = [last.message for last in self._deliveries[row.node] if row.time - last.time_ns <= REACTION_NS]
        return Emitted(row, self._causes.thread_of(row.node, row.time, row.fields), received)


class _Causes:
    """Applies rules 2 and 3: knows the thread of each transaction or task, and what last woke each node."""

    def __init__(self, reaction_ns: int) -> None:
        self._reaction_ns = reaction_ns
        self._by_work_id: dict[str, Thread] = {}
        self._wakes: defaultdict[str, deque[tuple[int, Thread]]] = defaultdict(partial(deque, maxlen=MAX_REMEMBERED))

    def wake(self, node: str, time_ns: int, thread: Thread) -> None:
        """Note that a node goes on with a thread, because a message arrived or a sync ended."""
        self._wakes[node].append((time_ns, thread))

    def thread_of(self, node: str, time_ns: int, fields: dict[str, Any]) -> Thread:
        """Return the thread of a message or event with these fields."""
        recent = (thread for at_ns, thread in reversed(self._wakes[node]) if 0 <= time_ns - at_ns <= self._reaction_ns)
        cause = next(recent, None)
        work_id = next(_work_ids(fields), None)
        if work_id is None:
            return cause
        if cause is None:
            cause = -1 - len(self._by_work_id)  # We missed its start. No operation has a negative index.
        return self._by_work_id.setdefault(work_id.partition("/")[0], cause)  # "g/back" is the compensation of "g".


def _work_ids(fields: dict[str, Any]) -> Iterator[str]:
    """Yield the IDs of transactions and tasks in a message or an event, and in the objects directly inside it."""
    for table in (fields, *fields.values()):
        if isinstance(table, dict):
            yield from (str(table[key]) for key in WORK_ID_FIELDS if isinstance(table.get(key), str | int))


def _mark_periodic(messages: list[Sent], election_types: tuple[str, ...]) -> None:
    """Recognise the heartbeats of systems that do not declare them, and messages that are only sometimes one."""
    background = [message for message in messages if message.thread is None]
    rounds: defaultdict[str, set[int]] = defaultdict(set)  # By type. Copies sent within REACTION_NS are one round.
    for message in background:
        rounds[message.row.type].add(message.row.time // REACTION_NS)
    span = (messages[-1].row.time - messages[0].row.time) // REACTION_NS if messages else 0

    frequent = {name: times for name, times in rounds.items() if len(times) >= MIN_PERIODIC_ROUNDS}
    lasting = {name for name, times in frequent.items() if max(times) - min(times) > span / 2}
    for message in background:
        message.is_periodic |= message.row.type in lasting and message.row.type not in election_types
