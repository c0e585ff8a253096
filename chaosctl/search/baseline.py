"""Baselines: save an experiment's simulated results for fixed seeds, and detect regressions against them.

`report --save-baseline` writes NAME.baseline.json next to the experiment. Later, `run --baseline` simulates the same
seeds with the current code and compares the verdicts and metrics. A baseline includes its experiment, and comparisons
run that copy. An edit of the experiment file therefore never looks like a change in the code.

Equal seeds do not guarantee equal runs: code that draws one more random number shifts all later draws. So a metric
counts as worse only if the difference is statistically significant.

A comparison has two steps. The *screening* runs only 5 of the 20 seeds, which is enough when nothing has changed.
If anything looks worse, the other 15 run too, and the significance test uses all 20.
"""

import json
import math
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from statistics import median
from typing import Any

import msgspec
from msgspec.structs import replace

from chaosctl.analysis.history.files.folder import write_text
from chaosctl.analysis.history.files.measurements import MetricKey
from chaosctl.analysis.history.files.search_documents import BaselineChange, BaselineComparison
from chaosctl.analysis.metrics import METRICS
from chaosctl.analysis.metrics import load as load_metric
from chaosctl.experiment.model import SIDES, Experiment
from chaosctl.experiment.toml.dump import as_written, dump
from chaosctl.experiment.toml.positions import KeyPath, path_text
from chaosctl.experiment.values import toml_text
from chaosctl.search.pool.local import JobFailure, Pool
from chaosctl.search.seed_job import RUN_ERROR_VERDICT, SeedJob, SeedResult, plan_of, run_seed
from chaosctl.search.statistics import ALPHA, Sample, is_significantly_higher, signed_rank_p_value
from chaosctl.support.error_messages import cannot_read
from chaosctl.support.errors import BadInput
from chaosctl.support.text import plural
from chaosctl.support.user_code import UserCode

FORMAT_VERSION = 2

SEEDS = range(20)

SCREENING_SEEDS = range(5)
"""The seeds that a comparison runs first. The others follow only if something looks worse."""

EPSILON = 1e-9
"""Keeps a rounding error from pushing a change beyond the tolerance."""

DEFAULT_TOLERANCE = 0.05
"""How much worse a median may get. This is absolute for shares, and otherwise relative to the baseline.

An availability of 0.90 may fall to 0.85, and a latency of 200 ms may rise to 210 ms.
"""

IGNORED_KEYS = ("name", "description", "highlight", "seed", "swarm", "code_folder")
"""Keys of an experiment that do not affect a baseline's runs."""


class SeedVerdict(msgspec.Struct, kw_only=True, omit_defaults=True):
    """The verdict of one seed."""

    verdict: str
    as_expected: bool
    why: str = ""
    violated: list[str] = []
    """The failed checks, without thresholds."""
    is_suspected: bool = False
    """Whether a check found something wrong that the run could not prove."""
    lower_bounds: list[str] = []
    """The keys of `Baseline.metrics` whose value in this seed is only a lower bound."""


class Baseline(msgspec.Struct, kw_only=True):
    """The contents of NAME.baseline.json."""

    format: int
    experiment: str
    """As TOML."""
    seeds: list[SeedVerdict]
    metrics: dict[str, list[float | None]]
    """For each `MetricKey` as text, the value of each seed. None where a seed has no value."""

    def sample(self, name: str, seed_count: int) -> Sample:
        """Return the values of a metric in the first seeds."""
        values = self.metrics.get(name, [])[:seed_count]
        return {seed: value for seed, value in enumerate(values) if value is not None}

    def seeds_with_lower_bound(self, name: str, seeds: Iterable[int]) -> set[int]:
        return {seed for seed in seeds if name in self.seeds[seed].lower_bounds}


# Measuring.


def create(experiment: Experiment, workers: int) -> Baseline:
    """Measure a new baseline.

    An experiment normally records the folder and a digest of the user's Python files. The saved copy leaves both out,
    because a baseline exists to be run again after those files have changed.
    """
    # `highlight` is for reports, but it also makes a run measure the user's own metrics. Only those stay in it.
    experiment = experiment.model_copy(update={"description": "", "highlight": experiment.own_metrics, "seed": None})
    experiment.code.activate()
    results = _simulate(dump(experiment), SEEDS, workers)
    return from_results(dump(experiment.with_code(UserCode())), results)


