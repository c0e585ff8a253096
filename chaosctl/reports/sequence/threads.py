"""Tells what caused each message and event, so that a diagram can go back from a row to what led to it.

The logs do not record causes, so they are inferred:

1. A reply follows from its request.
2. A row follows from the message that its node has just received, or has waited for the disk with. Of several, that is
   the one with which it shares most values. If that message is one of a *round*, such as the votes of an election, the
   row follows from all that have arrived.
3. A row with the ID of a transaction, a task or a client's request follows only from rows of that work.
4. A retry follows from the equal message that got no answer, or from the answers that left an operation open.
5. A row follows from the one that its node has just written.
6. An answer that names a ballot which its request lacks follows also from the request that brought this ballot.

A *thread* is an operation with all that it caused. What remains is *background*: a node did it because a timer fired.
So are all heartbeats, and all messages of an election.

    c1 ─ write ─► n1         begins the thread of this write
    n1 ─ append ─► n2        the same thread, by rule 2
    n2 ─ ok ─► n1            the same thread, by rule 1
    n1 ─ heartbeat ─► n2     background, because nothing has just arrived

A wrong guess only chooses the wrong rows. Each row that a diagram shows is in the logs.
"""

from collections import defaultdict, deque
from collections.abc import Iterable
from dataclasses import dataclass, field
from functools import cached_property, partial
from typing import Any

from chaosctl.analysis.history.recording import Recording
from chaosctl.analysis.history.records import EventRow, FaultRow, MessageRow, Operation
from chaosctl.node.messages import RUNNER
from chaosctl.reports.transcript import Row, body_of, rows_in_order
from chaosctl.support.units import NS_PER_MS

MAX_ROWS = 60_000
"""After this many rows, only faults and what becomes of known messages are read."""

ROWS_AFTER_FAULT = MAX_ROWS // 2
"""So many are read whole wherever a fault starts or ends, even after MAX_ROWS."""

MAX_TOTAL_ROWS = 2 * MAX_ROWS

REACTION_NS = 3 * NS_PER_MS
"""How soon a real process reacts to a message. A simulated node reacts in the same instant."""

MAX_REMEMBERED = 32
"""Deliveries per node."""

MAX_PER_SYNC = 8
"""Messages that count as waiting for one sync."""

MAX_COMPARED_VALUES = 64
"""Per message or event."""

ADDRESS_FIELDS = ("type", "src", "msg_id", "in_reply_to")
"""Equal values in these fields say nothing about causes."""

WORK_ID_FIELDS = ("gid", "message", "task")
"""The fields in which patterns name a transaction, a queued message or a task."""

MIN_PERIODIC_ROUNDS = 8
"""A type that timers send so often, and through most of the time span, is periodic even if no class says so."""

Ballot = tuple[int, str]
"""A number, and the node that owns it."""

Thread = int | None
"""The index of an operation's invocation, or a negative number if we missed that. None stands for the background."""


@dataclass(eq=False)
class Sent:
    """A message, and what became of it."""

    row: MessageRow
    fields: dict[str, Any]
    thread: Thread
    is_periodic: bool
    request: "Sent | None"
    """The message that it answers."""
    causes: "list[Action]" = field(repr=False)
    round: "list[Sent]" = field(repr=False)
    """It and its like: the copies of a message to several nodes, or what these nodes sent in return."""
    lost_because: str = ""
    delivered_ns: int | None = None
    answer: "Sent | None" = field(default=None, repr=False)
    """The answer that has arrived."""
    faults: set[int] = field(default_factory=set)
    """The fault occurrences that affected it."""
    sources: "list[Sent]" = field(default_factory=list, repr=False)
    """Those of its causes whose ballots it names. They are often the work of a rival."""

    @cached_property
    def values(self) -> set[tuple[str, object]]:
        """What it is about. An answer is also about all that its request is."""
        return (
            {("", self.row.process)} | values_of(self.fields) | values_of(self.request.fields if self.request else {})
        )


@dataclass
class Delivered:
    """A copy of a message arrived."""

    time_ns: int
    message: Sent


@dataclass(eq=False)
class Emitted:
    """An event of a node or of the runner."""

    row: EventRow
    thread: Thread
    causes: "list[Action]" = field(repr=False)


Action = Sent | Emitted
Entry = Sent | Delivered | Emitted | FaultRow | Operation


def entries_between(recording: Recording, start_ns: int, end_ns: int) -> list[Entry]:
    """Return what happened in a closed time span, in order. Raises BadInput for a damaged log."""
    tracker = _Tracker(recording)
    entries: list[Entry] = []
    limit = MAX_ROWS
    for row in rows_in_order(recording):
        if row.time > end_ns or len(entries) >= MAX_TOTAL_ROWS:
            break
        if isinstance(row, FaultRow):
            limit = max(limit, len(entries) + ROWS_AFTER_FAULT)
        is_read = row.time >= start_ns and (len(entries) < limit or tracker.continues(row))
        if is_read and (entry := tracker.entry(row)):
            entries.append(entry)
    _mark_periodic([entry for entry in entries if isinstance(entry, Sent)], recording.info.election_messages)
    return entries


