"""A baseline: what an experiment gave on a fixed set of seeds, simulated, to hold later code against.

It keeps the experiment too, and later code runs that one: a change of the file is never taken for one of the code.
The seeds are the same, yet code that draws one number more than before draws all others anew. So a metric is worse only
where chance does not explain it.
"""

import json
import math
from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from statistics import median
from typing import Any

import msgspec
from msgspec.structs import replace

from chaosctl.errors import BadInput, cannot_read
from chaosctl.experiment.dump import as_written
from chaosctl.experiment.model import Experiment
from chaosctl.experiment.toml_positions import KeyPath, path_text
from chaosctl.history.findings import BaselineComparison, Change
from chaosctl.history.folder import write_text
from chaosctl.metrics import METRICS, load
from chaosctl.search.pool import Died, Pool
from chaosctl.search.trial import BROKEN, Result, Trial, plan_of, run_trial

FORMAT = 2

SEEDS, FIRST = range(20), range(5)
"""The seeds of every baseline, and those that run first: the others follow only where something looks worse."""

SIDES = {"majority", "minority"}

TOLERANCE = 0.05
"""Where the experiment names none."""

LEVEL = 0.05
"""With this probability, chance alone makes any metric of an experiment worse."""


class Seed(msgspec.Struct, kw_only=True, omit_defaults=True):
    """What one seed said. `violated` are the checks that failed, without thresholds."""

    verdict: str
    as_expected: bool
    why: str = ""
    violated: list[str] = []
    is_suspected: bool = False


class Baseline(msgspec.Struct, kw_only=True):
    """The whole of x.baseline.json: the experiment as TOML, its seeds, and a value per seed of each metric."""

    format: int
    experiment: str
    seeds: list[Seed]
    metrics: dict[str, list[float | None]]


def path_of(experiment: Path) -> Path:
    """Return where an experiment's baseline is: beside it."""
    return experiment.with_suffix(".baseline.json")


def measured(experiment: str, workers: int, seeds: range = SEEDS) -> Baseline:
    """Return what an experiment, as TOML, gives now."""
    found = dict(Pool(run_trial, workers=workers).run(Trial(experiment, seed) for seed in seeds))
    return summary(experiment, [result for _, result in sorted(found.items(), key=lambda pair: pair[0].seed)])


def summary(experiment: str, results: Sequence[Result | Died]) -> Baseline:
    """Return what a baseline keeps of the results of its seeds."""
    metrics = [{} if isinstance(result, Died) else result.metrics for result in results]
    names = [name for name in dict.fromkeys(name for values in metrics for name in values) if _is_kept(name)]
    values = {name: [_rounded(of_seed.get(name)) for of_seed in metrics] for name in names}
    return Baseline(format=FORMAT, experiment=experiment, seeds=[*map(_seed, results)], metrics=values)


def save(baseline: Baseline, path: Path) -> None:
    """Write a baseline as JSON with one line per seed and per metric, so that its diffs are readable."""
    fields = []
    for key, value in msgspec.to_builtins(baseline).items():
        if isinstance(value, dict):
            text = (
                "{" + ",".join(f"\n    {json.dumps(name)}: {json.dumps(row)}" for name, row in value.items()) + "\n  }"
            )
        elif isinstance(value, list):
            text = "[" + ",".join(f"\n    {json.dumps(row)}" for row in value) + "\n  ]"
        else:
            text = json.dumps(value)
        fields.append(f'  "{key}": {text}')
    write_text(path, "{\n" + ",\n".join(fields) + "\n}\n")


def read(path: Path) -> Baseline:
    """Return an experiment's baseline; raises BadInput where there is none, or it holds no experiment for this code."""
    try:
        found = msgspec.json.decode(path.read_bytes())
        if not isinstance(found, dict) or found.get("format") != FORMAT:
            raise BadInput(f"{path}: this baseline is from another version of chaosctl. Save a new one.")
        baseline = msgspec.convert(found, Baseline)
    except FileNotFoundError:
        raise BadInput(f"{path}: no baseline. To save one, run `chaosctl report --save-baseline EXPERIMENT`.") from None
    except OSError as error:
        raise cannot_read(path, error) from error
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise BadInput(f"{path}: not a baseline: {error}") from error
    try:
        plan_of(Trial(baseline.experiment, 0))
    except BadInput as error:
        why = error.diagnostics[0]
        raise BadInput(f"{path}: its experiment no longer works: {why.path}: {why.what} Save a new one.") from error
    # Someone may have removed a metric since the baseline was saved.
    baseline.metrics = {name: values for name, values in baseline.metrics.items() if name.partition("/")[0] in METRICS}
    return baseline


