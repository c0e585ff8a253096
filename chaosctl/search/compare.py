"""Run variants of an experiment with the same seeds, and collect their verdicts and metrics in columns.

A variant is another experiment, or the same one with some keys changed: `variants.py` derives them from the command
line. `compare` fills one column per variant, and `compare_document.py` summarises the columns.

Simulations run on all cores, with `simulate_job`. Runs on real processes come from `on_processes`. There the variants
take turns (A B A B), so a busy machine affects them all alike. They also share one *slowdown*: with a slowdown of 4,
one second of the nodes' time takes four real seconds, so the machine's own delays matter less.

Afterwards, `keep_examples` provides one recorded run of each column for the report.
"""

from collections.abc import Callable, Generator, Iterable, Iterator
from contextlib import closing
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

from chaosctl.errors import ExitCode, RunError, require_linux
from chaosctl.experiment.dump import dump
from chaosctl.experiment.model import Experiment
from chaosctl.history.folder import create_run_folder, safe_name
from chaosctl.history.measurements import MeasuredMetric
from chaosctl.history.search_documents import LabelPart, label_text
from chaosctl.metrics.availability_windows import Window, availability_windows
from chaosctl.runner.plan import Plan
from chaosctl.runner.result import RunResult
from chaosctl.runner.run import run_on_processes
from chaosctl.runner.search_runs import simulate_to_verdict
from chaosctl.runtimes.delays import MAX_AUTO_SLOWDOWN, choose_slowdown
from chaosctl.search.pool import JobFailure
from chaosctl.search.seed_job import RUN_ERROR_VERDICT, SeedJob, SeedResult, flatten_metrics, plan_of
from chaosctl.search.sweep import Sweep, SweepOptions, keep_worst
from chaosctl.verdict.machine import is_disturbed, slowdown_needed

AVAILABILITY_WINDOWS = 80
"""How many equal periods a run is divided into, for the chart of its availability over time."""


@dataclass(frozen=True)
class ColumnJob:
    """One seed of one column."""

    column: int
    """An index into `Comparison.columns`."""
    experiment_toml: str
    seed: int

    def plan(self) -> Plan:
        return plan_of(SeedJob(self.experiment_toml, self.seed))


class ColumnResult(SeedResult, kw_only=True):
    """The result of one job, with what only a comparison needs."""

    checked: tuple[str, ...] = ()
    """The checks and thresholds that passed or failed, and so were not unknown."""
    lower_bounds: tuple[str, ...] = ()
    """The metrics whose true value may be higher, such as the time of a recovery that the run did not see end."""
    windows: tuple[Window, ...] = ()
    """The availability over time."""
    is_disturbed: bool = False
    """Whether a busy machine changed the metrics."""


FinishedJobs = Generator[tuple[ColumnJob, ColumnResult | JobFailure]]

RunJobs = Callable[[Iterable[ColumnJob]], FinishedJobs]
"""Runs jobs, in simulation or on processes, and yields each with its result."""


class Column:
    """One variant of a comparison, with its results and worker crashes by seed."""

    def __init__(self, label: tuple[LabelPart, ...], overrides: tuple[str, ...], experiment: Experiment) -> None:
        self.label = label
        self.overrides = overrides
        """What this variant changes in the experiment, written as for `--set`."""
        self.experiment = experiment
        self.results: dict[int, ColumnResult] = {}
        self.job_failures: dict[int, str] = {}

    @property
    def expected_failure(self) -> tuple[str, str | None] | None:
        """The experiment's name and broken variant if this column must fail, otherwise None."""
        if self.experiment.expect.verdict != "fail":
            return None
        return self.experiment.name, self.experiment.system.broken

    @property
    def sweep(self) -> Sweep:
        """The results as a sweep, which groups the failures and decides the exit code."""
        results: list[SeedResult] = [self.results[seed] for seed in sorted(self.results)]
        return Sweep(self.experiment, SweepOptions(count=len(results)), results, self.job_failures)


