"""Plots of what the clients saw: each operation as a point, and availability over time.

The point plot follows Jepsen's latency-raw.png (jepsen.checker.perf). Coordinates are SVG units: y grows downwards.
"""

import math
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import groupby
from typing import NamedTuple

from chaosctl.history.calls import Call, load_of
from chaosctl.history.recording import Recording
from chaosctl.history.records import NOT_SENT
from chaosctl.metrics.demand import Window, availability_windows
from chaosctl.reports.html.timeline import MAX_LANES, Scale, operation_text
from chaosctl.reports.words import amount, time_text
from chaosctl.text import printable

RESULTS = {
    "ok": "ok",
    "refused": "correctly refused",
    "late": "answered too late",
    "info": "indeterminate",
    "fail": "failed",
    "not-sent": "not sent",
}
"""CSS class and legend of each result, in drawing order: failures lie on top of successes."""

NOT_SENT_Y, TOP_Y, BOTTOM_Y = 8, 26, 216
"""An operation that was not sent has no latency, so it gets a row above the axis."""

MAX_POINTS_PER_RESULT = 3000

# Availability is measured in windows: equal parts of the run.
MIN_WINDOWS, MAX_WINDOWS = 10, 300
OPERATIONS_PER_WINDOW = 3


@dataclass(frozen=True)
class Points:
    """The operations with one result: how many there are, and (x, y, tooltip) of those that are drawn."""

    result: str
    label: str
    count: int
    drawn: list[tuple[float, float, str]]


@dataclass(frozen=True)
class LatencyPlot:
    """Operations by due time and latency. `ticks` are (y, label); `timeout_y` is None if it is above the plot."""

    groups: list[Points]
    ticks: list[tuple[float, str]]
    timeout_y: float | None

    @property
    def is_thinned(self) -> bool:
        """Whether some points stand for several operations."""
        return any(len(group.drawn) < group.count for group in self.groups)


@dataclass(frozen=True)
class Step:
    """A time span with one availability, from 0 to 1."""

    x: float
    width: float
    share: float
    text: str


class AvailabilityRow(NamedTuple):
    """The availability of one node, or of the whole system, over time."""

    label: str
    steps: list[Step]


def latency_plot(recording: Recording, scale: Scale) -> LatencyPlot:
    """Return the workload's operations as points, on a logarithmic latency axis of whole decades."""
    calls = load_of(recording)
    axis = _LatencyAxis.around(calls)

    by_result: defaultdict[str, list[_Point]] = defaultdict(list)
    for call in calls:
        result = _result(call)
        y = NOT_SENT_Y if result == "not-sent" else axis.y(call.latency_ns)
        by_result[result].append(_Point(scale.x(call.due_ns), y, call))

    groups = []
    for result, label in RESULTS.items():
        if points := by_result[result]:
            drawn = [(x, y, operation_text(call.invoked, call.completed)) for x, y, call in _thinned(points)]
            groups.append(Points(result, label, len(points), drawn))

    ticks = list(axis.ticks())
    if by_result["not-sent"]:
        ticks.append((NOT_SENT_Y, "not sent"))
    timeout_ns = recording.info.timeout * 1e9
    timeout_y = axis.y(timeout_ns) if timeout_ns <= 10**axis.high else None
    return LatencyPlot(groups, ticks, timeout_y)


def availability_rows(recording: Recording, scale: Scale) -> list[AvailabilityRow]:
    """Return availability over time: of the whole system, then of each node that clients use, the worst if many."""
    calls = load_of(recording)
    used = {call.invoked.node for call in calls}
    nodes = [node for node in recording.info.nodes if node in used]

    # All rows have the same windows, each long enough to hold a few operations of every node.
    calls_per_node = len(calls) // max(1, len(nodes))
    wanted = max(MIN_WINDOWS, calls_per_node // OPERATIONS_PER_WINDOW)
    window_count = _window_count(scale.end_ns, wanted)

    rows = []
    for node in nodes:
        windows = availability_windows(recording, window_count, node=node)
        rows.append(AvailabilityRow(printable(node), _steps(windows, scale)))
    if len(rows) == 1:  # A row for the whole system would repeat it.
        return rows
    if len(rows) > MAX_LANES:
        rows.sort(key=lambda row: _unavailable_area(row.steps), reverse=True)

    windows = availability_windows(recording, window_count)
    return [AvailabilityRow("all nodes", _steps(windows, scale)), *rows[:MAX_LANES]]


class _Point(NamedTuple):
    x: float
    y: float
    call: Call


class _LatencyAxis(NamedTuple):
    """A logarithmic axis from 10**low to 10**high nanoseconds."""

    low: int
    high: int

    @classmethod
    def around(cls, calls: Sequence[Call]) -> "_LatencyAxis":
        """Return the shortest axis that holds all latencies. Without any, it starts at 1 ms."""
        latencies_ns = [call.latency_ns for call in calls if call.error != NOT_SENT and call.latency_ns > 0]
        low = math.floor(math.log10(min(latencies_ns, default=10**6)))
        high = math.ceil(math.log10(max(latencies_ns, default=10**6)))
        return cls(low, max(high, low + 1))

    def y(self, latency_ns: float) -> float:
        decades = math.log10(max(latency_ns, 10**self.low)) - self.low
        share = decades / (self.high - self.low)
        return round(BOTTOM_Y - share * (BOTTOM_Y - TOP_Y), 1)

    def ticks(self) -> Iterator[tuple[float, str]]:
        """Yield (y, label) for each power of ten."""
        for power in range(self.low, self.high + 1):
            latency_ns = 10**power
            label = f"{latency_ns / 1e6:g} ms" if latency_ns < 10**9 else f"{latency_ns / 1e9:g} s"
            yield self.y(latency_ns), label


def _window_count(end_ns: int, wanted: int) -> int:
    """Return the number of windows closest to `wanted` that gives them a round length.

    Faults mostly begin at round times. With other lengths, an outage would seem to precede its fault.
    """
    lengths_ns = (size * 10**power for power in range(12) for size in (10, 25, 50))
    counts = (max(1, round(end_ns / length_ns)) for length_ns in lengths_ns)
    allowed = [count for count in counts if count <= MAX_WINDOWS]
    return min(allowed, key=lambda count: abs(count - wanted), default=1)


def _unavailable_area(steps: Sequence[Step]) -> float:
    return sum((1 - step.share) * step.width for step in steps)


def _result(call: Call) -> str:
    if call.in_time:
        return "ok" if call.outcome == "ok" else "refused"
    if call.is_answered:
        return "late"
    return "not-sent" if call.error == NOT_SENT else call.outcome


def _thinned(points: list[_Point]) -> list[_Point]:
    """Return one point per cell of a grid just coarse enough. Unlike a random sample, this keeps every outlier."""
    kept = points
    cell_size = 1.5
    while len(kept) > MAX_POINTS_PER_RESULT:
        by_cell = {(point.x // cell_size, point.y // cell_size): point for point in points}
        kept = list(by_cell.values())
        cell_size *= 1.4
    return kept


def _steps(windows: Sequence[Window], scale: Scale) -> list[Step]:
    """Join neighbours with the same availability. A window without demand is a gap, neither 0 nor 100 %."""
    steps = []
    for share, group in groupby(windows, key=lambda window: window.share):
        if share is not None:
            joined = list(group)
            start_ns, end_ns = joined[0].start_ns, joined[-1].end_ns
            text = f"{amount(share, 'share')} from {time_text(start_ns)} to {time_text(end_ns)}"
            left, right = scale.x(start_ns), scale.x(end_ns)
            steps.append(Step(left, round(right - left, 2), share, text))
    return steps
