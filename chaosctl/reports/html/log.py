"""The *log* of a page: all operations, messages, faults and captioned events of a run, as steps of a diagram.

The sequence diagram with which a page opens shows only a few chosen steps. The log has all steps, so that the reader
can choose: a click on a line of the timeline shows the steps around its time, and a click on an operation shows the
steps that the operation caused.

A *record* is one line in the run's files of operations, messages, events and faults. A page has room for MAX_RECORDS.
If a run has more, the log keeps an equal number of records around each line of the timeline, with gaps in between.

Records become steps in two stages. sequence/threads.py makes *entries* of them, which know their *thread*: the
operation that caused them. `_Steps` then turns each entry into a *step*, which is an arrow or a note.
"""

from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from itertools import chain, islice
from typing import NamedTuple

from chaosctl.analysis.history.calls import Call, calls_of
from chaosctl.analysis.history.leadership import terms_of
from chaosctl.analysis.history.order import Row, rows_in_order
from chaosctl.analysis.history.phases import Phases
from chaosctl.analysis.history.recording import Recording, RunInfo, cached_per_recording
from chaosctl.analysis.history.records import NOT_SENT, EventRow, MessageRow, Operation
from chaosctl.analysis.history.request_flow import CLIENT
from chaosctl.analysis.history.variables import change_in
from chaosctl.faults.row import FaultRow
from chaosctl.node.messages import RUNNER
from chaosctl.reports.sequence.arrows import MIN_LATE_NS
from chaosctl.reports.sequence.diagram import Diagram, Lifeline
from chaosctl.reports.sequence.excerpt import Excerpt
from chaosctl.reports.sequence.notes import Notes
from chaosctl.reports.sequence.steps import Arrow, Note, NoteKind, Step, join
from chaosctl.reports.sequence.threads import (
    MAX_TOTAL_ROWS,
    Delivered,
    Emitted,
    Entry,
    Thread,
    TracedMessage,
    entries_between,
    work_id,
)
from chaosctl.reports.sequence.words import answer_words, event_words, sent_words, words_for
from chaosctl.support.units import END_OF_TIME

MAX_RECORDS = MAX_TOTAL_ROWS
"""The most records that a log holds, which is all that `entries_between` reads at once. A message takes two."""

MAX_LIFELINES = 60


class Part(NamedTuple):
    """Consecutive steps of a run."""

    gap_before_ns: tuple[int, int] | None
    """The start and the end of the gap that precedes these steps, or None if no record is left out there."""
    steps: Sequence[Step]


class StepLog(NamedTuple):
    """The steps of a run. `diagram` has their lifelines."""

    diagram: Diagram
    parts: list[Part]
    outside: list[Step]
    """The requests and answers that fall into a gap, but belong to an operation that the reader can click."""


def log_of(recording: Recording, times_ns: Sequence[int], clickable: Sequence[Call]) -> StepLog:
    """Return the whole run, or if it is too long, what happened around these times. Raises BadInput for a bad file."""
    records = list(islice(rows_in_order(recording), MAX_RECORDS + 1))
    stretches = [_Stretch(None, records)] if len(records) <= MAX_RECORDS else _stretches_around(recording, times_ns)
    parts = [Part(gap_ns, join(_steps_of(recording, records))) for gap_ns, records in stretches]
    outside = list(_steps_of(recording, _rows_outside(stretches, clickable)))

    names = _lifeline_names(chain(outside, *(part.steps for part in parts)), recording.info)
    caption = _caption(recording.info)
    if len(names) > MAX_LIFELINES:
        names = names[:MAX_LIFELINES]
        caption += f" Only the first {MAX_LIFELINES} lifelines are drawn."
        parts = [Part(gap_ns, _steps_within(names, steps)) for gap_ns, steps in parts]
        outside = _steps_within(names, outside)
    lifelines = [Lifeline(name, _special_roles(name, recording.info)) for name in names]
    diagram = Diagram(lifelines, (), caption, faults=Phases.of(recording).faults, terms=terms_of(recording))
    return StepLog(diagram, parts, outside)


def _rows_outside(stretches: Sequence["_Stretch"], calls: Sequence[Call]) -> list[Operation]:
    """Return the rows of these calls that no stretch has, in the order of the history."""
    by_index = {}
    for call in calls:
        for row in call.rows:
            by_index[row.index] = row
    for stretch in stretches:
        for record in stretch.records:
            if isinstance(record, Operation):
                by_index.pop(record.index, None)
    return [by_index[index] for index in sorted(by_index)]


def _lifeline_names(steps: Iterable[Step], info: RunInfo) -> list[str]:
    """Return the client if it takes part, then all nodes, then whoever else occurs in the steps."""
    in_steps: list[str] = []
    for step in steps:
        in_steps += step.lifelines
    names = [*info.nodes, *in_steps]
    if CLIENT in in_steps:
        names.insert(0, CLIENT)
    return list(dict.fromkeys(names))


