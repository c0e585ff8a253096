"""Fault schedules for `explore`: where a fault can be placed, and how a worker runs one schedule.

A place is one occurrence of a message, or of a named point in a node's code, like a failpoint in FreeBSD's fail(9) or
etcd's gofail. At a point, the node can crash and restart quickly, crash and restart late, or stall. A message can be
dropped, duplicated, delayed, or duplicated with a late copy. "Late" means after every timeout of the system.
"""

import time
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import lru_cache
from typing import NamedTuple

from chaosctl.catalogue import catalogue, load_check, load_workload, pattern_of
from chaosctl.errors import RunError
from chaosctl.experiment.load import load
from chaosctl.experiment.model import Experiment, FaultTable, Match, When
from chaosctl.experiment.timeouts import Timeouts
from chaosctl.experiment.values import Range, duration_text
from chaosctl.faults.link_faults import Delay, Duplicate, Loss
from chaosctl.faults.node_faults import Crash, Operator, Stall
from chaosctl.history.event_types.runner import PointReached, Ready
from chaosctl.history.recording import Recording
from chaosctl.history.records import Event, MessageRow
from chaosctl.node.messages import RUNNER
from chaosctl.node.pattern import Pattern
from chaosctl.runner.plan import Plan, make_plan
from chaosctl.runner.run import MAX_EXTENSIONS, extended, judge_in_simulation

AT_POINT = ("crash", "crash-late", "stall")

TO_MESSAGE = ("drop", "duplicate", "delay", "duplicate-late")

LATE_FACTOR = 1.5
"""A late restart, stall or delay, as a multiple of the system's longest timeout."""

FAST_FACTOR = 0.2
"""A fast restart, as a multiple of the system's shortest timeout."""


class Place(NamedTuple):
    """The `nth` time that `node` reaches the point `name`, or sends a message of that type to `dest`."""

    node: str
    name: str
    dest: str
    nth: int

    @property
    def site(self) -> str:
        """The place without its occurrence number. Reports have one row per site."""
        return f"{self.name} {self.node}->{self.dest}" if self.dest else f"{self.node}/{self.name}"

    def __str__(self) -> str:
        """Return `n1/voter.vote:pre#1` or `prepare n1->n2#1`."""
        return f"{self.site}#{self.nth}"


class PlacedFault(NamedTuple):
    """One fault at one place. `what` is from AT_POINT or TO_MESSAGE. Kept small: workers receive thousands."""

    place: Place
    what: str

    def __str__(self) -> str:
        """Return the fault in words."""
        return f"{self.what} at {self.place}" if not self.place.dest else f"{self.what} {self.place}"


Schedule = tuple[PlacedFault, ...]


class FaultDurations(NamedTuple):
    """Durations in seconds: `fast` is shorter than every timeout of the system, and `late` is longer."""

    fast: float
    late: float

    @classmethod
    def of(cls, experiment: Experiment, pattern: Pattern | None) -> "FaultDurations":
        """Derive the durations from the pattern's timeouts, or from the client timeout if it has none."""
        lengths = Timeouts(experiment, pattern).lengths.values()
        timeouts = [length for length in lengths if length > 0] or [experiment.workload.timeout]
        return cls(round(FAST_FACTOR * min(timeouts), 6), round(LATE_FACTOR * max(timeouts), 6))


@dataclass(frozen=True)
class Attempt:
    """A worker's job: one schedule for the experiment `text`, which is TOML without faults."""

    text: str
    seed: int
    schedule: tuple[PlacedFault, ...]
    occurrences: int = 0
    """How many occurrences of each site to report in `Outcome.places`."""


@dataclass(frozen=True)
class Outcome:
    """The result of an attempt."""

    verdict: str
    why: str
    violated: tuple[str, ...] = ()
    """The names of the failed checks."""
    missed: bool = False
    """Whether one of the faults never started or had no effect."""
    places: tuple[tuple[int, Place], ...] = ()
    """The places that the run reached, each with its time in nanoseconds."""
    cpu_s: float = 0.0
    is_suspected: bool = False
    extended: Experiment | None = None
    """The experiment that gave the verdict, if it needed more time than the file allows."""


def try_schedule(attempt: Attempt) -> Outcome:
    """Simulate an attempt in memory. Only the verdict matters, so no metrics are computed."""
    started = time.process_time()
    experiment, pattern, durations = prepared(attempt.text)
    faulty = scheduled(experiment, attempt.schedule, durations)
    plan = plan_of(faulty, attempt.seed, pattern)
    needs_places = attempt.occurrences > 0
    needs_messages = needs_places or any("messages" in load_check(name).needs for name in plan.check_names)

    try:
        recording, verdict = judge_in_simulation(plan, messages_wanted=needs_messages, report_points=needs_places)
        # A run may end before the system could recover. Only a longer run shows whether it would have.
        for _ in range(MAX_EXTENSIONS):
            longer = extended(plan, verdict)
            if longer is None:
                break
            plan = longer
            _, verdict = judge_in_simulation(plan, messages_wanted=needs_messages)
    except RunError as error:
        return Outcome("unknown", str(error))

    placed_faults = len(faulty.faults) - len(operator_commands(faulty))
    return Outcome(
        verdict=verdict.verdict,
        why=verdict.why,
        is_suspected=verdict.is_suspected,
        extended=None if plan.experiment is faulty else plan.experiment,
        violated=tuple(name for name, check in verdict.checks.items() if check.valid == "fail"),
        missed=_count_effective_faults(recording) < placed_faults,
        places=tuple(places_of(recording, attempt.occurrences)) if needs_places else (),
        cpu_s=time.process_time() - started,
    )


