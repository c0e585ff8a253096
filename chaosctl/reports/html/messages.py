"""Space-time diagrams of the messages around a check's evidence: one lane per process, and one arrow per message.

The form is from Leslie Lamport, "Time, Clocks, and the Ordering of Events in a Distributed System" (1978). A lost
message ends in a cross, a late one is dotted, and one that the evidence names is thick. Other messages are drawn for
context, those closest in time first.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from heapq import nsmallest
from statistics import median
from typing import NamedTuple

from chaosctl.errors import BadInput
from chaosctl.history.calls import Call, calls_of
from chaosctl.history.findings import CheckResult, Evidence
from chaosctl.history.folder import StoredRun
from chaosctl.history.phases import Phases
from chaosctl.history.records import MessageRow
from chaosctl.reports.html.labels import Label, placed
from chaosctl.reports.html.timeline import Band, Scale, bands, operation_text, outcome_of
from chaosctl.reports.words import time_text
from chaosctl.text import printable

MAX_DIAGRAMS = 3
MAX_CONTEXT_MESSAGES = 250
MAX_EVENTS = 200
MAX_EVIDENCE_ROWS = 100

MAX_LABELLED_ARROWS = 40
"""With more arrows, only those of the evidence get a label."""

LATE_FACTOR = 3
"""A message is late if its delay exceeds this multiple of the median."""

MIN_MARGIN_NS = 5_000_000
"""The time shown before and after the evidence."""

MAX_GAP_NS = 150_000_000
"""Evidence that is further apart goes into separate diagrams."""

LANE_HEIGHT, TOP = 44, 34
"""In SVG units."""


@dataclass(frozen=True)
class Arrow:
    """One message. `status` is delivered, late, lost or under-way. `is_named` means that the evidence names it."""

    x1: float
    y1: float
    x2: float
    y2: float
    status: str
    is_named: bool
    type: str
    text: str


@dataclass(frozen=True)
class Spot:
    """An event on a node's lane, or an operation on a client's (then with a width)."""

    x: float
    y: float
    width: float
    kind: str
    text: str


@dataclass
class Lamport:
    """One diagram. `names` has (process, y) for each lane, and `ticks` has (x, label)."""

    height: float
    names: list[tuple[str, float]]
    bands: list[Band]
    ticks: list[tuple[float, str]]
    arrows: list[Arrow]
    labels: list[Label]
    spots: list[Spot]
    notes: list[str]

    @property
    def kinds(self) -> set[str]:
        """The styles that occur in the diagram, for its legend."""
        weights = {"thick" if arrow.is_named else "thin" for arrow in self.arrows}
        statuses = {arrow.status for arrow in self.arrows}
        return weights | statuses | {word for spot in self.spots for word in spot.kind.split()}


@dataclass
class _EvidenceRows:
    """The rows that a check's evidence names, and their times in nanoseconds."""

    operations: dict[int, Call]
    events: set[str]
    messages: set[int]
    moments: list[int]


def lamports(run: StoredRun, check: CheckResult, phases: Phases, decisive_ns: int) -> list[Lamport]:
    """Return a diagram for each cluster of evidence, starting with the one around `decisive_ns`.

    The list is empty if the evidence has no times or the message log is unreadable.
    """
    named = _evidence_rows(run, check)
    try:
        messages = _message_rows(run, named.messages)
        named.moments += [row.time for rows in messages.values() for row in rows]
        groups = _clusters(named.moments)
        groups.sort(key=lambda group: not group[0] <= decisive_ns <= group[-1])
        pictures = [_picture(run, named, group, phases) for group in groups[:MAX_DIAGRAMS]]
    except BadInput:
        return []
    pictures = [picture for picture in pictures if picture.arrows]
    if pictures and len(groups) > MAX_DIAGRAMS:
        pictures[-1].notes.append(f"{len(groups) - MAX_DIAGRAMS:,} other moments of this evidence are not shown")
    return pictures


