"""`run --baseline`: run an experiment as it is now with the seeds of its baseline, and decide what has got worse.

The code, `[system]` and `[expect]` may have changed. All other keys are the *conditions* of the runs, such as faults,
network and workload. Under other conditions the numbers say nothing about the system, so the result is unknown.

The *screening* runs only 5 of the 20 seeds, which is enough when nothing has changed. Otherwise the other 15 run too.

Equal seeds do not guarantee equal runs: code that draws one more random number shifts all later draws. So a difference
may be chance, and counts only if it is statistically significant. `alpha` is the level of those tests.

A metric can get worse in three ways:

- Its median moves in the wrong direction by more than the tolerance. If the baseline knows a time only roughly, the
  median must also exceed the upper bound of that time.
- Most seeds no longer have a value.
- More seeds have only a *lower bound*, such as the length of an outage that had not ended when the run did.

Counts of internal work, such as messages, harm no client. So they count as regressions only if the experiment names
them: in `highlight`, in a threshold, or as the price of its pattern.
"""

import math
from collections.abc import Callable, Collection, Iterator
from functools import partial
from itertools import zip_longest
from statistics import median
from typing import Any

from msgspec.structs import replace

from chaosctl.analysis.history.files.measurements import MetricKey
from chaosctl.analysis.history.files.search_documents import BaselineChange, BaselineComparison, BaselineEdit
from chaosctl.analysis.metrics import HARM, INTERNAL_WORK, METRICS
from chaosctl.analysis.metrics import load as load_metric
from chaosctl.experiment.model import Experiment
from chaosctl.experiment.toml.dump import as_written
from chaosctl.experiment.toml.positions import KeyPath, path_text
from chaosctl.experiment.values import TomlTable, duration_text, toml_text
from chaosctl.runner.plan import Plan, make_plan
from chaosctl.search.baseline import SEEDS, Baseline, SeedVerdict, from_results, simulate_seeds
from chaosctl.search.pool.local import JobFailure
from chaosctl.search.seed_job import RUN_ERROR_VERDICT, SeedJob, SeedResult, plan_of
from chaosctl.search.statistics import ALPHA, Sample, is_significantly_higher, signed_rank_p_value
from chaosctl.support.text import as_clause, plural

SCREENING_SEEDS = range(5)

IGNORED_KEYS = ("name", "description", "highlight", "seed", "swarm", "code_folder")
"""Keys of an experiment that do not affect a baseline's runs."""

COMPARABLE_KEYS = ("system", "expect")
"""The tables that the user may edit, and still compare the result with the baseline."""

DEFAULT_TOLERANCE = 0.05
"""How much worse a median may get, as a fraction of its value in the baseline.

So a latency of 200 ms may rise to 210 ms. For an availability, the fraction applies to the share of operations that
fail: 80 % may fall to 79 %, and from 100 %, every significant drop is a regression.
"""

MOST_IMPORTANT = ("verdict", *HARM, "downtime", "availability")
"""The changes that a reader cares about most, in the order in which they are listed."""

EPSILON = 1e-9
"""Keeps a rounding error from pushing a change beyond the tolerance."""


def compare_with(before: Baseline, experiment: Experiment, file: str, workers: int) -> BaselineComparison:
    """Run an experiment with the seeds of its baseline, and report the changes. `file` is what the user called it."""
    saved_plan = plan_of(SeedJob(before.experiment, seed=0))
    experiment.code.activate()
    plan = make_plan(experiment, seed=0)
    edits = list(_edits(saved_plan, plan))
    comparison = BaselineComparison(experiment=experiment.name, file=file, worse=0, changes=[], edits=edits)
    comparison.is_closed_loop = experiment.is_closed_loop
    if not all(edit.is_comparable for edit in edits):
        return replace(comparison, why_unknown="The baseline was measured under other conditions.")

    removed = {MetricKey.parse(name).metric for name in before.metrics} - {*METRICS, *experiment.own_metrics}
    kept = {name: values for name, values in before.metrics.items() if MetricKey.parse(name).metric not in removed}
    if removed:
        comparison.why_unknown = f"The baseline has metrics that are no longer measured: {', '.join(sorted(removed))}."
    elif not kept:
        comparison.why_unknown = "The baseline has no metrics."

    simulate = partial(simulate_seeds, experiment, workers=workers)
    changes = measure_changes(replace(before, metrics=kept), experiment, simulate, is_edited=bool(edits))
    # Reports need this to name the sides of a partition. It does not depend on the times of a run.
    has_quorum = plan.describe_run(load_end_ns=0, end_ns=0, is_simulated=True).has_quorum
    changes = [replace(change, has_quorum=has_quorum) for change in changes]
    return replace(comparison, worse=len({change.what for change in changes if change.is_worse}), changes=changes)


