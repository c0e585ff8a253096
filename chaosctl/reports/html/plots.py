"""Plots of what the clients saw: each operation as a point, and availability over time.

The point plot follows Jepsen's latency-raw.png (jepsen.checker.perf). A point's x is when the operation was due, which
is when the workload wanted it sent. Its y is its latency, and its colour is its result.

Availability is the share of operations that were answered within their timeout. It is measured in windows, which are
equal parts of the run.

This module computes the coordinates, and templates/plots.html.j2 draws them. They are SVG units: y grows downwards.
All plots over time have the same width and margins, so their axes line up. They also share these parts:

    ░░░ crash ░░░              a `Band` shades the time of a fault
    0 s      1 s      2 s      the `Scale`
"""

import math
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import groupby, islice
from typing import NamedTuple

from chaosctl.analysis.history.calls import Call, calls_of, workload_calls
from chaosctl.analysis.history.files.stored_run import StoredRun
from chaosctl.analysis.history.phases import FaultPeriod, Phases
from chaosctl.analysis.history.recording import Recording
from chaosctl.analysis.history.records import NOT_SENT
from chaosctl.analysis.metrics.clients import Window, availability_windows
from chaosctl.analysis.metrics.consistency import lost_writes
from chaosctl.analysis.metrics.demand import Demand, demand_of
from chaosctl.analysis.metrics.outage_estimate import notable_outages
from chaosctl.analysis.metrics.outages import outages_of
from chaosctl.reports.details.tables import overall_value
from chaosctl.reports.timeline.by_fault import FaultTimeline
from chaosctl.reports.wording.fault_text import affected_nodes, name_and_kind
from chaosctl.reports.wording.formatting import SLICE_LABELS, format_metric, span_text, time_text, time_ticks
from chaosctl.support.text import printable, printable_json
from chaosctl.support.units import NS_PER_MS, NS_PER_S

# In SVG units. The axis starts to the right of the labels.
WIDTH = 1000
LABEL_WIDTH = 110
RIGHT_MARGIN = 10
AXIS_WIDTH = WIDTH - LABEL_WIDTH - RIGHT_MARGIN
MIN_BAND_WIDTH = 2.0  # Even an instant stays visible.

MAX_TICK_STEPS = 12

MAX_BANDS = 1000
"""Bounds the size of a page."""


@dataclass(frozen=True)
class Scale:
    """Maps the time from 0 to `end_ns` onto the x axis."""

    end_ns: int

    def x(self, time_ns: int) -> float:
        """Return the x coordinate of a time, clamped to the range."""
        share = time_ns / max(1, self.end_ns)
        clamped = max(0.0, min(1.0, share))
        return round(LABEL_WIDTH + clamped * AXIS_WIDTH, 2)

    def ticks(self) -> Iterator[tuple[float, str]]:
        """Yield (x, label) for about ten round times."""
        for time_ns, label in time_ticks(self.end_ns, MAX_TICK_STEPS):
            yield self.x(time_ns), label


@dataclass(frozen=True)
class Band:
    """The time in which a fault was active; `where` names its nodes."""

    name: str
    x: float
    width: float
    kind: str
    where: str
    is_blamed: bool = False
    step: str = ""
    """The number and the name of the timeline entry that the fault begins."""


def fault_bands(phases: Phases, scale: Scale, fault_timeline: FaultTimeline | None = None) -> list[Band]:
    """Return a band for each occurrence of a fault within the scale."""
    visible = (fault for fault in phases.faults if fault.start_ns <= scale.end_ns)
    bands = {fault.row.occurrence: _band(fault, scale) for fault in islice(visible, MAX_BANDS)}
    entries = fault_timeline.shown if fault_timeline else []
    for entry in entries:
        for position, fault in enumerate(entry.faults):
            if band := bands.get(fault.row.occurrence):
                step = f"{entry.number} {entry.cells.fault}" if position == 0 else ""
                bands[fault.row.occurrence] = replace(band, is_blamed=entry.is_blamed, step=step)
    return list(bands.values())


def _band(fault: FaultPeriod, scale: Scale) -> Band:
    left, right = scale.x(fault.start_ns), scale.x(fault.end_ns)
    where = affected_nodes(fault.row)
    name = printable(f"{name_and_kind(fault.row)} {where}")
    width = round(max(MIN_BAND_WIDTH, right - left), 2)
    return Band(name=name, x=left, width=width, kind=printable(fault.row.kind), where=printable(where))


# The operations as points.

RESULTS = ("ok", "refused", "starting", "after-fault", "late", "info", "fail", "not-sent", "lost")
"""The CSS class of each result, in drawing order: failures lie on top of successes.

A lost write is drawn twice: as an ordinary point, and as a ring of the class "lost" around that point.
"""

RESULT_LABELS = SLICE_LABELS | {
    "starting": "failed while the cluster started",
    "not-sent": "not sent",
    "lost": "lost later",
}

TOP_Y = 26
BOTTOM_Y = 216
NOT_SENT_Y = 8
"""An operation that was not sent has no latency, so it gets a row above the axis."""