def with_causes(actions: Iterable[Action], threads: frozenset[int]) -> set[Action]:
    """Return the actions with all that led to them: in the background, in `threads`, or where a ballot came from."""
    found: set[Action] = set()
    allowed = {None, *threads}
    pending = list(actions)
    while pending:
        action = pending.pop()
        if action not in found:
            found.add(action)
            allowed.update(source.thread for source in (action.sources if isinstance(action, Sent) else ()))
            pending += [cause for cause in action.causes if cause.thread in allowed]
    return found


class _Tracker:
    """Follows the rows of a run in order, and remembers what the next ones may refer to."""

    def __init__(self, recording: Recording) -> None:
        self._info = recording.info
        self._reaction_ns = 0 if recording.info.is_simulated else REACTION_NS
        self._wakes = _Wakes(self._reaction_ns)
        self._messages: dict[int, Sent] = {}  # By the ID of their row.
        self._requests: dict[tuple[str, int | None], Sent] = {}  # By sender and msg_id.
        self._by_content: dict[tuple[str, str], Sent] = {}  # The latest by sender and body.
        self._rounds: defaultdict[tuple[object, str], list[Sent]] = defaultdict(list)  # By origin and type.
        self._operations: dict[str, Thread] = {}  # The latest of each client.
        self._waiting: defaultdict[str, deque[Sent]] = defaultdict(partial(deque, maxlen=MAX_REMEMBERED))
        """By node, the requests of clients that it has not answered."""
        self._by_work_id: dict[str, Thread] = {}
        self._threads_with_work: set[Thread] = set()
        self._latest: dict[tuple[str, Thread], Action] = {}  # What a node last did or received for a thread.
        self._event_ids: set[str] = set()
        self._bearers: defaultdict[tuple[str, Ballot], dict[str, Sent]] = defaultdict(dict)
        """By node and ballot, the first request of each type that the node has answered to the ballot's owner."""

    def continues(self, row: Row) -> bool:
        """Return whether a row tells what became of a known message: it arrives, is lost, or is lost and sent again."""
        if not isinstance(row, MessageRow):
            return False
        if row.status != "sent":
            return row.id in self._messages
        equal = self._by_content.get(_content(row.process, body_of(row)))
        return bool(equal and equal.lost_because and equal.thread is not None)

    def entry(self, row: Row) -> Entry | None:
        match row:
            case MessageRow():
                return self._sent(row) if row.status == "sent" else self._arrived(row)
            case EventRow():
                return self._emitted(row)
            case Operation(type="invoke"):
                self._operations[row.client] = row.index
            case FaultRow(phase="applied"):
                self._bearers.clear()  # The rivals of an earlier time would take the rows that the fault needs.
        return row

    def _sent(self, row: MessageRow) -> Sent:
        node, fields = row.process, body_of(row)
        request = self._requests.get((row.dest, row.in_reply_to)) if row.in_reply_to is not None else None
        is_periodic = row.type in self._info.periodic_messages
        content = _content(node, fields)
        equal = None if request else self._by_content.get(content)

        if node in self._operations:
            message = Sent(row, fields, self._operations[node], is_periodic, request, causes=[], round=[])
            if work_id := _work_id(fields):
                self._by_work_id.setdefault(work_id, message.thread)
        elif equal and row.time - equal.row.time <= self._reaction_ns and equal.row.dest != row.dest:  # A copy.
            message = Sent(row, fields, equal.thread, is_periodic, request, equal.causes, equal.round)
        else:
            thread, causes = self._origin(node, row.time, fields, request)
            if equal and _is_likelier_a_retry(equal, row, causes):
                thread, causes = equal.thread, _unanswered(equal)
            woken_by = next((cause for cause in causes if isinstance(cause, Sent) and cause.row.dest == node), None)
            if not causes and not is_periodic and (causes := self._retried(row, equal)):
                thread = causes[0].thread
            if is_periodic or row.type in self._info.election_messages:
                thread = None
            origin = id(woken_by.round) if woken_by else (node, row.time, thread)
            message = Sent(row, fields, thread, is_periodic, request, causes, self._rounds[origin, row.type])

        message.round.append(message)
        if request:
            self._trace_ballots(message, request)
        if request and request in self._waiting[node]:
            self._waiting[node].remove(request)
        self._messages[row.id] = self._requests[row.src or node, row.msg_id] = self._by_content[content] = message
        if not is_periodic:
            self._latest[node, message.thread] = message
        return message

    def _trace_ballots(self, answer: Sent, request: Sent) -> None:
        """Remember the ballots of a request, and link an answer to the earlier requests whose ballots it names."""
        node, asked = answer.row.process, _ballots(request.fields)
        for ballot in asked:
            if ballot[1] == request.row.process and not request.is_periodic:
                self._bearers[node, ballot].setdefault(request.row.type, request)
        for ballot in sorted(_ballots(answer.fields) - asked):
            if source := _likeliest(list(self._bearers[node, ballot].values()), answer.fields):
                answer.sources.append(source)
                answer.causes += source.round  # With its copies: one to the node itself has no arrow.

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
        if message.request:
            message.request.answer = message
        if message.row.process in self._operations:
            self._waiting[message.row.dest].append(message)
        if message.thread is not None:
            self._latest[message.row.dest, message.thread] = message
        self._wakes.wake(message.row.dest, row.time, message)
        return Delivered(row.time, message)

    def _emitted(self, row: EventRow) -> Emitted | None:
        if row.role == RUNNER and row.event == "synced":
            duration_ns = row.fields.get("duration_ns")
            self._wakes.synced(row.node, row.time - (duration_ns if isinstance(duration_ns, int) else 0), row.time)
            return None
        if row.id in self._event_ids:  # A node sends its durable events again after a restart.
            return None
        if row.id:
            self._event_ids.add(row.id)
        event = Emitted(row, *self._origin(row.node, row.time, row.fields, None))
        if row.role != RUNNER:
            self._latest[row.node, event.thread] = event
        return event

    def _retried(self, row: MessageRow, equal: Sent | None) -> list[Action]:
        """Return what made a node try again when its timer fired, as a proposer does after a refusal and a pause."""
        if equal and (unanswered := _unanswered(equal)):
            return unanswered
        if row.type in self._info.election_messages:
            return []
        node = row.process
        latest = (self._latest.get((node, request.thread)) for request in self._waiting[node])
        requests = [
            each.request for each in latest if isinstance(each, Sent) and each.request and each.row.dest == node
        ]
        return [copy.answer for copy in requests[0].round if copy.answer] if len(requests) == 1 else []

    def _origin(
        self, node: str, time_ns: int, fields: dict[str, Any], request: Sent | None
    ) -> tuple[Thread, list[Action]]:
        """Return the thread and the causes of a node's message or event, by all rules but that for retries."""
        work_id = _work_id(fields)
        thread = request.thread if request else self._named_thread(work_id, fields)
        recent = self._wakes.recent(node, time_ns)
        if request:  # An answer that had to wait follows also from what ended the wait.
            recent = [request] if request in recent else [each for each in recent if each.thread in (thread, None)]
        elif thread is not None:
            recent = [each for each in recent if each.thread == thread]
        elif work_id:  # An operation seldom begins two transactions.
            recent = [each for each in recent if each.thread not in self._threads_with_work] or recent
        wake = _likeliest(recent, fields)
        if thread is None and wake and not request:
            thread = wake.thread
        if work_id and not request and work_id not in self._by_work_id:
            # If we missed its start, it gets a negative number, which no operation has.
            thread = self._by_work_id[work_id] = -1 - len(self._by_work_id) if thread is None else thread
            self._threads_with_work.add(thread)

        causes: list[Action] = [request] if request else []
        if wake and wake is not request:
            arrived = (each for each in wake.round if each.row.dest == node and each.delivered_ns is not None)
            causes += [wake, *(each for each in arrived if each is not wake)]
        latest = self._latest.get((node, thread))
        if latest and (time_ns - latest.row.time <= self._reaction_ns or (thread is not None and not wake)):
            causes.append(latest)
        if isinstance(handled := wake or latest, Sent):
            self._wakes.handling[node] = handled
        return thread, causes

    def _named_thread(self, work_id: str, fields: dict[str, Any]) -> Thread:
        """Return the thread of a known transaction or task, or that of the client for which a node sends a request."""
        client, msg_id = fields.get("client"), fields.get("client_msg_id")
        original = self._requests.get((client, msg_id)) if isinstance(client, str) and isinstance(msg_id, int) else None
        return self._by_work_id.get(work_id, original.thread if original else None)