def _steps_within(lifelines: Sequence[str], steps: Sequence[Step]) -> list[Step]:
    drawn = set(lifelines)
    return [step for step in steps if drawn.issuperset(step.lifelines)]


def _caption(info: RunInfo) -> str:
    caption = "A message is drawn where it was sent. Messages of a node to itself are left out."
    if not info.setup.records_causes:
        caption += " Which operation caused a message is inferred from the logs."
    if not info.sees_messages:
        caption += " chaosctl may not see all messages of these nodes."
    return caption


def _special_roles(node: str, info: RunInfo) -> tuple[str, ...]:
    """Return the roles of a node that not all nodes have, and that its name does not tell."""
    special = (role for role, nodes in info.placement.items() if node in nodes and len(nodes) < len(info.nodes))
    return tuple(role for role in special if role != node)


class _Stretch(NamedTuple):
    """The consecutive records from which a `Part` is made."""

    gap_before_ns: tuple[int, int] | None
    records: list[Row]


def _stretches_around(recording: Recording, times_ns: Sequence[int]) -> list[_Stretch]:
    """Return an equal number of records before and after each of these times.

    For example, take a record at each of the times 1 to 20, `times_ns` = [5, 12], and room for two on each side:

        gap before    records
        None          none
        (1, 2)        3, 4, 5, 6
        (7, 9)        10, 11, 12, 13
        (14, 20)      none

    If one of the times lies after the last record, the last stretch keeps the latest records.
    """
    upcoming = deque(sorted(set(times_ns)) or [0])
    half = MAX_RECORDS // (2 * len(upcoming))
    stretches = [_Stretch(None, [])]
    recent: deque[Row] = deque()  # The latest records, which we keep if one of the times follows soon enough.
    gap_ns: tuple[int, int] | None = None  # The times of the first and the last record dropped since we kept one.
    wanted = 0  # How many more records to keep after the time that was passed last.
    for record in rows_in_order(recording):
        recent.append(record)
        while upcoming and upcoming[0] <= record.time:
            upcoming.popleft()
            wanted = half
        if wanted:
            if gap_ns:
                stretches.append(_Stretch(gap_ns, []))
            stretches[-1].records.extend(recent)
            recent.clear()
            gap_ns = None
            wanted -= 1
        elif len(recent) > half:
            dropped_ns = recent.popleft().time
            gap_start_ns = gap_ns[0] if gap_ns else dropped_ns
            gap_ns = (gap_start_ns, dropped_ns)
    if not upcoming and gap_ns:
        return [*stretches, _Stretch((gap_ns[0], recent[-1].time), [])]
    return [*stretches, _Stretch(gap_ns, list(recent))]


def _steps_of(recording: Recording, records: Sequence[Row]) -> Iterator[Step]:
    stretch = Recording(
        recording.info,
        operations=[record for record in records if isinstance(record, Operation)],
        events=[record for record in records if isinstance(record, EventRow)],
        faults=[record for record in records if isinstance(record, FaultRow)],
        messages=lambda: (record for record in records if isinstance(record, MessageRow)),
    )
    entries = entries_between(stretch, -END_OF_TIME, END_OF_TIME, reads_all=True)
    steps = _Steps(recording, entries)
    for entry in entries:
        yield from steps.of(entry)


