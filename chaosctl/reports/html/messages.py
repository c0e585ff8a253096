"""Space-time diagrams of the messages around a check's evidence: one lane per process, and one arrow per message.

The form is from Leslie Lamport, "Time, Clocks, and the Ordering of Events in a Distributed System" (1978). A lost
message ends in a cross, a late one is dotted, and one that the evidence names is thick. Other messages are drawn for
context, those closest in time first.

The evidence of a failed check names operations, events, messages and times. Evidence that is close together in time
forms a cluster, and each cluster gets its own diagram.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from heapq import nsmallest
from statistics import median
from typing import Literal, NamedTuple

from chaosctl.errors import BadInput
from chaosctl.history.calls import Call, calls_of
from chaosctl.history.findings import CheckResult, Evidence
from chaosctl.history.phases import Phases
from chaosctl.history.records import MessageRow
from chaosctl.history.stored_run import StoredRun
from chaosctl.reports.formatting import time_text
from chaosctl.reports.html.labels import Label, LabelledArrow, place_labels
from chaosctl.reports.html.timeline import Band, Scale, fault_bands, operation_text, outcome_of
from chaosctl.text import printable
from chaosctl.units import NS_PER_MS

MAX_DIAGRAMS = 3
MAX_CONTEXT_MESSAGES = 250
MAX_EVENTS = 200
MAX_EVIDENCE_ROWS = 100
MAX_NAME_CHARS = 14
MAX_TYPE_CHARS = 16

MAX_LABELLED_ARROWS = 40
"""With more arrows, only those of the evidence get a label."""

LATE_FACTOR = 3
"""A message is late if its delay exceeds this multiple of the median."""

MIN_MARGIN_NS = 5 * NS_PER_MS
"""The time shown before and after the evidence."""

MAX_GAP_NS = 150 * NS_PER_MS
"""Evidence that is further apart goes into separate diagrams."""

# In SVG units.
LANE_HEIGHT = 44
TOP = 34
MIN_LOST_ARROW_WIDTH = 14
MIN_OPERATION_WIDTH = 4.0

ArrowStatus = Literal["delivered", "late", "lost", "under-way"]
"""What became of a message. Also the CSS class of its arrow."""

_RowsByMessage = dict[int, list[MessageRow]]
"""The log rows of each message by its ID: first "sent", then a row for each copy that was delivered or dropped."""


@dataclass(frozen=True)
class Arrow:
    """One copy of a message, from its sender's lane to its receiver's."""

    x1: float
    y1: float
    x2: float
    y2: float
    status: ArrowStatus
    is_named: bool
    """Whether the evidence names this message."""
    type: str
    text: str
    """The tooltip."""


@dataclass(frozen=True)
class Spot:
    """An event on a node's lane, or an operation on a client's (then with a width)."""

    x: float
    y: float
    width: float
    classes: tuple[str, ...]
    """For CSS: the outcome of an operation, or "event" and perhaps "named"."""
    text: str


@dataclass
class MessageDiagram:
    """One diagram. `lanes` has (process, y) for each process, and `ticks` has (x, label)."""

    height: float
    lanes: list[tuple[str, float]]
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
        return weights | statuses | {name for spot in self.spots for name in spot.classes}


@dataclass
class _EvidenceRows:
    """The rows that a check's evidence names."""

    operations: dict[int, Call]
    """By the index of the invocation."""
    event_ids: set[str]
    message_ids: set[int]
    times_ns: list[int]
    """Of the findings, operations and events. The times of messages are only in their log."""


def message_diagrams(run: StoredRun, check: CheckResult, phases: Phases, decisive_ns: int) -> list[MessageDiagram]:
    """Return a diagram for each cluster of evidence.

    `decisive_ns` is the moment at which the check's finding shows that things went wrong. Its diagram comes first. The
    list is empty if the evidence has no times or the message log is unreadable.
    """
    evidence = _evidence_rows(run, check)
    try:
        messages = _message_rows(run, evidence.message_ids)
        message_times_ns = [row.time for rows in messages.values() for row in rows]
        clusters = _clusters(evidence.times_ns + message_times_ns)
        # The cluster that spans `decisive_ns` moves to the front. The sort is stable, so the rest stay in time order.
        clusters.sort(key=lambda cluster: cluster[0] <= decisive_ns <= cluster[-1], reverse=True)
        diagrams = [_diagram(run, evidence, cluster, phases) for cluster in clusters[:MAX_DIAGRAMS]]
    except BadInput:
        return []

    diagrams = [diagram for diagram in diagrams if diagram.arrows]
    if diagrams and len(clusters) > MAX_DIAGRAMS:
        diagrams[-1].notes.append(f"{len(clusters) - MAX_DIAGRAMS:,} other moments of this evidence are not shown")
    return diagrams


