"""Run variants of an experiment with the same seeds, and put their verdicts and metrics side by side.

`variants` turns the command line into columns, `compare` runs them, and `as_document` summarises the seeds. All numbers
come from the metrics of the single runs.

Simulations use all cores. On processes, the variants take turns (A B A B) with one slowdown, so that a busy machine
affects all of them alike.
"""

from collections.abc import Callable, Generator, Iterable, Iterator, Mapping
from contextlib import closing
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import lru_cache
from pathlib import Path
from statistics import median
from typing import Any

from chaosctl.errors import ExitCode, RunError
from chaosctl.experiment.dump import dump
from chaosctl.experiment.model import Experiment
from chaosctl.history.folder import create, safe_name
from chaosctl.metrics.demand import Window, availability_windows
from chaosctl.node.seeds import stream
from chaosctl.runner.run import RunResult, run_on_processes, simulate_to_verdict
from chaosctl.runtimes.delays import MAX_AUTO_SLOWDOWN, choose_slowdown
from chaosctl.search.pool import Died, Pool
from chaosctl.search.sweep import Search, Sweep, keep_worst
from chaosctl.search.trial import BROKEN, Result, Trial, flat, plan_of
from chaosctl.verdict.machine import is_disturbed, slowdown_needed

WINDOWS = 80
"""Points in a variant's availability over time."""


@dataclass(frozen=True)
class Job:
    """One seed of one column, the experiment as TOML."""

    column: int
    text: str
    seed: int


class Outcome(Result, kw_only=True):
    """The result of one job.

    `checked` names the checks and thresholds that passed or failed. `at_least` names the metrics that the end of the
    run cut short. `windows` is the availability over time. `is_disturbed`: a busy machine changed the metrics.
    """

    checked: tuple[str, ...] = ()
    at_least: tuple[str, ...] = ()
    windows: tuple[Window, ...] = ()
    is_disturbed: bool = False


Outcomes = Generator[tuple[Job, Outcome | Died]]


class Column:
    """An experiment, what tells it from the others, and what its seeds have given so far."""

    def __init__(self, label: tuple[str, ...], overrides: tuple[str, ...], experiment: Experiment) -> None:
        self.label = label
        self.overrides = overrides
        self.experiment = experiment
        self.outcomes: dict[int, Outcome] = {}
        self.died: dict[int, str] = {}

    @property
    def loss(self) -> tuple[str, str | None] | None:
        """What the column is to show, as experiment and broken variant; None if a pass is expected."""
        expected = self.experiment.expect.verdict
        return (self.experiment.name, self.experiment.system.broken) if expected == "fail" else None

    @property
    def seen(self) -> Sweep:
        """What a sweep would have to say of it: groups of failures, the exit code."""
        results: list[Result] = [self.outcomes[seed] for seed in sorted(self.outcomes)]
        return Sweep(self.experiment, Search(count=len(results)), results, self.died)


@dataclass
class Comparison:
    """The columns and the seeds that each goes through; the first column is what the others are measured by."""

    columns: list[Column]
    seeds: range
    runtime: str
    is_interrupted: bool = False
    slowdown: float = 1.0

    @property
    def done(self) -> int:
        """How many runs have ended."""
        return sum(len(column.outcomes) + len(column.died) for column in self.columns)

    @property
    def exit_code(self) -> ExitCode:
        """What the process says: the worst of the columns.

        If a file shows a loss, its other columns may show what prevents it.
        """
        if self.is_interrupted:
            return ExitCode.INTERRUPTED
        codes = [(column.loss, column.seen.exit_code) for column in self.columns]
        shown = {loss for loss, code in codes if loss is not None and code == ExitCode.PASSED}
        return ExitCode.worst([code for loss, code in codes if loss not in shown or code != ExitCode.REGRESSED])


def new_folder(comparison: Comparison, results: Path) -> Path:
    """Make a folder for what is found, below `results`; raises RunError where that can't be done."""
    started = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
    return create(results, "compare", comparison.seeds.start, started)


def compare(
    comparison: Comparison, run: Callable[[Iterable[Job]], Outcomes], progress: Callable[[Comparison], None]
) -> None:
    """Fill the columns. Ctrl-C (KeyboardInterrupt) ends it in order, with what was seen so far."""
    try:
        with closing(run(_jobs(comparison))) as outcomes:
            for job, outcome in outcomes:
                column = comparison.columns[job.column]
                if isinstance(outcome, Died):
                    column.died[job.seed] = outcome.how
                else:
                    column.outcomes[job.seed] = outcome
                progress(comparison)
    except KeyboardInterrupt:
        comparison.is_interrupted = True


def simulated(workers: int) -> Callable[[Iterable[Job]], Outcomes]:
    """Return what runs jobs in simulation, in so many processes, in memory."""
    return Pool(run_job, workers=workers).run


