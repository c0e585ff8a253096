"""Every single fault at every place that a run passes, and (pairs) every second fault after a first.

The experiment runs once without faults, all points told. Each place of that run, with each thing that may happen there,
is a schedule; the second fault of a pair is drawn from the run with the first, so that recovery is tried too. A pair is
tried once, in whichever order, and only where neither fault convicts alone. A schedule is an experiment of its own: its
file runs again to the same verdict. An operator's orders are kept, thresholds left out: a figure of one schedule means
nothing.
"""

import time
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import lru_cache
from typing import NamedTuple

from chaosctl.catalogue import catalogue, load_check, load_pattern, load_workload
from chaosctl.errors import RunError
from chaosctl.experiment.load import load
from chaosctl.experiment.model import Experiment, FaultTable, Match, When
from chaosctl.experiment.timeouts import Timeouts
from chaosctl.experiment.values import Range, duration_text
from chaosctl.faults.link_faults import Delay, Duplicate, Loss
from chaosctl.faults.node_faults import Crash, Operator, Stall
from chaosctl.history.recording import Recording
from chaosctl.history.records import Event, MessageRow
from chaosctl.node.messages import RUNNER
from chaosctl.node.pattern import Pattern
from chaosctl.runner.plan import Plan, make_plan
from chaosctl.runner.run import MAX_EXTENSIONS, extended, judge_in_simulation

AT_POINT = ("crash", "crash-late", "stall")

TO_MESSAGE = ("drop", "duplicate", "delay", "duplicate-late")

LATER_THAN, SOONER_THAN = 1.5, 0.2
"""What is late, as a multiple of the longest timeout; what is fast, of the shortest."""


class Place(NamedTuple):
    """A named point that `node` reaches, or (with a `dest`) a message of a type that it sends, for the nth time."""

    node: str
    name: str
    dest: str
    nth: int

    @property
    def site(self) -> str:
        """The place, whichever time it is: what a table has a row of."""
        return f"{self.name} {self.node}->{self.dest}" if self.dest else f"{self.node}/{self.name}"

    def __str__(self) -> str:
        """Return the place as reports have it: `n1/voter.vote:pre#1`, or `prepare n1->n2#1`."""
        return f"{self.site}#{self.nth}"


class PlacedFault(NamedTuple):
    """One fault at one place: what a schedule is made of, small enough to be sent to workers by the thousand."""

    place: Place
    what: str

    def __str__(self) -> str:
        """Return the fault in words."""
        return f"{self.what} at {self.place}" if not self.place.dest else f"{self.what} {self.place}"


class FaultDurations(NamedTuple):
    """Seconds: `fast` is sooner than every timeout of the system, `late` later."""

    fast: float
    late: float

    @classmethod
    def of(cls, experiment: Experiment, pattern: Pattern | None) -> "FaultDurations":
        """Return what the pattern's options say; a pattern without any has the clients' timeout."""
        lengths = Timeouts(experiment, pattern).lengths.values()
        timeouts = [each for each in lengths if each > 0] or [experiment.workload.timeout]
        return cls(round(SOONER_THAN * min(timeouts), 6), round(LATER_THAN * max(timeouts), 6))


def faults_at(place: Place) -> list[PlacedFault]:
    """Return every single fault at a place."""
    return [PlacedFault(place, what) for what in (TO_MESSAGE if place.dest else AT_POINT)]


def places_of(recording: Recording, occurrences: int) -> list[tuple[int, Place]]:
    """Return the places that a told run passed under load, with their times, in order; of each the first occurrences.

    What the nodes passed before time 0 no fault can reach, and what comes after the load is healed.
    """
    end_ns = recording.declared.load_end_ns
    passed: dict[Place, int] = {}
    for time_ns, place in (*_points(recording.events), *_messages(recording.messages())):
        passed.setdefault(place, time_ns)  # A point that stalls is told twice.
    kept: Counter[str] = Counter()
    places = []
    for place, time_ns in sorted(passed.items(), key=lambda entry: entry[1]):
        if 0 <= time_ns < end_ns and kept[place.site] < occurrences:
            kept[place.site] += 1
            places.append((time_ns, place))
    return places


@lru_cache(maxsize=4096)  # Each is tried with every other.
def faults_of(harm: PlacedFault, patience: FaultDurations) -> tuple[FaultTable, ...]:
    """Return a harm as faults of the experiment's file: one; but a copy that comes late is a delay, then a copy."""
    place = harm.place
    if place.dest:
        match = Match(message=place.name, source=place.node, dest=place.dest, nth=place.nth)
        delay, duplicate = Delay(match=match, amount=_fixed(patience.late)), Duplicate(match=match)
        alone: dict[str, FaultTable] = {"drop": Loss(match=match), "duplicate": duplicate, "delay": delay}
        return (alone[harm.what],) if harm.what in alone else (delay, duplicate)
    when = When(point=f"{place.node}/{place.name}", nth=place.nth)
    if harm.what == "stall":
        return (Stall(when=when, duration=_fixed(patience.late)),)
    return (Crash(when=when, restart_after=_fixed(patience.fast if harm.what == "crash" else patience.late)),)


