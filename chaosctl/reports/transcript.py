"""A run as a chronological transcript with one line per step, for reading and for `diff`.

    0.012208  n1    sent       prepare n1>n2#1  ballot [1,"n1"]
    0.013208  n2    delivered  prepare n1>n2#1

A message is named by its type, its link, and its number among messages of that type on that link. Fault triggers use
the same terms, and traffic on other links does not change them. The delivery of a reply to a client is omitted,
because the operation's completion already shows it. So are undisturbed deliveries between an application's services.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping
from heapq import merge
from itertools import groupby
from textwrap import wrap
from typing import NamedTuple

import msgspec

from chaosctl.history.folder import StoredRun
from chaosctl.history.recording import Recording
from chaosctl.history.records import Event, FaultRow, MessageRow, Operation
from chaosctl.node.messages import RUNNER
from chaosctl.reports.fault_text import affected_nodes, name_and_kind
from chaosctl.reports.story import story_of
from chaosctl.reports.words import join_nonempty
from chaosctl.text import printable, printable_json

Row = Operation | Event | MessageRow | FaultRow

MAX_VALUE_CHARS = 72
"""Applies to message bodies, event fields and operation values."""

MIN_ACTOR_COLUMNS = 4
MAX_VERDICT_COLUMNS = 120

_HEADER = ("type", "msg_id", "in_reply_to")
_FAULT, _EXIT = "a fault", "an end"


def transcript(run: StoredRun, start_ns: int | None = None, end_ns: int | None = None) -> Iterator[str]:
    """Yield the lines for the whole run, or for the time from `start_ns` up to but excluding `end_ns`."""
    recording, story = run.recording, story_of(run)
    yield f"# {story.name}: {story.tested}"
    formatter = _Formatter(recording)
    rows: Iterator[Row] = merge(
        recording.faults, recording.operations, recording.events, recording.messages(), key=lambda row: row.time
    )
    for time_ns, instant in groupby(rows, key=lambda row: row.time):
        if end_ns is not None and time_ns >= end_ns:
            break
        lines = [line for row in _in_order(instant) if (line := formatter.line(row))]
        if start_ns is None or time_ns >= start_ns:
            yield from lines
    if run.verdict is not None:
        yield from wrap(
            f"# {run.verdict.verdict}: {printable(run.verdict.why)}", MAX_VERDICT_COLUMNS, subsequent_indent="# "
        )


def _in_order(instant: Iterator[Row]) -> Iterator[Row]:
    """Put rows with the same time into a plausible causal order.

    They come from four files, so their real order is lost. Messages keep their order. An actor's other rows go before
    the next message that it sends, and faults go before the messages that they drop.
    """
    waiting: defaultdict[str, list[Row]] = defaultdict(list)
    for row in instant:
        if not isinstance(row, MessageRow):
            waiting[_actor(row)].append(row)
            continue
        if row.status == "sent":
            yield from waiting.pop(row.process, ())
        elif row.status == "dropped":
            yield from waiting.pop(_FAULT, ())
        yield row
    yield from sorted((row for rows in waiting.values() for row in rows), key=_rank)


def _actor(row: Operation | Event | FaultRow) -> str:
    """Return the client or node behind a row. Faults and exits have pseudo-actors, which send no messages."""
    if isinstance(row, Operation):
        return row.client
    if isinstance(row, FaultRow):
        return _FAULT
    return _EXIT if row.role == RUNNER and row.event in ("killed", "exited") else row.node


def _rank(row: Row) -> int:
    """Order the remaining rows of an instant: actions of nodes, the faults they triggered, then runner events."""
    if isinstance(row, FaultRow):
        return 1
    return 2 if isinstance(row, Event) and row.role == RUNNER else 0


class _Entry(NamedTuple):
    """The columns of a line after its time."""

    actor: str
    verb: str
    what: str


class _Sent(NamedTuple):
    """What later rows need to know about a message."""

    name: str
    dest: str = ""
    is_labelled: bool = False


class _Formatter:
    """Formats rows as lines. It numbers the messages, so it must see all of them in order."""

    def __init__(self, recording: Recording) -> None:
        self._faults = {fault.occurrence: fault.name for fault in recording.faults}
        self._clients = {operation.client for operation in recording.operations}
        self._actor_columns = max([MIN_ACTOR_COLUMNS, *map(len, recording.info.nodes)])
        self._sent: Counter[tuple[str, str, str]] = Counter()
        self._messages: dict[int, _Sent] = {}

    def line(self, row: Row) -> str:
        """Return the line for a row, or "" if it is omitted."""
        entry = self._entry(row)
        if entry is None:
            return ""
        actor, verb, what = map(printable, entry)
        return f"{row.time / 1e9:10.6f}  {actor:<{self._actor_columns}}  {verb:<9}  {what}".rstrip()

    def _entry(self, row: Row) -> _Entry | None:
        match row:
            case MessageRow():
                return self._departure(row) if row.status == "sent" else self._arrival(row)
            case Operation():
                return _operation(row)
            case FaultRow():
                return _fault(row)
            case Event():
                return _event(row)

    def _departure(self, row: MessageRow) -> _Entry:
        link = row.type, row.process, row.dest
        self._sent[link] += 1
        name = f"{row.type} {row.process}>{row.dest}#{self._sent[link]}"
        self._messages[row.id] = _Sent(name, row.dest, is_labelled=row.connection > 0)
        return _Entry(row.process, "sent", name + _spaced(_body(row)))

    def _arrival(self, row: MessageRow) -> _Entry | None:
        name, dest, is_labelled = self._messages.get(row.id, _Sent(f"message {row.id}"))
        is_obvious = dest in self._clients or (is_labelled and not row.faults)
        if row.status == "delivered" and is_obvious:
            return None
        return _Entry(dest, "lost" if row.status == "dropped" else row.status, name + self._cause(row))

    def _cause(self, row: MessageRow) -> str:
        names = dict.fromkeys(self._faults.get(fault, str(fault)) for fault in row.faults)
        by = f"by {', '.join(names)}" if names else ""
        return _spaced(join_nonempty(" ", row.why, by))


def _operation(row: Operation) -> _Entry:
    if row.type == "invoke":
        return _Entry(row.client, "invoked", f"{row.f}{_value(row.value)} at {row.node}")
    return _Entry(row.client, row.type, f"{row.f} {row.error[0]}" if row.error else row.f + _value(row.value))


def _fault(row: FaultRow) -> _Entry:
    if row.phase == "healed":
        return _Entry("", "ended", f"{name_and_kind(row)}  affected {row.touched}")
    return _Entry("", row.phase, name_and_kind(row) + _spaced(row.why or affected_nodes(row)))


def _event(row: Event) -> _Entry:
    if row.role != RUNNER:
        return _Entry(row.node, "emitted", row.event + _spaced(_fields(row.fields)))
    fields = {key: value for key, value in row.fields.items() if value and key != "duration_ns"}
    return _Entry(row.node, row.event, _fields(fields))


def _body(row: MessageRow) -> str:
    """Return the fields of a message. Of the traffic between services, only the IDs of requests are known."""
    if not bytes(row.body):
        return printable(", ".join(row.ids), MAX_VALUE_CHARS)
    body = msgspec.json.decode(row.body)
    return _fields({key: value for key, value in body.items() if key not in _HEADER})


def _fields(fields: Mapping[str, object]) -> str:
    return printable(", ".join(f"{key} {printable_json(value)}" for key, value in fields.items()), MAX_VALUE_CHARS)


def _value(value: object) -> str:
    return "" if value is None else f" {printable_json(value, MAX_VALUE_CHARS)}"


def _spaced(text: str) -> str:
    return f"  {text}" if text else ""
