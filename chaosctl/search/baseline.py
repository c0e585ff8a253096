"""Baselines: save an experiment's simulated results for fixed seeds, and detect regressions against them.

A baseline includes its experiment, and comparisons run that copy. An edit of the experiment file therefore never looks
like a change in the code.

Equal seeds do not guarantee equal runs: code that draws one more random number shifts all later draws. So a metric
counts as worse only if the difference is statistically significant.
"""

import json
import math
from collections.abc import Iterator, Sequence
from pathlib import Path
from statistics import median
from typing import Any

import msgspec
from msgspec.structs import replace

from chaosctl.errors import BadInput, cannot_read
from chaosctl.experiment.dump import as_written, dump
from chaosctl.experiment.model import Experiment
from chaosctl.experiment.toml_positions import KeyPath, path_text
from chaosctl.experiment.values import toml_text
from chaosctl.history.findings import BaselineComparison, Change
from chaosctl.history.folder import write_text
from chaosctl.history.measurements import MetricKey
from chaosctl.metrics import METRICS, load
from chaosctl.registry import OwnCode
from chaosctl.search.pool import Died, Pool
from chaosctl.search.statistics import ALPHA, Sample, is_significantly_higher, signed_rank_p_value
from chaosctl.search.trial import BROKEN, Result, Trial, plan_of, run_trial

FORMAT = 2

SEEDS = range(20)

SCREENING_SEEDS = range(5)
"""The seeds that a comparison runs first. The others follow only if something looks worse."""

SIDES = {"majority", "minority"}

DEFAULT_TOLERANCE = 0.05
"""How much worse a median may get: in absolute terms for shares, otherwise relative to the baseline."""

IGNORED_KEYS = ("name", "description", "highlight", "seed", "swarm", "code_folder")
"""Keys of an experiment that do not affect a baseline's runs."""


class SeedVerdict(msgspec.Struct, kw_only=True, omit_defaults=True):
    """The verdict of one seed. `violated` names the failed checks, without thresholds."""

    verdict: str
    as_expected: bool
    why: str = ""
    violated: list[str] = []
    is_suspected: bool = False


class Baseline(msgspec.Struct, kw_only=True):
    """The contents of NAME.baseline.json: the experiment as TOML, and each seed's verdict and metrics."""

    format: int
    experiment: str
    seeds: list[SeedVerdict]
    metrics: dict[str, list[float | None]]


def path_of(experiment: Path) -> Path:
    """Return the path of the baseline, which is next to the experiment file."""
    return experiment.with_suffix(".baseline.json")


def create(experiment: Experiment, workers: int) -> Baseline:
    """Measure a new baseline. It names the user's files without their folder or digest, since it guards their edits."""
    experiment = experiment.model_copy(update={"description": "", "highlight": experiment.own_metrics, "seed": None})
    experiment.code.activate()
    return replace(measured(dump(experiment), workers), experiment=dump(experiment.with_code(OwnCode())))


def measured(experiment: str, workers: int, seeds: range = SEEDS) -> Baseline:
    """Simulate an experiment, given as TOML, and return its results as a baseline."""
    trials = [Trial(experiment, seed) for seed in seeds]
    results = dict(Pool(run_trial, workers=workers).run(trials))
    return summary(experiment, [results[trial] for trial in trials])


def summary(experiment: str, results: Sequence[Result | Died]) -> Baseline:
    """Build a baseline from results that are ordered by seed."""
    metrics: dict[str, list[float | None]] = {}
    for position, result in enumerate(results):
        if isinstance(result, Died):
            continue
        for name, value in result.metrics.items():
            if _is_tracked(name):
                by_seed = metrics.setdefault(name, [None] * len(results))
                by_seed[position] = _rounded(value)
    verdicts = [_seed_verdict(result) for result in results]
    return Baseline(format=FORMAT, experiment=experiment, seeds=verdicts, metrics=metrics)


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
        experiment = plan_of(Trial(text, seed=0)).experiment
    except BadInput as error:
        first = error.diagnostics[0]
        raise BadInput(f"{path}: its experiment no longer works: {first.path}: {first.what} Save a new one.") from error

    # Someone may have removed a metric since the baseline was saved.
    known = {*METRICS, *experiment.own_metrics}
    metrics = {name: values for name, values in baseline.metrics.items() if MetricKey.parse(name).metric in known}
    return replace(baseline, experiment=text, metrics=metrics)


