"""Systematic fault injection: try every fault at every site that a run reaches, and optionally every pair.

The experiment first runs without faults, to record its sites: the messages that nodes send, and the named points in
their code (see `schedules.py`). A *schedule* is the faults of one run, such as "drop the first prepare from n1 to n2".
Each fault at each site gives one schedule.

For pairs, each single fault runs again, and the second fault goes to the sites that this run reaches afterwards. So it
also hits recovery code, which a run without faults never executes. Faults that fail alone are left out of pairs.

A failing schedule is a *counterexample*, and is written as an experiment file that reproduces it. Thresholds on
metrics are ignored, because their author chose them for the experiment's own faults.

Any untried schedule may be the one that fails. So an exploration that is cut short can fail, but it cannot pass.
"""

import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path

from chaosctl.analysis.history.files.folder import safe_join, write_text
from chaosctl.analysis.history.files.search_documents import ExploreDocument
from chaosctl.experiment.model import Experiment
from chaosctl.experiment.toml.dump import dump
from chaosctl.node.seeds import random_stream
from chaosctl.search.explore.schedule_job import (
    ScheduleJob,
    ScheduleResult,
    load_with_durations,
    try_schedule,
)
from chaosctl.search.explore.schedules import (
    FaultDurations,
    PlacedFault,
    Schedule,
    describe_schedule,
    faults_after,
    faults_at,
    operator_commands,
    with_schedule,
)
from chaosctl.search.pool.local import JobFailure, JobRunner
from chaosctl.support.errors import ExitCode
from chaosctl.support.text import safe_name

MAX_COUNTEREXAMPLE_FILES = 100

MAX_OCCURRENCES = 3
"""Faults are placed only at the first few occurrences of each point and message, because later ones repeat them."""

MAX_UNKNOWN_SHARE = 0.05
"""If a larger share of the schedules is unknown, the exploration is unknown too."""


@dataclass(frozen=True)
class ExploreOptions:
    """How far an exploration goes. None means no limit."""

    pairs: bool = False
    limit: int | None = None
    """The number of schedules to try at most."""
    seconds: float | None = None
    is_thorough: bool = False
    """For an application: whether every message gets faults, and not only one of each group."""
    only: tuple[str, ...] = ()
    """For an application: only requests whose name contains one of these texts get trials."""
    workers: int | None = None
    """For an application: the number of its instances. Default: as many as this machine has room for."""
    dask: str | None = None
    """For an application: the scheduler of the cluster that runs them."""
    resumes: bool = False
    """For an application: whether to go on with its newest search."""


@dataclass
class Coverage:
    """How many schedules there are of a kind, and how many were tried."""

    tried: int = 0
    total: int = 0


@dataclass
class LocationCounts:
    """How many schedules with a fault at one point or message were tried, and how many of them failed."""

    tried: int = 0
    failed: int = 0


@dataclass(frozen=True)
class Counterexample:
    """A schedule that fails the checks in `violated`."""

    schedule: Schedule
    violated: tuple[str, ...]
    why: str
    extended_experiment: Experiment | None = None
    """If the failure showed only in a run with more time than the file allows, that longer experiment."""