def _simulate(experiment_toml: str, seeds: range, workers: int) -> list[SeedResult | JobFailure]:
    """Return the result of each seed, in order."""
    jobs = [SeedJob(experiment_toml, seed) for seed in seeds]
    results = dict(Pool(run_seed, workers=workers).run(jobs))
    return [results[job] for job in jobs]


def from_results(experiment_toml: str, results: Sequence[SeedResult | JobFailure]) -> Baseline:
    """Build a baseline from results that are ordered by seed."""
    metrics: dict[str, list[float | None]] = {}
    for position, result in enumerate(results):
        if isinstance(result, JobFailure):
            continue
        for name, value in result.metrics.items():
            if _is_tracked(name):
                by_seed = metrics.setdefault(name, [None] * len(results))
                by_seed[position] = _round_for_storage(value)
    verdicts = [_seed_verdict(result) for result in results]
    return Baseline(format=FORMAT_VERSION, experiment=experiment_toml, seeds=verdicts, metrics=metrics)


def _seed_verdict(result: SeedResult | JobFailure) -> SeedVerdict:
    if isinstance(result, JobFailure):
        why = f"its worker process ended: {result.reason}"
        return SeedVerdict(verdict=RUN_ERROR_VERDICT, as_expected=False, why=why)

    # `result.violated` names the failed checks, and also the metric of each missed threshold. We keep only the checks,
    # because `_is_verdict_worse` treats a failed check as a certain regression, and a missed threshold as maybe chance.
    metric_names = {*METRICS, *(MetricKey.parse(name).metric for name in result.metrics)}
    violated = [name for name in result.violated if name not in metric_names]
    return SeedVerdict(
        verdict=result.verdict,
        as_expected=result.as_expected,
        why=result.why,
        violated=violated,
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


# The file.


def path_of(experiment: Path) -> Path:
    """Return the path of the baseline, which is next to the experiment file."""
    return experiment.with_suffix(".baseline.json")


def save(baseline: Baseline, path: Path) -> None:
    """Write a baseline as JSON with one line per seed and per metric, so that its diffs are readable."""
    fields = [f'  "{key}": {_json_by_line(value)}' for key, value in msgspec.to_builtins(baseline).items()]
    write_text(path, "{\n" + ",\n".join(fields) + "\n}\n")


def read(path: Path, code_folder: str | None = None) -> Baseline:
    """Read a baseline. Raises BadInput if it is missing or malformed, or if its experiment no longer loads.

    `code_folder` is where the user's Python files are now, by default beside the baseline.
    """
    baseline = _decode(path)
    folder = code_folder or str(path.parent.resolve())
    text = f"code_folder = {toml_text(folder)}\n{baseline.experiment}"
    try:
        experiment = plan_of(SeedJob(text, seed=0)).experiment
    except BadInput as error:
        first = error.diagnostics[0]
        raise BadInput(f"{path}: its experiment no longer works: {first.path}: {first.what} Save a new one.") from error

    # Someone may have removed a metric since the baseline was saved.
    known = {*METRICS, *experiment.own_metrics}
    metrics = {name: values for name, values in baseline.metrics.items() if MetricKey.parse(name).metric in known}
    return replace(baseline, experiment=text, metrics=metrics)


def _decode(path: Path) -> Baseline:
    try:
        content = msgspec.json.decode(path.read_bytes())
        if not isinstance(content, dict) or content.get("format") != FORMAT_VERSION:
            raise BadInput(f"{path}: this baseline is from another version of chaosctl. Save a new one.")
        return msgspec.convert(content, Baseline)
    except FileNotFoundError:
        raise BadInput(f"{path}: no baseline. To save one, run `chaosctl report --save-baseline EXPERIMENT`.") from None
    except OSError as error:
        raise cannot_read(path, error) from error
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise BadInput(f"{path}: not a baseline: {error}") from error


def _json_by_line(value: object) -> str:
    """Encode a top-level value as JSON, with each of its entries on a line of its own."""
    if isinstance(value, dict):
        opening, closing = "{", "}"
        entries = [f"{json.dumps(key)}: {json.dumps(entry)}" for key, entry in value.items()]
    elif isinstance(value, list):
        opening, closing = "[", "]"
        entries = [json.dumps(entry) for entry in value]
    else:
        return json.dumps(value)
    body = ",".join(f"\n    {entry}" for entry in entries)
    return f"{opening}{body}\n  {closing}"


# Running a baseline again.


def compare_with(before: Baseline, current_experiment: Experiment, file: str, workers: int) -> BaselineComparison:
    """Run a baseline's experiment with the current code, and report the changes.

    `current_experiment` supplies the tolerance. `file` is its name on the command line.
    """
    saved_experiment = plan_of(SeedJob(before.experiment, seed=0)).experiment
    changed_keys = _changed_keys(as_written(saved_experiment), as_written(current_experiment), path=())
    edits = [path for path in changed_keys if path[0] not in IGNORED_KEYS]

    tolerance = current_experiment.expect.tolerance
    after = _measure_again(before, tolerance, workers)
    differences = find_changes(before, after, tolerance)
    # The saved experiment judges its runs by the old `[expect]`. If the user has edited that table, those verdicts are
    # no longer what the user asks for.
    if any(path[0] == "expect" for path in edits):
        differences = [change for change in differences if change.what != "verdict"]

    return BaselineComparison(
        experiment=current_experiment.name,
        file=file,
        worse=len({change.what for change in differences if change.is_worse}),
        changes=differences,
        not_compared=[path_text(path) for path in edits],
    )


def _measure_again(before: Baseline, tolerance: float | None, workers: int) -> Baseline:
    """Run the screening seeds of a baseline, and its other seeds too if anything looks worse."""
    results = _simulate(before.experiment, SCREENING_SEEDS, workers)
    differences = find_changes(before, from_results(before.experiment, results), tolerance, require_significance=False)
    if any(change.is_worse for change in differences):
        results += _simulate(before.experiment, SEEDS[len(SCREENING_SEEDS) : len(before.seeds)], workers)
    return from_results(before.experiment, results)


def _changed_keys(before: Any, now: Any, path: KeyPath) -> Iterator[KeyPath]:
    """Yield the keys whose values differ."""
    if path == ("expect", "tolerance"):  # The comparison uses the current tolerance, so this edit does take effect.
        return
    if isinstance(before, dict) or isinstance(now, dict):
        old, new = before or {}, now or {}
        for key in dict.fromkeys([*old, *new]):
            yield from _changed_keys(old.get(key), new.get(key), (*path, key))
    elif isinstance(before, list) and isinstance(now, list) and len(before) == len(now):
        for number, (old, new) in enumerate(zip(before, now, strict=True)):
            yield from _changed_keys(old, new, (*path, number))
    elif before != now:
        yield path


# Deciding what got worse.


def find_changes(
    before: Baseline, now: Baseline, tolerance: float | None, *, require_significance: bool = True
) -> list[BaselineChange]:
    """Compare two baselines over the seeds of `now`. Regressions come first, ordered by size.

    A metric is worse if its median moves beyond the tolerance and the difference is significant. The few screening
    seeds cannot reach significance, so they are compared without that test.
    """
    if tolerance is None:
        tolerance = DEFAULT_TOLERANCE
    names = dict.fromkeys([*before.metrics, *now.metrics])
    if require_significance:
        verdict_alpha = ALPHA
        metric_alpha = ALPHA / max(1, len(names))  # Bonferroni: among dozens of metrics, some differ by chance.
    else:
        verdict_alpha = metric_alpha = 1.0  # No p-value exceeds 1, so every difference counts.

    changes = list(_verdict_changes(before, now, verdict_alpha))
    for name in names:
        change = _metric_change(name, before, now, tolerance, metric_alpha)
        if change is not None:
            changes.append(change)
    return sorted(changes, key=lambda change: (not change.is_worse, -_relative_size(change)))


def _verdict_changes(before: Baseline, now: Baseline, alpha: float) -> Iterator[BaselineChange]:
    """Yield a change for each seed that has another verdict than before, or that is suspected of a bug."""
    pairs = list(zip(before.seeds, now.seeds, strict=False))  # After a screening, `now` has fewer seeds.
    # +1 for a seed that no longer has the expected verdict, -1 for one that has it only now, and otherwise 0.
    signs = [int(old.as_expected) - int(new.as_expected) for old, new in pairs]
    is_trend_significant = signed_rank_p_value(signs) <= alpha

    for seed, (old, new) in enumerate(pairs):
        has_changed = old.verdict != new.verdict or old.as_expected != new.as_expected
        if has_changed or new.is_suspected:
            is_worse = _is_verdict_worse(old, new, is_trend_significant=is_trend_significant)
            why = f"was {old.verdict}, now {new.verdict}: {new.why.removesuffix('.')}"
            yield BaselineChange(what="verdict", phase="all", is_worse=is_worse, seed=seed, why=why)


def _is_verdict_worse(old: SeedVerdict, new: SeedVerdict, *, is_trend_significant: bool) -> bool:
    """Return whether the new verdict of one seed is a regression.

    A suspected bug, a newly failing check and a run error are regressions even in a single seed. A missed threshold or
    an unknown verdict may be chance. It counts only if significantly more seeds have got worse than better.
    """
    if new.is_suspected:
        return True
    if new.as_expected or not old.as_expected:
        return False
    newly_failed_checks = set(new.violated) - set(old.violated)
    return bool(newly_failed_checks) or new.verdict == RUN_ERROR_VERDICT or is_trend_significant


def _metric_change(name: str, before: Baseline, now: Baseline, tolerance: float, alpha: float) -> BaselineChange | None:
    """Return how a metric changed, or None if every seed has the same value as before."""
    metric, phase, slices = MetricKey.parse(name)
    old = before.sample(name, len(now.seeds))
    new = now.sample(name, len(now.seeds))
    if old == new:
        return None
    change = BaselineChange(
        what=metric,
        side=slices[0] if slices else "",
        phase=phase,
        is_worse=False,
        seed=0,
        before=median(old.values()) if old else None,
        now=median(new.values()) if new else None,
        unit=load_metric(metric).unit,
    )
    if not old:
        return replace(change, seed=min(new), why="had no value before")

    # A value that disappears can be the worst change of all: without answers, there is no latency.
    lost_seeds = old.keys() - new.keys()
    gained_seeds = new.keys() - old.keys()
    if len(lost_seeds) > len(old) / 2:
        why = f"{len(lost_seeds)} of {len(old)} seeds no longer have a value"
        signs = [1] * len(lost_seeds) + [-1] * len(gained_seeds)
        return replace(change, seed=min(lost_seeds), why=why, is_worse=signed_rank_p_value(signs) <= alpha)

    change = _rate_change(change, old, new, tolerance, alpha)
    if change.is_worse or load_metric(metric).better == "higher":
        return change
    old_bounds, new_bounds = before.seeds_with_lower_bound(name, new), now.seeds_with_lower_bound(name, new)
    return _rate_lower_bounds(change, old_bounds, new_bounds, alpha)


def _rate_lower_bounds(change: BaselineChange, old: set[int], new: set[int], alpha: float) -> BaselineChange:
    """Keep a change from looking harmless if, in the seeds `new`, its value is only a lower bound.

    An outage that never ended may measure less than one that did. So it is worse if significantly more seeds have one.
    """
    if not new:
        return change
    signs = [1] * len(new - old) + [-1] * len(old - new)
    is_worse = len(new) > len(old) and signed_rank_p_value(signs) <= alpha
    why = f"only a lower bound in {len(new)} {plural(len(new), 'seed')}, and in {len(old)} before"
    seed = min(new - old or new)
    return replace(change, is_worse=is_worse, why=why, seed=seed, seed_before=None, seed_now=None, spread=None)


def _rate_change(change: BaselineChange, old: Sample, new: Sample, tolerance: float, alpha: float) -> BaselineChange:
    """Add the worst seed to a change, and mark it as worse if it exceeds the tolerance and is significant."""
    sign = -1 if load_metric(change.what).better == "higher" else 1  # Makes a positive difference mean worse.
    worse_by = {seed: sign * (new[seed] - old[seed]) for seed in old if seed in new}
    worst_seed = max(worse_by, key=worse_by.__getitem__)
    change = replace(change, seed=worst_seed, seed_before=old[worst_seed], seed_now=new[worst_seed])

    old_median, new_median = median(old.values()), median(new.values())
    allowed = tolerance if change.unit == "share" else tolerance * abs(old_median)
    if sign * (new_median - old_median) <= allowed + EPSILON:
        return change

    higher, lower = (new, old) if sign > 0 else (old, new)
    if not is_significantly_higher(higher, lower, alpha):
        # It may be chance. The report shows how much the baseline's own seeds differ from each other.
        return replace(change, spread=(min(old.values()), max(old.values())))
    return replace(change, is_worse=True)


def _relative_size(change: BaselineChange) -> float:
    """Return a change relative to the baseline's value, or infinity if there is no such ratio."""
    if not change.before or change.now is None:
        return math.inf
    return abs(change.now - change.before) / abs(change.before)
