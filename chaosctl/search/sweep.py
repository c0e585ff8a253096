"""Run one experiment with many seeds, group the failures, and estimate the failure rate.

Results are logged as they arrive, so an interrupted sweep can be resumed. Simulations write no files. Runs that are
worth a report are repeated into a folder afterwards.

A seed is suspected if a check found something wrong, but the run could not prove it. Its verdict is unknown. A sweep
tolerates a few unknown seeds, but never a suspected one.
"""

import math
import time
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Set
from contextlib import closing
from dataclasses import dataclass, field
from itertools import count
from pathlib import Path
from statistics import median
from typing import Any, Protocol

from chaosctl.errors import ExitCode, RunError
from chaosctl.experiment.dump import dump
from chaosctl.experiment.model import Experiment
from chaosctl.history.measurements import MetricKey
from chaosctl.history.search_documents import SeedGroup, SweepDocument
from chaosctl.metrics import load, position
from chaosctl.search.pool import Died
from chaosctl.search.seeds_log import SeedsLog
from chaosctl.search.statistics import failure_rate_bound, failure_rate_interval
from chaosctl.search.trial import BROKEN, Result, Trial, keep_trial

SCHEMA = 1

QUANTILES = {"min": 0.0, "p5": 0.05, "median": 0.5, "p95": 0.95, "max": 1.0}
"""The quantiles that the document gives for each metric."""

MAX_UNKNOWN_SHARE = 0.05
"""If a larger share of the seeds is unknown, the sweep is unknown too."""

MAX_WORKER_CRASHES = 3
"""A sweep is aborted once this many seeds, and at least half of all, have crashed their worker."""


@dataclass(frozen=True)
class Search:
    """The bounds of a sweep: `count` seeds starting at `first`, for at most `seconds`. None means no bound."""

    first: int = 0
    count: int | None = 100
    seconds: float | None = None
    until_fail: bool = False
    swarm: bool = False

    def seeds(self) -> Iterable[int]:
        return count(self.first) if self.count is None else range(self.first, self.first + self.count)

    def has(self, seed: int) -> bool:
        return self.first <= seed and (self.count is None or seed < self.first + self.count)


class Workers(Protocol):
    """Runs trials: a local `Pool`, a `DaskPool`, or `RealRuns`."""

    def run(self, jobs: Iterable[Trial], seconds: float | None = None) -> Generator[tuple[Trial, Result | Died]]:
        """Yield each job with its result for at most `seconds`. Closing the generator cancels unfinished jobs."""


@dataclass
class Sweep:
    """The results of a sweep so far."""

    experiment: Experiment
    search: Search
    results: list[Result] = field(default_factory=list)
    died: dict[int, str] = field(default_factory=dict)
    """For each seed that crashed its worker, how the worker ended."""
    earlier: int = 0
    """The number of results resumed from the log. `failed`, `simulated_s` and `wall_s` exclude them."""
    failed: int = 0
    simulated_s: float = 0.0
    wall_s: float = 0.0
    is_interrupted: bool = False

    def having(self, *verdicts: str) -> list[Result]:
        """Return the results with one of these verdicts, by seed."""
        return sorted((result for result in self.results if result.verdict in verdicts), key=lambda result: result.seed)

    @property
    def has_failed(self) -> bool:
        """Whether any seed failed, had a run error, or crashed its worker."""
        return bool(self.died) or any(map(is_bad, self.results))

    @property
    def suspected(self) -> list[int]:
        """The seeds with a finding that was neither cleared nor confirmed."""
        return [result.seed for result in self.results if result.is_suspected]

    def groups(self) -> dict[str, list[Result]]:
        """Group the failures by the checks that they violate, the largest group first."""
        grouped: dict[str, list[Result]] = {}
        for result in self.having("fail"):
            grouped.setdefault(", ".join(result.violated), []).append(result)
        return dict(sorted(grouped.items(), key=lambda item: (-len(item[1]), item[0])))

    def rate_bound(self) -> float | None:
        """Return the 95 % upper bound of the failure rate, or None if a seed failed or is suspected."""
        passes = len(self.having("pass"))
        return None if self.has_failed or self.suspected or not passes else failure_rate_bound(passes)

    def rate_between(self) -> tuple[float, float] | None:
        """Return the 95 % confidence interval of a real system's failure rate, or None if no seed failed.

        Simulations need no rate, because a failing seed fails every time.
        """
        failures, runs = len(self.having("fail")), len(self.having("pass", "fail"))
        return failure_rate_interval(failures, runs) if failures and self.experiment.system.is_yours else None

    def unknown_reasons(self) -> list[str]:
        """Return the reasons why the sweep cannot pass even if no seed failed."""
        unknown, total = len(self.having("unknown")), len(self.results)
        reasons = []
        if not total:
            limit = "" if self.search.seconds is None else f" within {self.search.seconds:g} s"
            reasons.append(f"No seed finished{limit}")
        elif suspected := self.suspected:
            reasons.append(f"{len(suspected):,} of {total:,} seeds may have found a bug, first seed {min(suspected)}")
        elif unknown > MAX_UNKNOWN_SHARE * total and self.experiment.expect.verdict != "unknown":
            reasons.append(f"{unknown:,} of {total:,} seeds are unknown, more than the allowed {MAX_UNKNOWN_SHARE:.0%}")
        if self.search.swarm and total:
            rare = [name for name, times in self.rare_events().items() if not any(times)]
            reasons += [f'the event "{name}" never happened, but it must happen with some seeds' for name in rare]
        return reasons

    def rare_events(self) -> dict[str, list[int]]:
        """Return how often each of the pattern's rare events happened, in each seed."""
        names = dict.fromkeys(name for result in self.results for name in result.sometimes)
        return {name: [result.sometimes.get(name, 0) for result in self.results] for name in names}

    @property
    def exit_code(self) -> ExitCode:
        """One unexpected verdict is a regression. An expected failure needs only one seed that reproduces it."""
        if self.is_interrupted:
            return ExitCode.INTERRUPTED
        if self.died or self.having(BROKEN):
            return ExitCode.RUN_ERROR

        decided = self.having("pass", "fail")
        if self.experiment.expect.verdict == "fail":
            if any(result.as_expected for result in self.results):
                return ExitCode.PASSED
            return ExitCode.UNKNOWN if self.suspected or not decided else ExitCode.REGRESSED

        if not all(result.as_expected for result in decided):
            return ExitCode.REGRESSED
        return ExitCode.UNKNOWN if self.unknown_reasons() else ExitCode.PASSED


