"""Reads the logs of a run, and finds the thread, the round and the causes of each message and event (threads.py).

The *thread* is the client's operation that a message serves, or None for the background. A *round* is, for example, the
copies of one broadcast, or the answers to them.

The nodes of a pattern record which message has woken each of their tasks (node/causes.py). From that record, we derive
the causes:

                             causes
    1  c1 ─ write ─► n1
    2  n1 ─ append ─► n2     1, which woke the task
    3  n1 ─ append ─✗ n3     1, because it is a copy of 2
    4  n2 ─ ok ─► n1         2, which it answers
    5  n1 ─ append ─► n3     3, which it sends again, and 4, the last that n1 has seen of this write

Programs other than patterns record no causes. We then assume that a node reacts to the message that it has just
received, and the diagram says so.
"""

import re
from bisect import bisect_left
from collections import defaultdict, deque
from collections.abc import Iterable, Sequence
from itertools import groupby
from typing import Any, NamedTuple

import msgspec

from chaosctl.analysis.facts.run.row_order import Row, body_of, rows_in_order
from chaosctl.analysis.facts.run.variables import change_in, change_words
from chaosctl.faults.row import FaultRow
from chaosctl.node.messages import RUNNER
from chaosctl.recording.files.log_parts import Focus
from chaosctl.recording.recording import Recording, RunInfo
from chaosctl.recording.records import EventRow, MessageRow, Operation
from chaosctl.recording.spans import Span, merge_spans
from chaosctl.reports.sequence.threads import (
    Action,
    Delivered,
    Emitted,
    Entry,
    MessageRound,
    Thread,
    TracedMessage,
    work_id,
)
from chaosctl.support.units import NS_PER_MS

ENTRIES_BEFORE_SKIPPING = 60_000
ENTRIES_AFTER_FAULT = ENTRIES_BEFORE_SKIPPING // 2
MAX_ENTRIES = 2 * ENTRIES_BEFORE_SKIPPING

REACTION_NS = 3 * NS_PER_MS
"""How soon a program that records no causes is taken to react to a message."""

MIN_PERIODIC_ROUNDS = 8
"""How often the background must send a type of message before we take it for an undeclared heartbeat.

The messages must also be spread over more than half of the time span.
"""

_Content = tuple[str, bytes]
"""What a message shares with its copies and retries: its sender, and its fields except `msg_id`."""


def entries_between(recording: Recording, start_ns: int, end_ns: int, *, may_skip: bool = True) -> list[Entry]:
    """Return the `entries_within` one span."""
    return entries_within(recording, [(start_ns, end_ns)], may_skip=may_skip)


def entries_within(
    recording: Recording, spans: Sequence[Span], *, may_skip: bool = True, decisive: Sequence[Span] = ()
) -> list[Entry]:
    """Return at most MAX_ENTRIES of what happened in each closed span, in order. Raises BadInput for a damaged log.

    In a busy run, we skip rows to save room for what follows the start or the end of a later fault:

        start_ns                                 fault
        |-- ENTRIES_BEFORE_SKIPPING --| skipped  |-- ENTRIES_AFTER_FAULT --| skipped

    A row that tells what became of a known message is never skipped. Nor is a row in one of the short `decisive`
    spans, which may lie long before `start_ns`, and may add another MAX_ENTRIES.
    """
    spans = merge_spans(spans)
    ends_ns = [end_ns for _, end_ns in spans]
    rows = rows_in_order(recording, Focus([*spans, *decisive]))
    entries: list[Entry] = []
    for number, rows_until_end in groupby(rows, key=lambda row: bisect_left(ends_ns, row.time)):
        if number == len(spans):
            break
        start_ns, _ = spans[number]
        entries += _entries_from(start_ns, rows_until_end, recording, decisive, may_skip=may_skip)
    return entries