MAX_POINTS_PER_RESULT = 3000

# With more points than that, those in one cell of a grid are drawn as one. The cells grow until few enough remain.
FIRST_CELL_SIZE = 1.5
CELL_GROWTH = 1.4


@dataclass(frozen=True)
class PointGroup:
    """The operations with one result: how many there are, and those that are drawn."""

    result: str
    label: str
    count: int
    drawn: list["PlotPoint"]


@dataclass(frozen=True)
class LatencyPlot:
    """Operations by due time and latency. `ticks` are (y, label); `timeout_y` is None if it is above the plot."""

    groups: list[PointGroup]
    ticks: list[tuple[float, str]]
    timeout_y: float | None

    @property
    def is_thinned(self) -> bool:
        """Whether some points stand for several operations."""
        return any(len(group.drawn) < group.count for group in self.groups)


def latency_plot(run: StoredRun, scale: Scale) -> LatencyPlot:
    """Return the workload's operations as points, on a logarithmic latency axis of whole decades."""
    recording = run.recording
    calls = workload_calls(recording)
    axis = _LatencyAxis.around(calls)

    by_result: defaultdict[str, list[PlotPoint]] = defaultdict(list)
    for call in calls:
        result = _result_of(call, demand_of(recording))
        y = NOT_SENT_Y if result == "not-sent" else axis.y(call.latency_ns)
        by_result[result].append(PlotPoint(scale.x(call.due_ns), y, call))
    by_result["lost"] = list(_lost_points(run, scale, axis))

    groups = []
    for result in RESULTS:
        if points := by_result[result]:
            groups.append(PointGroup(result, RESULT_LABELS.get(result, result), len(points), _thin_out(points)))

    ticks = list(axis.ticks())
    if by_result["not-sent"]:
        ticks.append((NOT_SENT_Y, "not sent"))
    timeout_ns = recording.info.timeout * NS_PER_S
    timeout_y = axis.y(timeout_ns) if timeout_ns <= 10**axis.high_power else None
    return LatencyPlot(groups, ticks, timeout_y)


class PlotPoint(NamedTuple):
    """An operation in the plot. `text` is its tooltip."""

    x: float
    y: float
    call: Call | None
    """The operation, or None if the point stands for a message that a broker lost."""

    @property
    def text(self) -> str:
        return _operation_text(self.call) if self.call else "a broker lost this message"


class _LatencyAxis(NamedTuple):
    """A logarithmic axis from 10**low_power to 10**high_power nanoseconds."""

    low_power: int
    high_power: int

    @classmethod
    def around(cls, calls: Sequence[Call]) -> "_LatencyAxis":
        """Return the shortest axis that holds all latencies. Without any, it starts at 1 ms."""
        latencies_ns = [call.latency_ns for call in calls if call.error != NOT_SENT and call.latency_ns > 0]
        low = math.floor(math.log10(min(latencies_ns, default=NS_PER_MS)))
        high = math.ceil(math.log10(max(latencies_ns, default=NS_PER_MS)))
        return cls(low, max(high, low + 1))

    def y(self, latency_ns: float) -> float:
        decades = math.log10(max(latency_ns, 10**self.low_power)) - self.low_power
        share = decades / (self.high_power - self.low_power)
        return round(BOTTOM_Y - share * (BOTTOM_Y - TOP_Y), 1)

    def ticks(self) -> Iterator[tuple[float, str]]:
        """Yield (y, label) for each power of ten."""
        for power in range(self.low_power, self.high_power + 1):
            latency_ns = 10**power
            label = f"{latency_ns / NS_PER_MS:g} ms" if latency_ns < NS_PER_S else f"{latency_ns / NS_PER_S:g} s"
            yield self.y(latency_ns), label


def _operation_text(call: Call) -> str:
    """Return an operation's tooltip: client, request, node, result and times."""
    invoked, completed = call.invoked, call.completed
    argument = "" if invoked.value is None else f" {printable_json(invoked.value)}"
    request = f"{invoked.client} sent {invoked.f}{argument} to {invoked.node}"
    if completed is None:
        return printable(f"{request}: no answer")
    if call.error == NOT_SENT:
        return printable(f"{invoked.f}{argument} for {invoked.node} was not sent, {time_text(invoked.time)}")

    answer = completed.error if completed.error else completed.value
    result = "" if answer is None else f" {printable_json(answer)}"
    time_span = f"{time_text(invoked.time)} to {time_text(completed.time)}"
    return printable(f"{request}: {completed.type}{result}, {time_span}")


def _result_of(call: Call, demand: Demand) -> str:
    """Return one of RESULTS."""
    if call.error == NOT_SENT:
        return "not-sent"
    return "starting" if demand.is_left_out(call) else demand.result_of(call)