@dataclass
class Exploration:
    """The results of an exploration so far."""

    experiment: Experiment
    seed: int
    experiment_toml: str
    """The experiment without faults, as workers get it."""
    durations: FaultDurations
    without_faults: ScheduleResult
    """The result of the first run. Single faults are placed at the sites that it reached."""
    singles: Coverage = field(default_factory=Coverage)
    pairs: Coverage = field(default_factory=Coverage)
    passed: int = 0
    missed: int = 0
    """The number of schedules in which a fault had no effect."""
    suspected: int = 0
    """The number of schedules in which a check found something wrong that the run could not prove."""
    counterexamples: list[Counterexample] = field(default_factory=list)
    unknown_by_reason: Counter[str] = field(default_factory=Counter)
    """The number of schedules with an unknown verdict. It includes the `suspected`, but not the `missed`."""
    job_failures: list[str] = field(default_factory=list)
    """A description of each schedule that crashed its worker."""
    locations: dict[str, LocationCounts] = field(default_factory=dict)
    """By `FaultSite.location`."""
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
        if self.job_failures:
            return ExitCode.RUN_ERROR

        failures = [example.violated for example in self.counterexamples]
        if self.without_faults.violated:
            failures.append(self.without_faults.violated)

        expect = self.experiment.expect
        if expect.verdict == "fail":
            if any(set(expect.violates) <= set(violated) for violated in failures):
                return ExitCode.PASSED
            is_decided = self.without_faults.violated or self._is_conclusive()
            return ExitCode.REGRESSED if is_decided else ExitCode.UNKNOWN
        if failures:
            return ExitCode.REGRESSED
        return ExitCode.PASSED if self._is_conclusive() else ExitCode.UNKNOWN

    def _is_conclusive(self) -> bool:
        """Return whether the exploration rules out the failures that it has not found.

        Every schedule must have been tried, at least one must have passed, and no run may be suspected of a bug.
        A few other unknown verdicts are tolerated.
        """
        if self.is_cut_short or not self.passed or self.suspected or self.without_faults.is_suspected:
            return False
        return self.unknown_by_reason.total() <= MAX_UNKNOWN_SHARE * self.tried

    @property
    def progress(self) -> str:
        """One line for the progress display."""
        coverage = f"{self.singles.tried:,} of {self.singles.total:,} single faults"
        if self.pairs.total:
            coverage += f", {self.pairs.tried:,} of {self.pairs.total:,} pairs"
        return f"{self.experiment.name}: {coverage}; {len(self.counterexamples):,} failures"

    def sort_counterexamples(self) -> None:
        """Put those with the fewest faults first, and among them the earliest."""
        # A site that only a run with a fault reaches has no number here, and sorts last.
        order = {site: number for number, (_, site) in enumerate(self.without_faults.reached)}

        def sort_key(counterexample: Counterexample) -> tuple[int, list[int], Schedule]:
            schedule = counterexample.schedule
            return len(schedule), [order.get(fault.site, len(order)) for fault in schedule], schedule

        self.counterexamples.sort(key=sort_key)

    def record(self, schedule: Schedule, result: ScheduleResult | JobFailure) -> None:
        """Record the result of a schedule."""
        coverage = self.singles if len(schedule) == 1 else self.pairs
        coverage.tried += 1
        has_failed = isinstance(result, ScheduleResult) and result.verdict == "fail"
        for location in {fault.site.location for fault in schedule}:
            counts = self.locations.setdefault(location, LocationCounts())
            counts.tried += 1
            if has_failed:
                counts.failed += 1

        if isinstance(result, JobFailure):
            self.job_failures.append(f"{describe_schedule(schedule, self.durations)}: {result.reason}")
        else:
            self._count_verdict(schedule, result)

    def _count_verdict(self, schedule: Schedule, result: ScheduleResult) -> None:
        self.cpu_s += result.cpu_s
        if result.verdict == "fail":
            counterexample = Counterexample(schedule, result.violated, result.why, result.extended_experiment)
            self.counterexamples.append(counterexample)
        elif result.is_suspected:
            self.suspected += 1
            self.unknown_by_reason[result.why] += 1
        elif result.missed:
            self.missed += 1
        elif result.verdict == "unknown":
            self.unknown_by_reason[result.why] += 1
        else:
            self.passed += 1


def explore(
    experiment: Experiment,
    seed: int,
    options: ExploreOptions,
    workers: JobRunner[ScheduleJob, ScheduleResult],
    progress: Callable[[Exploration], None] = lambda _: None,
) -> Exploration:
    """Try all schedules within `options`. Ctrl-C stops the exploration and keeps the results so far."""
    expect = experiment.expect.model_copy(update={"thresholds": []})
    changes = {"faults": operator_commands(experiment), "expect": expect, "seed": seed}
    experiment_toml = dump(experiment.model_copy(update=changes))
    fault_free, durations = load_with_durations(experiment_toml)

    without_faults = try_schedule(ScheduleJob(experiment_toml, seed, (), max_occurrences=MAX_OCCURRENCES))
    exploration = Exploration(fault_free, seed, experiment_toml, durations, without_faults)
    if without_faults.verdict == "pass":
        try:
            _Explorer(exploration, options, workers, progress).run()
        except KeyboardInterrupt:
            exploration.is_cut_short = True
            exploration.is_interrupted = True
        exploration.sort_counterexamples()
    return exploration


def write_files(exploration: Exploration, results_folder: Path) -> dict[Schedule, Path]:
    """Write the shortest counterexamples as experiments below `results_folder`, replacing earlier ones."""
    folder = safe_join(results_folder, safe_name(exploration.experiment.name), "explore")
    folder.mkdir(parents=True, exist_ok=True)
    for old_file in folder.glob("[0-9][0-9][0-9]-*.toml"):
        old_file.unlink(missing_ok=True)  # A parallel search may have been faster.

    files = {}
    for number, counterexample in enumerate(exploration.counterexamples[:MAX_COUNTEREXAMPLE_FILES], 1):
        schedule = counterexample.schedule
        path = folder / f"{number:03}-{safe_name('-'.join(map(str, schedule)))}.toml"
        description = f"Found by explore: {describe_schedule(schedule, exploration.durations)}. {counterexample.why}"
        experiment = counterexample.extended_experiment
        if experiment is None:
            experiment = with_schedule(exploration.experiment, schedule, exploration.durations)
        described = experiment.model_copy(update={"description": description})
        write_text(path, dump(described))
        files[schedule] = path
    return files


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
        "without_faults": {"verdict": exploration.without_faults.verdict, "why": exploration.without_faults.why},
        "singles": {"tried": exploration.singles.tried, "total": exploration.singles.total},
        "pairs": {"tried": exploration.pairs.tried, "total": exploration.pairs.total},
        "passed": exploration.passed,
        "missed": exploration.missed,
        "unknown": [{"why": why, "count": count} for why, count in exploration.unknown_by_reason.most_common()],
        "died": exploration.job_failures,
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
            {"site": location, "schedules": counts.tried, "counterexamples": counts.failed}
            for location, counts in _locations_in_order(exploration).items()
        ],
    }


