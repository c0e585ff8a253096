"""What a metric is, and the building blocks that most metrics share.

A metric is a class with a method `measure`. It gets the finished run as an `Observed`, and returns one `MeasuredValue`
for each part of the run that it can measure. The usual parts are the *phases*:

    |--------------- duration ---------------|-- grace period --|
    |   before   |   faults   |              after              |
    |------------------ all -----------------|

Faults happen during the experiment's `duration`. Rates and ratios for `all` exclude the grace period, because a longer
one would make them look better. Anomalies such as stale reads count whenever they happen.

Most metrics collect their observations, and pass them to one of three functions:

- `counts_by_phase` takes times, such as those of elections.
- `ratios_by_phase` takes `RatioSample`s, such as reads that were stale or not.
- `longest_duration` takes `Interval`s, such as those from a crash to the next leader.

Each value also has the number of observations behind it: its *samples*.
"""

from abc import ABC, abstractmethod
from collections import Counter
from functools import cached_property
from typing import Literal, NamedTuple

from chaosctl.analysis.facts.consensus.leadership import LeaderTerm, terms_of
from chaosctl.analysis.facts.run.phases import AFTER, ALL, BEFORE, FAULTS, PhaseName, Phases
from chaosctl.experiment.catalogue import FileNeed
from chaosctl.recording.calls import Call, workload_calls
from chaosctl.recording.events import node_events
from chaosctl.recording.files.measurements import MeasuredValue
from chaosctl.recording.recording import Recording
from chaosctl.recording.records import EventRow
from chaosctl.recording.spans import Span, clip_span
from chaosctl.support.units import END_OF_TIME, NS_PER_S

PHASES: tuple[PhaseName, ...] = (ALL, BEFORE, FAULTS, AFTER)

FIRST_REVISION = 1

UNCERTAIN_CAUSE = "cause_s"
"""The key of `extra` for how much wider the bounds of a time are, because any of several faults may have begun it."""

COMMAND_TIME = "command_s"
"""The key in `extra` that says by how much the commands of a fault have widened the bounds of a time."""

Direction = Literal["higher", "lower", ""]
"""Which values of a metric are better. It is empty for a count that is neither good nor bad."""

Dimension = Literal["phase", "side", "f", "node", "region", "fault"]
"""What a metric can be broken down by: the phase, side of a partition, operation, node, region or fault."""


class Metric(ABC):
    """A measurement of a run. `chaosctl list` prints the docstring of each metric."""

    unit: str
    """Such as "s", "share" or "messages"."""
    better: Direction
    dimensions: tuple[Dimension, ...] = ()
    """What it can be broken down by. Otherwise it has one value for the whole run."""
    needs: tuple[FileNeed, ...] = ()
    """What an experiment must have, such as a leader (see `needs.py`). Otherwise `validate` rejects a threshold."""
    types: tuple[str, ...] = ()
    """The kinds into which the metric splits its value, such as the causes of aborts."""
    depends_on_time: bool = True
    """False if a slow machine cannot make the value worse in a correct system, as with lost writes."""
    counts_violations: bool = False
    """The value depends on time, but a system that promises 0 keeps that on any machine, as with stale reads."""
    measures_damage: bool = False
    """Any value above 0 is damage to data. Reports then give it no tick, even if it meets a threshold."""
    revision: int = FIRST_REVISION
    """Raise it with each change that gives the same system another value, so that older baselines leave it out."""

    @abstractmethod
    def measure(self, observed: "Observed") -> list[MeasuredValue]:
        """Return the metric's values; an empty list if the run cannot show it."""

    def oldest_comparable_revision(self, _recording: Recording, /) -> int:
        """Return the oldest revision that agrees with this one on a run. Override it if a change affects only some."""
        return self.revision


class Observed:
    """A recording with its phases: the input of every metric."""

    def __init__(self, recording: Recording) -> None:
        self.recording = recording
        self.phases = Phases.of(recording)

    @cached_property
    def calls(self) -> list[Call]:
        """The operations of the workload, in order of invocation, without the reads of the final state."""
        return workload_calls(self.recording)

    @cached_property
    def terms(self) -> list[LeaderTerm]:
        """Each period in which a node considered itself the leader; empty if the system has no leader."""
        return terms_of(self.recording)

    def phases_at(self, time_ns: int) -> tuple[PhaseName, ...]:
        """Return the phases in whose rates and ratios a time counts.

        That is its own phase and `all`. In the grace period it is only its own phase, and outside the run it is none.
        """
        if not 0 <= time_ns < self.phases.end_ns:
            return ()
        phase = self.phases.phase_at(time_ns)
        return (ALL, phase) if time_ns < self.phases.duration_ns else (phase,)

    def phases_of_anomaly(self, time_ns: int) -> tuple[PhaseName, ...]:
        """Return the phases in which a possible anomaly counts: its own and `all`, or none before the load."""
        return (ALL, self.phases.phase_at(time_ns)) if time_ns >= 0 else ()

    def interval(self, start_ns: int, end_ns: int | None) -> "Interval":
        """Return the interval between two times. If `end_ns` is None, it is open and lasts until the run ends.

        An end before the start gives an empty interval, as when a node was already suspected before it crashed.
        """
        if end_ns is None:
            return Interval(start_ns, max(start_ns, self.phases.end_ns), is_open=True)
        return Interval(start_ns, max(start_ns, end_ns))

    def may_be_longer(self, waits: list["Interval"], phase: PhaseName = ALL) -> bool:
        """Return whether a time derived from these waits of one kind is only a lower bound in this phase.

        That is so if chaosctl has truncated one of them, by healing all faults or by ending the run. Even a short one
        might have become the longest. Ordinary work is in flight at the end too, so an open wait is ignored if it began
        in the grace period, and another one from that period took longer and ended.
        """
        phases = self.phases
        if phases.cut_off_by_repair([wait.span for wait in waits], phase):
            return True
        if phase not in (ALL, phases.phase_at(phases.end_ns - 1)):
            return False
        ordinary = [wait for wait in waits if wait.start_ns > phases.duration_ns and not wait.is_open]
        ordinary_s = max((wait.seconds for wait in ordinary), default=0)
        still_open = [wait for wait in waits if wait.is_open]
        return any(wait.start_ns <= phases.duration_ns or wait.seconds >= ordinary_s for wait in still_open)

    def events(self, *names: str) -> list[EventRow]:
        """Return the events with these names as raw rows. To read an event's own fields, use `events_of` instead."""
        return node_events(self.recording, *names)