def compared(before: Baseline, now: Experiment, file: str, workers: int) -> BaselineComparison:
    """Run a baseline's experiment with today's code, and return what changed.

    `now` is the experiment as it is today, `file` what the user calls it. All seeds run only if the first ones give a
    reason.
    """
    saved = plan_of(Trial(before.experiment, 0)).experiment
    changed = [path for path in _changed(as_written(saved), as_written(now), ()) if path[0] not in UNCHANGING]
    after, tolerance = measured(before.experiment, workers, FIRST), now.expect.tolerance
    if any(change.is_worse for change in changes(before, after, tolerance, is_chance_allowed=False)):
        after = _joined(after, measured(before.experiment, workers, SEEDS[len(FIRST) : len(before.seeds)]))
    found = changes(before, after, tolerance)
    if any(path[0] == "expect" for path in changed):
        found = [change for change in found if change.what != "verdict"]
    worse = len({change.what.split()[0] for change in found if change.is_worse})
    paths = [path_text(path) for path in changed]
    return BaselineComparison(experiment=now.name, file=file, worse=worse, changes=found, not_compared=paths)


UNCHANGING = ("name", "description", "seed", "swarm")
"""Keys that change nothing in a baseline's runs."""


def _changed(before: Any, now: Any, path: KeyPath) -> Iterator[KeyPath]:
    """Yield the keys whose values differ."""
    if path == ("expect", "tolerance"):
        return
    if isinstance(before, dict) or isinstance(now, dict):
        old, new = before or {}, now or {}
        for key in dict.fromkeys([*old, *new]):
            yield from _changed(old.get(key), new.get(key), (*path, key))
    elif isinstance(before, list) and isinstance(now, list) and len(before) == len(now):
        for number, (old, new) in enumerate(zip(before, now, strict=True)):
            yield from _changed(old, new, (*path, number))
    elif before != now:
        yield path


def changes(
    before: Baseline, now: Baseline, tolerance: float | None, *, is_chance_allowed: bool = True
) -> list[Change]:
    """Return what changed, first what got worse, the largest change first; over the seeds of `now`.

    A metric is worse if its median is, by more than the tolerance, and chance does not explain it. A baseline has
    dozens of metrics, so each must be that much less likely to be chance (Bonferroni).
    """
    names = dict.fromkeys([*before.metrics, *now.metrics])
    level = LEVEL / max(1, len(names)) if is_chance_allowed else 1.0
    found = [*_verdicts(before, now, LEVEL if is_chance_allowed else 1.0)]
    allowed = TOLERANCE if tolerance is None else tolerance
    found += [change for name in names if (change := _metric_change(name, before, now, allowed, level)) is not None]
    return sorted(found, key=lambda change: (not change.is_worse, -_size(change)))


def chance(changes_for_worse: Iterable[float]) -> float:
    """Return how likely chance alone makes pairs of values at least so much worse; changes for the better are below 0.

    Frank Wilcoxon, "Individual Comparisons by Ranking Methods" (1945): the signed-rank test, one-sided and exact.
    """
    found = [change for change in changes_for_worse if change]
    sizes = sorted(map(abs, found))
    ranks = {size: bisect_left(sizes, size) + bisect_right(sizes, size) + 1 for size in sizes}  # Twice the mean rank.
    ways = Counter({0: 1})
    for size in sizes:
        ways += Counter({total + ranks[size]: count for total, count in ways.items()})
    seen = sum(ranks[change] for change in found if change > 0)
    return sum(count for total, count in ways.items() if total >= seen) / 2.0 ** len(found)


def _size(change: Change) -> float:
    """Return how large a change is beside what was there before: without end for a verdict, and from or to nothing."""
    if not change.before or change.now is None:
        return math.inf
    return abs(change.now - change.before) / abs(change.before)