def _locations_in_order(exploration: Exploration) -> dict[str, LocationCounts]:
    """Order the locations as the run without faults reached them. Those that only a fault leads to come last."""
    counts = exploration.locations
    reached = [site.location for _, site in exploration.without_faults.reached if site.location in counts]
    after_a_fault = sorted(counts.keys() - reached)
    return {location: counts[location] for location in reached + after_a_fault}


class _Explorer:
    """Generates schedules, sends them to the workers, and records the results."""

    def __init__(
        self,
        exploration: Exploration,
        options: ExploreOptions,
        workers: JobRunner[ScheduleJob, ScheduleResult],
        progress: Callable[[Exploration], None],
    ) -> None:
        self._exploration = exploration
        self._options = options
        self._workers = workers
        self._progress = progress
        self._started = time.perf_counter()
        self._excluded_from_pairs: set[PlacedFault] = set()
        """Faults that alone fail, crash their worker, or have no effect. A pair with one would show nothing new."""

    def run(self) -> None:
        """Try single faults, then pairs."""
        exploration = self._exploration
        faults = [fault for _, site in exploration.without_faults.reached for fault in faults_at(site)]
        singles = self._shuffled((fault,) for fault in faults)
        exploration.singles.total = len(singles)
        self._try_all(singles)

        if self._options.pairs:
            pairs = self._find_pairs([single for single in singles if self._excluded_from_pairs.isdisjoint(single)])
            exploration.pairs.total = len(pairs)
            self._try_all(pairs)

    def _try_all(self, schedules: Sequence[Schedule]) -> None:
        limit = self._options.limit
        remaining = None if limit is None else limit - self._exploration.tried
        for schedule, result in self._run_schedules(schedules, limit=remaining):
            self._exploration.record(schedule, result)
            if len(schedule) == 1 and (isinstance(result, JobFailure) or result.verdict == "fail" or result.missed):
                self._excluded_from_pairs.update(schedule)
            self._progress(self._exploration)

    def _run_schedules(
        self, schedules: Sequence[Schedule], *, limit: int | None = None, report_sites: bool = False
    ) -> Iterator[tuple[Schedule, ScheduleResult | JobFailure]]:
        """Run up to `limit` schedules in the time that is left, and set `is_cut_short` if any remain.

        With `report_sites`, each result lists the sites that its run reached.
        """
        exploration = self._exploration
        max_occurrences = MAX_OCCURRENCES if report_sites else 0
        jobs = (
            ScheduleJob(exploration.experiment_toml, exploration.seed, schedule, max_occurrences)
            for schedule in schedules[:limit]
            if not self._is_over()
        )
        finished = 0
        if not self._is_over():
            with closing(self._workers.run(jobs, self._seconds_left())) as finished_jobs:
                for job, result in finished_jobs:
                    finished += 1
                    exploration.wall_s = time.perf_counter() - self._started
                    yield job.schedule, result
        if finished < len(schedules):
            exploration.is_cut_short = True

    def _seconds_left(self) -> float | None:
        if self._options.seconds is None:
            return None
        elapsed_s = time.perf_counter() - self._started
        return max(0.0, self._options.seconds - elapsed_s)

    def _is_over(self) -> bool:
        return self._seconds_left() == 0 or self._exploration.tried == self._options.limit

    def _find_pairs(self, singles: Sequence[Schedule]) -> list[Schedule]:
        """Run each single fault again, and pair it with the faults that can follow it in that run."""
        reached_ns = {site: time_ns for time_ns, site in self._exploration.without_faults.reached}
        pairs: set[Schedule] = set()
        for (first,), result in self._run_schedules(singles, report_sites=True):
            if isinstance(result, JobFailure):
                continue
            for second in faults_after(first, result.reached, reached_ns[first.site]):
                if second not in self._excluded_from_pairs:
                    pairs.add((first, second))

        # If each of two faults can follow the other, the set has both (a, b) and (b, a). They give the same experiment,
        # because a fault waits for its site and not for the other fault. So we keep only the order that sorts first.
        mirrored = {(first, second) for first, second in pairs if second < first and (second, first) in pairs}
        return self._shuffled(pairs - mirrored)

    def _shuffled(self, schedules: Iterable[Schedule]) -> list[Schedule]:
        """Shuffle the schedules, so that a search that stops early has still sampled the whole run."""
        ordered = sorted(schedules)  # The result must not depend on which worker finished first.
        random_stream(self._exploration.seed, "explore").shuffle(ordered)
        return ordered