def plan_of(experiment: Experiment, seed: int, pattern: Pattern | None) -> Plan:
    return make_plan(experiment, seed, pattern, load_workload)


@lru_cache(maxsize=8)
def prepared(text: str) -> tuple[Experiment, Pattern | None, FaultDurations]:
    """Parse an experiment once per worker, and return it with its pattern and fault durations."""
    experiment = load(text, catalogue())
    pattern = pattern_of(experiment)
    return experiment, pattern, FaultDurations.of(experiment, pattern)


def faults_at(place: Place) -> list[PlacedFault]:
    """Return every single fault at a place."""
    return [PlacedFault(place, what) for what in (TO_MESSAGE if place.dest else AT_POINT)]


def places_of(recording: Recording, occurrences: int) -> list[tuple[int, Place]]:
    """Return (time in ns, place) for the first `occurrences` of each site, in time order.

    Only places during the workload count, because no fault is active before or after it.
    """
    end_ns = recording.info.load_end_ns
    reached_ns: dict[Place, int] = {}
    for time_ns, place in (*_points(list(recording.events)), *_messages(recording.messages())):
        reached_ns.setdefault(place, time_ns)  # A point that stalls is recorded twice.
    counts: Counter[str] = Counter()
    places = []
    for place, time_ns in sorted(reached_ns.items(), key=lambda entry: entry[1]):
        if 0 <= time_ns < end_ns and counts[place.site] < occurrences:
            counts[place.site] += 1
            places.append((time_ns, place))
    return places


@lru_cache(maxsize=4096)  # Each fault recurs in many pairs.
def faults_of(fault: PlacedFault, durations: FaultDurations) -> tuple[FaultTable, ...]:
    """Translate a placed fault into `[[faults]]` tables. A late duplicate needs two: a delay and a duplicate."""
    place = fault.place
    fast, late = _fixed(durations.fast), _fixed(durations.late)
    tables: dict[str, tuple[FaultTable, ...]]
    if place.dest:
        message = Match(message=place.name, source=place.node, dest=place.dest, nth=place.nth)
        tables = {
            "drop": (Loss(match=message),),
            "duplicate": (Duplicate(match=message),),
            "delay": (Delay(match=message, amount=late),),
            "duplicate-late": (Delay(match=message, amount=late), Duplicate(match=message)),
        }
    else:
        point = When(point=f"{place.node}/{place.name}", nth=place.nth)
        tables = {
            "crash": (Crash(when=point, restart_after=fast),),
            "crash-late": (Crash(when=point, restart_after=late),),
            "stall": (Stall(when=point, duration=late),),
        }
    return tables[fault.what]


def scheduled(experiment: Experiment, schedule: Sequence[PlacedFault], durations: FaultDurations) -> Experiment:
    """Return the experiment with its faults replaced by a schedule. Operator commands stay."""
    tables = [table for fault in schedule for table in faults_of(fault, durations)]
    return experiment.model_copy(update={"faults": [*operator_commands(experiment), *tables]})


def operator_commands(experiment: Experiment) -> list[FaultTable]:
    """Return the operator commands. Although listed as faults, they are requests, like the workload."""
    return [fault for fault in experiment.faults if isinstance(fault, Operator)]


def describe_schedule(schedule: Sequence[PlacedFault], durations: FaultDurations) -> str:
    """Return "drop prepare n1->n2#1, then stall at n1/voter.vote:pre#1 (750ms)"."""
    if not schedule:
        return "no fault at all"
    return ", then ".join(_describe_fault(fault, durations) for fault in schedule)


def _describe_fault(fault: PlacedFault, durations: FaultDurations) -> str:
    match fault.what:
        case "drop" | "duplicate":
            return str(fault)
        case "crash":
            return f"{fault} (back after {duration_text(durations.fast)})"
        case _:
            return f"{fault} ({duration_text(durations.late)})"


def _fixed(seconds: float) -> Range:
    return Range(seconds, seconds)


def _points(events: Sequence[Event]) -> Iterator[tuple[int, Place]]:
    """Yield the points that were reached after every node had been ready for the first time."""
    last_start = max((i for i, event in enumerate(events) if _is_first_start(event)), default=-1)
    for event in events[last_start + 1 :]:
        if event.event == PointReached.event_name() and event.role == RUNNER:
            reached = PointReached.from_row(event)
            yield reached.time, Place(reached.node, reached.point, "", reached.nth)


def _is_first_start(event: Event) -> bool:
    return event.event == Ready.event_name() and event.role == RUNNER and Ready.from_row(event).incarnation == 0


def _messages(rows: Iterator[MessageRow]) -> Iterator[tuple[int, Place]]:
    """Yield the messages sent from time 0 on. A node's messages to itself cross no link, and are skipped."""
    counts: Counter[tuple[str, str, str]] = Counter()
    for row in rows:
        if row.status == "sent" and row.time >= 0 and row.process != row.dest:
            counts[row.process, row.dest, row.type] += 1
            nth = counts[row.process, row.dest, row.type]
            yield row.time, Place(row.process, row.type, row.dest, nth)


def _count_effective_faults(recording: Recording) -> int:
    """Count the placed faults that had an effect. Each occurs at most once."""
    return sum(1 for row in recording.faults if row.phase == "healed" and row.touched and row.kind != "operator")