def _picture(run: StoredRun, named: _EvidenceRows, moments: list[int], phases: Phases) -> Lamport:
    """Return the diagram around `moments`, the times in nanoseconds of one cluster of evidence."""
    scale = _window(moments, phases.end_ns)
    context, candidates = _context_messages(run, scale, named, moments)
    messages = {
        number: rows
        for number, rows in _message_rows(run, context | named.messages).items()
        if scale.start_ns <= rows[0].time <= scale.end_ns
    }
    calls = {index: call for index, call in named.operations.items() if _is_inside(call, scale)}

    lanes = _lanes(run, messages, calls)
    arrows = list(_arrows(messages, lanes, scale, named))
    notes = []
    if candidates > len(context):
        notes.append(f"{len(context):,} of {candidates:,} other messages are shown, those closest to the evidence")

    return Lamport(
        height=TOP + LANE_HEIGHT * len(lanes) + 10,
        names=[(printable(name, 14), y) for name, y in lanes.items()],
        bands=bands(phases, scale),
        ticks=list(scale.ticks()),
        arrows=arrows,
        labels=_labels(arrows),
        spots=[*_operations(calls, lanes, scale), *_events(run, lanes, scale, named)],
        notes=notes,
    )


def _labels(arrows: list[Arrow]) -> list[Label]:
    if len(arrows) > MAX_LABELLED_ARROWS:
        arrows = [arrow for arrow in arrows if arrow.is_named]
    return list(placed((arrow.x1, arrow.y1, arrow.x2, arrow.y2, arrow.type) for arrow in arrows))


def _clusters(moments: list[int]) -> list[list[int]]:
    """Split times into clusters at each gap longer than MAX_GAP_NS."""
    groups: list[list[int]] = []
    for moment in sorted(moments):
        if groups and moment - groups[-1][-1] <= MAX_GAP_NS:
            groups[-1].append(moment)
        else:
            groups.append([moment])
    return groups


def _is_inside(call: Call, scale: Scale) -> bool:
    invoked, completed, _ = call
    return invoked.time <= scale.end_ns and (completed is None or completed.time >= scale.start_ns)


def _evidence_rows(run: StoredRun, check: CheckResult) -> _EvidenceRows:
    findings = list(check.evidence)
    if check.contradiction is not None:
        wanted = [*check.contradiction.involved, check.contradiction.stuck]
        findings.append(Evidence(text="", operations=tuple(wanted)))
    wanted_calls = {index for finding in findings for index in finding.operations[:MAX_EVIDENCE_ROWS]}
    events = {name for finding in findings for name in finding.events[:MAX_EVIDENCE_ROWS]}
    messages = {number for finding in findings for number in finding.messages[:MAX_EVIDENCE_ROWS]}
    operations = {
        call.invoked.index: call
        for call in calls_of(run.recording)
        if wanted_calls & {call.invoked.index, call.last.index}
    }
    moments = [row.time for call in operations.values() for row in (call.invoked, call.completed) if row is not None]
    moments += [event.time for event in run.recording.events if event.id in events]
    moments += [finding.time_ns for finding in findings if finding.time_ns is not None]
    return _EvidenceRows(operations, events, set(sorted(messages)[:MAX_EVIDENCE_ROWS]), moments)


