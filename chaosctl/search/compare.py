"""Run variants of an experiment with the same seeds, and collect their verdicts and metrics in columns.

Simulations use all cores. On real processes the variants take turns (A B A B) with the same slowdown, so a busy machine
affects them all alike. `variants.py` defines the columns, and `compare_document.py` summarises the results.
"""

from collections.abc import Callable, Generator, Iterable, Iterator
from contextlib import closing
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

from chaosctl.errors import ExitCode, RunError, require_linux
from chaosctl.experiment.dump import dump
from chaosctl.experiment.model import Experiment
from chaosctl.history.folder import create, safe_name
from chaosctl.history.measurements import Measured
from chaosctl.history.search_documents import LabelPart, label_text
from chaosctl.metrics.demand import Window, availability_windows
from chaosctl.runner.run import RunResult, run_on_processes, simulate_to_verdict
from chaosctl.runtimes.delays import MAX_AUTO_SLOWDOWN, choose_slowdown
from chaosctl.search.pool import Died
from chaosctl.search.sweep import Search, Sweep, keep_worst
from chaosctl.search.trial import BROKEN, Result, Trial, flat, plan_of
from chaosctl.verdict.machine import is_disturbed, slowdown_needed

WINDOWS = 80
"""Points in a variant's availability over time."""


@dataclass(frozen=True)
class Job:
    """One seed of one column. `text` is the experiment as TOML."""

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
    """One variant of a comparison, with its outcomes and worker failures by seed."""

    def __init__(self, label: tuple[LabelPart, ...], overrides: tuple[str, ...], experiment: Experiment) -> None:
        self.label = label
        self.overrides = overrides
        self.experiment = experiment
        self.outcomes: dict[int, Outcome] = {}
        self.died: dict[int, str] = {}

    @property
    def expected_failure(self) -> tuple[str, str | None] | None:
        """The experiment's name and broken variant if this column must fail, otherwise None."""
        expected = self.experiment.expect.verdict
        return (self.experiment.name, self.experiment.system.broken) if expected == "fail" else None

    @property
    def sweep(self) -> Sweep:
        """The results as a sweep, which groups the failures and decides the exit code."""
        results: list[Result] = [self.outcomes[seed] for seed in sorted(self.outcomes)]
        return Sweep(self.experiment, Search(count=len(results)), results, self.died)


@dataclass
class Comparison:
    """The state of a comparison. Every column runs the same seeds, and the first column is the reference."""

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
        """The worst exit code of the columns.

        Once a column reproduces an expected failure, other columns of that experiment may pass: they show the remedy.
        """
        if self.is_interrupted:
            return ExitCode.INTERRUPTED

        must_fail = [column for column in self.columns if column.expected_failure is not None]
        reproduced = {column.expected_failure for column in must_fail if column.sweep.exit_code == ExitCode.PASSED}
        codes = []
        for column in self.columns:
            code = column.sweep.exit_code
            shows_remedy = code == ExitCode.REGRESSED and column.expected_failure in reproduced
            if not shows_remedy:
                codes.append(code)
        return ExitCode.worst(codes)


def compare(
    comparison: Comparison, run: Callable[[Iterable[Job]], Outcomes], progress: Callable[[Comparison], None]
) -> None:
    """Run all jobs and fill the columns. Ctrl-C stops the comparison and keeps the results so far."""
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


