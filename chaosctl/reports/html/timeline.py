"""What the pictures over time share: the time axis and the fault bands; and the lanes that show each node's state.

All pictures have the same width and margins, so their time axes line up.
"""

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field

from chaosctl.history.downtimes import downtimes_of
from chaosctl.history.folder import StoredRun
from chaosctl.history.leadership import terms_of
from chaosctl.history.phases import Phases
from chaosctl.history.records import NOT_SENT, Operation
from chaosctl.reports.words import number, time_text
from chaosctl.text import printable, value_text

LABEL, WIDTH = 110, 1000
"""In units of the picture: where time begins, and how wide the picture is."""


@dataclass(frozen=True)
class Scale:
    """The stretch of time (ns) that a picture shows."""

    start_ns: int
    end_ns: int

    def x(self, time_ns: int) -> float:
        """Return where a time stands; what lies outside stands at the edge."""
        share = (time_ns - self.start_ns) / max(1, self.end_ns - self.start_ns)
        return round(LABEL + max(0.0, min(1.0, share)) * (WIDTH - LABEL - 10), 2)

    def ticks(self) -> Iterator[tuple[float, str]]:
        """Yield places and times in seconds or milliseconds, some ten, at steps of 1, 2 or 5."""
        span = max(1, self.end_ns - self.start_ns)
        step = next(size * 10**power for power in range(18) for size in (1, 2, 5) if span <= 12 * size * 10**power)
        for time_ns in range(-(-self.start_ns // step) * step, self.end_ns + 1, step):
            yield self.x(time_ns), f"{number(time_ns / 1e6)} ms" if step < 10**8 else f"{number(time_ns / 1e9)} s"


@dataclass(frozen=True)
class Band:
    """The time in which a fault was active; `where` names its nodes."""

    name: str
    x: float
    width: float
    kind: str = ""
    where: str = ""


MAX_LANES, MAX_TERMS, MAX_BANDS = 40, 1500, 1000

DECIDED = frozenset({"decided", "committed", "aborted", "ended"})
"""Events by which nodes say that something is settled."""


@dataclass(frozen=True)
class Mark:
    """A time span in a lane; `kind` is its CSS class."""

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
    """All lanes of a picture, and what is to be said of what it leaves out."""

    lanes: list[Lane]
    notes: list[str]

    @property
    def kinds(self) -> set[str]:
        """Return the kinds of marks and paths that the picture shows."""
        return {kind for lane in self.lanes for kind in (*(mark.kind for mark in lane.marks), *lane.paths)}


def nodes(run: StoredRun, phases: Phases, scale: Scale) -> Lanes:
    """Return one lane per node: its terms, its decisions, and when it was down."""
    names = run.recording.declared.nodes
    lanes = {name: Lane(printable(name)) for name in names[:MAX_LANES]}
    for node, start_ns, end_ns in _downtimes(run, phases.end_ns):
        if node in lanes:
            text = f"{node} down {time_text(start_ns)} to {time_text(end_ns)}"
            lanes[node].marks.append(_mark(scale, start_ns, end_ns, "down", text, "down"))
    for led in terms_of(run.recording)[:MAX_TERMS]:
        if led.node in lanes:
            text = f"{led.node} led term {led.term}, {time_text(led.start_ns)} to {time_text(led.end_ns)}"
            mark = _mark(scale, led.start_ns, led.end_ns, "leader", text, f"{led.term}")
            lanes[led.node].marks.append(mark)
    ticks: defaultdict[str, set[float]] = defaultdict(set)
    for event in run.recording.events:
        if event.event in DECIDED and event.node in lanes and event.role != "runner":
            ticks[event.node].add(round(scale.x(event.time)))
    for node, places in ticks.items():
        lanes[node].paths["decided"] = "".join(f"M{x:g} 19v6" for x in sorted(places))
    return Lanes(list(lanes.values()), _left_out("nodes", len(names)))


def outcome_of(completed: Operation | None) -> str:
    """Return ok, fail or info; without an answer nobody knows."""
    return "info" if completed is None else completed.type


def operation_text(invoked: Operation, completed: Operation | None) -> str:
    """Return an operation as a sentence: what was asked, of whom, and what came of it."""
    asked = "" if invoked.value is None else f" {value_text(invoked.value)}"
    if completed is None:
        return printable(f"{invoked.client} sent {invoked.f}{asked} to {invoked.node}: no answer")
    if completed.error and completed.error[0] == NOT_SENT:
        return printable(f"{invoked.f}{asked} for {invoked.node} was not sent, {time_text(invoked.time)}")
    answer = completed.error if completed.error else completed.value
    said = "" if answer is None else f" {value_text(answer)}"
    took = f"{time_text(invoked.time)} to {time_text(completed.time)}"
    return printable(f"{invoked.client} sent {invoked.f}{asked} to {invoked.node}: {completed.type}{said}, {took}")


def _downtimes(run: StoredRun, end_ns: int) -> list[tuple[str, int, int]]:
    """Return (node, from, to) for each time that a node was not there after it had been."""
    found = ((node, one) for node, times in downtimes_of(run.recording).items() for one in times if one.is_death)
    return [(node, one.died_ns, min(one.started_ns, end_ns)) for node, one in found if one.died_ns < end_ns]


def _mark(scale: Scale, start_ns: int, end_ns: int, kind: str, text: str, label: str = "") -> Mark:
    left, right = scale.x(start_ns), scale.x(end_ns)
    width = round(max(1.5, right - left), 2)
    return Mark(left, width, kind, printable(text), label if width > 12 else "")


def _left_out(what: str, count: int) -> list[str]:
    return [f"the first {MAX_LANES} of {count:,} {what}"] if count > MAX_LANES else []


def bands(phases: Phases, scale: Scale) -> list[Band]:
    """Return a band for each occurrence of a fault within the scale."""
    there = (one for one in phases.occurrences if one.end_ns >= scale.start_ns and one.start_ns <= scale.end_ns)
    found = []
    for one in there:
        left, right = scale.x(one.start_ns), scale.x(one.end_ns)
        name = one.row.name if one.row.kind in one.row.name else f"{one.row.name} ({one.row.kind})"
        where = " | ".join(",".join(group) for group in one.row.groups) or ",".join(one.row.targets)
        found.append(
            Band(
                printable(f"{name} {where}"),
                left,
                round(max(2.0, right - left), 2),
                printable(one.row.kind),
                printable(where),
            )
        )
    return found[:MAX_BANDS]
