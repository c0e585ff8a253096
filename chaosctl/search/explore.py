"""Systematic fault injection: try every fault at every place that a run reaches, and optionally every pair.

The experiment first runs without faults, to record its places (see `schedules.py`). Each fault at each place is then
one schedule. The second fault of a pair is placed in the run with the first, so recovery code is tested too. A pair is
tried in one order only, and only if neither fault fails alone.

A failing schedule is written as an experiment file that reproduces it. Thresholds are ignored, because they describe
the experiment's own faults.

Any untried schedule may be the one that fails. So an exploration that is cut short can fail, but it cannot pass.
"""

import time
from collections import Counter
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Protocol

from chaosctl.errors import ExitCode
from chaosctl.experiment.dump import dump
from chaosctl.experiment.model import Experiment
from chaosctl.history.folder import below, safe_name, write_text
from chaosctl.history.search_documents import ExploreDocument
from chaosctl.node.seeds import stream
from chaosctl.search.pool import Died
from chaosctl.search.schedules import (
    Attempt,
    FaultDurations,
    Outcome,
    Place,
    PlacedFault,
    Schedule,
    describe_schedule,
    faults_at,
    operator_commands,
    prepared,
    scheduled,
    try_schedule,
)

MAX_COUNTEREXAMPLE_FILES = 100

MAX_UNKNOWN_SHARE = 0.05
"""If a larger share of the schedules is unknown, the exploration is unknown too."""


@dataclass(frozen=True)
class Breadth:
    """The bounds of an exploration: at most `limit` schedules, `seconds`, and `occurrences` of each site."""

    pairs: bool = False
    limit: int | None = None
    seconds: float | None = None
    occurrences: int = 3


class Workers(Protocol):
    """Runs attempts, as a `Pool` does."""

    def run(self, jobs: Iterable[Attempt], seconds: float | None = None) -> Generator[tuple[Attempt, Outcome | Died]]:
        """Yield each job with its result in order of completion, for at most `seconds`."""


@dataclass
class Coverage:
    """How many schedules there are of a kind, and how many were tried."""

    tried: int = 0
    total: int = 0


@dataclass
class SiteCounts:
    """How many schedules with a fault at one site were tried, and how many of them failed."""

    tried: int = 0
    failed: int = 0


@dataclass(frozen=True)
class Counterexample:
    """A schedule that fails the checks in `violated`. `extended` is as in `Outcome`."""

    schedule: Schedule
    violated: tuple[str, ...]
    why: str
    extended: Experiment | None = None


@dataclass
class Exploration:
    """The results of an exploration so far."""

    experiment: Experiment
    seed: int
    text: str
    """The experiment without faults, as TOML."""
    durations: FaultDurations
    baseline: Outcome
    """The outcome of the run without faults."""
    singles: Coverage = field(default_factory=Coverage)
    pairs: Coverage = field(default_factory=Coverage)
    passed: int = 0
    missed: int = 0
    """The number of schedules in which a fault had no effect."""
    suspected: int = 0
    counterexamples: list[Counterexample] = field(default_factory=list)
    unknown: Counter[str] = field(default_factory=Counter)
    """The number of other schedules without a verdict, by reason."""
    died: list[str] = field(default_factory=list)
    """A description of each schedule that crashed its worker."""
    sites: dict[str, SiteCounts] = field(default_factory=dict)
    excluded_from_pairs: set[PlacedFault] = field(default_factory=set)
    wall_s: float = 0.0
    cpu_s: float = 0.0
    is_interrupted: bool = False
    is_cut_short: bool = False
    """Whether a limit or Ctrl-C left schedules untried. These may be pairs that `pairs.total` does not count yet."""

    @property
    def tried(self) -> int:
        return self.singles.tried + self.pairs.tried

    @property
    def exit_code(self) -> ExitCode:
        """A counterexample is a regression, unless the experiment expects that failure."""
        if self.is_interrupted:
            return ExitCode.INTERRUPTED
        if self.died:
            return ExitCode.RUN_ERROR

        failures = [example.violated for example in self.counterexamples]
        if self.baseline.violated:
            failures.append(self.baseline.violated)

        expect = self.experiment.expect
        if expect.verdict == "fail":
            if any(set(expect.violates) <= set(violated) for violated in failures):
                return ExitCode.PASSED
            return ExitCode.UNKNOWN if self.suspected or self.is_cut_short else ExitCode.REGRESSED
        if failures:
            return ExitCode.REGRESSED
        return ExitCode.PASSED if self._is_conclusive() else ExitCode.UNKNOWN

    def _is_conclusive(self) -> bool:
        """Return whether finding no counterexample counts as a pass."""
        if self.is_cut_short or not self.passed or self.suspected or self.baseline.is_suspected:
            return False
        return self.unknown.total() <= MAX_UNKNOWN_SHARE * self.tried

    @property
    def progress(self) -> str:
        """One line for the progress display."""
        seen = f"{self.singles.tried:,} of {self.singles.total:,} single faults"
        if self.pairs.total:
            seen += f", {self.pairs.tried:,} of {self.pairs.total:,} pairs"
        return f"{self.experiment.name}: {seen}; {len(self.counterexamples):,} failures"

    def sort(self) -> None:
        """Sort the counterexamples: fewest faults first, then earliest."""
        order = {place: number for number, (_, place) in enumerate(self.baseline.places)}

        def sort_key(counterexample: Counterexample) -> tuple[int, list[int], Schedule]:
            schedule = counterexample.schedule
            return len(schedule), [order.get(fault.place, len(order)) for fault in schedule], schedule

        self.counterexamples.sort(key=sort_key)

    def take(self, schedule: Schedule, outcome: Outcome | Died) -> None:
        """Record the outcome of a schedule."""
        coverage = self.singles if len(schedule) == 1 else self.pairs
        coverage.tried += 1
        has_failed = isinstance(outcome, Outcome) and outcome.verdict == "fail"
        for site in {fault.place.site for fault in schedule}:
            counts = self.sites.setdefault(site, SiteCounts())
            counts.tried += 1
            if has_failed:
                counts.failed += 1
        if isinstance(outcome, Died):
            self.died.append(f"{describe_schedule(schedule, self.durations)}: {outcome.how}")
        else:
            self._count_verdict(schedule, outcome)
        if len(schedule) == 1 and (has_failed or isinstance(outcome, Died) or outcome.missed):
            self.excluded_from_pairs.update(schedule)  # No second fault makes this one more interesting.

    def _count_verdict(self, schedule: Schedule, outcome: Outcome) -> None:
        self.cpu_s += outcome.cpu_s
        if outcome.verdict == "fail":
            self.counterexamples.append(Counterexample(schedule, outcome.violated, outcome.why, outcome.extended))
        elif outcome.is_suspected:
            self.suspected += 1
            self.unknown[outcome.why] += 1
        elif outcome.missed:
            self.missed += 1
        elif outcome.verdict == "unknown":
            self.unknown[outcome.why] += 1
        else:
            self.passed += 1