def on_processes(comparison: Comparison, folder: Path) -> Callable[[Iterable[Job]], Outcomes]:
    """Return a function that runs jobs on real processes, one at a time, and keeps the runs below `folder`.

    A slowdown shrinks the machine's share of each latency, so all runs get the same one: the largest that any variant
    needs. If the machine becomes too busy for it, the whole comparison starts again, once.
    """
    require_linux()
    plans = [plan_of(Trial(dump(column.experiment), comparison.seeds.start)) for column in comparison.columns]
    can_run_slower = all(plan.can_run_slower for plan in plans)
    if can_run_slower:
        comparison.slowdown = max(
            choose_slowdown(plan.shortest_delay[0], plan.latency, len(plan.nodes)) for plan in plans
        )

    def run(jobs: Iterable[Job], *, may_restart: bool = can_run_slower) -> Outcomes:
        jobs = list(jobs)  # A restart needs them again.
        for job in jobs:
            results = _column_folder(comparison, job.column, folder)
            try:
                result = run_on_processes(plan_of(Trial(job.text, job.seed)), results, slowdown=comparison.slowdown)
            except RunError as error:
                yield job, _run_error(job, error)
                continue
            if result.interrupted:
                raise KeyboardInterrupt

            if result.verdict.verdict == "fail" or result.verdict.has_suspected_check:
                may_restart = False  # A restart would discard a finding that may not happen again.
            needed = _slowdown_for_verdict(result)
            if may_restart and needed > comparison.slowdown:
                comparison.slowdown = needed
                for column in comparison.columns:
                    column.outcomes.clear()
                yield from run(jobs, may_restart=False)
                return
            yield job, _outcome(job, result)

    return run


def run_job(job: Job) -> Outcome:
    """Simulate one job. A run error gives the verdict BROKEN."""
    try:
        return _outcome(job, simulate_to_verdict(plan_of(Trial(job.text, job.seed)), None))
    except RunError as error:
        return _run_error(job, error)


def new_folder(comparison: Comparison, results: Path) -> Path:
    """Create the comparison's folder below `results`, or raise RunError."""
    started = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
    return create(results, "compare", comparison.seeds.start, started)


def keep_examples(comparison: Comparison, folder: Path) -> dict[int, Path]:
    """Return the folder of each column's worst run, by column number. Simulations are repeated into `folder`."""
    folders = {}
    for number, column in enumerate(comparison.columns):
        if run := keep_worst(column.sweep, _column_folder(comparison, number, folder)):
            folders[number] = run
    return folders


def _column_folder(comparison: Comparison, number: int, folder: Path) -> Path:
    return folder / f"{number + 1}-{safe_name(label_text(comparison.columns[number].label, '-'))}"


def _slowdown_for_verdict(result: RunResult) -> float:
    """Return the slowdown that an unknown run needs to get a verdict, or 0 for any other run."""
    return min(MAX_AUTO_SLOWDOWN, slowdown_needed(result.recording)) if result.exit_code == ExitCode.UNKNOWN else 0


def _jobs(comparison: Comparison) -> Iterator[Job]:
    texts = [dump(column.experiment) for column in comparison.columns]
    for seed in comparison.seeds:
        for number, text in enumerate(texts):
            yield Job(number, text, seed)


def _outcome(job: Job, result: RunResult) -> Outcome:
    verdict, metrics = result.verdict, result.metrics
    return Outcome(
        seed=job.seed,
        verdict=verdict.verdict,
        as_expected=verdict.as_expected,
        why=verdict.why,
        is_suspected=verdict.is_suspected,
        violated=verdict.violated,
        checked=(
            *(name for name, check in verdict.checks.items() if check.valid != "unknown"),
            *(threshold.metric for threshold in verdict.thresholds if threshold.valid != "unknown"),
        ),
        metrics=flat(metrics),
        at_least=tuple(name for name, measured in metrics.items() if _is_lower_bound(measured)),
        is_disturbed=is_disturbed(result.recording),
        windows=tuple(availability_windows(result.recording, WINDOWS)),
        run=str(result.folder or ""),
    )


def _is_lower_bound(measured: Measured) -> bool:
    """Return whether the run ended before the event that this metric waits for."""
    return any(value.is_lower_bound for value in measured.values)


def _run_error(job: Job, error: RunError) -> Outcome:
    return Outcome(seed=job.seed, verdict=BROKEN, as_expected=False, why=str(error))