def _lost_points(run: StoredRun, scale: Scale, axis: _LatencyAxis) -> Iterator[PlotPoint]:
    """Yield a point for each write that `lost-writes` counts.

    A message that a broker lost has no latency, so its point lies at the top of the plot.
    """
    measured = overall_value(run, "lost-writes")
    if measured is None or not measured.value:
        return
    calls_by_row = {row.index: call for call in calls_of(run.recording) for row in call.rows}
    for write in sorted(lost_writes(run.recording).writes, key=lambda write: (write.time_ns, write.row_index or 0)):
        if write.row_index is None:
            yield PlotPoint(scale.x(write.time_ns), TOP_Y, None)
        else:
            call = calls_by_row[write.row_index]
            yield PlotPoint(scale.x(call.due_ns), max(TOP_Y, axis.y(call.latency_ns)), call)


def _thin_out(points: list[PlotPoint]) -> list[PlotPoint]:
    """Return one point per cell of a grid just coarse enough. Unlike a random sample, this keeps every outlier."""
    remaining = points
    cell_size = FIRST_CELL_SIZE
    while len(remaining) > MAX_POINTS_PER_RESULT:
        by_cell = {(point.x // cell_size, point.y // cell_size): point for point in points}
        remaining = list(by_cell.values())
        cell_size *= CELL_GROWTH
    return remaining


# Availability over time.

MAX_NODES = 40

# How many windows a row of availability has.
MIN_WINDOWS = 10
MAX_WINDOWS = 300
OPERATIONS_PER_WINDOW = 3


@dataclass(frozen=True)
class AvailabilitySpan:
    """A time span with one availability, from 0 to 1."""

    x: float
    width: float
    share: float
    text: str


class AvailabilityRow(NamedTuple):
    """The availability of one node, or of the whole system, over time."""

    label: str
    spans: list[AvailabilitySpan]


def availability_rows(recording: Recording, scale: Scale) -> list[AvailabilityRow]:
    """Return availability over time: a row for all clients, and then a row for the clients of each node.

    If there are more than MAX_NODES nodes, only the least available nodes get a row.
    """
    calls = workload_calls(recording)
    used_nodes = {call.home for call in calls}
    nodes = [home for home in (*recording.info.nodes, *recording.info.regions) if home in used_nodes]

    # All rows have the same windows, each long enough to hold a few operations of every node.
    calls_per_node = len(calls) // max(1, len(nodes))
    ideal_count = max(MIN_WINDOWS, calls_per_node // OPERATIONS_PER_WINDOW)
    length_ns = _window_length_ns(scale.end_ns, ideal_count)
    window_count = math.ceil(scale.end_ns / length_ns)

    rows = []
    for node in nodes:
        windows = availability_windows(recording, window_count, node=node, length_ns=length_ns)
        if spans := _availability_spans(windows, scale):
            rows.append(AvailabilityRow(printable(node), spans))
    if len(rows) == 1:  # A row for the whole system would repeat it.
        return rows
    if len(rows) > MAX_NODES:
        rows.sort(key=lambda row: _unavailable_area(row.spans), reverse=True)

    windows = availability_windows(recording, window_count, length_ns=length_ns)
    return [AvailabilityRow("all nodes", _availability_spans(windows, scale)), *rows[:MAX_NODES]]


def outage_spans(recording: Recording, scale: Scale) -> Iterator[AvailabilitySpan]:
    """Yield the outages of the system. Availability does not show an outage that ends before clients time out."""
    for outage in notable_outages(outages_of(recording).of_system):
        left, right = scale.x(outage.start_ns), scale.x(min(outage.end_ns, scale.end_ns))
        text = f"{span_text(outage.seconds)} from {time_text(outage.start_ns)}"
        yield AvailabilitySpan(left, round(right - left, 2), 0, text)


def _window_length_ns(end_ns: int, ideal_count: int) -> int:
    """Return the round length of a window, such as 100 or 250 ms, that gives a count closest to `ideal_count`.

    Faults mostly begin at round times, and a window should begin there too. Suppose that a crash comes at 1 s, and a
    window lasts from 0.9 s to 1.2 s. Its availability is low, so the outage would seem to begin before the crash.
    """
    lengths_ns = (size * 10**power for power in range(12) for size in (10, 25, 50))
    allowed = [length_ns for length_ns in lengths_ns if end_ns / length_ns <= MAX_WINDOWS]
    return min(allowed, key=lambda length_ns: abs(end_ns / length_ns - ideal_count), default=end_ns)


def _unavailable_area(spans: Sequence[AvailabilitySpan]) -> float:
    """Rate how bad a row is: the width of each span, weighted by the share of its operations that were unavailable."""
    return sum((1 - span.share) * span.width for span in spans)


def _availability_spans(windows: Sequence[Window], scale: Scale) -> list[AvailabilitySpan]:
    """Join neighbours with the same availability. A window without operations is a gap, neither 0 nor 100 %."""
    spans = []
    for share, group in groupby(windows, key=lambda window: window.share):
        if share is not None:
            joined = list(group)
            start_ns, end_ns = joined[0].start_ns, joined[-1].end_ns
            text = f"{format_metric(share, 'share')} from {time_text(start_ns)} to {time_text(end_ns)}"
            left, right = scale.x(start_ns), scale.x(end_ns)
            spans.append(AvailabilitySpan(left, round(right - left, 2), share, text))
    return spans
