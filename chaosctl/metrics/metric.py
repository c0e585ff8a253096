"""The `Metric` protocol with its input and its values, and the usual ways to count, share and time by phase."""

from collections import Counter
from functools import cached_property
from typing import Any, ClassVar, NamedTuple, Protocol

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
        return Interval(start_ns, max(start_ns, self.phases.end_ns if end_ns is None else end_ns), end_ns is None)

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
        start_ns, end_ns = max(start_ns, self.start_ns), min(end_ns, self.end_ns)
        return Interval(start_ns, max(start_ns, end_ns), self.is_open and start_ns < end_ns)


def longest(intervals: list[Interval], phase: str = ALL, node: str = "", **extra: Any) -> MeasuredValue:
    """Return the longest interval in seconds. An open one is a lower bound, which cannot meet a `max` threshold."""
    seconds, is_open = max((interval.seconds, interval.is_open) for interval in intervals)
    return MeasuredValue(
        seconds, len(intervals), phase, node=node, extra=extra | ({"at_least": True} if is_open else {})
    )


def counts_by_phase(
    observed: Observed, times_ns: list[int], samples: int, *, at_least: bool = False
) -> list[MeasuredValue]:
    """Return how many times fall into each phase; nothing without samples. `all` covers the whole run."""
    counts = Counter(map(observed.phases.phase, times_ns))
    counts[ALL] = len(times_ns)
    return [
        MeasuredValue(counts[phase], samples, phase, extra={"at_least": True} if at_least else {})
        for phase in PHASES
        if samples and (counts[phase] or observed.phases.spans(phase))
    ]


def shares_by_phase(observed: Observed, samples: list[tuple[int, bool]], side: str = "") -> list[MeasuredValue]:
    """Return the share of true samples for each phase that has samples. Each comes with its time in nanoseconds."""
    total = Counter(phase for time_ns, _ in samples for phase in observed.phases_at(time_ns))
    true = Counter(phase for time_ns, is_true in samples if is_true for phase in observed.phases_at(time_ns))
    return [MeasuredValue(true[phase] / total[phase], total[phase], phase, side) for phase in PHASES if total[phase]]