def compared(before: Baseline, now: Experiment, file: str, workers: int) -> BaselineComparison:
    """Run a baseline's experiment with the current code, and report the changes.

    `now` is the current experiment, which supplies the tolerance. `file` is its name on the command line.
    """
    saved = plan_of(Trial(before.experiment, seed=0)).experiment
    changed_keys = _changed_keys(as_written(saved), as_written(now), path=())
    edits = [path for path in changed_keys if path[0] not in IGNORED_KEYS]

    tolerance = now.expect.tolerance
    after = _measure_again(before, tolerance, workers)
    differences = changes(before, after, tolerance)
    if any(path[0] == "expect" for path in edits):  # The saved verdicts answer another question.
        differences = [change for change in differences if change.what != "verdict"]

    return BaselineComparison(
        experiment=now.name,
        file=file,
        worse=len({change.what for change in differences if change.is_worse}),
        changes=differences,
        not_compared=[path_text(path) for path in edits],
    )


def changes(
    before: Baseline, now: Baseline, tolerance: float | None, *, is_chance_allowed: bool = True
) -> list[Change]:
    """Compare two baselines over the seeds of `now`. Regressions come first, ordered by size.

    A metric is worse if its median moves beyond the tolerance and the difference is significant. A baseline has dozens
    of metrics, so the significance level is divided by their number (Bonferroni). `is_chance_allowed=False` skips the
    significance tests, to screen the first few seeds.
    """
    names = dict.fromkeys([*before.metrics, *now.metrics])
    alpha = ALPHA / max(1, len(names)) if is_chance_allowed else 1.0
    differences = [*_verdict_changes(before, now, ALPHA if is_chance_allowed else 1.0)]
    allowed = DEFAULT_TOLERANCE if tolerance is None else tolerance
    differences += [
        change for name in names if (change := _metric_change(name, before, now, allowed, alpha)) is not None
    ]
    return sorted(differences, key=lambda change: (not change.is_worse, -_relative_size(change)))


def _decode(path: Path) -> Baseline:
    try:
        content = msgspec.json.decode(path.read_bytes())
        if not isinstance(content, dict) or content.get("format") != FORMAT:
            raise BadInput(f"{path}: this baseline is from another version of chaosctl. Save a new one.")
        return msgspec.convert(content, Baseline)
    except FileNotFoundError:
        raise BadInput(f"{path}: no baseline. To save one, run `chaosctl report --save-baseline EXPERIMENT`.") from None
    except OSError as error:
        raise cannot_read(path, error) from error
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise BadInput(f"{path}: not a baseline: {error}") from error


def _measure_again(before: Baseline, tolerance: float | None, workers: int) -> Baseline:
    """Run the screening seeds of a baseline, and its other seeds too if anything looks worse."""
    screening = measured(before.experiment, workers, SCREENING_SEEDS)
    differences = changes(before, screening, tolerance, is_chance_allowed=False)
    if not any(change.is_worse for change in differences):
        return screening
    other_seeds = SEEDS[len(SCREENING_SEEDS) : len(before.seeds)]
    return _concatenate(screening, measured(before.experiment, workers, other_seeds))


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


def _changed_keys(before: Any, now: Any, path: KeyPath) -> Iterator[KeyPath]:
    """Yield the keys whose values differ."""
    if path == ("expect", "tolerance"):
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


def _relative_size(change: Change) -> float:
    """Return a change relative to the baseline's value, or infinity if there is no such ratio."""
    if not change.before or change.now is None:
        return math.inf
    return abs(change.now - change.before) / abs(change.before)


def _concatenate(first: Baseline, more: Baseline) -> Baseline:
    """Append the seeds of `more` to those of `first`."""
    metrics = {}
    for name in first.metrics | more.metrics:
        earlier = first.metrics.get(name, [None] * len(first.seeds))
        later = more.metrics.get(name, [None] * len(more.seeds))
        metrics[name] = earlier + later
    return replace(first, seeds=first.seeds + more.seeds, metrics=metrics)