def explore(
    experiment: Experiment,
    seed: int,
    breadth: Breadth,
    workers: Workers,
    progress: Callable[[Exploration], None] = lambda _: None,
) -> Exploration:
    """Try all schedules within `breadth`. Ctrl-C stops the exploration and keeps the results so far."""
    expect = experiment.expect.model_copy(update={"thresholds": []})
    text = dump(experiment.model_copy(update={"faults": operator_commands(experiment), "expect": expect, "seed": seed}))
    fault_free, _, durations = prepared(text)
    baseline = try_schedule(Attempt(text, seed, (), breadth.occurrences))
    exploration = Exploration(fault_free, seed, text, durations, baseline)
    if baseline.verdict == "pass":
        try:
            _Search(exploration, breadth, workers, progress).run()
        except KeyboardInterrupt:
            exploration.is_cut_short = True
            exploration.is_interrupted = True
        exploration.sort()
    return exploration


def write_files(exploration: Exploration, results: Path) -> dict[Schedule, Path]:
    """Write the shortest counterexamples as experiments below `results`, replacing earlier ones."""
    folder = below(results, safe_name(exploration.experiment.name), "explore")
    folder.mkdir(parents=True, exist_ok=True)
    for old in folder.glob("[0-9][0-9][0-9]-*.toml"):
        old.unlink()
    written = {}
    for number, counterexample in enumerate(exploration.counterexamples[:MAX_COUNTEREXAMPLE_FILES], 1):
        schedule = counterexample.schedule
        path = folder / f"{number:03}-{safe_name('-'.join(map(str, schedule)))}.toml"
        description = f"Found by explore: {describe_schedule(schedule, exploration.durations)}. {counterexample.why}"
        experiment = counterexample.extended or scheduled(exploration.experiment, schedule, exploration.durations)
        described = experiment.model_copy(update={"description": description})
        write_text(path, dump(described))
        written[schedule] = path
    return written


def as_document(exploration: Exploration, files: Mapping[Schedule, Path]) -> ExploreDocument:
    """Return the document that `explore --json` prints. `files` comes from `write_files`."""
    return {
        "experiment": exploration.experiment.name,
        "system": exploration.experiment.system.text(),
        "seed": exploration.seed,
        "expected": exploration.experiment.expect.verdict,
        "exit_code": int(exploration.exit_code),
        "is_interrupted": exploration.is_interrupted,
        "is_cut_short": exploration.is_cut_short,
        "without_faults": {"verdict": exploration.baseline.verdict, "why": exploration.baseline.why},
        "singles": asdict(exploration.singles),
        "pairs": asdict(exploration.pairs),
        "passed": exploration.passed,
        "missed": exploration.missed,
        "unknown": [{"why": why, "count": count} for why, count in exploration.unknown.most_common()],
        "died": exploration.died,
        "wall_s": exploration.wall_s,
        "cpu_s": exploration.cpu_s,
        "counterexamples": [
            {
                "faults": describe_schedule(example.schedule, exploration.durations),
                "violates": list(example.violated),
                "why": example.why,
                "file": str(files[example.schedule]) if example.schedule in files else "",
            }
            for example in exploration.counterexamples
        ],
        "sites": [
            {"site": site, "schedules": counts.tried, "counterexamples": counts.failed}
            for site, counts in _sites_in_order(exploration).items()
        ],
    }