def sweep(
    experiment: Experiment, search: Search, workers: Workers, results: Path, progress: Callable[[Sweep], None]
) -> Sweep:
    """Run the seeds that the log below `results` does not have yet.

    Ctrl-C stops the sweep and keeps the results so far. Raises RunError if most seeds crash their worker.
    """
    log = SeedsLog(results, experiment.name, dump(experiment), swarm=search.swarm)
    state = Sweep(experiment, search, [result for result in log.read() if search.has(result.seed)])
    state.earlier = len(state.results)
    if search.until_fail and state.has_failed:
        return state
    started = time.perf_counter()
    waiting = trials(experiment, search, {result.seed for result in state.results})
    try:
        with closing(workers.run(waiting, search.seconds)) as outcomes:
            for trial, result in outcomes:
                state.wall_s = time.perf_counter() - started
                _record(state, log, trial, result)
                progress(state)
                if search.until_fail and is_bad(result):
                    break
    except KeyboardInterrupt:
        state.is_interrupted = True
    return state


def keep_failures(state: Sweep, results: Path) -> dict[str, Path]:
    """Return a run folder for the first seed of each failure group. Simulations are repeated below `results`."""
    return {name: _run_folder(state, group[0], results) for name, group in state.groups().items()}


def keep_worst(state: Sweep, results: Path) -> Path | None:
    """Return the folder of the run with the worst verdict, and among those the lowest availability.

    A simulation is repeated into a folder below `results`, unless the user has interrupted the sweep.
    """
    candidates = state.having("fail") or state.having("unknown") or state.having("pass")
    if not candidates or state.is_interrupted:
        return None
    worst = min(candidates, key=lambda result: (result.metrics.get("availability/all", 1.0), result.seed))
    return _run_folder(state, worst, results)


def is_bad(result: Result | Died) -> bool:
    """Return whether a seed failed, had a run error, or crashed its worker."""
    return isinstance(result, Died) or result.verdict in ("fail", BROKEN)


def trials(experiment: Experiment, search: Search, known: Set[int] = frozenset()) -> Iterator[Trial]:
    """Yield a trial for each seed that is not in `known`, until the search's time is up."""
    text, started = dump(experiment), time.perf_counter()
    for seed in search.seeds():
        if search.seconds is not None and time.perf_counter() - started > search.seconds:
            return
        if seed not in known:
            yield Trial(text, seed, search.swarm)