class _Wakes:
    """Knows the messages that each node is handling, because they have just arrived or their sync has just ended."""

    def __init__(self, reaction_ns: int) -> None:
        self._reaction_ns = reaction_ns
        self._wakes: defaultdict[str, deque[tuple[int, Sent]]] = defaultdict(partial(deque, maxlen=MAX_REMEMBERED))
        self.handling: dict[str, Sent] = {}
        """By node, the message that its last row followed from."""
        self._last_syncs: dict[str, tuple[int, int]] = {}

    def wake(self, node: str, time_ns: int, message: Sent) -> None:
        self._wakes[node].append((time_ns, message))

    def synced(self, node: str, began_ns: int, ended_ns: int) -> None:
        """Wake the handlers that waited for a sync. If it had to queue, they came while the one before it ran."""
        last_began_ns, last_ended_ns = self._last_syncs.get(node, (began_ns, began_ns))
        since_ns = (last_began_ns if began_ns - last_ended_ns <= self._reaction_ns else began_ns) - self._reaction_ns
        waiting = {message for at_ns, message in self._wakes[node] if since_ns <= at_ns <= began_ns}
        for message in sorted(waiting, key=lambda each: (-(each.delivered_ns or 0), each.row.id))[:MAX_PER_SYNC]:
            self.wake(node, ended_ns, message)
        self._last_syncs[node] = began_ns, ended_ns

    def recent(self, node: str, time_ns: int) -> list[Sent]:
        """Return the messages that a row at this time may react to, the likeliest first.

        Within an instant, a handler goes on until it waits, and the next ones start in order of arrival.
        """
        wakes = [wake for wake in self._wakes[node] if time_ns - wake[0] <= self._reaction_ns]
        wakes.sort(key=lambda wake: (-wake[0], wake[1] is not self.handling.get(node)))
        return list(dict.fromkeys(message for _, message in wakes))