def _sites_in_order(exploration: Exploration) -> dict[str, SiteCounts]:
    """Order the sites as the run without faults reached them. Those that only a fault leads to come last."""
    counts = exploration.sites
    reached = [place.site for _, place in exploration.baseline.places if place.site in counts]
    after_a_fault = sorted(counts.keys() - reached)
    return {site: counts[site] for site in reached + after_a_fault}


class _Search:
    """Generates schedules, sends them to the workers, and records the outcomes."""

    def __init__(
        self, exploration: Exploration, breadth: Breadth, workers: Workers, progress: Callable[[Exploration], None]
    ) -> None:
        self._exploration = exploration
        self._breadth = breadth
        self._workers = workers
        self._progress = progress
        self._started = time.perf_counter()

    def run(self) -> None:
        """Try single faults, then pairs."""
        exploration = self._exploration
        faults = [fault for _, place in exploration.baseline.places for fault in faults_at(place)]
        singles = self._shuffled((fault,) for fault in faults)
        exploration.singles.total = len(singles)
        self._try_all(singles)

        if self._breadth.pairs:
            survived = [single for single in singles if exploration.excluded_from_pairs.isdisjoint(single)]
            pairs = self._pairs(survived)
            exploration.pairs.total = len(pairs)
            self._try_all(pairs)

    def _try_all(self, schedules: Sequence[Schedule]) -> None:
        limit = self._breadth.limit
        remaining = None if limit is None else limit - self._exploration.tried
        for schedule, outcome in self._outcomes(schedules, limit=remaining):
            self._exploration.take(schedule, outcome)
            self._progress(self._exploration)

    def _outcomes(
        self, schedules: Sequence[Schedule], *, limit: int | None = None, occurrences: int = 0
    ) -> Iterator[tuple[Schedule, Outcome | Died]]:
        """Run up to `limit` schedules in the time that is left, and record whether any remain.

        Each outcome lists the first `occurrences` of the sites that its run reached.
        """
        exploration = self._exploration
        attempts = (
            Attempt(exploration.text, exploration.seed, schedule, occurrences)
            for schedule in schedules[:limit]
            if not self._is_over()
        )
        finished = 0
        if not self._is_over():
            with closing(self._workers.run(attempts, self._seconds_left())) as outcomes:
                for attempt, outcome in outcomes:
                    finished += 1
                    exploration.wall_s = time.perf_counter() - self._started
                    yield attempt.schedule, outcome
        if finished < len(schedules):
            exploration.is_cut_short = True

    def _seconds_left(self) -> float | None:
        if self._breadth.seconds is None:
            return None
        elapsed_s = time.perf_counter() - self._started
        return max(0.0, self._breadth.seconds - elapsed_s)

    def _is_over(self) -> bool:
        return self._seconds_left() == 0 or self._exploration.tried == self._breadth.limit

    def _pairs(self, singles: Sequence[Schedule]) -> list[Schedule]:
        """Run each single fault again, and pair it with the faults that can follow it in that run."""
        reached_ns = {place: time_ns for time_ns, place in self._exploration.baseline.places}
        pairs: set[Schedule] = set()
        for (first,), outcome in self._outcomes(singles, occurrences=self._breadth.occurrences):
            if isinstance(outcome, Died):
                continue
            for second in _second_faults(first, outcome.places, reached_ns[first.place]):
                if second not in self._exploration.excluded_from_pairs:
                    pairs.add((first, second))

        # Both orders of two faults give the same experiment.
        mirrored = {(first, second) for first, second in pairs if second < first and (second, first) in pairs}
        return self._shuffled(pairs - mirrored)

    def _shuffled(self, schedules: Iterable[Schedule]) -> list[Schedule]:
        """Shuffle the schedules, so that a search that stops early has still sampled the whole run."""
        ordered = sorted(schedules)  # The result must not depend on which worker finished first.
        stream(self._exploration.seed, "explore").shuffle(ordered)
        return ordered


def _second_faults(first: PlacedFault, places: Sequence[tuple[int, Place]], since_ns: int) -> Iterator[PlacedFault]:
    """Yield every fault that can follow `first`, which happened at `since_ns`. `places` are those of its run."""
    order = [place for _, place in places]
    is_at_point = not first.place.dest
    if is_at_point and first.place in order:  # Within one instant, only points are ordered.
        places = places[order.index(first.place) :]
    for time_ns, place in places:
        if time_ns >= since_ns and place != first.place:
            yield from faults_at(place)
