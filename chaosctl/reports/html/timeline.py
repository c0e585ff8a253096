"""Lanes over time: a node's with what it led, decided and when it was down; a client's with its operations.

An outcome has a colour, a shape and a height of its own. Where operations are too many to be told apart they are
binned, one mark a bin and outcome, and the page says so: all of them are in the run's folder.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import zip_longest
from typing import Any

from chaosctl.history.calls import calls_of, load_of
from chaosctl.history.downtimes import downtimes_of
from chaosctl.history.folder import StoredRun
from chaosctl.history.leadership import terms_of
from chaosctl.history.phases import Phases
from chaosctl.history.records import Operation
from chaosctl.metrics.demand import Window, availability_windows
from chaosctl.reports.words import number, plain, time_text, value_text

# From run time to a place in a picture. Every picture of a run is as wide, so that they stand under one another.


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
    """A fault while it held, behind everything else."""

    name: str
    start_ns: int
    end_ns: int
    x: float
    width: float


MOST_LANES, MOST_MARKS, BINS = 40, 1500, 450
"""Lanes of one picture, operations that are drawn one by one, and else the bins of a lane."""

OUTCOMES = ("ok", "info", "fail")
DECIDED = frozenset({"decided", "committed", "aborted", "ended"})
"""Events by which nodes say that something is settled."""


@dataclass(frozen=True)
class Mark:
    """Something that took its time; `kind` is its class in the picture."""

    x: float
    width: float
    kind: str
    text: str
    label: str = ""


@dataclass
class Lane:
    """A node or a client, what it did, and (binned) a path an outcome."""

    name: str
    marks: list[Mark] = field(default_factory=list)
    paths: dict[str, str] = field(default_factory=dict)


@dataclass(frozen=True)
class Lanes:
    """All lanes of a picture, and what is to be said of what it leaves out."""

    lanes: list[Lane]
    notes: list[str]
    is_binned: bool = False

    @property
    def kinds(self) -> set[str]:
        """Return the kinds of marks and paths that the picture shows."""
        return {kind for lane in self.lanes for kind in (*(mark.kind for mark in lane.marks), *lane.paths)}


def nodes(run: StoredRun, phases: Phases, scale: Scale) -> Lanes:
    """Return a lane a node: its terms, its decisions, and when it was down."""
    names = run.recording.declared.nodes
    lanes = {name: Lane(plain(name)) for name in names[:MOST_LANES]}
    for node, start_ns, end_ns in _downtimes(run, phases.end_ns):
        if node in lanes:
            text = f"{node} down {time_text(start_ns)} to {time_text(end_ns)}"
            lanes[node].marks.append(_mark(scale, start_ns, end_ns, "down", text, "down"))
    for led in terms_of(run.recording)[:MOST_MARKS]:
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


def clients(run: StoredRun, scale: Scale) -> Lanes:
    """Return a lane a client: its operations from call to answer, under whichever name."""
    calls, at_once = [call[:2] for call in calls_of(run.recording)], run.recording.declared.clients
    by_client: defaultdict[int, list[tuple[Operation, Operation | None]]] = defaultdict(list)
    for invoked, completed in calls:
        by_client[invoked.process % at_once if at_once else invoked.process].append((invoked, completed))
    lanes, is_binned = [], len(calls) > MOST_MARKS
    renamed: list[str] = []
    for _number, own in sorted(by_client.items())[:MOST_LANES]:
        names = list(dict.fromkeys(invoked.client or f"process {invoked.process}" for invoked, _completed in own))
        if len(names) > 1 and not renamed:
            renamed = names[:2]
        lane = Lane(plain(names[0]))
        if is_binned:
            lane.paths = _binned(own, scale)
        else:
            lane.marks = [_operation(*call, scale) for call in own]
        lanes.append(lane)
    notes = _left_out("clients", len(by_client))
    if renamed:
        notes.append(
            plain("After an operation without an answer, a client gets a new name: {} became {}.".format(*renamed))
        )
    if is_binned:
        notes.append(
            f"{len(calls):,} operations, grouped into {BINS} intervals per client. history.jsonl has each of them."
        )
    return Lanes(lanes, notes, is_binned)


def outcome_of(completed: Operation | None) -> str:
    """Return ok, fail or info; without an answer nobody knows."""
    return "info" if completed is None else completed.type


def operation_text(invoked: Operation, completed: Operation | None) -> str:
    """Return an operation as a sentence: what was asked, of whom, and what came of it."""
    asked = "" if invoked.value is None else f" {value_text(invoked.value)}"
    if completed is None:
        return plain(f"{invoked.client} sent {invoked.f}{asked} to {invoked.node}: no answer")
    answer = completed.error if completed.error else completed.value
    said = "" if answer is None else f" {value_text(answer)}"
    took = f"{time_text(invoked.time)} to {time_text(completed.time)}"
    return plain(f"{invoked.client} sent {invoked.f}{asked} to {invoked.node}: {completed.type}{said}, {took}")


def _operation(invoked: Operation, completed: Operation | None, scale: Scale) -> Mark:
    end_ns = scale.end_ns if completed is None else completed.time
    text = operation_text(invoked, completed)
    return _mark(scale, invoked.time, end_ns, outcome_of(completed), text)


def _binned(calls: Iterable[tuple[Operation, Operation | None]], scale: Scale) -> dict[str, str]:
    """Return a path an outcome: a bar in each bin where an operation of that outcome was called."""
    span = max(1, scale.end_ns - scale.start_ns)
    there: dict[str, set[int]] = {outcome: set() for outcome in OUTCOMES}
    for invoked, completed in calls:
        if scale.start_ns <= invoked.time <= scale.end_ns:
            there[outcome_of(completed)].add(min(BINS - 1, (invoked.time - scale.start_ns) * BINS // span))
    width = (scale.x(scale.end_ns) - scale.x(scale.start_ns)) / BINS
    tops = {"ok": (14, 6), "info": (8, 5), "fail": (1, 6)}
    paths = {}
    for outcome, bins in there.items():
        top, height = tops[outcome]
        bars = (f"M{scale.x(scale.start_ns) + place * width:.1f} {top}" for place in sorted(bins))
        if bins:
            paths[outcome] = "".join(f"{bar}h{width:.1f}v{height}h-{width:.1f}z" for bar in bars)
    return paths


def _downtimes(run: StoredRun, end_ns: int) -> list[tuple[str, int, int]]:
    """Return (node, from, to) for each time that a node was not there after it had been."""
    found = ((node, one) for node, times in downtimes_of(run.recording).items() for one in times if one.is_death)
    return [(node, one.died_ns, min(one.started_ns, end_ns)) for node, one in found if one.died_ns < end_ns]


def _mark(scale: Scale, start_ns: int, end_ns: int, kind: str, text: str, label: str = "") -> Mark:
    left, right = scale.x(start_ns), scale.x(end_ns)
    width = round(max(1.5, right - left), 2)
    return Mark(left, width, kind, plain(text), label if width > 12 else "")


def _left_out(what: str, count: int) -> list[str]:
    return [f"the first {MOST_LANES} of {count:,} {what}"] if count > MOST_LANES else []


# What is served and how fast, over time, in windows: the numbers that uPlot draws, and the faults behind them.


LEAST_WINDOWS, MOST_WINDOWS, OPERATIONS = 40, 200, 5
"""Points of a series: as many as a page has room for, but so many operations in each that few are empty."""

MOST_BANDS = 200
"""Occurrences of faults that are drawn; a page says so where there are more."""


def series(run: StoredRun, phases: Phases) -> dict[str, list[Any]]:
    """Return columns over the windows: begin and end (s), availability (%), p50 and p99 of ok answers (ms), operations.

    A window without an operation due has no availability, one without an ok answer no latency: a gap, never 0. While a
    partition has two sides, each has an availability of its own, and the whole has none.
    """
    calls = load_of(run.recording)
    count = min(MOST_WINDOWS, max(LEAST_WINDOWS, len(calls) // OPERATIONS))
    windows = availability_windows(run.recording, count)
    sides = {side: _shares(availability_windows(run.recording, count, side)) for side in phases.named_sides}
    split = [any(share is not None for share in shares) for shares in zip(*sides.values(), strict=True)]
    whole = _shares(windows)
    took: defaultdict[int, list[int]] = defaultdict(list)
    for call in calls:
        if call.outcome == "ok":
            window = min(count - 1, call.invoked.time * count // max(1, phases.end_ns))
            took[window].append(call.ended_ns - call.invoked.time)
    latencies = [sorted(took.get(window, ())) for window in range(count)]
    return {
        "start": [window.start_ns / 1e9 for window in windows],
        "end": [window.end_ns / 1e9 for window in windows],
        "availability": [None if is_split else share for share, is_split in zip_longest(whole, split)],
        **sides,
        "p50": [_quantile_ms(found, 0.5) for found in latencies],
        "p99": [_quantile_ms(found, 0.99) for found in latencies],
        "operations": [window.started + window.missed for window in windows],
    }


def _shares(windows: Sequence[Window]) -> list[float | None]:
    return [None if window.share is None else round(100 * window.share, 2) for window in windows]


def bands(phases: Phases, scale: Scale) -> list[Band]:
    """Return the faults that held at some time of a scale, each once an occurrence."""
    there = (one for one in phases.occurrences if one.end_ns >= scale.start_ns and one.start_ns <= scale.end_ns)
    found = []
    for one in there:
        left, right = scale.x(one.start_ns), scale.x(one.end_ns)
        name = one.row.name if one.row.kind in one.row.name else f"{one.row.name} ({one.row.kind})"
        where = " | ".join(",".join(group) for group in one.row.groups) or ",".join(one.row.targets)
        found.append(Band(plain(f"{name} {where}"), one.start_ns, one.end_ns, left, max(2.0, right - left)))
    return found[:MOST_BANDS]


def _quantile_ms(ordered: list[int], share: float) -> float | None:
    """Return a percentile by nearest rank, in milliseconds."""
    return round(ordered[max(0, -(-int(share * 100) * len(ordered) // 100) - 1)] / 1e6, 3) if ordered else None