def _likeliest(messages: list[Sent], fields: dict[str, Any]) -> Sent | None:
    """Return the first message that has most in common with a row. A heartbeat comes last: it seldom causes any."""
    if len(messages) <= 1:
        return next(iter(messages), None)
    values = values_of(fields)
    likeliest = max(messages, key=lambda message: (not message.is_periodic, len(values & message.values)))
    is_blind_guess = len(messages) >= MAX_PER_SYNC and not values & likeliest.values
    return None if is_blind_guess else likeliest


def _is_likelier_a_retry(equal: Sent, row: MessageRow, causes: list[Action]) -> bool:
    """Return whether a row repeats a lost message, although another operation has just woken its node.

    On a busy node, every timer fires while something arrives. What caused the lost message then fits the row better.
    """
    if not equal.lost_because or equal.thread is None or equal.row.dest != row.dest:
        return False
    values = values_of(equal.fields)

    def fit(actions: list[Action]) -> int:
        return max((len(values & each.values) for each in actions if isinstance(each, Sent)), default=0)

    return all(cause.thread != equal.thread for cause in causes) and fit(equal.causes) > fit(causes)


def _unanswered(earlier: Sent) -> list[Action]:
    """Return the copies of a message that a retry repeats. Without a loss, equal background rows are only periodic."""
    copies = [each for each in earlier.round if each.row.process == earlier.row.process and not each.answer]
    return [each for each in copies if each.lost_because or each.thread is not None]


def values_of(fields: dict[str, Any]) -> set[tuple[str, object]]:
    """Return the numbers and texts at any depth. Each comes with its field, and without, as another may rename it."""
    values: set[tuple[str, object]] = set()
    items = [item for item in fields.items() if item[0] not in ADDRESS_FIELDS]
    for position, (key, value) in enumerate(items):  # The list grows.
        if position == MAX_COMPARED_VALUES:
            break
        if isinstance(value, dict):
            items += value.items()
            values |= {("", name) for name in value}
        elif isinstance(value, list):
            items += [(key, item) for item in value[:MAX_COMPARED_VALUES]]
        elif not isinstance(value, bool | None):
            values |= {(key, value), ("", value)}
    return values


def _content(node: str, fields: dict[str, Any]) -> tuple[str, str]:
    """Return what a message shares with its copies and retries."""
    return node, repr([item for item in fields.items() if item[0] != "msg_id"])


def _ballots(fields: dict[str, Any]) -> set[Ballot]:
    """Return the pairs of a number and a node in a message, or in its first objects."""
    inner = (item for value in fields.values() if isinstance(value, dict) for item in value.values())
    pairs = (value for value in (*fields.values(), *inner) if isinstance(value, list) and len(value) == 2)
    return {(number, node) for number, node in pairs if isinstance(number, int) and isinstance(node, str)}


def _work_id(fields: dict[str, Any]) -> str:
    """Return the ID of the transaction or task in a message or an event, or in its first objects, or else ""."""
    inner = (value[0] if isinstance(value, list) and value else value for value in fields.values())
    tables = [table for table in (fields, *inner) if isinstance(table, dict)]
    ids = (str(table[key]) for table in tables for key in WORK_ID_FIELDS if isinstance(table.get(key), str | int))
    return next(ids, "").partition("/")[0]  # "g/back" is the compensation of "g".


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
