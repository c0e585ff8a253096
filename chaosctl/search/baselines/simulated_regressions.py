"""`run --baseline`: run an experiment as it is now with the seeds of its baseline, and decide what has got worse.

All seeds run, because a bug may show in only one. A seed that fails is a regression, whatever the baseline says of it.

Equal seeds do not guarantee equal runs: code that draws one more random number shifts all later draws. So a difference
may be chance, and counts only if it is statistically significant. `alpha` is the level of those tests.

A metric can get worse in three ways:

- Its median moves in the wrong direction by more than the tolerance. If the baseline knows a time only roughly, the
  median must also exceed the upper bound of that time.
- Most seeds no longer have a value.
- More seeds have only a *lower bound*, such as the length of an outage that had not ended when the run did.

Counts of internal work, such as messages, harm no client. So they count as regressions only if the experiment names
them: in `highlight`, in a threshold, or as the cost of its pattern.
"""

import math
from collections.abc import Collection, Iterator
from statistics import median
from typing import NamedTuple, Self

from msgspec.structs import replace

from chaosctl.analysis.metrics import ANOMALY_METRICS, INTERNAL_WORK
from chaosctl.analysis.metrics import load as load_metric
from chaosctl.analysis.metrics.metric import Metric
from chaosctl.experiment.model import Experiment
from chaosctl.recording.files.measurements import MetricKey
from chaosctl.recording.files.search_documents import BaselineChange, BaselineComparison
from chaosctl.runner.plan import make_plan
from chaosctl.search.baselines.definitions import left_out
from chaosctl.search.baselines.experiment_edits import OTHER_CONDITIONS, edits_between
from chaosctl.search.baselines.simulated import Baseline, failures_among, from_results, gate_of, simulate_seeds
from chaosctl.search.seed_job import SeedJob, SeedResult, plan_of
from chaosctl.search.statistics import ALPHA, Sample, is_significantly_higher, signed_rank_p_value
from chaosctl.search.tolerance import DEFAULT_TOLERANCE, tolerated_difference
from chaosctl.support.errors import ExitCode
from chaosctl.support.text import as_clause, plural

MOST_IMPORTANT = ("verdict", *ANOMALY_METRICS, "downtime", "availability")
"""The changes that a reader cares about most, in the order in which they are listed."""


def compare_with(
    before: Baseline, experiment: Experiment, file: str, workers: int, redefined: Collection[str] = ()
) -> BaselineComparison:
    """Run an experiment with the seeds of its baseline, and report the changes. `file` is what the user called it.

    The `redefined` metrics are only named.
    """
    saved_plan = plan_of(SeedJob(before.experiment, seed=0))
    experiment.code.activate()
    plan = make_plan(experiment, seed=0)
    edits = list(edits_between(saved_plan, plan))
    comparison = BaselineComparison(experiment=experiment.name, file=file, worse=0, changes=[], edits=edits)
    comparison.is_closed_loop = experiment.is_closed_loop
    if not all(edit.is_comparable for edit in edits):
        return replace(comparison, why_unknown=OTHER_CONDITIONS)

    kept = before.only_metrics_of(experiment)
    removed = set(before.metric_names).difference(kept.metric_names)
    if removed:
        comparison.why_unknown = f"The baseline has metrics that are no longer measured: {', '.join(sorted(removed))}."
    elif not kept.without(redefined).metrics:
        comparison.why_unknown = "The baseline has no metrics."

    results = simulate_seeds(experiment, range(len(before.seeds)), workers)
    exit_code = gate_of(results, experiment).exit_code
    comparison.has_run_error = exit_code is ExitCode.RUN_ERROR
    if exit_code is ExitCode.UNKNOWN:
        comparison.why_unknown = f"Every seed is unknown: {as_clause(results[0].why)}."
    changes = changes_in(results, kept, experiment, redefined)
    return replace(comparison, worse=len({change.what for change in changes if change.is_worse}), changes=changes)


def changes_in(
    results: list[SeedResult], before: Baseline, experiment: Experiment, redefined: Collection[str] = ()
) -> list[BaselineChange]:
    """Return how the results of a baseline's seeds differ from it."""
    named = set(experiment.shown_metrics)
    failed_seeds = {result.seed for result in failures_among(results, experiment)}
    # The new results are only compared and never saved, so they need no text of the experiment.
    return find_changes(
        before, from_results("", results), experiment.expect.tolerance, named, failed_seeds, redefined=redefined
    )


# Which differences are regressions.