def _diagram(run: StoredRun, evidence: _EvidenceRows, times_ns: list[int], phases: Phases) -> MessageDiagram:
    """Return the diagram around `times_ns`, the times in nanoseconds of one cluster of evidence."""
    scale = _time_scale(times_ns, phases.end_ns)
    context_ids, candidate_count = _context_messages(run, scale, evidence, times_ns)
    messages = {
        message_id: rows
        for message_id, rows in _message_rows(run, context_ids | evidence.message_ids).items()
        if _is_visible(rows[0].time, scale)
    }
    calls = {index: call for index, call in evidence.operations.items() if _is_call_visible(call, scale)}

    lanes = _lanes(run, messages, calls)
    arrows = list(_arrows(messages, lanes, scale, evidence))
    notes = []
    if candidate_count > len(context_ids):
        notes.append(
            f"{len(context_ids):,} of {candidate_count:,} other messages are shown, those closest to the evidence"
        )

    return MessageDiagram(
        height=TOP + LANE_HEIGHT * len(lanes) + 10,
        lanes=[(printable(name, MAX_NAME_CHARS), y) for name, y in lanes.items()],
        bands=fault_bands(phases, scale),
        ticks=list(scale.ticks()),
        arrows=arrows,
        labels=_labels(arrows),
        spots=[*_operation_spots(calls, lanes, scale), *_event_spots(run, lanes, scale, evidence)],
        notes=notes,
    )


# What to show.


def _evidence_rows(run: StoredRun, check: CheckResult) -> _EvidenceRows:
    """Look up what the evidence names."""
    findings = list(check.evidence)
    if check.contradiction is not None:
        # The history is not linearizable. Also show the operation with the impossible answer (`stuck`), and those
        # that make it impossible (`involved`).
        contradicting = (*check.contradiction.involved, check.contradiction.stuck)
        findings.append(Evidence(text="", operations=contradicting))

    operation_indexes: set[int] = set()
    event_ids: set[str] = set()
    message_ids: set[int] = set()
    for finding in findings:
        operation_indexes.update(finding.operations[:MAX_EVIDENCE_ROWS])
        event_ids.update(finding.events[:MAX_EVIDENCE_ROWS])
        message_ids.update(finding.messages[:MAX_EVIDENCE_ROWS])

    operations = {}
    times_ns = []
    for call in calls_of(run.recording):
        if call.invoked.index in operation_indexes or call.last.index in operation_indexes:
            operations[call.invoked.index] = call
            times_ns.append(call.invoked.time)
            if call.completed is not None:
                times_ns.append(call.completed.time)
    times_ns += [event.time for event in run.recording.events if event.id in event_ids]
    times_ns += [finding.time_ns for finding in findings if finding.time_ns is not None]

    first_message_ids = set(nsmallest(MAX_EVIDENCE_ROWS, message_ids))
    return _EvidenceRows(operations, event_ids, first_message_ids, times_ns)


def _clusters(times_ns: list[int]) -> list[list[int]]:
    """Split times into clusters at each gap longer than MAX_GAP_NS."""
    clusters: list[list[int]] = []
    for time_ns in sorted(times_ns):
        if clusters and time_ns - clusters[-1][-1] <= MAX_GAP_NS:
            clusters[-1].append(time_ns)
        else:
            clusters.append([time_ns])
    return clusters