class _Steps:
    """Turns the entries of a log into arrows and notes.

    The messages between a client and a node get no arrows of their own, because the arrows of the operation stand for
    them. The exception is a lost reply, which the operation does not show.
    """

    def __init__(self, recording: Recording, entries: Sequence[Entry]) -> None:
        self._info = recording.info
        self._calls = _calls_by_row(recording)
        self._clients = _clients(recording)
        self._notes = Notes(recording, Excerpt(-END_OF_TIME, END_OF_TIME, [], entries=entries))

        messages = []
        operation_by_id = {}
        for entry in entries:
            if isinstance(entry, TracedMessage):
                messages.append(entry)
            elif isinstance(entry, Operation) and entry.type == "invoke":
                operation_by_id[str(entry.value)] = entry.index

        self._requests: dict[Thread, TracedMessage] = {}
        self._replies: dict[Thread, TracedMessage] = {}
        self._operation_by_exchange: dict[tuple[int, int], int] = {}  # By the numbers of connection and exchange.
        for message in messages:
            row = message.row
            if row.process in self._clients:
                self._requests[message.thread] = message
            if row.dest in self._clients and message.delivered_ns is not None:
                self._replies[message.thread] = message
            # If a message of an application carries the ID of a request, its whole exchange belongs to that request. An
            # exchange is one transaction, or one call with its answer.
            for request_id in row.ids:
                if request_id in operation_by_id:
                    self._operation_by_exchange[row.connection, row.exchange] = operation_by_id[request_id]

    def of(self, entry: Entry) -> Iterator[Step]:
        match entry:
            case Operation() if entry.index in self._calls:
                yield self._of_operation(entry)
            case TracedMessage() if self._is_drawn(entry):
                yield self._of_message(entry)
            case Delivered(time_ns=time_ns, message=message) if self._is_drawn(message):
                is_duplicate = time_ns != message.delivered_ns
                if is_duplicate or (message.faults and time_ns - message.row.time > MIN_LATE_NS):
                    remark = "duplicate" if is_duplicate else "arrives only now"
                    yield replace(self._of_message(message), time_ns=time_ns, remark=remark, is_marked=True)
            case FaultRow():
                yield from self._notes.of_fault(entry)
            case Emitted():
                yield from self._of_event(entry)

    def _of_operation(self, row: Operation) -> Step:
        """Return the arrow of a request or an answer, or a note if the request was not sent or no answer came."""
        call = self._calls[row.index]
        index, node = call.invoked.index, call.node
        request = self._requests.get(index)
        reply = self._replies.get(index)
        if reply and (reply.delivered_ns or 0) > call.ended_ns:
            reply = None  # The client had given up.
        if reply and reply.row.process in call.last.refused_by:
            reply = None  # This node refused, and the client took the operation to another node.
        words = sent_words(call) if row.type == "invoke" else answer_words(call)
        arrow = Arrow(
            time_ns=row.time, senders=(CLIENT,), receivers=(node,), label=words, is_distinct=True, operation=index
        )
        if row.type == "invoke" and call.error != NOT_SENT:
            return _with_fate(arrow, request) if request else arrow
        if row.type != "invoke" and (reply or row.is_answer):
            sender, sent_ns = (reply.row.process, reply.row.time) if reply else (node, row.time)
            return replace(arrow, time_ns=sent_ns, senders=(sender,), receivers=(CLIENT,), is_answer=True)
        return Note(time_ns=row.time, lifelines=(CLIENT,), text=words, operation=index)

    def _is_drawn(self, message: TracedMessage) -> bool:
        row = message.row
        is_of_operation = row.process in self._clients or (row.dest in self._clients and not message.lost_because)
        return row.process != row.dest and not is_of_operation

    def _of_message(self, message: TracedMessage) -> Arrow:
        row = message.row
        receiver = CLIENT if row.dest in self._clients else row.dest
        is_of_application = row.connection > 0  # Only the connections of an application have numbers.
        caption: str | None
        if is_of_application:
            thread = self._operation_by_exchange.get((row.connection, row.exchange))
            caption = row.type
        else:
            thread = message.thread
            caption = self._info.vocabulary.message_captions.get(row.type)
        arrow = Arrow(
            time_ns=row.time,
            senders=(row.process,),
            receivers=(receiver,),
            label=words_for(row.type, message.fields, caption),
            is_answer=row.is_answer or row.in_reply_to is not None,
            is_periodic=message.is_periodic and thread is None,
            operation=_operation_of(thread),
            transaction=work_id(self._info, message.fields),
        )
        return _with_fate(arrow, message)

    def _of_event(self, event: Emitted) -> Iterator[Note]:
        row, info = event.row, self._info
        kinds: dict[str | None, NoteKind] = {info.leader_event: "leads", info.stepped_down_event: "steps-down"}
        if row.role == RUNNER:
            yield from self._notes.of_event(event)
        elif (
            row.event in kinds
            or row.event in info.vocabulary.event_captions
            or row.event in info.vocabulary.milestones
            or change_in(row)
        ):
            yield Note(
                time_ns=row.time,
                lifelines=(row.node,),
                text=event_words(row, info),
                kind=kinds.get(row.event, "event"),
                operation=None if row.event in kinds else _operation_of(event.thread),
                transaction=work_id(info, row.fields),
            )


def _with_fate(arrow: Arrow, message: TracedMessage) -> Arrow:
    """Return the arrow with what became of its message: it was lost, is still on its way, or has arrived."""
    if message.lost_because:
        return replace(arrow, lost=frozenset(arrow.receivers))
    if message.delivered_ns is None:  # The run or the stretch ends first.
        return replace(arrow, remark="on its way")
    return replace(arrow, arrived_ns=message.delivered_ns)


@cached_per_recording
def _calls_by_row(recording: Recording) -> dict[int, Call]:
    return {row.index: call for call in calls_of(recording) for row in call.rows}


@cached_per_recording
def _clients(recording: Recording) -> set[str]:
    return {row.client for row in recording.operations}


def _operation_of(thread: Thread) -> int | None:
    """Return the index of a thread's operation, or None. A negative thread is one whose operation we missed."""
    return thread if thread is not None and thread >= 0 else None