class Interval(NamedTuple):
    """How long something took. If it `is_open`, it had not finished at `end_ns`."""

    start_ns: int
    end_ns: int
    is_open: bool = False

    @property
    def seconds(self) -> float:
        """The length."""
        return (self.end_ns - self.start_ns) / NS_PER_S

    @property
    def span(self) -> Span:
        """The start and the end."""
        return self.start_ns, self.end_ns


class RatioSample(NamedTuple):
    """One sample of a ratio. For the ratio of stale reads, it is a read, and a hit is a stale one."""

    time_ns: int
    is_hit: bool


def longest_duration(
    observed: Observed, intervals: list[Interval], phase: PhaseName = ALL, node: str = "", **extra: object
) -> MeasuredValue:
    """Return the longest part of any interval within a phase, in seconds. It is a lower bound if it `may_be_longer`.

    `node` and `extra` label the value. They do not select intervals.
    """
    longest_s = longest_part_s(observed, intervals, phase)
    value = MeasuredValue(longest_s, samples=len(intervals), phase=phase, node=node, extra=extra)
    if observed.may_be_longer(intervals, phase):
        value.mark_as_lower_bound()
    return value


def longest_part_s(
    observed: Observed, intervals: list[Interval], phase: PhaseName, *, is_upper_bound: bool = False
) -> float:
    """Return the longest part of any interval within a phase, or 0. An upper bound covers its `possible_spans`."""
    if phase == ALL:
        return max((interval.seconds for interval in intervals), default=0.0)
    phase_spans = observed.phases.possible_spans(phase) if is_upper_bound else observed.phases.spans(phase)
    spans = []
    for start_ns, end_ns in phase_spans:
        # The nodes keep working until the final reads, so a short grace period must not shorten a wait.
        is_last = phase != FAULTS and end_ns == observed.phases.end_ns
        spans.append((start_ns, END_OF_TIME if is_last else end_ns))
    longest_ns = 0
    for interval in intervals:
        for start_ns, end_ns in clip_span(interval.span, spans):
            longest_ns = max(longest_ns, end_ns - start_ns)
    return longest_ns / NS_PER_S


def counts_by_phase(
    observed: Observed, times_ns: list[int], samples: int, *, is_lower_bound: bool = False
) -> list[MeasuredValue]:
    """Return how many of the times fall into each phase. The count for `all` covers the whole run.

    `samples` is the number of chances that the event had, such as all writes when we count the lost ones. If there was
    no chance, a count of 0 would mean nothing, and the result is empty.
    """
    if not samples:
        return []
    counts = Counter(observed.phases.phase_at(time_ns) for time_ns in times_ns)
    counts[ALL] = len(times_ns)

    values = []
    for phase in PHASES:
        run_has_phase = bool(observed.phases.spans(phase))
        if run_has_phase or counts[phase]:
            value = MeasuredValue(counts[phase], samples=samples, phase=phase)
            if is_lower_bound:
                value.mark_as_lower_bound()
            values.append(value)
    return values


def ratios_by_phase(observed: Observed, observations: list[RatioSample], side: str = "") -> list[MeasuredValue]:
    """Return the ratio of hits for each phase that has observations. `side` only labels the values.

    The hits are anomalies, so `all` covers every phase from time 0 on, even after all faults were healed.
    """
    totals = Counter[str]()
    hits = Counter[str]()
    for time_ns, is_hit in observations:
        counts_in_own_phase = is_hit or not observed.phases.is_uncertain(time_ns, time_ns)
        for phase in observed.phases_of_anomaly(time_ns):
            if phase != ALL and not counts_in_own_phase:
                continue
            totals[phase] += 1
            if is_hit:
                hits[phase] += 1

    return [
        MeasuredValue(hits[phase] / totals[phase], samples=totals[phase], phase=phase, side=side)
        for phase in PHASES
        if totals[phase]
    ]