def find_changes(
    before: Baseline,
    now: Baseline,
    tolerance: float | None,
    named: Collection[str] = (),
    failed_seeds: Collection[int] = (),
    *,
    redefined: Collection[str] = (),
) -> list[BaselineChange]:
    """Compare two baselines. Regressions come first, then by `_importance` and size.

    `named` has the metrics that the experiment names. These can regress even if they count internal work.
    The `redefined` ones are named last, without their values.
    """
    before, now = before.without(redefined), now.without(redefined)
    if tolerance is None:
        tolerance = DEFAULT_TOLERANCE
    names = dict.fromkeys([*before.metrics, *now.metrics])
    metric_alpha = ALPHA / max(1, len(names))  # Bonferroni: among dozens of metrics, some differ by chance.
    changes = list(_verdict_changes(before, now, failed_seeds))
    for name in names:
        old = _MetricSample.of(before, name)
        new = _MetricSample.of(now, name)
        if (old.by_seed, old.lower_bound_seeds) == (new.by_seed, new.lower_bound_seeds):
            continue
        change = _metric_change(name, old, new, tolerance, metric_alpha)
        if change.is_worse and change.what in INTERNAL_WORK and change.what not in named:
            change = replace(change, is_worse=False, is_internal=True)
        changes.append(change)
    changes.sort(key=lambda change: (not change.is_worse, _importance(change), -_relative_size(change)))
    return [*changes, *map(left_out, redefined)]


def _verdict_changes(before: Baseline, now: Baseline, failed_seeds: Collection[int]) -> Iterator[BaselineChange]:
    """Yield a change for each seed that has failed, and then for each other seed with a new verdict.

    An unknown verdict, or an expected bug that does not show, may be chance. It is a regression only if significantly
    more seeds have got worse than better.
    """
    for seed in sorted(failed_seeds):
        why = f"is {now.seeds[seed].verdict}: {as_clause(now.seeds[seed].why)}"
        yield BaselineChange(what="verdict", phase="all", is_worse=True, is_failure=True, seed=seed, why=why)

    pairs = list(zip(before.seeds, now.seeds, strict=True))
    worse_count = sum(old.as_expected and not new.as_expected for old, new in pairs)
    better_count = sum(new.as_expected and not old.as_expected for old, new in pairs)
    is_trend_significant = _are_more_worse(worse_count, better_count, ALPHA)

    for seed, (old, new) in enumerate(pairs):
        has_changed = (old.verdict, old.as_expected, old.violated) != (new.verdict, new.as_expected, new.violated)
        if has_changed and seed not in failed_seeds:
            is_worse = old.as_expected and not new.as_expected and is_trend_significant
            why = f"was {old.verdict}, now {new.verdict}: {as_clause(new.why)}"
            yield BaselineChange(what="verdict", phase="all", is_worse=is_worse, seed=seed, why=why)


class _MetricSample(NamedTuple):
    """One metric over the seeds of one baseline."""

    by_seed: Sample
    lower_bound_seeds: set[int]
    """The seeds whose true value may be higher."""
    upper_bound: float
    """How high the median may be, for a time that is known only roughly. Otherwise 0."""

    @classmethod
    def of(cls, baseline: Baseline, name: str) -> Self:
        values = baseline.sample(name)
        return cls(values, baseline.seeds_with_lower_bound(name, values), baseline.upper_bounds.get(name, 0))

    @property
    def median(self) -> float:
        return median(self.by_seed.values())


def _metric_change(name: str, old: _MetricSample, new: _MetricSample, tolerance: float, alpha: float) -> BaselineChange:
    """Return how a metric changed. It may be worse by lost values, by its median, or by its lower bounds."""
    what, phase, slices = MetricKey.parse(name)
    metric = load_metric(what)
    change = BaselineChange(
        what=what,
        side=slices[0] if slices else "",
        phase=phase,
        is_worse=False,
        seed=0,
        before=old.median if old.by_seed else None,
        now=new.median if new.by_seed else None,
        unit=metric.unit,
        upper_bounds=(old.upper_bound, new.upper_bound),
        lost_seeds=max(0, len(old.by_seed) - len(new.by_seed)),
    )
    if not old.by_seed:
        return replace(change, seed=min(new.by_seed), why="had no value before")
    if len(old.by_seed.keys() - new.by_seed.keys()) > len(old.by_seed) / 2:
        return _judge_lost_values(change, old.by_seed, new.by_seed, alpha)

    seed = _worst_seed(metric, old.by_seed, new.by_seed)
    change = replace(change, seed=seed, seed_before=old.by_seed[seed], seed_now=new.by_seed[seed])
    change = _judge_median(change, metric, old, new, tolerance, alpha)
    if change.is_worse:
        return change

    if metric.better == "higher":  # The true value behind a lower bound can then only be better still.
        return change
    return _judge_lower_bounds(change, old.lower_bound_seeds, new.lower_bound_seeds, alpha)


