"""A run as a chronological transcript with one line per step, for reading and for `diff`.

    0.010000  c1    invoked    propose "a" at n1
    0.010000  c1    sent       propose c1>n1#1  value "a"
    0.011049  n1    delivered  propose c1>n1#1

The columns are the time in seconds, the actor (a client or a node), a verb, and details. The lines merge the four logs
of a run: operations, messages, events and faults. What services have printed stands among them.

"propose c1>n1#1" is the first message of the type propose from c1 to n1. Experiment files name the message that
triggers a fault in the same terms. Traffic on other links does not change this name, so two runs differ in few lines.

Two kinds of delivery are omitted. A reply to a client already shows as the completion of its operation. Between the
services of an application, a delivery is shown only if a fault affected it.
"""

import re
from collections import Counter
from collections.abc import Iterator, Mapping
from heapq import merge
from operator import attrgetter
from typing import NamedTuple

from chaosctl.analysis.facts.run.row_order import Row, body_of, rows_in_order
from chaosctl.analysis.facts.run.variables import change_in, change_words
from chaosctl.faults.row import FaultRow
from chaosctl.node.messages import RUNNER
from chaosctl.recording.files.node_logs import MAX_LINE_BYTES, LogLine, read_node_logs
from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.recording.recording import Recording
from chaosctl.recording.records import EventRow, MessageRow, Operation
from chaosctl.reports.screen.of_run import subject_of
from chaosctl.reports.wording.fault_text import affected_nodes, name_and_kind
from chaosctl.reports.wording.formatting import join_nonempty
from chaosctl.reports.wording.record_ids import row_with_id
from chaosctl.support.text import printable, printable_json, wrap_words
from chaosctl.support.units import NS_PER_S

MAX_VALUE_CHARS = 72
"""Applies to message bodies, event fields and operation values."""

_BALLOT = re.compile(r'\[(\d+),"(n\d+)"\]')
"""Matches the JSON of a ballot, which all reports write as 2.n1."""

MIN_ACTOR_COLUMNS = 4
MAX_COMMENT_COLUMNS = 120

_ENVELOPE_FIELDS = ("type", "msg_id", "in_reply_to")


def transcript(run: StoredRun, start_ns: int | None = None, end_ns: int | None = None) -> Iterator[str]:
    """Yield the lines for the whole run, or for the time from `start_ns` up to but excluding `end_ns`."""
    recording = run.recording
    tested = ", ".join([*subject_of(run), f"seed {run.metadata.get('seed', '?')}"])
    yield from wrap_words(printable(f"# {run.recording.info.experiment}: {tested}"), MAX_COMMENT_COLUMNS, indent="# ")

    formatter = _Formatter(recording)
    rows: Iterator[Row | LogLine] = merge(rows_in_order(recording), read_node_logs(run), key=attrgetter("time"))
    for row in rows:
        if end_ns is not None and row.time >= end_ns:
            break
        line = formatter.line(row)  # Also before `start_ns`, so that messages keep their numbers.
        if line is not None and (start_ns is None or row.time >= start_ns):
            yield line

    if run.verdict is not None:
        verdict = f"# {run.verdict.verdict}: {printable(run.verdict.why)}"
        yield from wrap_words(verdict, MAX_COMMENT_COLUMNS, indent="# ")


class _TranscriptLine(NamedTuple):
    """The columns of a line after its time."""

    actor: str
    verb: str
    details: str


class _SentMessage(NamedTuple):
    """What later rows need to know about a message."""

    name: str
    dest: str = ""
    is_between_services: bool = False
    """Whether it is traffic between an application's services, of which chaosctl knows only a label."""