def as_document(state: Sweep, kept: Mapping[str, Path]) -> SweepDocument:
    """Return the document that `sweep --json` prints. `kept` comes from `keep_failures`."""
    state.experiment.code.activate()  # For the units of its own metrics.
    code = state.exit_code
    new_seeds = len(state.results) - state.earlier
    return {
        "schema": SCHEMA,
        "experiment": state.experiment.name,
        "system": state.experiment.system.text(),
        "runtime": "processes" if state.experiment.system.is_yours else "simulation",
        "expected": state.experiment.expect.verdict,
        "as_expected": code == ExitCode.PASSED,
        "exit_code": int(code),
        "is_interrupted": state.is_interrupted,
        "first_seed": state.search.first,
        "swarm": state.search.swarm,
        "choices": state.experiment.swarm,
        "seeds": len(state.results) + len(state.died),
        "earlier": state.earlier,
        "passed": len(state.having("pass")),
        "failed": len(state.having("fail")),
        "rate_below": state.rate_bound(),
        "rate_between": state.rate_between(),
        "unknown_reasons": state.unknown_reasons(),
        "groups": [
            {"violates": name, "run": str(kept.get(name, "")), **_group(group)}
            for name, group in state.groups().items()
        ],
        "unknown": _groups_by_cause(state.having("unknown")),
        "broken": _groups_by_cause(state.having(BROKEN)),
        "died": {str(seed): why for seed, why in sorted(state.died.items())},
        "medians": {
            "hit": _median(result.hit for result in state.results),
            "lost": _median(result.lost for result in state.results),
            "leaders": _median(result.leaders for result in state.results),
        },
        "sometimes": {
            name: {"seeds": sum(map(bool, times)), "median": _median(times)}
            for name, times in state.rare_events().items()
        },
        "metrics": _metrics(state.results),
        "wall_s": state.wall_s,
        "seeds_per_s": new_seeds / state.wall_s if state.wall_s else None,
        "simulated_s_per_s": state.simulated_s / state.wall_s if state.wall_s else None,
    }


def _run_folder(state: Sweep, result: Result, results: Path) -> Path:
    """Return the folder of a seed's run. A simulation has none yet, so it is repeated below `results`."""
    if result.run:
        return Path(result.run)
    trial = Trial(dump(state.experiment), result.seed, state.search.swarm)
    folder = keep_trial(trial, results).folder
    assert folder is not None, "kept runs have folders"
    return folder


def _record(state: Sweep, log: SeedsLog, trial: Trial, result: Result | Died) -> None:
    state.failed += is_bad(result)
    if isinstance(result, Result):
        state.simulated_s += result.simulated_s
        state.results.append(result)  # Before logging, so that Ctrl-C cannot hide a logged result.
        log.append(result)
        return
    state.died[trial.seed] = result.how
    if len(state.died) >= max(MAX_WORKER_CRASHES, len(state.results)):
        ended = f"{len(state.died)} seeds ended their worker process, such as seed {trial.seed}"
        raise RunError(f"{state.experiment.name}: {ended}: {result.how}")


def _group(group: list[Result]) -> SeedGroup:
    return {"count": len(group), "why": group[0].why, "seeds": [result.seed for result in group]}


def _groups_by_cause(results: list[Result]) -> list[SeedGroup]:
    """Group results by cause, the largest group first. Suspected bugs stay apart, so that no other seed hides them."""
    grouped: dict[tuple[str, bool], list[Result]] = {}
    for result in results:
        grouped.setdefault((result.cause, result.is_suspected), []).append(result)
    return sorted(map(_group, grouped.values()), key=lambda group: -group["count"])


def _metrics(results: list[Result]) -> dict[str, Any]:
    """Return the unit and quantiles of each value over the seeds, in the order of the registry."""
    columns: dict[str, list[float]] = {}
    for result in results:
        for name, value in result.metrics.items():
            columns.setdefault(name, []).append(value)
    metric_of = {name: MetricKey.parse(name).metric for name in columns}
    names = sorted(columns, key=lambda name: position(metric_of[name]))
    return {name: {"unit": load(metric_of[name]).unit, **_distribution(columns[name])} for name in names}


def _distribution(values: list[float]) -> dict[str, float]:
    """Return the quantiles by nearest rank, so that each is the value of an actual seed."""
    ordered = sorted(values)
    distribution: dict[str, float] = {"seeds": len(ordered)}
    for name, share in QUANTILES.items():
        rank = math.ceil(share * len(ordered) - 1e-9)  # A rounding error must not push a whole rank up.
        distribution[name] = ordered[max(0, rank - 1)]
    return distribution


def _median(numbers: Iterable[int]) -> float | None:
    numbers = list(numbers)
    return median(numbers) if numbers else None