def scheduled(experiment: Experiment, harms: Sequence[PlacedFault], patience: FaultDurations) -> Experiment:
    """Return the experiment with its operator's orders, these faults, and no others."""
    aimed = [fault for harm in harms for fault in faults_of(harm, patience)]
    return experiment.model_copy(update={"faults": [*orders_of(experiment), *aimed]})


def orders_of(experiment: Experiment) -> list[FaultTable]:
    """Return what an operator does in the experiment: that is asked of the system, as the load is, and harms nobody."""
    return [fault for fault in experiment.faults if isinstance(fault, Operator)]


def words_of(harms: Sequence[PlacedFault], patience: FaultDurations) -> str:
    """Return a schedule in words, with the times that are meant."""
    times = {"crash": f" (back after {duration_text(patience.fast)})"}
    times |= dict.fromkeys(("crash-late", "stall", "delay", "duplicate-late"), f" ({duration_text(patience.late)})")
    return ", then ".join(f"{harm}{times.get(harm.what, '')}" for harm in harms) or "no fault at all"


def _fixed(seconds: float) -> Range:
    return Range(seconds, seconds)


def _points(events: Sequence[Event]) -> Iterator[tuple[int, Place]]:
    """Yield the points that were reached after every node had been ready for the first time."""
    began = max((i for i, event in enumerate(events) if _is_first_start(event)), default=-1)
    for event in events[began + 1 :]:
        if event.event == "point_reached" and event.role == RUNNER:
            yield event.time, Place(event.node, event.fields["point"], "", event.fields["nth"])


def _is_first_start(event: Event) -> bool:
    return event.event == "ready" and event.role == RUNNER and event.fields.get("incarnation") == 0


def _messages(rows: Iterator[MessageRow]) -> Iterator[tuple[int, Place]]:
    """Yield the messages that were sent from time 0 on; one to the node itself passes no link."""
    counts: Counter[tuple[str, str, str]] = Counter()
    for row in rows:
        if row.fate == "sent" and row.time >= 0 and row.process != row.dest:
            counts[row.process, row.dest, row.type] += 1
            nth = counts[row.process, row.dest, row.type]
            yield row.time, Place(row.process, row.type, row.dest, nth)


@dataclass(frozen=True)
class Attempt:
    """A job: the experiment without faults as TOML, its seed, and the faults to aim.

    `told`: return the places that the run passes, of each the first `told` occurrences; 0: none.
    """

    text: str
    seed: int
    harms: tuple[PlacedFault, ...]
    told: int = 0


@dataclass(frozen=True)
class Outcome:
    """What became of an attempt. `missed`: one of its faults never happened, or had nothing left to hurt.

    `cpu_s` is the CPU time that it took its worker, from the job to this.
    """

    verdict: str
    why: str
    violated: tuple[str, ...] = ()
    missed: bool = False
    places: tuple[tuple[int, Place], ...] = ()
    cpu_s: float = 0.0
    is_suspected: bool = False
    extended: Experiment | None = None
    """The experiment that gave the verdict, if it needed more time than the file allows."""


def try_schedule(attempt: Attempt) -> Outcome:
    """Run an attempt in memory and return what became of it."""
    begun = time.process_time()
    experiment, pattern, patience = prepared(attempt.text)
    faulty = scheduled(experiment, attempt.harms, patience)
    plan = plan_of(faulty, attempt.seed, pattern)
    wanted = bool(attempt.told) or any("messages" in load_check(name).needs for name in plan.check_names)
    try:
        recording, verdict = judge_in_simulation(plan, messages_wanted=wanted, points_told=bool(attempt.told))
        for _ in range(MAX_EXTENSIONS):
            if longer := extended(plan, verdict):
                plan, verdict = longer, judge_in_simulation(longer, messages_wanted=wanted)[1]
    except RunError as error:
        return Outcome("unknown", str(error))
    return Outcome(
        verdict=verdict.verdict,
        why=verdict.why,
        is_suspected=verdict.is_suspected,
        extended=None if plan.experiment is faulty else plan.experiment,
        violated=tuple(name for name, check in verdict.checks.items() if check.valid == "fail"),
        missed=_happened(recording) < len(faulty.faults) - len(orders_of(faulty)),
        places=tuple(places_of(recording, attempt.told)) if attempt.told else (),
        cpu_s=time.process_time() - begun,
    )


def plan_of(experiment: Experiment, seed: int, pattern: Pattern | None) -> Plan:
    """Return the plan of one schedule."""
    return make_plan(experiment, seed, pattern, load_workload)


@lru_cache(maxsize=8)
def prepared(text: str) -> tuple[Experiment, Pattern | None, FaultDurations]:
    """Return the experiment of a text, its pattern, and how long is late for it."""
    experiment = load(text, catalogue())
    pattern = load_pattern(experiment.system.pattern) if experiment.system.pattern else None
    return experiment, pattern, FaultDurations.of(experiment, pattern)


def _happened(recording: Recording) -> int:
    """Return how many faults really hurt somebody: each is aimed at one place, and has one occurrence."""
    return sum(1 for row in recording.faults if row.phase == "healed" and row.touched and row.kind != "operator")


Harms = tuple[PlacedFault, ...]