class _Formatter:
    """Formats rows as lines. It numbers the messages, so it must see all of them in order."""

    def __init__(self, recording: Recording) -> None:
        self._recording = recording
        self._fault_names = {fault.occurrence: fault.name for fault in recording.faults}
        self._clients = {operation.client for operation in recording.operations}
        self._actor_columns = max([MIN_ACTOR_COLUMNS, *map(len, recording.info.nodes)])
        self._sent_counts: Counter[tuple[str, str, str]] = Counter()
        self._messages: dict[int, _SentMessage] = {}

    def line(self, row: Row | LogLine) -> str | None:
        """Return the line for a row, or None if it is omitted."""
        entry = self._entry(row)
        if entry is None:
            return None
        actor, verb = printable(entry.actor), printable(entry.verb)
        details = printable(entry.details, MAX_LINE_BYTES) if isinstance(row, LogLine) else printable(entry.details)
        return f"{row.time / NS_PER_S:10.6f}  {actor:<{self._actor_columns}}  {verb:<9}  {details}".rstrip()

    def _entry(self, row: Row | LogLine) -> _TranscriptLine | None:
        match row:
            case LogLine():
                return _TranscriptLine(row.node, "printed", row.text)
            case MessageRow():
                return self._departure(row) if row.status == "sent" else self._arrival(row)
            case Operation():
                return _operation_entry(row_with_id(self._recording, row))
            case FaultRow():
                return _fault_entry(row)
            case EventRow():
                return _event_entry(row)

    def _departure(self, row: MessageRow) -> _TranscriptLine:
        link = row.type, row.process, row.dest
        self._sent_counts[link] += 1
        name = f"{row.type} {row.process}>{row.dest}#{self._sent_counts[link]}"
        # Only the traffic between services travels on numbered connections.
        self._messages[row.id] = _SentMessage(name, row.dest, is_between_services=row.connection > 0)
        return _TranscriptLine(row.process, "sent", name + _as_suffix(_body_text(row)))

    def _arrival(self, row: MessageRow) -> _TranscriptLine | None:
        name, dest, is_between_services = self._messages.get(row.id, _SentMessage(f"message {row.id}"))
        is_obvious = dest in self._clients or (is_between_services and not row.faults)
        if row.status == "delivered" and is_obvious:
            return None
        if row.why == "late":
            return _TranscriptLine(dest, "ignored", name + self._cause(row))
        return _TranscriptLine(dest, "lost" if row.status == "dropped" else row.status, name + self._cause(row))

    def _cause(self, row: MessageRow) -> str:
        names = dict.fromkeys(self._fault_names.get(fault, str(fault)) for fault in row.faults)
        by = f"by {', '.join(names)}" if names else ""
        return _as_suffix(join_nonempty(" ", row.why, by))


def _operation_entry(row: Operation) -> _TranscriptLine:
    if row.type == "invoke":
        return _TranscriptLine(row.client, "invoked", f"{row.f}{_value_suffix(row.value)} at {row.node}")
    return _TranscriptLine(
        row.client, row.type, f"{row.f} {row.error_label}" if row.error else row.f + _value_suffix(row.value)
    )


def _fault_entry(row: FaultRow) -> _TranscriptLine:
    if row.phase == "healed":
        return _TranscriptLine("", "ended", f"{name_and_kind(row)}  affected {row.touched}")
    return _TranscriptLine("", row.phase, name_and_kind(row) + _as_suffix(row.why or affected_nodes(row)))


def _event_entry(row: EventRow) -> _TranscriptLine:
    if change := change_in(row):
        return _TranscriptLine(row.node, "variables", change_words(change) or "none yet")
    if row.role != RUNNER:
        return _TranscriptLine(row.node, "emitted", row.event + _as_suffix(_fields_text(row.fields)))
    fields = {key: value for key, value in row.fields.items() if value and key != "duration_ns"}
    return _TranscriptLine(row.node, row.event, _fields_text(fields))


def _body_text(row: MessageRow) -> str:
    """Return the fields of a message. Of the traffic between services, only the IDs of requests are known."""
    if not bytes(row.body):
        return printable(", ".join(row.ids), MAX_VALUE_CHARS)
    return _fields_text({key: value for key, value in body_of(row).items() if key not in _ENVELOPE_FIELDS})


def _fields_text(fields: Mapping[str, object]) -> str:
    text = ", ".join(f"{key} {printable_json(value)}" for key, value in fields.items())
    return printable(_BALLOT.sub(r"\1.\2", text), MAX_VALUE_CHARS)


def _value_suffix(value: object) -> str:
    return "" if value is None else f" {printable_json(value, MAX_VALUE_CHARS)}"


def _as_suffix(text: str) -> str:
    return f"  {text}" if text else ""
