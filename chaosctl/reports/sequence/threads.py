"""Tells what caused each message and event, so that a diagram can go back from a row to what led to it.

An *action* is a message that a node sends, or an event that it emits. A *thread* is an operation with all actions that
it caused. The other actions are the *background*: a node took them because a timer fired. Heartbeats and the messages
of an election always count as background.

    c1 ─ write ─► n1         begins the thread of this write
    n1 ─ append ─► n2        the same thread: its cause is the write
    n2 ─ ok ─► n1            the same thread
    n1 ─ heartbeat ─► n2     background

The nodes of a pattern record which message has woken each of their tasks (node/causes.py). From that record, we derive
these causes of an action:

1. The message that woke the task. This message may be part of a *round*, which is a broadcast or the answers to a
   broadcast, such as the votes of an election. Then each message of the round that has reached the node is a cause.
2. The request that the action answers, and the previous action of the same task.
3. The node's last action for the same operation, if no message of that operation woke the task. An action that names
   the ID of a transaction or a job belongs to the operation that first named this ID.
4. The lost message that the action sends again.
5. If an answer names a ballot that its request did not have: the earlier request that brought this ballot to the node.
   For example, if n2 refuses n1's `prepare` because it has promised ballot 2 to n3, then n3's `prepare` is a cause.

Programs other than patterns record no causes. We then assume that a node reacts to the message that it has just
received, and the diagram says so.
"""

from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any, NamedTuple

from chaosctl.analysis.history.order import Row, body_of, rows_in_order
from chaosctl.analysis.history.recording import Recording, RunInfo
from chaosctl.analysis.history.records import EventRow, MessageRow, Operation
from chaosctl.analysis.history.variables import change_in, change_words
from chaosctl.faults.row import FaultRow
from chaosctl.node.messages import RUNNER
from chaosctl.support.units import NS_PER_MS

MAX_ROWS = 60_000
"""After this many entries, we read only the faults, and the rows that tell what became of known messages."""

ROWS_AFTER_FAULT = MAX_ROWS // 2
"""After the start or the end of a fault, we read this many entries without skipping any, even beyond MAX_ROWS."""

MAX_TOTAL_ROWS = 2 * MAX_ROWS

REACTION_NS = 3 * NS_PER_MS
"""How soon a program that records no causes is taken to react to a message."""

MIN_PERIODIC_ROUNDS = 8
"""How often the background must send a type of message before we take it for an undeclared heartbeat.

The messages must also be spread over more than half of the time span.
"""

Ballot = tuple[int, str]
"""A number, and the node that owns it."""

Thread = int | None
"""The index of an operation's invocation, or a negative number if we missed that. None stands for the background."""


@dataclass(eq=False)
class TracedMessage:
    """A message, and what became of it."""

    row: MessageRow
    fields: dict[str, Any]
    thread: Thread
    is_periodic: bool
    request: "TracedMessage | None"
    """The message that it answers."""
    causes: "list[Action]" = field(repr=False)
    round: "list[TracedMessage]" = field(repr=False)
    """This message and its siblings: all copies of one broadcast, or all that its receivers sent in return."""
    lost_because: str = ""
    delivered_ns: int | None = None
    faults: set[int] = field(default_factory=set)
    """The fault occurrences that affected it."""
    sources: "list[TracedMessage]" = field(default_factory=list, repr=False)
    """The earlier requests that brought the ballots which this answer names. They often belong to a rival."""

    @property
    def name(self) -> str:
        return self.row.type


@dataclass
class Delivered:
    """A copy of a message arrived."""

    time_ns: int
    message: TracedMessage


@dataclass(eq=False)
class Emitted:
    """An event of a node or of the runner."""

    row: EventRow
    thread: Thread
    causes: "list[Action]" = field(repr=False)

    @cached_property
    def name(self) -> str:
        """The name of the event.

        A change of variables is named after its edits, such as "log=" for a write and "log-" for a removal. So cutting
        a log short does not count as the same kind of event as appending to it.
        """
        change = change_in(self.row)
        if not change:
            return self.row.event
        edits = set()
        for edit in change.edits:
            sign = "-" if edit.removed else "="
            edits.add(f"{edit.path[0]}{sign}")
        return " ".join(sorted(edits))

    @property
    def fields(self) -> dict[str, Any]:
        return self.row.fields


Action = TracedMessage | Emitted
Entry = TracedMessage | Delivered | Emitted | FaultRow | Operation


