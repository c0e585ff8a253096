"""A baseline keeps the simulated results of an experiment's first seeds, so that later code can be compared with them.

`run --simulate --save-baseline` writes it to NAME.baseline.json, beside NAME.toml:

    {
      "format": 3,
      "revisions": {"availability": 1, ...},
      "experiment": "name = ...",
      "seeds": [{"verdict": "pass", "as_expected": true}, ...],
      "metrics": {"availability/faults": [0.91, 0.88, ...], ...}
    }

The file includes its experiment, so that `baselines/experiment_edits.py` can tell what the user has edited since.
"""

import math
from collections.abc import Collection, Iterable, Sequence
from pathlib import Path
from typing import Annotated, Self

import msgspec
from msgspec.structs import replace

from chaosctl.analysis.metrics import METRICS
from chaosctl.analysis.metrics import load as load_metric
from chaosctl.experiment.model import SIDES, Experiment
from chaosctl.experiment.toml.dump import dump
from chaosctl.experiment.values import toml_text
from chaosctl.recording.files.measurements import MetricKey
from chaosctl.recording.migration.baselines import BASELINE_FORMAT
from chaosctl.search.baselines.definitions import revisions_of
from chaosctl.search.baselines.file import decode
from chaosctl.search.combined_verdict import ExpectedBug, Gate, Runs
from chaosctl.search.pool.local import JobFailure, Pool
from chaosctl.search.seed_job import SeedJob, SeedResult, median_bound, plan_of, run_seed
from chaosctl.search.statistics import Sample
from chaosctl.support.errors import BadInput, ExitCode, RunError
from chaosctl.support.user_code import UserCode

SEEDS = range(20)


class SeedVerdict(msgspec.Struct, kw_only=True, omit_defaults=True, forbid_unknown_fields=True):
    """The verdict of one seed."""

    verdict: Annotated[str, msgspec.Meta(pattern="^(pass|fail|unknown)$")]
    as_expected: bool
    why: str = ""
    violated: list[str] = []
    """The failed checks, without thresholds."""
    is_suspected: bool = False
    """Whether a check found something wrong that the run could not prove."""
    lower_bounds: list[str] = []
    """The keys of `Baseline.metrics` whose value in this seed is only a lower bound."""


class Baseline(msgspec.Struct, kw_only=True, forbid_unknown_fields=True):
    """The contents of NAME.baseline.json."""

    format: int
    revisions: dict[str, int] = {}
    """By metric, the revision of the definition that gave its values."""
    experiment: str
    """The experiment that was measured, as TOML."""
    seeds: list[SeedVerdict]
    metrics: dict[str, list[float | None]]
    """For each `MetricKey` as text, the value of each seed. None where a seed has no value."""
    upper_bounds: dict[str, float] = {}
    """For each metric whose time is known only between two bounds, the median of the seeds' upper bounds."""

    @property
    def metric_names(self) -> list[str]:
        return _metric_names(self.metrics)

    def sample(self, name: str) -> Sample:
        """Return the values of a metric."""
        return {seed: value for seed, value in enumerate(self.metrics.get(name, [])) if value is not None}

    def only_metrics_of(self, experiment: Experiment) -> Self:
        """Return this baseline without the metrics that are no longer measured."""
        return self.without(set(self.metric_names).difference(METRICS, experiment.own_metrics))

    def without(self, metrics: Collection[str]) -> Self:
        """Return this baseline without any value of these metrics."""
        kept = {name: values for name, values in self.metrics.items() if MetricKey.parse(name).metric not in metrics}
        return replace(self, metrics=kept)

    def seeds_with_lower_bound(self, name: str, seeds: Iterable[int]) -> set[int]:
        return {seed for seed in seeds if name in self.seeds[seed].lower_bounds}


# Measuring.


def create(experiment: Experiment, results: Sequence[SeedResult]) -> Baseline:
    """Return the baseline to save for the results of SEEDS.

    An experiment normally records the folder and a digest of the user's Python files. The saved copy leaves both out,
    because a baseline exists to be run again after those files have changed.
    """
    return from_results(dump(_as_measured(experiment).with_code(UserCode())), results)


def simulate_seeds(experiment: Experiment, seeds: range, workers: int) -> list[SeedResult]:
    """Return the result of each seed, in order."""
    experiment.code.activate()
    experiment_toml = dump(_as_measured(experiment))
    jobs = [SeedJob(experiment_toml, seed) for seed in seeds]
    results = dict(Pool(run_seed, workers=workers).run(jobs))
    return [_as_result(job, results[job]) for job in jobs]


