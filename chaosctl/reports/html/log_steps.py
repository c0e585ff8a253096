"""Turns the rows of a run into the arrows and notes of a page's log (log.py).

Each step names the operation that caused it, if that is known, so that the page can draw one operation alone.
"""

from collections.abc import Iterator, Sequence, Set
from dataclasses import replace

from chaosctl.analysis.facts.requests.request_flow import CLIENT
from chaosctl.analysis.facts.run.row_order import Row
from chaosctl.analysis.facts.run.variables import change_in
from chaosctl.faults.row import FaultRow
from chaosctl.node.messages import RUNNER
from chaosctl.recording.calls import Call
from chaosctl.recording.recording import Recording, cached_per_recording
from chaosctl.recording.records import NOT_SENT, EventRow, MessageRow, Operation
from chaosctl.reports.html.heartbeats import heartbeats_among
from chaosctl.reports.sequence.arrows import IGNORED, accepted_replies, answer_step, message_arrow, with_fate_of
from chaosctl.reports.sequence.excerpt.excerpt import Excerpt
from chaosctl.reports.sequence.excerpt.logs import ExcerptLogs
from chaosctl.reports.sequence.excerpt.scope import ExcerptScope, calls_by_row
from chaosctl.reports.sequence.notes import Notes, event_note, is_notable
from chaosctl.reports.sequence.steps import Arrow, Note, Step, changes_situation
from chaosctl.reports.sequence.threads import Delivered, Emitted, Entry, TracedMessage, operation_of
from chaosctl.reports.sequence.tracing import entries_between
from chaosctl.reports.sequence.words import answer_words, sent_words, words_for
from chaosctl.reports.wording.record_ids import call_with_id
from chaosctl.support.units import END_OF_TIME


def steps_of_rows(recording: Recording, rows: Sequence[Row]) -> Iterator[Step]:
    """Yield the steps that show these rows of the recording."""
    entries = _entries_of(recording, rows)
    steps = _Steps(recording, entries)
    for entry in entries:
        yield from steps.of(entry)


def steps_of_operations(recording: Recording, rows: Sequence[Row], operations: Set[int]) -> Iterator[Step]:
    """Like `steps_of_rows`, but yield only what these operations have caused, the faults and the changes of leader."""
    entries = _entries_of(recording, rows)
    steps = _Steps(recording, entries)
    for entry in entries:
        # To word a step takes longer than to trace it, and most are those of other operations.
        if isinstance(entry, FaultRow | Emitted) or steps.operation_behind(entry) in operations:
            yield from (step for step in steps.of(entry) if step.operation in operations or changes_situation(step))


def _entries_of(recording: Recording, rows: Sequence[Row]) -> list[Entry]:
    shortened = Recording(
        recording.info,
        operations=[row for row in rows if isinstance(row, Operation)],
        events=[row for row in rows if isinstance(row, EventRow)],
        faults=[row for row in rows if isinstance(row, FaultRow)],
        messages=lambda: (row for row in rows if isinstance(row, MessageRow)),
    )
    return entries_between(shortened, -END_OF_TIME, END_OF_TIME, may_skip=False)