def measure_changes(
    before: Baseline,
    experiment: Experiment,
    simulate: Callable[[range], list[SeedResult | JobFailure]],
    *,
    is_edited: bool,
) -> list[BaselineChange]:
    """Run the screening seeds, and the other seeds too if anything has changed."""
    tolerance = experiment.expect.tolerance
    results = simulate(SCREENING_SEEDS)
    # The new results are only compared and never saved, so they need no text of the experiment.
    if is_edited or find_changes(before, from_results("", results), tolerance):
        results += simulate(SEEDS[len(SCREENING_SEEDS) :])
    named = {*experiment.shown_metrics, *(threshold.metric for threshold in experiment.expect.thresholds)}
    return find_changes(before, from_results("", results), tolerance, named)


# What the user has edited.


def _edits(before: Plan, now: Plan) -> Iterator[BaselineEdit]:
    """Yield each key whose value has changed since the baseline, and say whether the runs can still be compared.

    They can be compared if the key is in `COMPARABLE_KEYS`. They can also be compared if only a default has changed,
    because that is a consequence of the new system: longer timeouts bring a longer grace period. The exceptions are the
    kind and the rate of the workload. Even if only their defaults have changed, clients send other operations.
    """
    written = {path for path, _, _ in _changed_values(as_written(before.experiment), as_written(now.experiment))}
    chosen = written | {("workload", "kind"), ("workload", "rate")}
    for path, old, new in _changed_values(_with_defaults(before), _with_defaults(now)):
        table = path[0]
        is_name_of_fault = table == "faults" and path[2:] == ("name",)
        if table in IGNORED_KEYS or is_name_of_fault:
            continue
        yield BaselineEdit(
            key=path_text(path) if path in written else f"the default of {path_text(path)}",
            before="" if old is None else toml_text(old),
            now="" if new is None else toml_text(new),
            is_comparable=table in COMPARABLE_KEYS or path not in chosen,
        )


def _with_defaults(plan: Plan) -> TomlTable:
    """Return the experiment as TOML data, with its nodes and the defaults that depend on its system."""
    clients = plan.experiment.workload.client_count(len(plan.subject.serving_nodes))
    data = as_written(plan.experiment)
    data["system"]["nodes"] = plan.experiment.system.nodes
    data.setdefault("workload", {}).update(kind=plan.subject.workload_kind, clients=clients, rate=plan.experiment.rate)
    return data | {"grace": duration_text(round(plan.grace_s, 9))}


def _changed_values(before: Any, now: Any, path: KeyPath = ()) -> Iterator[tuple[KeyPath, Any, Any]]:
    """Yield the path and both values of each key that differs between two TOML values. None is a missing key."""
    if isinstance(before, dict | None) and isinstance(now, dict | None):
        old, new = before or {}, now or {}
        for key in dict.fromkeys([*old, *new]):
            yield from _changed_values(old.get(key), new.get(key), (*path, key))
    # An empty list and a missing key differ in no entry, so the last branch compares them as a whole.
    elif isinstance(before, list | None) and isinstance(now, list | None) and (before or now):
        for number, (old, new) in enumerate(zip_longest(before or [], now or [])):
            yield from _changed_values(old, new, (*path, number))
    elif before != now:
        yield path, before, now


# Which differences are regressions.


def find_changes(
    before: Baseline, now: Baseline, tolerance: float | None, named: Collection[str] = ()
) -> list[BaselineChange]:
    """Compare two baselines over the seeds of `now`. Regressions come first, then by `_importance` and size.

    `named` has the metrics that the experiment names. These can regress even if they count internal work.
    """
    if tolerance is None:
        tolerance = DEFAULT_TOLERANCE
    names = dict.fromkeys([*before.metrics, *now.metrics])
    metric_alpha = ALPHA / max(1, len(names))  # Bonferroni: among dozens of metrics, some differ by chance.
    metric_changes = [_metric_change(name, before, now, tolerance, metric_alpha) for name in names]
    for change in filter(None, metric_changes):
        if change.is_worse and change.what in INTERNAL_WORK and change.what not in named:
            change.is_worse = False
            change.is_internal = True
    changes = [*_verdict_changes(before, now), *filter(None, metric_changes)]
    return sorted(changes, key=lambda change: (not change.is_worse, _importance(change), -_relative_size(change)))


def _verdict_changes(before: Baseline, now: Baseline) -> Iterator[BaselineChange]:
    """Yield a change for each seed that has another verdict than before, or that is suspected of a bug."""
    pairs = list(zip(before.seeds, now.seeds, strict=False))  # After a screening, `now` has fewer seeds.
    worse_count = sum(old.as_expected and not new.as_expected for old, new in pairs)
    better_count = sum(new.as_expected and not old.as_expected for old, new in pairs)
    is_trend_significant = _are_more_worse(worse_count, better_count, ALPHA)

    for seed, (old, new) in enumerate(pairs):
        has_changed = (old.verdict, old.as_expected, old.violated) != (new.verdict, new.as_expected, new.violated)
        if has_changed or new.is_suspected:
            is_worse = _is_verdict_worse(old, new, is_trend_significant=is_trend_significant)
            why = f"was {old.verdict}, now {new.verdict}: {as_clause(new.why)}"
            yield BaselineChange(what="verdict", phase="all", is_worse=is_worse, seed=seed, why=why)