def gate_of(results: Sequence[SeedResult], experiment: Experiment) -> Gate:
    """Return the gate for the runs of a baseline. It tolerates nothing, whatever the saved runs did."""
    return Gate([Runs(results, ExpectedBug.of(experiment))])


def failures_among(results: Sequence[SeedResult], experiment: Experiment) -> list[SeedResult]:
    """Return the runs that no baseline may excuse: run errors, those that the gate rejects, and suspected bugs."""
    gate = gate_of(results, experiment)
    errors = [result for result in results if result.exit_code is ExitCode.RUN_ERROR]
    suspected = [result for result in results if result.is_suspected and not result.as_expected]
    return [*errors, *gate.rejected(gate.groups[0]), *suspected]


def from_results(experiment_toml: str, results: Sequence[SeedResult]) -> Baseline:
    """Build a baseline from results that are ordered by seed."""
    metrics: dict[str, list[float | None]] = {}
    for position, result in enumerate(results):
        for name, value in result.metrics.items():
            if _is_tracked(name):
                by_seed = metrics.setdefault(name, [None] * len(results))
                by_seed[position] = _round_for_storage(value)
    verdicts = [_seed_verdict(result) for result in results]
    bounds = {}
    for name in metrics:
        if bound := median_bound(name, (result.own_upper_bounds for result in results)):
            bounds[name] = round(bound, 6)
    return Baseline(
        format=BASELINE_FORMAT,
        revisions=revisions_of(_metric_names(metrics)),
        experiment=experiment_toml,
        seeds=verdicts,
        metrics=metrics,
        upper_bounds=bounds,
    )


def _metric_names(keys: Iterable[str]) -> list[str]:
    return list(dict.fromkeys(MetricKey.parse(key).metric for key in keys))


def _as_measured(experiment: Experiment) -> Experiment:
    """Return the experiment without its seed, and without the keys that only affect reports."""
    # `highlight` also makes a run measure the user's own metrics, so these metrics must stay in it.
    return experiment.model_copy(update={"description": "", "highlight": experiment.own_metrics, "seed": None})


def _as_result(job: SeedJob, result: SeedResult | JobFailure) -> SeedResult:
    if isinstance(result, JobFailure):
        return SeedResult.of_error(job.seed, RunError(f"its worker process exited: {result.reason}"))
    return result


def _seed_verdict(result: SeedResult) -> SeedVerdict:
    return SeedVerdict(
        verdict=result.verdict,
        as_expected=result.as_expected,
        why=result.why,
        violated=list(result.failures.checks),
        is_suspected=result.is_suspected,
        lower_bounds=[name for name in result.lower_bounds if _is_tracked(name)],
    )


def _is_tracked(name: str) -> bool:
    """Return whether baselines keep this value. A metric in which neither higher nor lower is better cannot regress."""
    metric, _phase, slices = MetricKey.parse(name)
    # A baseline keeps a metric's value for each side of a partition, but not its values for each operation.
    return set(slices).issubset(SIDES) and load_metric(metric).better != ""


def _round_for_storage(value: float | None) -> float | None:
    """Keep six digits. JSON has no infinity, so that counts as no value."""
    if value is None or not math.isfinite(value):
        return None
    return float(f"{value:.6g}")


def read(path: Path, code_folder: str | None = None) -> Baseline:
    """Read a baseline. Raises BadInput if it is missing or malformed, or if its experiment no longer loads.

    `code_folder` is where the user's Python files are now, by default beside the baseline.
    """
    baseline = decode(path, Baseline)
    if len(baseline.seeds) != len(SEEDS) or any(len(values) != len(SEEDS) for values in baseline.metrics.values()):
        raise BadInput.in_file(path, f"this baseline does not have {len(SEEDS)} seeds. Save a new one.")
    folder = code_folder or str(path.parent.resolve())
    text = f"code_folder = {toml_text(folder)}\n{baseline.experiment}"
    try:
        plan_of(SeedJob(text, seed=0))
    except BadInput as error:
        first = error.diagnostics[0]
        where = f"{first.path}: " if first.path else ""
        raise BadInput.in_file(path, f"its experiment no longer works: {where}{first.what} Save a new one.") from error
    return replace(baseline, experiment=text)