class _Steps:
    """Turns the entries of a log into arrows and notes.

    The messages between a client and a node get no arrows of their own, because the arrows of the operation stand for
    them. The exception is a lost reply, which the operation does not show.
    """

    def __init__(self, recording: Recording, entries: Sequence[Entry]) -> None:
        self._recording = recording
        self._info = recording.info
        self._calls = calls_by_row(recording)
        self._clients = _clients(recording)
        # `Notes` works on an excerpt, so we give it one that spans all time.
        scope = ExcerptScope(-END_OF_TIME, END_OF_TIME, faults=[])
        logs = ExcerptLogs(recording.info, scope, entries)
        self._notes = Notes(recording, Excerpt(scope, logs, calls={}, threads=set()))

        self._operation_by_exchange = _operations_by_exchange(logs)
        self._requests = {message.thread: message for message in logs.messages if message.sender in self._clients}
        self._replies = accepted_replies(logs.messages, self._calls)
        self._heartbeats = heartbeats_among(logs.messages, recording.info)

    def of(self, entry: Entry) -> Iterator[Step]:
        match entry:
            case Operation(type="invoke") if entry.index in self._calls:
                yield self._of_invocation(call_with_id(self._recording, self._calls[entry.index]))
            case Operation() if entry.index in self._calls:
                call = call_with_id(self._recording, self._calls[entry.index])
                yield answer_step(call, self._replies.get(call.invoked.index), CLIENT, answer_words(call))
            case TracedMessage() if self._is_drawn(entry):
                yield self._of_message(entry)
            case Delivered(time_ns=time_ns, message=message, is_duplicate=is_duplicate) if self._is_drawn(message):
                # The message got its arrow when it was sent. Only a surprising arrival gets a second one.
                if is_duplicate or message.is_late:
                    remark = "duplicate" if is_duplicate else "arrives late"
                    yield replace(self._of_message(message), time_ns=time_ns, remark=remark, is_hit=True)
            case FaultRow():
                yield from self._notes.of_fault(entry)
            case Emitted():
                yield from self._of_event(entry)

    def operation_behind(self, entry: Operation | TracedMessage | Delivered) -> int | None:
        if isinstance(entry, Operation):
            call = self._calls.get(entry.index)
            return call.invoked.index if call else None
        message = entry.message if isinstance(entry, Delivered) else entry
        if message.row.connection > 0:  # Only the connections of an application have numbers.
            return self._operation_by_exchange.get((message.row.connection, message.row.exchange))
        return operation_of(message.thread)

    def _of_invocation(self, call: Call) -> Step:
        """Return the arrow of a request, or a note if the request was not sent."""
        time_ns, index, words = call.invoked.time, call.invoked.index, sent_words(call)
        if call.error == NOT_SENT:
            return Note(time_ns=time_ns, lifelines=(CLIENT,), text=words, operation=index)
        arrow = Arrow(
            time_ns=time_ns, senders=(CLIENT,), receivers=(call.node,), label=words, is_distinct=True, operation=index
        )
        request = self._requests.get(index)
        return _with_fate(arrow, request) if request else arrow

    def _is_drawn(self, message: TracedMessage) -> bool:
        row = message.row
        is_unused = message.lost_because or message.is_ignored
        is_of_operation = row.process in self._clients or (row.dest in self._clients and not is_unused)
        return row.process != row.dest and not is_of_operation

    def _of_message(self, message: TracedMessage) -> Arrow:
        row, operation = message.row, self.operation_behind(message)
        arrow = message_arrow(message, self._info)
        if row.dest in self._clients:
            arrow = replace(arrow, receivers=(CLIENT,))
        if row.connection > 0:
            arrow = replace(arrow, label=words_for(row.type, message.fields, caption=row.type))
        arrow = replace(arrow, is_periodic=message in self._heartbeats and operation is None, operation=operation)
        return _with_fate(arrow, message)

    def _of_event(self, event: Emitted) -> Iterator[Note]:
        row = event.row
        if row.role == RUNNER:
            yield from self._notes.of_event(event)
        elif is_notable(row, self._info) or change_in(row):
            note = event_note(row, self._info)
            yield replace(note, operation=operation_of(event.thread)) if note.kind == "event" else note


def _operations_by_exchange(logs: ExcerptLogs) -> dict[tuple[int, int], int]:
    """Return the operation behind each exchange of an application, by the numbers of connection and exchange.

    An exchange is one transaction, or one call with its answer. It belongs to the request whose ID one of its messages
    carries.
    """
    invocations = [entry for entry in logs.entries if isinstance(entry, Operation) and entry.type == "invoke"]
    by_request_id = {str(invocation.value): invocation.index for invocation in invocations}
    operations = {}
    for message in logs.messages:
        for request_id in message.row.ids:
            if request_id in by_request_id:
                operations[message.row.connection, message.row.exchange] = by_request_id[request_id]
    return operations


def _with_fate(arrow: Arrow, message: TracedMessage) -> Arrow:
    """Return the arrow with what became of its message: it was lost or ignored, is on its way, or has arrived."""
    arrow = with_fate_of(message, arrow)
    if message.delivered_ns is None and not message.lost_because:
        return replace(arrow, remark=IGNORED if message.is_ignored else "in flight")  # The rows may end first.
    return arrow


@cached_per_recording
def _clients(recording: Recording) -> set[str]:
    return {row.client for row in recording.operations}