def _window(moments: list[int], end_ns: int) -> Scale:
    first, last = min(moments), max(moments)
    margin_ns = max(MIN_MARGIN_NS, (last - first) // 10)
    return Scale(max(0, first - margin_ns), min(max(end_ns, last), last + margin_ns))


def _context_messages(run: StoredRun, scale: Scale, named: _EvidenceRows, moments: list[int]) -> tuple[set[int], int]:
    """Return the IDs of the context messages closest to the evidence, and the number of candidates."""
    total = 0
    shown = {*run.recording.info.nodes, *(call.invoked.client for call in named.operations.values())}

    def distances() -> Iterator[tuple[int, int]]:
        nonlocal total
        for row in run.recording.messages():
            inside = row.status == "sent" and scale.start_ns <= row.time <= scale.end_ns
            if inside and row.id not in named.messages and row.process != row.dest and {row.process, row.dest} <= shown:
                total += 1
                yield min(abs(row.time - moment) for moment in moments[:MAX_EVIDENCE_ROWS]), row.id

    near = {number for _distance, number in nsmallest(MAX_CONTEXT_MESSAGES, distances())}
    return near, total


def _message_rows(run: StoredRun, wanted: set[int]) -> dict[int, list[MessageRow]]:
    if not wanted:
        return {}
    messages: dict[int, list[MessageRow]] = {}
    for row in run.recording.messages():
        if row.id in wanted:
            messages.setdefault(row.id, []).append(row)
    return {number: rows for number, rows in messages.items() if rows[0].status == "sent"}


def _lanes(run: StoredRun, messages: dict[int, list[MessageRow]], calls: dict[int, Call]) -> dict[str, float]:
    """Return the y coordinate of each process: nodes first, then clients and services."""
    ends = {end for rows in messages.values() for end in (rows[0].process, rows[0].dest)}
    ends |= {call.invoked.client for call in calls.values() if call.invoked.client}
    nodes = run.recording.info.nodes
    order = [*nodes, *sorted(ends - set(nodes), key=lambda name: (len(name), name))]
    return {name: TOP + LANE_HEIGHT * index + LANE_HEIGHT / 2 for index, name in enumerate(order)}


def _arrows(
    messages: dict[int, list[MessageRow]], lanes: dict[str, float], scale: Scale, named: _EvidenceRows
) -> Iterator[Arrow]:
    """Yield an arrow for each copy of each message. The rows of a message begin with the one that says "sent"."""
    delays_ns = []
    for sent, *later in messages.values():
        delays_ns += [row.time - sent.time for row in later if row.status == "delivered"]
    late_ns = LATE_FACTOR * median(delays_ns) if delays_ns else 0
    under_way = _ArrowEnd(scale.end_ns, "under-way", "not delivered before the run ended")

    for number, (sent, *later) in messages.items():
        route = f"message {number}: {sent.type} from {sent.process} to {sent.dest}, sent {time_text(sent.time)}"
        ends = [_arrow_end(sent, row, late_ns) for row in later]
        for end in ends or [under_way]:
            left, right = scale.x(sent.time), scale.x(end.time_ns)
            if end.status == "lost":  # A message that was dropped at once still needs a visible arrow.
                right = max(right, left + 14)
            yield Arrow(
                x1=left,
                y1=lanes[sent.process],
                x2=right,
                y2=lanes[sent.dest],
                status=end.status,
                is_named=number in named.messages,
                type=printable(sent.type, 16),
                text=printable(f"{route}, {end.text}"),
            )


class _ArrowEnd(NamedTuple):
    """What became of one copy of a message. `status` is as in `Arrow`."""

    time_ns: int
    status: str
    text: str


def _arrow_end(sent: MessageRow, row: MessageRow, late_ns: float) -> _ArrowEnd:
    if row.status == "dropped":
        return _ArrowEnd(row.time, "lost", f"lost at {time_text(row.time)}: {row.why}")
    status = "late" if row.time - sent.time > late_ns else "delivered"
    return _ArrowEnd(row.time, status, f"{status} {time_text(row.time)}")


def _operations(calls: dict[int, Call], lanes: dict[str, float], scale: Scale) -> Iterator[Spot]:
    for invoked, completed, _ in calls.values():
        if invoked.client in lanes:
            left = scale.x(invoked.time)
            right = scale.x(scale.end_ns if completed is None else completed.time)
            text = operation_text(invoked, completed)
            yield Spot(left, lanes[invoked.client], max(4.0, right - left), outcome_of(completed), text)


def _events(run: StoredRun, lanes: dict[str, float], scale: Scale, named: _EvidenceRows) -> Iterator[Spot]:
    inside = [
        event
        for event in run.recording.events
        if event.node in lanes and scale.start_ns <= event.time <= scale.end_ns and event.event != "synced"
    ]
    inside.sort(key=lambda event: event.id not in named.events)
    for event in inside[:MAX_EVENTS]:
        fields = ", ".join(f"{key} {value}" for key, value in event.fields.items())
        kind = "event named" if event.id in named.events else "event"
        text = printable(f"{event.node} {event.event} {fields} at {time_text(event.time)}")
        yield Spot(scale.x(event.time), lanes[event.node], 0, kind, text)