def _time_scale(times_ns: list[int], end_ns: int) -> Scale:
    """Return a time axis that covers `times_ns`, with a margin on each side as far as the run goes."""
    first, last = min(times_ns), max(times_ns)
    margin_ns = max(MIN_MARGIN_NS, (last - first) // 10)
    # Evidence may lie after `end_ns`, because clients read the data once more then. The axis must still reach it.
    latest_ns = max(end_ns, last)
    return Scale(max(0, first - margin_ns), min(latest_ns, last + margin_ns))


def _is_visible(time_ns: int, scale: Scale) -> bool:
    return scale.start_ns <= time_ns <= scale.end_ns


def _is_call_visible(call: Call, scale: Scale) -> bool:
    ended_before = call.completed is not None and call.completed.time < scale.start_ns
    return call.invoked.time <= scale.end_ns and not ended_before


def _context_messages(
    run: StoredRun, scale: Scale, evidence: _EvidenceRows, times_ns: list[int]
) -> tuple[set[int], int]:
    """Return the IDs of the context messages closest in time to the evidence, and the number of candidates.

    Context messages are those that the evidence does not name. The log may not fit in memory, so one pass both counts
    the candidates and keeps the closest.
    """
    candidate_count = 0

    def distances() -> Iterator[tuple[int, int]]:
        nonlocal candidate_count
        for row in _context_candidates(run, scale, evidence):
            candidate_count += 1
            distance_ns = min(abs(row.time - time_ns) for time_ns in times_ns[:MAX_EVIDENCE_ROWS])
            yield distance_ns, row.id

    closest = nsmallest(MAX_CONTEXT_MESSAGES, distances())
    return {message_id for _distance_ns, message_id in closest}, candidate_count


def _context_candidates(run: StoredRun, scale: Scale, evidence: _EvidenceRows) -> Iterator[MessageRow]:
    """Yield the "sent" rows of the other messages among the nodes and the clients of the evidence."""
    clients = {call.invoked.client for call in evidence.operations.values()}
    processes = {*run.recording.info.nodes, *clients}
    for row in run.recording.messages():
        if row.status != "sent" or not _is_visible(row.time, scale):
            continue
        connects_two_lanes = row.process != row.dest and {row.process, row.dest} <= processes
        if connects_two_lanes and row.id not in evidence.message_ids:
            yield row


def _message_rows(run: StoredRun, message_ids: set[int]) -> _RowsByMessage:
    """Read the messages with these IDs from the log. Those without a "sent" row cannot be drawn."""
    if not message_ids:
        return {}
    messages: _RowsByMessage = {}
    for row in run.recording.messages():
        if row.id in message_ids:
            messages.setdefault(row.id, []).append(row)
    return {message_id: rows for message_id, rows in messages.items() if rows[0].status == "sent"}


# Where to draw it.


def _lanes(run: StoredRun, messages: _RowsByMessage, calls: dict[int, Call]) -> dict[str, float]:
    """Return the y coordinate of each process: nodes first, then clients and services."""
    processes = {call.invoked.client for call in calls.values() if call.invoked.client}
    for sent, *_ in messages.values():
        processes.update((sent.process, sent.dest))

    nodes = run.recording.info.nodes
    others = sorted(processes - set(nodes), key=lambda name: (len(name), name))  # c9 comes before c10.
    order = [*nodes, *others]
    return {name: TOP + LANE_HEIGHT * index + LANE_HEIGHT / 2 for index, name in enumerate(order)}


def _arrows(
    messages: _RowsByMessage, lanes: dict[str, float], scale: Scale, evidence: _EvidenceRows
) -> Iterator[Arrow]:
    """Yield an arrow for each copy of each message."""
    delays_ns = []
    for sent, *later in messages.values():
        delays_ns += [row.time - sent.time for row in later if row.status == "delivered"]
    late_after_ns = LATE_FACTOR * median(delays_ns) if delays_ns else 0
    under_way = _ArrowEnd(scale.end_ns, "under-way", "not delivered before the run ended")

    for message_id, (sent, *later) in messages.items():
        route = f"message {message_id}: {sent.type} from {sent.process} to {sent.dest}, sent {time_text(sent.time)}"
        # A duplicated message has several ends. One that has none was still under way when the run ended.
        ends = [_arrow_end(sent, row, late_after_ns) for row in later]
        for end in ends or [under_way]:
            left, right = scale.x(sent.time), scale.x(end.time_ns)
            if end.status == "lost":  # A message that was dropped at once still needs a visible arrow.
                right = max(right, left + MIN_LOST_ARROW_WIDTH)
            yield Arrow(
                x1=left,
                y1=lanes[sent.process],
                x2=right,
                y2=lanes[sent.dest],
                status=end.status,
                is_named=message_id in evidence.message_ids,
                type=printable(sent.type, MAX_TYPE_CHARS),
                text=printable(f"{route}, {end.text}"),
            )


class _ArrowEnd(NamedTuple):
    """What became of one copy of a message."""

    time_ns: int
    status: ArrowStatus
    text: str


def _arrow_end(sent: MessageRow, row: MessageRow, late_after_ns: float) -> _ArrowEnd:
    if row.status == "dropped":
        return _ArrowEnd(row.time, "lost", f"lost at {time_text(row.time)}: {row.why}")
    status: ArrowStatus = "late" if row.time - sent.time > late_after_ns else "delivered"
    return _ArrowEnd(row.time, status, f"{status} {time_text(row.time)}")


def _labels(arrows: list[Arrow]) -> list[Label]:
    if len(arrows) > MAX_LABELLED_ARROWS:
        arrows = [arrow for arrow in arrows if arrow.is_named]
    return list(place_labels(LabelledArrow(arrow.x1, arrow.y1, arrow.x2, arrow.y2, arrow.type) for arrow in arrows))


def _operation_spots(calls: dict[int, Call], lanes: dict[str, float], scale: Scale) -> Iterator[Spot]:
    for invoked, completed, _ in calls.values():
        if invoked.client in lanes:
            left = scale.x(invoked.time)
            right = scale.x(scale.end_ns if completed is None else completed.time)
            text = operation_text(invoked, completed)
            width = max(MIN_OPERATION_WIDTH, right - left)
            yield Spot(left, lanes[invoked.client], width, (outcome_of(completed),), text)


def _event_spots(run: StoredRun, lanes: dict[str, float], scale: Scale, evidence: _EvidenceRows) -> Iterator[Spot]:
    """Yield up to MAX_EVENTS events, those of the evidence first. Syncs of a node's disk are not drawn."""
    visible = [
        event
        for event in run.recording.events
        if event.node in lanes and _is_visible(event.time, scale) and event.event != "synced"
    ]
    visible.sort(key=lambda event: event.id not in evidence.event_ids)
    for event in visible[:MAX_EVENTS]:
        fields = ", ".join(f"{key} {value}" for key, value in event.fields.items())
        classes = ("event", "named") if event.id in evidence.event_ids else ("event",)
        text = printable(f"{event.node} {event.event} {fields} at {time_text(event.time)}")
        yield Spot(scale.x(event.time), lanes[event.node], width=0, classes=classes, text=text)