def on_processes(comparison: Comparison, folder: Path) -> Callable[[Iterable[Job]], Outcomes]:
    """Return a function that runs jobs on real processes, one at a time, and keeps the runs below `folder`.

    A slowdown shrinks the machine's share of each latency, so all runs get the same one: the largest that any variant
    needs. If the machine becomes too busy for it, the whole comparison starts again, once.
    """
    plans = [plan_of(Trial(dump(column.experiment), comparison.seeds.start)) for column in comparison.columns]
    can_run_slower = all(plan.can_run_slower for plan in plans)
    if can_run_slower:
        comparison.slowdown = max(
            choose_slowdown(plan.shortest_delay[0], plan.latency, len(plan.nodes)) for plan in plans
        )

    def run(jobs: Iterable[Job], *, may_restart: bool = can_run_slower) -> Outcomes:
        jobs, has_finding = list(jobs), False
        for job in jobs:
            results = _column_folder(comparison, job.column, folder)
            try:
                finished = run_on_processes(plan_of(Trial(job.text, job.seed)), results, slowdown=comparison.slowdown)
            except RunError as error:
                yield job, _broken(job, error)
                continue
            if finished.interrupted:
                raise KeyboardInterrupt
            needed = (
                min(MAX_AUTO_SLOWDOWN, slowdown_needed(finished.recording))
                if finished.exit_code == ExitCode.UNKNOWN
                else 0
            )
            # A failure or a suspected finding may not happen again, so it is never discarded.
            has_finding = has_finding or finished.verdict.verdict == "fail" or finished.verdict.has_suspected_check
            if may_restart and needed > comparison.slowdown and not has_finding:
                comparison.slowdown = needed
                for column in comparison.columns:
                    column.outcomes.clear()
                yield from run(jobs, may_restart=False)
                return
            yield job, _outcome(job, finished)

    return run


def keep_examples(comparison: Comparison, folder: Path) -> dict[int, Path]:
    """Return the folder of each column's worst run, by column number. Simulations are repeated into `folder`."""
    kept = {}
    for number, column in enumerate(comparison.columns):
        if run := keep_worst(column.seen, _column_folder(comparison, number, folder)):
            kept[number] = run
    return kept


def _column_folder(comparison: Comparison, number: int, folder: Path) -> Path:
    return folder / f"{number + 1}-{safe_name('-'.join(comparison.columns[number].label))}"


def run_job(job: Job) -> Outcome:
    """Run one job in simulation; one that could not be carried out has the verdict BROKEN."""
    try:
        return _outcome(job, simulate_to_verdict(plan_of(Trial(job.text, job.seed)), None))
    except RunError as error:
        return _broken(job, error)


def _jobs(comparison: Comparison) -> Iterator[Job]:
    texts = [dump(column.experiment) for column in comparison.columns]
    for seed in comparison.seeds:
        for number, text in enumerate(texts):
            yield Job(number, text, seed)


def _outcome(job: Job, finished: RunResult) -> Outcome:
    verdict, metrics = finished.verdict, finished.metrics
    return Outcome(
        seed=job.seed,
        verdict=verdict.verdict,
        as_expected=verdict.as_expected,
        why=verdict.why,
        is_suspected=verdict.is_suspected,
        violated=[name for name, check in verdict.checks.items() if check.valid == "fail"]
        + [limit.metric for limit in verdict.thresholds if limit.valid == "fail"],
        checked=(
            *(name for name, check in verdict.checks.items() if check.valid != "unknown"),
            *(limit.metric for limit in verdict.thresholds if limit.valid != "unknown"),
        ),
        metrics=flat(metrics),
        at_least=tuple(name for name, measured in metrics.items() if _never_ended(measured)),
        is_disturbed=is_disturbed(finished.recording),
        windows=tuple(availability_windows(finished.recording, WINDOWS)),
        run=str(finished.folder or ""),
    )


def _never_ended(measured: dict[str, Any]) -> bool:
    """Return whether a metric is the time up to the run's end, because what it waits for never came."""
    return any(value.get("extra", {}).get("at_least", False) for value in measured["values"])


def _broken(job: Job, error: RunError) -> Outcome:
    return Outcome(seed=job.seed, verdict=BROKEN, as_expected=False, why=str(error))


MIN_SEEDS, RESAMPLES = 5, 400
"""Fewer seeds say nothing of their spread; so many draws place the ends of an interval well enough for a table."""

SEED = 0
"""All intervals draw from this: the same values give the same interval, in any process."""


def interval(first: Mapping[int, float], other: Mapping[int, float]) -> tuple[float, float] | None:
    """Return between what the difference of the medians (other less first) lies; None where seeds are too few."""
    pairs = [(first[seed], other[seed]) for seed in sorted(other) if seed in first]
    if len(pairs) < MIN_SEEDS:
        return None
    if len(set(pairs)) == 1:
        return (pairs[0][1] - pairs[0][0],) * 2
    differences = sorted(
        median([pairs[place][1] for place in draw]) - median([pairs[place][0] for place in draw])
        for draw in _draws(len(pairs))
    )
    cut = RESAMPLES // 40
    return differences[cut], differences[-1 - cut]


@lru_cache(maxsize=64)
def _draws(count: int) -> tuple[tuple[int, ...], ...]:
    """Return places drawn with replacement, so many each time."""
    random = stream(SEED, f"bootstrap/{count}")
    return tuple(tuple(random.choices(range(count), k=count)) for _ in range(RESAMPLES))