def _is_verdict_worse(old: SeedVerdict, new: SeedVerdict, *, is_trend_significant: bool) -> bool:
    """Return whether the new verdict of one seed is a regression.

    A suspected bug, a newly failing check and a run error are regressions even in a single seed. A missed threshold or
    an unknown verdict may be chance. It counts only if significantly more seeds have got worse than better.
    """
    if new.is_suspected:
        return True
    if new.as_expected:
        return False
    newly_failed_checks = set(new.violated) - set(old.violated)
    return bool(newly_failed_checks) or new.verdict == RUN_ERROR_VERDICT or (old.as_expected and is_trend_significant)


def _metric_change(name: str, before: Baseline, now: Baseline, tolerance: float, alpha: float) -> BaselineChange | None:
    """Return how a metric changed, or None if every seed has the same value as before.

    This tests the three ways to get worse from the module's docstring: first lost values, then the medians, and last
    the lower bounds.
    """
    metric, phase, slices = MetricKey.parse(name)
    old = before.sample(name, len(now.seeds))
    new = now.sample(name, len(now.seeds))
    old_bounds = before.seeds_with_lower_bound(name, old)
    new_bounds = now.seeds_with_lower_bound(name, new)
    if (old, old_bounds) == (new, new_bounds):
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
        upper_bounds=(before.upper_bounds.get(name, 0), now.upper_bounds.get(name, 0)),
        lost_seeds=max(0, len(old) - len(new)),
    )
    if not old:
        return replace(change, seed=min(new), why="had no value before")

    if len(old.keys() - new.keys()) > len(old) / 2:
        return _judge_lost_values(change, old, new, alpha)

    change = _judge_medians(change, old, new, tolerance, alpha)
    if change.is_worse and load_metric(metric).better == "lower":
        # An outage that now ends after 2 s is no worse than an outage that had lasted "at least 1 s". So where an old
        # lower bound has become an exact value, we raise the old value to the new one, and judge again.
        ended = (old_bounds - new_bounds) & new.keys()
        old_at_most = {seed: max(value, new[seed]) if seed in ended else value for seed, value in old.items()}
        is_still_worse = _judge_medians(replace(change, is_worse=False), old_at_most, new, tolerance, alpha).is_worse
        change = replace(change, is_worse=is_still_worse)
    # If higher is better, the true value behind a lower bound can only be better still.
    if change.is_worse or load_metric(metric).better == "higher":
        return change
    return _judge_lower_bounds(change, old_bounds, new_bounds, alpha)


def _judge_medians(change: BaselineChange, old: Sample, new: Sample, tolerance: float, alpha: float) -> BaselineChange:
    """Add the worst seed to a change, and mark it as worse if it exceeds the tolerance and is significant."""
    sign = -1 if load_metric(change.what).better == "higher" else 1  # Makes a positive difference mean worse.
    worse_by = {seed: sign * (new[seed] - old[seed]) for seed in old if seed in new}
    worst_seed = max(worse_by, key=worse_by.__getitem__)
    change = replace(change, seed=worst_seed, seed_before=old[worst_seed], seed_now=new[worst_seed])

    old_median, new_median = median(old.values()), median(new.values())
    is_share_of_successes = change.unit == "share" and sign < 0
    scale = 1 - old_median if is_share_of_successes else abs(old_median)  # See DEFAULT_TOLERANCE.
    is_tolerated = sign * (new_median - old_median) <= tolerance * scale + EPSILON
    old_upper_bound, _ = change.upper_bounds
    # If the baseline knows only that an outage took 1 to 3 s, then 2 s is no worse. An exact metric has the bound 0.
    is_within_old_bounds = 0 < new_median <= old_upper_bound
    if is_tolerated or is_within_old_bounds:
        return change

    higher, lower = (new, old) if sign > 0 else (old, new)
    if not is_significantly_higher(higher, lower, alpha):
        # It may be chance. The report shows how much the baseline's own seeds differ from each other.
        return replace(change, spread=(min(old.values()), max(old.values())))
    return replace(change, is_worse=True)


def _judge_lost_values(change: BaselineChange, old: Sample, new: Sample, alpha: float) -> BaselineChange:
    """Judge a metric that most seeds no longer have. That can be the worst change: no answers means no latency."""
    lost_seeds = old.keys() - new.keys()
    gained_seeds = new.keys() - old.keys()
    why = f"{len(lost_seeds)} of {len(old)} seeds no longer have a value"
    is_worse = _are_more_worse(len(lost_seeds), len(gained_seeds), alpha)
    return replace(change, seed=min(lost_seeds), why=why, is_worse=is_worse)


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