@dataclass
class Comparison:
    """The state of a comparison. Every column runs the same seeds, and the first column is the reference."""

    columns: list[Column]
    seeds: range
    runtime: str
    is_interrupted: bool = False
    slowdown: float = 1.0

    @property
    def finished_count(self) -> int:
        """How many runs have ended, in all columns."""
        return sum(len(column.results) + len(column.job_failures) for column in self.columns)

    @property
    def exit_code(self) -> ExitCode:
        """The worst exit code of the columns.

        There is one exception. Suppose that an experiment expects to fail, and we vary a timeout. One column fails as
        expected, and the column with the longer timeout passes. On its own, that pass would count as a regression.
        Here it shows the remedy, so we ignore it as long as another column reproduces the same failure.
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


def compare(comparison: Comparison, run: RunJobs, progress: Callable[[Comparison], None]) -> None:
    """Run all jobs and fill the columns. Ctrl-C stops the comparison and keeps the results so far."""
    try:
        with closing(run(_jobs(comparison))) as finished_jobs:
            for job, result in finished_jobs:
                column = comparison.columns[job.column]
                if isinstance(result, JobFailure):
                    column.job_failures[job.seed] = result.reason
                else:
                    column.results[job.seed] = result
                progress(comparison)
    except KeyboardInterrupt:
        comparison.is_interrupted = True


def on_processes(comparison: Comparison, folder: Path) -> RunJobs:
    """Return a function that runs jobs on real processes, one at a time, and keeps the runs below `folder`.

    Every measured latency includes some time that the machine needed, and a larger slowdown makes that part smaller.
    Latencies are therefore comparable only at the same slowdown. All runs get the largest one that any variant needs.

    A busy machine may leave a run without a verdict. Then the whole comparison starts again with a larger slowdown.
    This happens at most once.
    """
    require_linux()
    plans = [plan_of(SeedJob(dump(column.experiment), comparison.seeds.start)) for column in comparison.columns]
    can_run_slower = all(plan.can_run_slower for plan in plans)
    if can_run_slower:
        comparison.slowdown = max(map(_slowdown_for_plan, plans))

    def run(jobs: Iterable[ColumnJob], *, may_restart: bool = can_run_slower) -> FinishedJobs:
        jobs = list(jobs)  # A restart needs them again.
        for job in jobs:
            results = _column_folder(comparison, job.column, folder)
            try:
                result = run_on_processes(job.plan(), results, slowdown=comparison.slowdown)
            except RunError as error:
                yield job, _error_result(job, error)
                continue
            if result.interrupted:
                raise KeyboardInterrupt

            # A restart would discard a bug, proven or only suspected, that may not show a second time.
            if result.verdict.verdict == "fail" or result.verdict.has_suspected_check:
                may_restart = False
            needed_slowdown = _slowdown_for_verdict(result)
            if may_restart and needed_slowdown > comparison.slowdown:
                comparison.slowdown = needed_slowdown
                for column in comparison.columns:
                    column.results.clear()
                yield from run(jobs, may_restart=False)
                return
            yield job, _column_result(job, result)

    return run


def simulate_job(job: ColumnJob) -> ColumnResult:
    """Simulate one job. A run error gives RUN_ERROR_VERDICT."""
    try:
        return _column_result(job, simulate_to_verdict(job.plan(), None))
    except RunError as error:
        return _error_result(job, error)


def new_folder(comparison: Comparison, results: Path) -> Path:
    """Create the comparison's folder below `results`, or raise RunError."""
    started = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
    return create_run_folder(results, "compare", comparison.seeds.start, started)


def keep_examples(comparison: Comparison, folder: Path) -> dict[int, Path]:
    """Return the folder of each column's worst run, by column number. Simulations are repeated into `folder`."""
    folders = {}
    for number, column in enumerate(comparison.columns):
        if run := keep_worst(column.sweep, _column_folder(comparison, number, folder)):
            folders[number] = run
    return folders


def _column_folder(comparison: Comparison, number: int, folder: Path) -> Path:
    """Return where the runs of a column go, such as FOLDER/2-nodes-5."""
    label = label_text(comparison.columns[number].label, separator="-")
    return folder / f"{number + 1}-{safe_name(label)}"


def _slowdown_for_plan(plan: Plan) -> float:
    """Return the slowdown that a plan would get if it ran alone."""
    return choose_slowdown(plan.shortest_delay.seconds, plan.latency, len(plan.nodes))


def _slowdown_for_verdict(result: RunResult) -> float:
    """Return the slowdown that an unknown run needs to get a verdict, or 0 for any other run."""
    if result.exit_code != ExitCode.UNKNOWN:
        return 0
    return min(MAX_AUTO_SLOWDOWN, slowdown_needed(result.recording))


def _jobs(comparison: Comparison) -> Iterator[ColumnJob]:
    """Yield the jobs seed by seed, so that the columns take turns."""
    texts = [dump(column.experiment) for column in comparison.columns]
    for seed in comparison.seeds:
        for number, text in enumerate(texts):
            yield ColumnJob(number, text, seed)


def _column_result(job: ColumnJob, result: RunResult) -> ColumnResult:
    verdict, metrics = result.verdict, result.metrics
    return ColumnResult(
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
        metrics=flatten_metrics(metrics),
        lower_bounds=tuple(name for name, measured in metrics.items() if _is_lower_bound(measured)),
        is_disturbed=is_disturbed(result.recording),
        windows=tuple(availability_windows(result.recording, AVAILABILITY_WINDOWS)),
        folder=str(result.folder or ""),
    )


def _is_lower_bound(measured: MeasuredMetric) -> bool:
    """Return whether the run ended before the event that this metric waits for."""
    return any(value.is_lower_bound for value in measured.values)


def _error_result(job: ColumnJob, error: RunError) -> ColumnResult:
    return ColumnResult(seed=job.seed, verdict=RUN_ERROR_VERDICT, as_expected=False, why=str(error))