def entries_between(recording: Recording, start_ns: int, end_ns: int, *, reads_all: bool = False) -> list[Entry]:
    """Return what happened in a closed time span, in order. Raises BadInput for a damaged log."""
    tracker = _Tracker(recording)
    entries: list[Entry] = []
    limit = MAX_TOTAL_ROWS if reads_all else MAX_ROWS
    for row in rows_in_order(recording):
        if row.time > end_ns or len(entries) >= MAX_TOTAL_ROWS:
            break
        if isinstance(row, FaultRow):
            limit = max(limit, len(entries) + ROWS_AFTER_FAULT)
        is_read = row.time >= start_ns and (len(entries) < limit or tracker.continues(row))
        if is_read and (entry := tracker.entry(row)):
            entries.append(entry)
    messages = [entry for entry in entries if isinstance(entry, TracedMessage)]
    _mark_periodic(messages, recording.info.vocabulary.election_messages)
    return entries


def with_causes(actions: Iterable[Action], threads: frozenset[int]) -> set[Action]:
    """Return the actions together with their direct and indirect causes.

    We follow a cause only if it is in the background, in one of `threads`, or in a thread that brought a ballot which
    one of the found messages names.
    """
    found: set[Action] = set()
    allowed = {None, *threads}
    pending = list(actions)
    while pending:
        action = pending.pop()
        if action not in found:
            found.add(action)
            if isinstance(action, TracedMessage):
                allowed.update(source.thread for source in action.sources)
            pending += [cause for cause in action.causes if cause.thread in allowed]
    return found


def thread_of_command(event: Emitted, messages: Iterable[TracedMessage]) -> Thread:
    """Return the thread that first sent the command which an event names, or None if no message shows that.

    It need not be the thread of the event: a node often applies a command when a message about a later one arrives.
    A message may spread a command over several fields, so we look for its values in a row, however they are nested.
    """
    command = _flattened(event.row.fields.get("command", event.row.fields.get("value")))
    if not any(isinstance(value, str) for value in command):  # Numbers alone also match terms and indexes.
        return None
    for message in messages:
        values = _flattened(message.fields)
        if any(values[start : start + len(command)] == command for start in range(len(values))):
            return message.thread
    return None


def work_id(info: RunInfo, fields: dict[str, Any]) -> str:
    """Return the ID of the transaction or task that a message or an event names, or "" if it names none.

    We look in the fields themselves and one level deeper: in each object, and in the first item of each list.
    A suffix is dropped, so that the compensation "c1-7/back" belongs to the transaction "c1-7".
    """
    for value in (fields, *fields.values()):
        table = value[0] if isinstance(value, list) and value else value
        if not isinstance(table, dict):
            continue
        for key in info.vocabulary.work_fields:
            if isinstance(table.get(key), str | int):
                return str(table[key]).partition("/")[0]
    return ""


class _Wake(NamedTuple):
    """Identifies one time that a task of a node woke up.

    If `timer` is 0, the message with the ID `cause` woke the task. Otherwise that timer woke it, and `cause` is the
    message that the task was handling, or 0 for none.
    """

    node: str
    cause: int
    timer: int