def _seed_verdict(result: Result | Died) -> SeedVerdict:
    if isinstance(result, Died):
        return SeedVerdict(verdict=BROKEN, as_expected=False, why=f"its worker process ended: {result.how}")
    metrics = {*METRICS, *(MetricKey.parse(name).metric for name in result.metrics)}
    violated = [name for name in result.violated if name not in metrics]
    return SeedVerdict(
        verdict=result.verdict,
        as_expected=result.as_expected,
        why=result.why,
        violated=violated,
        is_suspected=result.is_suspected,
    )


def _rounded(value: float | None) -> float | None:
    return None if value is None or not math.isfinite(value) else float(f"{value:.6g}")


def _is_tracked(name: str) -> bool:
    """Return whether baselines keep this metric: it has a better direction, and covers a phase or a side."""
    metric, _phase, slices = MetricKey.parse(name)
    return set(slices) <= SIDES and load(metric).better != ""


def _verdict_changes(before: Baseline, now: Baseline, alpha: float) -> Iterator[Change]:
    """Yield the seeds whose verdict changed.

    A newly failing check, a run error and a suspected run are always regressions. A missed threshold or an unknown
    verdict may be chance, so it counts only if significantly more seeds have one.
    """
    pairs = list(zip(before.seeds, now.seeds, strict=False))
    is_significant = signed_rank_p_value(old.as_expected - new.as_expected for old, new in pairs) <= alpha

    for seed, (old, new) in enumerate(pairs):
        if new.is_suspected:
            is_worse = True
        elif old.as_expected and not new.as_expected:
            newly_failed = set(new.violated) - set(old.violated)
            is_worse = bool(newly_failed) or new.verdict == BROKEN or is_significant
        elif old.verdict != new.verdict or old.as_expected != new.as_expected:
            is_worse = False
        else:
            continue
        why = f"was {old.verdict}, now {new.verdict}: {new.why.removesuffix('.')}"
        yield Change(what="verdict", phase="all", is_worse=is_worse, seed=seed, why=why)


def _metric_change(name: str, before: Baseline, now: Baseline, tolerance: float, alpha: float) -> Change | None:
    """Return how a metric changed, or None if every seed has the same value as before."""
    metric, phase, slices = MetricKey.parse(name)
    old, new = (_sample(name, side, len(now.seeds)) for side in (before, now))
    if old == new:
        return None
    change = Change(
        what=metric,
        side=slices[0] if slices else "",
        phase=phase,
        is_worse=False,
        seed=0,
        before=median(old.values()) if old else None,
        now=median(new.values()) if new else None,
        unit=load(metric).unit,
    )
    if not old:
        return replace(change, seed=min(new), why="had no value before")

    # A value that disappears can be the worst change of all: without answers, there is no latency.
    lost = old.keys() - new.keys()
    gained = new.keys() - old.keys()
    if len(lost) > len(old) / 2:
        why = f"{len(lost)} of {len(old)} seeds no longer have a value"
        signs = [1] * len(lost) + [-1] * len(gained)
        return replace(change, seed=min(lost), why=why, is_worse=signed_rank_p_value(signs) <= alpha)
    return _rated(change, old, new, tolerance, alpha)


def _rated(change: Change, old: Sample, new: Sample, tolerance: float, alpha: float) -> Change:
    """Add the worst seed to a change, and mark it as worse if it exceeds the tolerance and is significant."""
    sign = -1 if load(change.what).better == "higher" else 1  # Makes a positive difference mean worse.
    worse_by = {seed: sign * (new[seed] - old[seed]) for seed in old if seed in new}
    worst = max(worse_by, key=worse_by.__getitem__)
    change = replace(change, seed=worst, seed_before=old[worst], seed_now=new[worst])

    old_median, new_median = median(old.values()), median(new.values())
    allowed = (tolerance if change.unit == "share" else tolerance * abs(old_median)) + 1e-9
    if sign * (new_median - old_median) <= allowed:
        return change

    higher, lower = (new, old) if sign > 0 else (old, new)
    if not is_significantly_higher(higher, lower, alpha):
        return replace(change, spread=(min(old.values()), max(old.values())))
    return replace(change, is_worse=True)


def _sample(name: str, baseline: Baseline, count: int) -> Sample:
    values = baseline.metrics.get(name, [])[:count]
    return {seed: value for seed, value in enumerate(values) if value is not None}
