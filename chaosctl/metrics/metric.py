"""The `Metric` protocol with its input and its values, and the usual ways to count, share and time by phase.

A metric returns one `MeasuredValue` for each part of the run that it can measure. The *phases* are `before` the first
fault, during `faults`, `after` them, and `all`. The *samples* of a value are the observations that it rests on.
A value with `extra.at_least` is a lower bound: the run ended before the true value was known.
"""

from collections import Counter
from functools import cached_property
from typing import ClassVar, NamedTuple, Protocol

from chaosctl.history.calls import Call, load_of
from chaosctl.history.events import node_events
from chaosctl.history.leadership import LeaderTerm, terms_of
from chaosctl.history.measurements import MeasuredValue
from chaosctl.history.phases import AFTER, ALL, BEFORE, FAULTS, Phases
from chaosctl.history.recording import Recording
from chaosctl.history.records import Event

PHASES = (ALL, BEFORE, FAULTS, AFTER)


class Metric(Protocol):
    """A metric, named in the registry; its docstring is what `chaosctl list` says of it.

    `better` is "higher", "lower" or "" (a count that is neither); `dimensions` those of phase, side, f, node it has.
    For `validate`, it may also have `needs` (see experiment/measurable.py) and `types`, its values of `extra.type`.
    A metric of damage, which no delay causes in a correct system, sets `depends_on_time = False`.
    """

    unit: ClassVar[str]
    better: ClassVar[str]
    dimensions: ClassVar[tuple[str, ...]]

    def measure(self, observed: "Observed") -> list[MeasuredValue]:
        """Return the metric's values; an empty list if the run cannot show it."""


class Observed:
    """A recording with its phases: the input of every metric."""

    def __init__(self, recording: Recording) -> None:
        self.recording = recording
        self.phases = Phases.of(recording)

    @cached_property
    def calls(self) -> list[Call]:
        """Operations of the load, in order of invocation, without the final reads."""
        return load_of(self.recording)

    @cached_property
    def terms(self) -> list[LeaderTerm]:
        """The terms of all leaders; empty if the system has no leader."""
        return terms_of(self.recording)

    def phases_at(self, time_ns: int) -> tuple[str, ...]:
        """Return the phases in whose rates and shares a time counts. `all` does not include the grace period."""
        if not 0 <= time_ns < self.phases.end_ns:
            return ()
        phase = self.phases.phase(time_ns)
        return (ALL, phase) if time_ns < self.phases.duration_ns else (phase,)

    def interval(self, start_ns: int, end_ns: int | None) -> "Interval":
        """Return the interval between two times. Without an end, it is open and lasts as long as the run."""
        is_open = end_ns is None
        if end_ns is None:
            end_ns = self.phases.end_ns
        return Interval(start_ns, max(start_ns, end_ns), is_open)

    def events(self, *names: str) -> list[Event]:
        """Return the rows that nodes emitted under these names, to count them. `events_of` reads their fields."""
        return node_events(self.recording, *names)


class Interval(NamedTuple):
    """How long something took. If it `is_open`, it had not finished at `end_ns`."""

    start_ns: int
    end_ns: int
    is_open: bool = False

    @property
    def seconds(self) -> float:
        """The length."""
        return (self.end_ns - self.start_ns) / 1e9

    def within(self, start_ns: int, end_ns: int) -> "Interval":
        """Return the part between two times, which may be empty."""
        start_ns = max(start_ns, self.start_ns)
        end_ns = min(end_ns, self.end_ns)
        if start_ns >= end_ns:
            return Interval(start_ns, start_ns)
        return Interval(start_ns, end_ns, self.is_open)


def longest(intervals: list[Interval], phase: str = ALL, node: str = "", **extra: object) -> MeasuredValue:
    """Return the longest interval in seconds. An open one is a lower bound, which cannot meet a `max` threshold."""
    worst = max(intervals, key=lambda interval: (interval.seconds, interval.is_open))
    if worst.is_open:
        extra["at_least"] = True
    return MeasuredValue(worst.seconds, len(intervals), phase, node=node, extra=extra)


def counts_by_phase(
    observed: Observed, times_ns: list[int], samples: int, *, at_least: bool = False
) -> list[MeasuredValue]:
    """Return how many times fall into each phase; nothing without samples. `all` covers the whole run."""
    if not samples:
        return []
    counts = Counter(observed.phases.phase(time_ns) for time_ns in times_ns)
    counts[ALL] = len(times_ns)

    values = []
    for phase in PHASES:
        if counts[phase] or observed.phases.spans(phase):
            extra = {"at_least": True} if at_least else {}
            values.append(MeasuredValue(counts[phase], samples, phase, extra=extra))
    return values


def shares_by_phase(observed: Observed, samples: list[tuple[int, bool]], side: str = "") -> list[MeasuredValue]:
    """Return the share of hits for each phase that has samples.

    A sample is a time in nanoseconds, and whether it is a hit: for example, whether the read at that time was stale.
    """
    totals = Counter[str]()
    hits = Counter[str]()
    for time_ns, is_hit in samples:
        for phase in observed.phases_at(time_ns):
            totals[phase] += 1
            if is_hit:
                hits[phase] += 1
    phases = [phase for phase in PHASES if totals[phase]]
    return [MeasuredValue(hits[phase] / totals[phase], totals[phase], phase, side) for phase in phases]