def _entries_from(
    start_ns: int, rows: Iterable[Row], recording: Recording, decisive: Sequence[Span], *, may_skip: bool
) -> list[Entry]:
    tracker = _Tracker(recording)
    entries: list[Entry] = []
    skip_from = ENTRIES_BEFORE_SKIPPING
    upcoming = deque(merge_spans(decisive))
    for row in rows:
        while upcoming and upcoming[0][1] < row.time:
            upcoming.popleft()
        limit = 2 * MAX_ENTRIES if upcoming else MAX_ENTRIES
        if len(entries) >= limit:
            break
        if isinstance(row, FaultRow):
            skip_from = max(skip_from, len(entries) + ENTRIES_AFTER_FAULT)
        is_decisive = bool(upcoming) and upcoming[0][0] <= row.time
        if not is_decisive:
            if row.time < start_ns or len(entries) >= MAX_ENTRIES:
                continue
            if may_skip and len(entries) >= skip_from and not tracker.continues(row):
                continue
        if entry := tracker.entry(row):
            entries.append(entry)
    messages = [entry for entry in entries if isinstance(entry, TracedMessage) and entry.row.time >= start_ns]
    _mark_periodic(messages, recording.info.vocabulary.election_messages)
    return entries


class _Wake(NamedTuple):
    """Identifies one time that a task of a node woke up."""

    node: str
    cause: int
    """The ID of the message that woke the task, or that the task was handling when a timer woke it. 0 for none."""
    timer: int

    @property
    def is_by_timer(self) -> bool:
        return self.timer != 0

    @property
    def is_known(self) -> bool:
        """Whether it tells one task of the node from another."""
        return self.cause != 0 or self.timer != 0


