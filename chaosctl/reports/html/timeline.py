"""The parts of the SVG timelines: the time axis, the fault bands, and the lanes that show each node's state.

          ░░░ crash ░░░              a `Band` shades the time of a fault
    n1    [1][  down  ]              a `Lane` per node, with a `Mark` for each span
    n2          [2            ]      n2 led in election term 2
          0 s      1 s      2 s      the `Scale`

A lane also has a short stroke wherever its node decided something, such as the outcome of a transaction. All timelines
have the same width and margins, so their axes line up. They share the tooltip of an operation too.

This module computes the coordinates, and the templates draw them.
"""

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import islice

from chaosctl.analysis.history.downtimes import downtimes_of
from chaosctl.analysis.history.event_index import EventName
from chaosctl.analysis.history.events import event_rows
from chaosctl.analysis.history.files.stored_run import StoredRun
from chaosctl.analysis.history.leadership import terms_of
from chaosctl.analysis.history.phases import FaultPeriod, Phases
from chaosctl.analysis.history.records import NOT_SENT, Operation
from chaosctl.reports.fault_text import affected_nodes, name_and_kind
from chaosctl.reports.formatting import format_number, time_text
from chaosctl.support.text import printable, printable_json
from chaosctl.support.units import NS_PER_MS, NS_PER_S

# In SVG units. The axis starts to the right of the labels.
WIDTH = 1000
LABEL_WIDTH = 110
CHAR_WIDTH = 7
RIGHT_MARGIN = 10
AXIS_WIDTH = WIDTH - LABEL_WIDTH - RIGHT_MARGIN
MIN_BAND_WIDTH = 2.0  # Even an instant stays visible.
MIN_MARK_WIDTH = 1.5

MAX_TICK_STEPS = 12

# These bound the size of a page.
MAX_LANES = 40
MAX_TERMS = 1500
MAX_BANDS = 1000

DECISION_EVENTS = frozenset({"decided", "committed", "aborted", "ended"})
"""Events that are drawn as decisions."""


@dataclass(frozen=True)
class Scale:
    """Maps a time range onto the x axis."""

    start_ns: int
    end_ns: int

    def x(self, time_ns: int) -> float:
        """Return the x coordinate of a time, clamped to the range."""
        share = (time_ns - self.start_ns) / max(1, self.end_ns - self.start_ns)
        clamped = max(0.0, min(1.0, share))
        return round(LABEL_WIDTH + clamped * AXIS_WIDTH, 2)

    def ticks(self) -> Iterator[tuple[float, str]]:
        """Yield (x, label) for about ten round times."""
        span_ns = max(1, self.end_ns - self.start_ns)
        round_steps = (size * 10**power for power in range(18) for size in (1, 2, 5))  # 1, 2, 5, 10, 20, ...
        step_ns = next(step for step in round_steps if span_ns <= MAX_TICK_STEPS * step)
        unit, unit_ns = ("ms", NS_PER_MS) if step_ns < 100 * NS_PER_MS else ("s", NS_PER_S)

        first_ns = (self.start_ns + step_ns - 1) // step_ns * step_ns  # Rounded up to a whole step.
        for time_ns in range(first_ns, self.end_ns + 1, step_ns):
            yield self.x(time_ns), f"{format_number(time_ns / unit_ns)} {unit}"


@dataclass(frozen=True)
class Band:
    """The time in which a fault was active; `where` names its nodes."""

    name: str
    x: float
    width: float
    kind: str = ""
    where: str = ""


@dataclass(frozen=True)
class Mark:
    """A time span in a lane. `kind` is its CSS class, `text` its tooltip, and `label` is written on it."""

    x: float
    width: float
    kind: str
    text: str
    label: str = ""


@dataclass
class Lane:
    """One node's row: its time spans, and an SVG path for each kind of instant event."""

    name: str
    marks: list[Mark] = field(default_factory=list)
    paths: dict[str, str] = field(default_factory=dict)


@dataclass(frozen=True)
class Lanes:
    """The lanes of a picture, with notes on any that were omitted."""

    lanes: list[Lane]
    notes: list[str]

    @property
    def kinds(self) -> set[str]:
        """Return the kinds of marks and paths that the picture shows."""
        kinds: set[str] = set()
        for lane in self.lanes:
            kinds.update(mark.kind for mark in lane.marks)
            kinds.update(lane.paths)
        return kinds