def _joined(first: Baseline, more: Baseline) -> Baseline:
    """Return one baseline of the seeds of two."""
    counts = len(first.seeds), len(more.seeds)
    nothing: list[list[float | None]] = [[None] * count for count in counts]
    names = dict.fromkeys([*first.metrics, *more.metrics])
    metrics = {name: first.metrics.get(name, nothing[0]) + more.metrics.get(name, nothing[1]) for name in names}
    return replace(first, seeds=first.seeds + more.seeds, metrics=metrics)


def _seed(result: Result | Died) -> Seed:
    if isinstance(result, Died):
        return Seed(verdict=BROKEN, as_expected=False, why=f"its worker process ended: {result.how}")
    violated = [name for name in result.violated if name not in METRICS]
    return Seed(
        verdict=result.verdict,
        as_expected=result.as_expected,
        why=result.why,
        violated=violated,
        is_suspected=result.is_suspected,
    )


def _rounded(value: float | None) -> float | None:
    return None if value is None or not math.isfinite(value) else float(f"{value:.6g}")


def _is_kept(name: str) -> bool:
    """Return whether a metric is one to be held to: it has a better direction, and is of a phase or a side."""
    metric, _phase, *slices = name.split("/")
    return set(slices) <= SIDES and load(metric).better != ""


def _verdicts(before: Baseline, now: Baseline, level: float) -> Iterator[Change]:
    """Yield the seeds with another verdict.

    A check that fails now and did not fail before is worse. A seed that misses a threshold, or proves nothing, may do
    so by chance. A suspected seed is always worse.
    """
    pairs = list(zip(before.seeds, now.seeds, strict=False))
    is_chance = chance(old.as_expected - new.as_expected for old, new in pairs) > level
    for number, (old, new) in enumerate(pairs):
        if new.is_suspected or (old.verdict, old.as_expected) != (new.verdict, new.as_expected):
            is_proven = new.verdict == BROKEN or not set(new.violated) <= set(old.violated)
            is_worse = new.is_suspected or (old.as_expected and not new.as_expected and (is_proven or not is_chance))
            why = f"was {old.verdict}, now {new.verdict}: {new.why.removesuffix('.')}"
            yield Change(what="verdict", phase="all", is_worse=is_worse, seed=number, why=why)


def _metric_change(name: str, before: Baseline, now: Baseline, tolerance: float, level: float) -> Change | None:
    """Return how a metric changed; None where it did not."""
    metric, phase, *slices = name.split("/")
    definition = load(metric)
    old, new = (_values(name, side, len(now.seeds)) for side in (before, now))
    if old == new:
        return None
    change = Change(
        what=" ".join([metric, *slices]),
        phase=phase,
        is_worse=False,
        seed=0,
        before=median(old.values()) if old else None,
        now=median(new.values()) if new else None,
        unit=definition.unit,
    )
    gone, came = [seed for seed in old if seed not in new], [seed for seed in new if seed not in old]
    if not old or 2 * len(gone) > len(old):
        why = f"{len(gone)} of {len(old)} seeds no longer have a value" if old else "had no value before"
        is_worse = bool(old) and chance([1] * len(gone) + [-1] * len(came)) <= level
        return replace(change, seed=(gone or came)[0], why=why, is_worse=is_worse)
    sign = -1 if definition.better == "higher" else 1
    worse_by = {seed: sign * (new[seed] - old[seed]) for seed in old if seed in new}
    worst = max(worse_by, key=worse_by.__getitem__)
    change = replace(change, seed=worst, seed_before=old[worst], seed_now=new[worst])
    first, last = median(old.values()), median(new.values())
    allowed = (tolerance if definition.unit == "share" else tolerance * abs(first)) + 1e-9
    if sign * (last - first) <= allowed:
        return change
    if chance(worse_by.values()) > level:
        return replace(change, spread=(min(old.values()), max(old.values())))
    return replace(change, is_worse=True)


def _values(name: str, side: Baseline, count: int) -> Mapping[int, float]:
    values = side.metrics.get(name, [])[:count]
    return {seed: value for seed, value in enumerate(values) if value is not None}