def _judge_lost_values(change: BaselineChange, old: Sample, new: Sample, alpha: float) -> BaselineChange:
    """Judge a metric that most seeds no longer have. That can be the worst change: no answers means no latency."""
    lost_seeds = old.keys() - new.keys()
    gained_seeds = new.keys() - old.keys()
    why = f"{len(lost_seeds)} of {len(old)} seeds no longer have a value"
    is_worse = _are_more_worse(len(lost_seeds), len(gained_seeds), alpha)
    return replace(change, seed=min(lost_seeds), why=why, is_worse=is_worse)


def _judge_median(
    change: BaselineChange, metric: Metric, old: _MetricSample, new: _MetricSample, tolerance: float, alpha: float
) -> BaselineChange:
    """Mark a change as worse if its median exceeds the tolerance, and neither chance nor old bounds explain that."""
    if not _exceeds_tolerance(metric, old, new, tolerance):
        return change
    if not _is_significantly_worse(metric, old, new, alpha):
        # It may be chance. The report shows how much the baseline's own seeds differ from each other.
        return replace(change, spread=(min(old.by_seed.values()), max(old.by_seed.values())))
    if _old_lower_bounds_explain(metric, old, new, tolerance, alpha):
        return change
    return replace(change, is_worse=True)


def _worse_by(metric: Metric, old: float, new: float) -> float:
    return old - new if metric.better == "higher" else new - old


def _worst_seed(metric: Metric, old: Sample, new: Sample) -> int:
    shared_seeds = [seed for seed in old if seed in new]
    return max(shared_seeds, key=lambda seed: _worse_by(metric, old[seed], new[seed]))


def _exceeds_tolerance(metric: Metric, old: _MetricSample, new: _MetricSample, tolerance: float) -> bool:
    if 0 < new.median <= old.upper_bound:  # If we know only that an outage took 1 to 3 s, then 2 s is no worse.
        return False
    tolerated = tolerated_difference(old.median, tolerance, metric.unit, metric.better)
    return _worse_by(metric, old.median, new.median) > tolerated


def _is_significantly_worse(metric: Metric, old: _MetricSample, new: _MetricSample, alpha: float) -> bool:
    higher, lower = (old, new) if metric.better == "higher" else (new, old)
    return is_significantly_higher(higher.by_seed, lower.by_seed, alpha)


def _old_lower_bounds_explain(
    metric: Metric, old: _MetricSample, new: _MetricSample, tolerance: float, alpha: float
) -> bool:
    """Return whether the median looks worse only because lower bounds have become exact values.

    An outage that now ends after 2 s is no worse than an outage that had lasted "at least 1 s". So we raise such old
    values to the new ones, and compare again.
    """
    if metric.better != "lower":
        return False
    now_exact = (old.lower_bound_seeds - new.lower_bound_seeds) & new.by_seed.keys()
    values = dict(old.by_seed)
    for seed in now_exact:
        values[seed] = max(values[seed], new.by_seed[seed])
    raised = old._replace(by_seed=values)
    return not (
        _exceeds_tolerance(metric, raised, new, tolerance) and _is_significantly_worse(metric, raised, new, alpha)
    )


def _judge_lower_bounds(change: BaselineChange, old: set[int], new: set[int], alpha: float) -> BaselineChange:
    """Mark a change as worse if significantly more seeds than before have only a lower bound.

    `old` and `new` are the seeds with a lower bound, in the baseline and now. The medians could miss this regression,
    because an outage that the end of the run has cut off may measure less than an outage that ended.
    """
    if not new:
        return change
    is_worse = len(new) > len(old) and _are_more_worse(len(new - old), len(old - new), alpha)
    why = f"only a lower bound in {len(new)} {plural(len(new), 'seed')}, and in {len(old)} before"
    seed = min(new - old, default=min(new))
    return replace(change, is_worse=is_worse, why=why, seed=seed, seed_before=None, seed_now=None, spread=None)


def _are_more_worse(worse_count: int, better_count: int, alpha: float) -> bool:
    """Return whether significantly more seeds have got worse than better. This is the sign test."""
    return signed_rank_p_value([1] * worse_count + [-1] * better_count) <= alpha


def _importance(change: BaselineChange) -> int:
    """Return the place of a change in the list, in which what clients suffer comes before how the system works."""
    return MOST_IMPORTANT.index(change.what) if change.what in MOST_IMPORTANT else len(MOST_IMPORTANT)


def _relative_size(change: BaselineChange) -> float:
    """Return a change relative to the baseline's value, or infinity if there is no such ratio."""
    if not change.before or change.now is None:
        return math.inf
    return abs(change.now - change.before) / abs(change.before)