def node_lanes(run: StoredRun, phases: Phases, scale: Scale) -> Lanes:
    """Return a lane for each node that has something to show: its terms, its decisions, and when it was down."""
    names = run.recording.info.nodes
    decisions = _decision_xs(run, scale)
    lanes = []
    for node in names[:MAX_LANES]:
        lane = Lane(printable(node))
        lane.marks += _downtime_marks(run, node, phases.end_ns, scale)
        lane.marks += _leader_marks(run, node, scale)
        if node in decisions:
            # In an SVG path, "M x 19 v6" moves to (x, 19) and draws 6 units down: a stroke at the bottom of the lane.
            lane.paths["decided"] = "".join(f"M{x} 19v6" for x in sorted(decisions[node]))
        if lane.marks or lane.paths:
            lanes.append(lane)

    notes = [f"the first {MAX_LANES} of {len(names):,} nodes"] if len(names) > MAX_LANES else []
    return Lanes(lanes, notes)


def fault_bands(phases: Phases, scale: Scale) -> list[Band]:
    """Return a band for each occurrence of a fault within the scale."""
    visible = (fault for fault in phases.faults if fault.end_ns >= scale.start_ns and fault.start_ns <= scale.end_ns)
    return [_band(fault, scale) for fault in islice(visible, MAX_BANDS)]


def outcome_of(completed: Operation | None) -> str:
    """Return ok, fail or info. An unanswered operation is indeterminate (info)."""
    return "info" if completed is None else completed.type


def operation_text(invoked: Operation, completed: Operation | None) -> str:
    """Return an operation's tooltip: client, request, node, result and times."""
    argument = "" if invoked.value is None else f" {printable_json(invoked.value)}"
    request = f"{invoked.client} sent {invoked.f}{argument} to {invoked.node}"
    if completed is None:
        return printable(f"{request}: no answer")
    if completed.error and completed.error[0] == NOT_SENT:
        return printable(f"{invoked.f}{argument} for {invoked.node} was not sent, {time_text(invoked.time)}")

    answer = completed.error if completed.error else completed.value
    result = "" if answer is None else f" {printable_json(answer)}"
    time_span = f"{time_text(invoked.time)} to {time_text(completed.time)}"
    return printable(f"{request}: {completed.type}{result}, {time_span}")


def _downtime_marks(run: StoredRun, node: str, run_end_ns: int, scale: Scale) -> Iterator[Mark]:
    """Yield a mark for each time that a node was down after a crash or exit."""
    for downtime in downtimes_of(run.recording).get(node, ()):
        if downtime.is_death and downtime.died_ns < run_end_ns:
            end_ns = min(downtime.started_ns, run_end_ns)
            text = f"{node} down {time_text(downtime.died_ns)} to {time_text(end_ns)}"
            yield _mark(scale, downtime.died_ns, end_ns, "down", text, label="down")


def _leader_marks(run: StoredRun, node: str, scale: Scale) -> Iterator[Mark]:
    for term in terms_of(run.recording)[:MAX_TERMS]:
        if term.node == node:
            text = f"{node} led term {term.term}, {time_text(term.start_ns)} to {time_text(term.end_ns)}"
            yield _mark(scale, term.start_ns, term.end_ns, "leader", text, label=str(term.term))


def _decision_xs(run: StoredRun, scale: Scale) -> dict[str, set[int]]:
    """Return the x coordinates of each node's decisions.

    A run can have very many decisions. Those that round to the same x become one stroke, which keeps the page small.
    """
    xs: defaultdict[str, set[int]] = defaultdict(set)
    for event in event_rows(run.recording, map(EventName, DECISION_EVENTS)):
        xs[event.node].add(round(scale.x(event.time)))
    return xs


def _band(fault: FaultPeriod, scale: Scale) -> Band:
    left, right = scale.x(fault.start_ns), scale.x(fault.end_ns)
    where = affected_nodes(fault.row)
    name = printable(f"{name_and_kind(fault.row)} {where}")
    width = round(max(MIN_BAND_WIDTH, right - left), 2)
    return Band(name=name, x=left, width=width, kind=printable(fault.row.kind), where=printable(where))


def _mark(scale: Scale, start_ns: int, end_ns: int, kind: str, text: str, label: str = "") -> Mark:
    left, right = scale.x(start_ns), scale.x(end_ns)
    width = round(max(MIN_MARK_WIDTH, right - left), 2)
    label_fits = width > CHAR_WIDTH * (len(label) + 1)
    return Mark(x=left, width=width, kind=kind, text=printable(text), label=label if label_fits else "")