class _Tracker:
    """Follows the rows of a run in order, and remembers what the next ones may refer to."""

    def __init__(self, recording: Recording) -> None:
        self._info = recording.info
        self._threads = _Threads(recording.info)
        self._rounds = _Rounds()
        self._ballot_sources = _BallotSources()

        self._messages: dict[int, TracedMessage] = {}  # By the ID of their row.
        self._requests: dict[tuple[str, int | None], TracedMessage] = {}  # By sender and msg_id.
        self._event_ids: set[str] = set()

        # Finds the lost message that a new one repeats: 3 for 5 in the example above.
        self._last_message_by_content: dict[_Content, TracedMessage] = {}
        self._lost_kinds: set[tuple[str, str]] = set()  # The sender and type of each lost message of an operation.
        # These two find the action that a task continues: its own last one, or else 4 for 5 (`_previous_action`).
        self._last_action_by_wake: dict[_Wake, Action] = {}
        self._last_seen_by_node_and_thread: dict[tuple[str, Thread], Action] = {}  # What the node did or received.
        self._responded_ns_by_node_and_thread: dict[tuple[str, Thread], int] = {}
        # Serves only to guess the cause if the program records none.
        self._last_delivery_by_node: dict[str, Delivered] = {}

    def continues(self, row: Row) -> bool:
        """Return whether a row tells what became of a known message: it arrives, is lost, or is lost and sent again."""
        if not isinstance(row, MessageRow):
            return False
        if row.status != "sent":
            return row.id in self._messages
        if (row.process, row.type) not in self._lost_kinds:
            return False
        equal = self._last_message_by_content.get(_content(row.process, body_of(row)))
        return bool(equal and equal.lost_because and equal.thread is not None)

    def entry(self, row: Row) -> Entry | None:
        match row:
            case MessageRow():
                return self._sent(row) if row.status == "sent" else self._arrived(row)
            case EventRow():
                return self._emitted(row)
            case Operation(type="invoke"):
                self._threads.begin(row)
            case FaultRow(phase="applied"):
                # Forget the ballots from before the fault. Otherwise their operations would be drawn as causes, and
                # would take the rows that the diagram needs for the fault.
                self._ballot_sources = _BallotSources()
        return row

    def _sent(self, row: MessageRow) -> TracedMessage:
        node = row.process
        fields = body_of(row)
        wake = self._wake_of(node, row)
        cause = self._messages.get(wake.cause)
        content = _content(node, fields)
        request = self._requests.get((row.dest, row.in_reply_to)) if row.in_reply_to is not None else None
        is_periodic = row.type in self._info.vocabulary.periodic_messages
        is_background = is_periodic or row.type in self._info.vocabulary.election_messages
        thread = None if is_background else self._threads.assign(node, fields, cause, request)

        round_ = self._rounds.assign(row, thread, wake, cause)
        if request:
            causes: list[Action] = [request, *self._causes_of(wake, thread)]
        elif copy := round_.first_from(node):
            causes = copy.causes  # All copies of one broadcast have the same causes.
        else:
            causes = self._lost_copies(content) + self._causes_of(wake, thread)
        message = TracedMessage(row, node, row.dest, thread, is_periodic, request, causes, round_)
        round_.messages.append(message)
        if request:
            self._ballot_sources.link(message, request)
        if thread is not None and self._threads.is_client(row.dest):
            self._responded_ns_by_node_and_thread[node, thread] = row.time
        self._messages[row.id] = message
        self._requests[row.src or node, row.msg_id] = message
        self._last_message_by_content[content] = message
        if not is_periodic:
            self._last_action_by_wake[wake] = self._last_seen_by_node_and_thread[node, thread] = message
        return message

    def _arrived(self, row: MessageRow) -> Delivered | None:
        message = self._messages.get(row.id)
        if message is None:
            return None
        if row.faults:
            message.faults = message.faults.union(row.faults)
        is_duplicate = message.delivered_ns is not None
        if row.status == "dropped":
            if not is_duplicate:  # A duplicated message is lost only if none of its copies arrives.
                message.is_ignored |= row.why == "late"
                message.lost_because = "" if message.is_ignored else row.why
                if message.thread is not None:
                    self._lost_kinds.add((message.sender, message.name))
            return None
        message.lost_because = ""
        if not is_duplicate:
            message.delivered_ns = row.time
            responded_ns = self._responded_ns_by_node_and_thread.get((message.receiver, message.thread), row.time)
            message.arrives_after_response = message.row.time <= responded_ns < row.time
        self._last_seen_by_node_and_thread[message.receiver, message.thread] = message
        delivery = self._last_delivery_by_node[message.receiver] = Delivered(row.time, message, is_duplicate)
        return delivery

    def _emitted(self, row: EventRow) -> Emitted | None:
        is_repeat = row.id in self._event_ids  # A node sends its durable events again after a restart.
        if _is_without_news(row) or is_repeat:
            return None
        if row.id:
            self._event_ids.add(row.id)
        wake = self._wake_of(row.node, row)
        thread = self._threads.assign(row.node, row.fields, self._messages.get(wake.cause), request=None)
        if row.event == "point_reached" and (last := self._last_action_by_wake.get(wake)):
            thread = last.thread  # A point has no field that names its transaction.
        event = Emitted(row, thread, self._causes_of(wake, thread))
        if row.role != RUNNER:
            self._last_action_by_wake[wake] = self._last_seen_by_node_and_thread[row.node, thread] = event
        return event

    def _wake_of(self, node: str, row: MessageRow | EventRow) -> _Wake:
        """Return what woke the task that wrote this row. If the program records no causes, guess from the timing."""
        # A client acts on its own, so there is nothing to guess.
        if self._info.setup.records_causes or self._threads.is_client(node):
            return _Wake(node, row.cause, row.timer)
        last = self._last_delivery_by_node.get(node)
        if last and row.time - last.time_ns <= REACTION_NS:
            return _Wake(node, last.message.row.id, timer=0)
        # Assume a timer, and make up its number from the time, so that rows written together share one wake-up.
        return _Wake(node, cause=0, timer=row.time // REACTION_NS)

    def _causes_of(self, wake: _Wake, thread: Thread) -> list[Action]:
        """Return the causes of an action: the round that woke its task, and the action that it continues."""
        causes: list[Action] = []
        cause = self._messages.get(wake.cause)
        # A timer loop in the background outlives the message that started it, so that message is no longer a cause.
        is_background_loop = thread is None and wake.is_by_timer
        if cause and not is_background_loop:
            causes += cause.round.delivered_to(wake.node)
        if previous := self._previous_action(wake, thread):
            causes.append(previous)
        return causes

    def _previous_action(self, wake: _Wake, thread: Thread) -> Action | None:
        """Return the earlier action of the same thread that a task continues, or None.

        This is the task's last action since it woke up. If there is none, and a timer or another thread's message woke
        the task, it is the last thing that the node did or received for this thread.
        """
        if wake.is_known:
            last = self._last_action_by_wake.get(wake)
            if last and last.thread == thread:
                return last
        if thread is None:
            return None
        cause = self._messages.get(wake.cause)
        if cause and cause.thread == thread and not wake.is_by_timer:
            return None  # A message of the thread woke it, which says enough.
        return self._last_seen_by_node_and_thread.get((wake.node, thread))

    def _lost_copies(self, content: _Content) -> list[Action]:
        """Return the lost messages that one with this content repeats."""
        equal = self._last_message_by_content.get(content)
        if equal is None or equal.is_periodic:
            return []
        return list(equal.round.lost_from(equal.sender))


class _Threads:
    """Tells to which operation an action belongs."""

    def __init__(self, info: RunInfo) -> None:
        self._info = info
        self._latest_by_client: dict[str, Thread] = {}
        self._by_work_id: dict[str, Thread] = {}

    def begin(self, invocation: Operation) -> None:
        self._latest_by_client[invocation.client] = invocation.index

    def is_client(self, name: str) -> bool:
        return name in self._latest_by_client

    def assign(
        self, node: str, fields: dict[str, Any], cause: TracedMessage | None, request: TracedMessage | None
    ) -> Thread:
        """Return the thread of a new action, whose task was handling `cause`, and which answers `request`.

        A transaction or a job belongs to the thread that first named its ID.
        """
        work = work_id(self._info, fields)
        if node in self._latest_by_client:
            thread = self._latest_by_client[node]
        elif request and not request.is_periodic:  # A heartbeat has no thread to pass on.
            return request.thread
        elif work in self._by_work_id:
            return self._by_work_id[work]
        else:
            thread = cause.thread if cause else None
        if work:
            if thread is None:  # We missed its operation, so it gets an unused negative number.
                thread = -1 - len(self._by_work_id)
            self._by_work_id.setdefault(work, thread)
        return thread


class _Rounds:
    """Puts messages with the same origin, thread and type into one round.

    If a timer makes n1 ask n2 and n3 for votes, the origin of both requests is that wake-up. The origin of both votes
    is the round of the requests, so the votes form one round although their senders differ.
    """

    def __init__(self) -> None:
        self._latest: defaultdict[tuple[MessageRound | _Wake, Thread, str], MessageRound] = defaultdict(MessageRound)

    def assign(self, row: MessageRow, thread: Thread, wake: _Wake, cause: TracedMessage | None) -> MessageRound:
        """Return the round to which the caller must add this message. A second one on a link begins a new round."""
        origin: MessageRound | _Wake = cause.round if cause and not wake.is_by_timer else wake
        key = origin, thread, row.type
        latest = self._latest[key]
        if latest.has_link(row.process, row.dest):
            latest = self._latest[key] = MessageRound()
        return latest


Ballot = tuple[int, str]
"""A number, and the node that owns it."""

_START_OF_BALLOT = re.compile(rb'\[\s*[-\w]+\s*,\s*"')


class _BallotSources:
    """Remembers which requests brought each ballot to each node, because they explain the node's later answers.

    For example, if n2 refuses n1's `prepare` because it has promised ballot 2 to n3, then n3's `prepare` is a cause.
    """

    def __init__(self) -> None:
        # For each node and ballot, the first request of each type that the node has answered.
        self._requests: defaultdict[tuple[str, Ballot], dict[str, TracedMessage]] = defaultdict(dict)

    def link(self, answer: TracedMessage, request: TracedMessage) -> None:
        """Remember the ballots of a request, and give its answer the sources of any other ballot that it names."""
        node = answer.sender
        asked = _ballots(request)
        for ballot in asked:
            _number, owner = ballot
            if owner == request.sender and not request.is_periodic:
                self._requests[node, ballot].setdefault(request.row.type, request)
        for ballot in sorted(_ballots(answer) - asked):
            for source in self._requests[node, ballot].values():
                answer.sources = [*answer.sources, source]
                # Add the whole round, because `source` may be a node's message to itself, which gets no arrow.
                answer.causes += source.round.messages


def _ballots(message: TracedMessage) -> set[Ballot]:
    """Return the ballots, such as [2, "n1"], in the fields of a message and in the objects one level below."""
    if not _START_OF_BALLOT.search(message.row.body):  # Most messages have none, and need not be decoded.
        return set()
    fields = message.fields
    values = list(fields.values())
    for value in fields.values():
        if isinstance(value, dict):
            values += value.values()
    pairs = (value for value in values if isinstance(value, list) and len(value) == 2)
    return {(number, node) for number, node in pairs if isinstance(number, int) and isinstance(node, str)}


def _is_without_news(row: EventRow) -> bool:
    """Return whether an event is the runner's bookkeeping, a node's initial state, or a change with nothing to show."""
    if change := change_in(row):
        is_initial_state = change.is_first and row.time <= 0
        if not change_words(change) or is_initial_state:
            return True
    return row.role == RUNNER and row.event in ("synced", "cpu_used")


def _content(node: str, fields: dict[str, Any]) -> _Content:
    shared = fields.copy()
    shared.pop("msg_id", None)
    return node, msgspec.json.encode(shared)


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