class _Tracker:
    """Follows the rows of a run in order, and remembers what the next ones may refer to."""

    def __init__(self, recording: Recording) -> None:
        self._info = recording.info
        self._messages: dict[int, TracedMessage] = {}  # By the ID of their row.
        self._requests: dict[tuple[str, int | None], TracedMessage] = {}  # By sender and msg_id.
        self._by_content: dict[tuple[str, str], TracedMessage] = {}  # The latest message, by its sender and body.
        self._rounds: dict[tuple[object, Thread, str], list[TracedMessage]] = {}  # By origin, thread and type.
        self._operation_by_client: dict[str, Thread] = {}  # The latest operation of each client.
        self._by_work_id: dict[str, Thread] = {}
        self._written: dict[_Wake, Action] = {}  # The last action that a task took after each wake-up.
        self._latest: dict[tuple[str, Thread], Action] = {}  # What a node last did or received for a thread.
        self._last_deliveries: dict[str, Delivered] = {}  # By node.
        self._event_ids: set[str] = set()
        self._by_ballot: defaultdict[tuple[str, Ballot], dict[str, TracedMessage]] = defaultdict(dict)
        """The requests that brought each ballot to each node. The keys are (node, ballot), and then the message type.

        We keep the first request of each type that the ballot's owner sent and that the node answered.
        """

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
                self._operation_by_client[row.client] = row.index
            case FaultRow(phase="applied"):
                # Forget the ballots from before the fault. Otherwise their operations would be drawn as causes, and
                # would take the rows that the diagram needs for the fault.
                self._by_ballot.clear()
        return row

    def _sent(self, row: MessageRow) -> TracedMessage:
        node = row.process
        fields = body_of(row)
        wake = self._wake_of(node, row)
        content = _content(node, fields)
        request = self._requests.get((row.dest, row.in_reply_to)) if row.in_reply_to is not None else None
        is_periodic = row.type in self._info.vocabulary.periodic_messages
        is_background = is_periodic or row.type in self._info.vocabulary.election_messages
        thread = None if is_background else self._thread_of(wake, fields, request)

        round_ = self._round_of(wake, thread, row)
        if request:
            causes: list[Action] = [request, *self._causes_of(wake, thread)]
        elif copy := next((each for each in round_ if each.row.process == node), None):
            causes = copy.causes  # All copies of one broadcast have the same causes.
        else:
            causes = self._lost_copies(content) + self._causes_of(wake, thread)
        message = TracedMessage(row, fields, thread, is_periodic, request, causes, round_)
        round_.append(message)
        if request:
            self._trace_ballots(message, request)
        self._messages[row.id] = message
        self._requests[row.src or node, row.msg_id] = message
        self._by_content[content] = message
        if not is_periodic:
            self._written[wake] = self._latest[node, thread] = message
        return message

    def _arrived(self, row: MessageRow) -> Delivered | None:
        message = self._messages.get(row.id)
        if message is None:
            return None
        message.faults.update(row.faults)
        if row.status == "dropped":  # A duplicated message is lost only if none of its copies arrives.
            message.lost_because = "" if message.delivered_ns is not None else row.why
            return None
        message.lost_because = ""
        if message.delivered_ns is None:
            message.delivered_ns = row.time
        self._latest[message.row.dest, message.thread] = message
        delivery = self._last_deliveries[message.row.dest] = Delivered(row.time, message)
        return delivery

    def _emitted(self, row: EventRow) -> Emitted | None:
        is_repeat = row.id in self._event_ids  # A node sends its durable events again after a restart.
        if _is_without_news(row) or is_repeat:
            return None
        if row.id:
            self._event_ids.add(row.id)
        wake = self._wake_of(row.node, row)
        thread = self._thread_of(wake, row.fields, None)
        if row.event == "point_reached" and (last := self._written.get(wake)):
            thread = last.thread  # A point has no field that names its transaction.
        event = Emitted(row, thread, self._causes_of(wake, thread))
        if row.role != RUNNER:
            self._written[wake] = self._latest[row.node, thread] = event
        return event

    def _wake_of(self, node: str, row: MessageRow | EventRow) -> _Wake:
        """Return what woke the task that wrote this row. If the program records no causes, guess from the timing."""
        is_client = node in self._operation_by_client  # A client acts on its own, so there is nothing to guess.
        if self._info.setup.records_causes or is_client:
            return _Wake(node, row.cause, row.timer)
        last = self._last_deliveries.get(node)
        if last and row.time - last.time_ns <= REACTION_NS:
            return _Wake(node, last.message.row.id, timer=0)
        # Assume a timer, and make up its number from the time, so that rows written together share one wake-up.
        return _Wake(node, cause=0, timer=row.time // REACTION_NS)

    def _thread_of(self, wake: _Wake, fields: dict[str, Any], request: TracedMessage | None) -> Thread:
        """Return the thread of a new action.

        A client's message belongs to the client's latest operation, and an answer to the thread of its request. Any
        other action belongs to the thread of the transaction that it names, or else to the thread of the message that
        woke its task. So does the answer to a heartbeat, because a heartbeat has no thread to pass on.

        If the action is the first to name a transaction, we remember its thread as the thread of that transaction.
        """
        work = work_id(self._info, fields)
        if wake.node in self._operation_by_client:
            thread = self._operation_by_client[wake.node]
        elif request and not request.is_periodic:
            return request.thread
        elif work in self._by_work_id:
            return self._by_work_id[work]
        else:
            cause = self._messages.get(wake.cause)
            thread = cause.thread if cause else None
        if work:
            if thread is None:  # We missed its operation, so it gets an unused negative number.
                thread = -1 - len(self._by_work_id)
            self._by_work_id.setdefault(work, thread)
        return thread

    def _causes_of(self, wake: _Wake, thread: Thread) -> list[Action]:
        """Return the causes of an action: the messages that woke its task, and the action that it continues."""
        causes: list[Action] = []
        cause = self._messages.get(wake.cause)
        # A timer loop in the background outlives the message that started it, so that message is no longer a cause.
        is_background_loop = thread is None and wake.timer != 0
        if cause and not is_background_loop:
            causes += [each for each in cause.round if each.row.dest == wake.node and each.delivered_ns is not None]
        if previous := self._previous_action(wake, thread):
            causes.append(previous)
        return causes

    def _previous_action(self, wake: _Wake, thread: Thread) -> Action | None:
        """Return the earlier action of the same thread that a task continues, or None.

        This is the task's last action since it woke up. If there is none, and a timer or another thread's message woke
        the task, it is the last thing that the node did or received for this thread.
        """
        if wake.cause or wake.timer:  # With neither, the `_Wake` does not tell one task of the node from another.
            written = self._written.get(wake)
            if written and written.thread == thread:
                return written
        if thread is None:
            return None
        cause = self._messages.get(wake.cause)
        if cause and cause.thread == thread and not wake.timer:  # A message of the thread woke it, which says enough.
            return None
        return self._latest.get((wake.node, thread))

    def _round_of(self, wake: _Wake, thread: Thread, row: MessageRow) -> list[TracedMessage]:
        """Return the list that the messages of a row's round share. The caller appends the new message to it.

        The messages of a round have the same type, thread and *origin*. If a timer makes n1 ask n2 and n3 for votes,
        the origin of both requests is that wake-up. The origin of both votes is the round of the requests, so the
        votes form one round although their senders differ. A second message on the same link begins a new round.
        """
        cause = None if wake.timer else self._messages.get(wake.cause)
        origin = id(cause.round) if cause else wake
        key = origin, thread, row.type
        links = ((each.row.process, each.row.dest) for each in self._rounds.setdefault(key, []))
        if (row.process, row.dest) in links:
            self._rounds[key] = []
        return self._rounds[key]

    def _lost_copies(self, content: tuple[str, str]) -> list[Action]:
        """Return the lost messages that one with this content repeats."""
        equal = self._by_content.get(content)
        if equal is None or equal.is_periodic:
            return []
        return [each for each in equal.round if each.row.process == equal.row.process and each.lost_because]

    def _trace_ballots(self, answer: TracedMessage, request: TracedMessage) -> None:
        """Remember the ballots of a request, and link an answer to the earlier requests whose ballots it names."""
        node = answer.row.process
        asked = _ballots(request.fields)
        for ballot in asked:
            _number, owner = ballot
            if owner == request.row.process and not request.is_periodic:
                self._by_ballot[node, ballot].setdefault(request.row.type, request)
        for ballot in sorted(_ballots(answer.fields) - asked):
            for source in self._by_ballot[node, ballot].values():
                answer.sources.append(source)
                # Add the whole round, because `source` may be a node's message to itself, which gets no arrow.
                answer.causes += source.round


def _is_without_news(row: EventRow) -> bool:
    """Return whether an event is the runner's bookkeeping, a node's initial state, or a change with nothing to show."""
    if change := change_in(row):
        is_initial_state = change.is_first and row.time <= 0
        if not change_words(change) or is_initial_state:
            return True
    return row.role == RUNNER and row.event in ("synced", "cpu_used")


def _content(node: str, fields: dict[str, Any]) -> tuple[str, str]:
    """Return what a message shares with its copies and retries."""
    return node, repr([(key, value) for key, value in fields.items() if key != "msg_id"])


def _flattened(value: Any) -> list[Any]:
    """Return the strings, numbers and other plain values within a JSON value, in order."""
    if isinstance(value, dict):
        value = list(value.values())
    if not isinstance(value, list):
        return [value]
    plain = []
    for item in value:
        plain += _flattened(item)
    return plain


def _ballots(fields: dict[str, Any]) -> set[Ballot]:
    """Return the ballots, such as [2, "n1"], in the fields of a message and in the objects one level below."""
    values = list(fields.values())
    for value in fields.values():
        if isinstance(value, dict):
            values += value.values()
    pairs = (value for value in values if isinstance(value, list) and len(value) == 2)
    return {(number, node) for number, node in pairs if isinstance(number, int) and isinstance(node, str)}


def _mark_periodic(messages: list[TracedMessage], election_types: tuple[str, ...]) -> None:
    """Set `is_periodic` on the background messages whose type recurs through most of the time span.

    This finds the heartbeats of systems that do not declare them. It also covers a type of message that serves both as
    a heartbeat and for operations.
    """
    background = [message for message in messages if message.thread is None]
    rounds: defaultdict[str, set[int]] = defaultdict(set)  # By type. Copies sent within REACTION_NS are one round.
    for message in background:
        rounds[message.row.type].add(message.row.time // REACTION_NS)
    span = (messages[-1].row.time - messages[0].row.time) // REACTION_NS if messages else 0

    frequent = {name: times for name, times in rounds.items() if len(times) >= MIN_PERIODIC_ROUNDS}
    lasting = {name for name, times in frequent.items() if max(times) - min(times) > span / 2}
    for message in background:
        if message.row.type in lasting and message.row.type not in election_types:
            message.is_periodic = True
