"""Many seeds of one experiment: what fails, how often, and what the absence of failures proves."""

import math
import re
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
from chaosctl.metrics import METRICS, load
from chaosctl.search.pool import Died
from chaosctl.search.seeds_log import SeedsLog
from chaosctl.search.trial import BROKEN, Result, Trial, keep_trial

UNKNOWN_AT_MOST = 0.05
"""A sweep of which a larger share of seeds is unknown proves nothing."""

DEATHS_AT_MOST = 3
"""So many seeds that kill their worker, more than give a result, and the sweep is given up."""


@dataclass(frozen=True)
class Search:
    """How far a sweep goes: seeds from `first` on, `count` of them (None: without end), for `seconds` at most."""

    first: int = 0
    count: int | None = 100
    seconds: float | None = None
    until_fail: bool = False
    swarm: bool = False

    def seeds(self) -> Iterable[int]:
        """Return the seeds in order."""
        return count(self.first) if self.count is None else range(self.first, self.first + self.count)

    def has(self, seed: int) -> bool:
        """Return whether a seed is one of these."""
        return self.first <= seed and (self.count is None or seed < self.first + self.count)


class Workers(Protocol):
    """Who runs trials: a Pool on this machine, or a cluster."""

    def run(self, jobs: Iterable[Trial], seconds: float | None = None) -> Generator[tuple[Trial, Result | Died]]:
        """Yield each job with its result, as they come, for so many seconds; closing it ends what is under way."""


@dataclass
class Sweep:
    """What a sweep has seen so far; `died` says how a seed's worker died.

    The first `earlier` results are of other sittings; `failed` seeds, `simulated_s` and `wall_s` are of this one alone.
    """

    experiment: Experiment
    search: Search
    results: list[Result] = field(default_factory=list)
    died: dict[int, str] = field(default_factory=dict)
    earlier: int = 0
    failed: int = 0
    simulated_s: float = 0.0
    wall_s: float = 0.0
    is_interrupted: bool = False

    def having(self, *verdicts: str) -> list[Result]:
        """Return the results with one of these verdicts, by seed."""
        return sorted((result for result in self.results if result.verdict in verdicts), key=lambda each: each.seed)

    @property
    def has_failed(self) -> bool:
        """Return whether any seed failed, broke or killed its worker."""
        return bool(self.died) or any(map(is_bad, self.results))

    @property
    def suspected(self) -> list[int]:
        """The seeds with a finding that was neither cleared nor confirmed."""
        return [result.seed for result in self.results if result.is_suspected]

    def groups(self) -> dict[str, list[Result]]:
        """Return failures by what they violate, the most frequent first."""
        grouped: dict[str, list[Result]] = {}
        for result in self.having("fail"):
            grouped.setdefault(", ".join(result.violated), []).append(result)
        return dict(sorted(grouped.items(), key=lambda item: (-len(item[1]), item[0])))

    def rate_bound(self) -> float | None:
        """Return the failure rate that the sweep excludes with 95 % confidence; None where something failed.

        The rule of three, exactly: no failure in n seeds excludes rates above 1 - 0.05 ** (1 / n).
        """
        proven = len(self.having("pass"))
        return None if self.has_failed or self.suspected or not proven else -math.expm1(math.log(0.05) / proven)

    def rate_between(self) -> tuple[float, float] | None:
        """Return the bounds of a real system's failure rate, with 95 % confidence; None without a failure.

        C. J. Clopper, E. S. Pearson, "The Use of Confidence or Fiducial Limits" (1934). In simulation nobody needs the
        rate: a seed that fails always fails.
        """
        failed, runs = len(self.having("fail")), len(self.having("pass", "fail"))
        if not failed or not self.experiment.system.is_yours:
            return None
        low = _solved(lambda rate: 1 - _at_most(failed - 1, runs, rate) > TAIL)
        return low, 1.0 if failed == runs else _solved(lambda rate: _at_most(failed, runs, rate) < TAIL)

    def doubts(self) -> list[str]:
        """Return why the sweep proves nothing, where it does not."""
        unknown, done = len(self.having("unknown")), len(self.results)
        doubts = []
        if not done:
            limit = "" if self.search.seconds is None else f" within {self.search.seconds:g} s"
            doubts.append(f"No seed finished{limit}")
        elif suspected := self.suspected:
            doubts.append(f"{len(suspected):,} of {done:,} seeds may have found a bug, first seed {min(suspected)}")
        elif unknown > UNKNOWN_AT_MOST * done and self.experiment.expect.verdict != "unknown":
            doubts.append(f"{unknown:,} of {done:,} seeds are unknown, more than the allowed {UNKNOWN_AT_MOST:.0%}")
        if self.search.swarm and done:
            rare = [name for name, times in self.rare_events().items() if not any(times)]
            doubts += [f'the event "{name}" never happened, but it must happen with some seeds' for name in rare]
        return doubts

    def rare_events(self) -> dict[str, list[int]]:
        """Return how often each of the pattern's rare events happened, in each seed."""
        names = dict.fromkeys(name for result in self.results for name in result.sometimes)
        return {name: [result.sometimes.get(name, 0) for result in self.results] for name in names}

    @property
    def exit_code(self) -> ExitCode:
        """What the process says: one unexpected seed regresses; a demonstration needs one that is as expected."""
        if self.is_interrupted:
            return ExitCode.INTERRUPTED
        if self.died or self.having(BROKEN):
            return ExitCode.RUN_ERROR
        if self.experiment.expect.verdict == "fail":
            if any(result.as_expected for result in self.results):
                return ExitCode.PASSED
            return ExitCode.REGRESSED if self.having("pass", "fail") and not self.suspected else ExitCode.UNKNOWN
        if any(not result.as_expected for result in self.having("pass", "fail")):
            return ExitCode.REGRESSED
        return ExitCode.UNKNOWN if self.doubts() else ExitCode.PASSED


TAIL = 0.025
"""How improbable the result may be at either end of a confidence interval of 95 %."""


def _at_most(failed: int, runs: int, rate: float) -> float:
    """Return how probable it is that so many runs fail at most."""
    return sum(math.comb(runs, k) * rate**k * (1 - rate) ** (runs - k) for k in range(failed + 1))


def _solved(is_above: Callable[[float], bool]) -> float:
    """Return the rate from which on this is true."""
    low, high = 0.0, 1.0
    for _ in range(30):
        middle = (low + high) / 2
        low, high = (low, middle) if is_above(middle) else (middle, high)
    return high


def sweep(
    experiment: Experiment, search: Search, workers: Workers, results: Path, progress: Callable[[Sweep], None]
) -> Sweep:
    """Run the seeds and return what was seen; what an earlier sitting left below `results` is not run again.

    Ctrl-C (KeyboardInterrupt) ends it in order. Raises RunError where nearly every seed kills its worker.
    """
    log = SeedsLog(results, experiment.name, dump(experiment), swarm=search.swarm)
    done = Sweep(experiment, search, [result for result in log.read() if search.has(result.seed)])
    done.earlier = len(done.results)
    if search.until_fail and done.has_failed:
        return done
    begun = time.perf_counter()
    waiting = trials(experiment, search, {result.seed for result in done.results})
    try:
        with closing(workers.run(waiting, search.seconds)) as outcomes:
            for trial, result in outcomes:
                done.wall_s = time.perf_counter() - begun
                _take(done, log, trial, result)
                progress(done)
                if search.until_fail and is_bad(result):
                    break
    except KeyboardInterrupt:
        done.is_interrupted = True
    return done


def keep_failures(done: Sweep, results: Path) -> dict[str, Path]:
    """Return the folder of each group's first seed, which is run again into one below `results` if it has none."""
    text, kept = dump(done.experiment), {}
    for name, group in done.groups().items():
        if group[0].run:
            kept[name] = Path(group[0].run)
            continue
        finished = keep_trial(Trial(text, group[0].seed, done.search.swarm), results)
        assert finished.folder is not None, "kept runs have folders"
        kept[name] = finished.folder
    return kept


def keep_worst(done: Sweep, results: Path) -> Path | None:
    """Return the folder of the run with the worst verdict, and among those the lowest availability.

    A simulation is repeated into a folder below `results`, unless the user has interrupted the sweep.
    """
    candidates = done.having("fail") or done.having("unknown") or done.having("pass")
    if not candidates or done.is_interrupted:
        return None
    worst = min(candidates, key=lambda result: (result.metrics.get("availability/all", 1.0), result.seed))
    if worst.run:
        return Path(worst.run)
    return keep_trial(Trial(dump(done.experiment), worst.seed, done.search.swarm), results).folder


def is_bad(result: Result | Died) -> bool:
    """Return whether this is what a sweep looks for."""
    return isinstance(result, Died) or result.verdict in ("fail", BROKEN)


def trials(experiment: Experiment, search: Search, known: Set[int] = frozenset()) -> Iterator[Trial]:
    """Yield the trials of a search, but those of known seeds, until its time is over."""
    text, begun = dump(experiment), time.perf_counter()
    for seed in search.seeds():
        if search.seconds is not None and time.perf_counter() - begun > search.seconds:
            return
        if seed not in known:
            yield Trial(text, seed, search.swarm)


def _take(done: Sweep, log: SeedsLog, trial: Trial, result: Result | Died) -> None:
    done.failed += is_bad(result)
    if isinstance(result, Result):
        done.simulated_s += result.simulated_s
        done.results.append(result)  # First: Ctrl-C between the two may not hide what was measured.
        log.append(result)
        return
    done.died[trial.seed] = result.how
    if len(done.died) >= max(DEATHS_AT_MOST, len(done.results)):
        ended = f"{len(done.died)} seeds ended their worker process, such as seed {trial.seed}"
        raise RunError(f"{done.experiment.name}: {ended}: {result.how}")


SCHEMA = 1

SHARES = {"min": 0.0, "p5": 0.05, "median": 0.5, "p95": 0.95, "max": 1.0}
"""Of a figure's distribution these are shown: so large a share of the seeds has a value that is no larger."""


def as_document(done: Sweep, kept: Mapping[str, Path]) -> dict[str, Any]:
    """Return the document; `kept` are the folders of failures by group. Times are in seconds."""
    code, here = done.exit_code, len(done.results) - done.earlier
    return {
        "schema": SCHEMA,
        "experiment": done.experiment.name,
        "system": done.experiment.system.text(),
        "runtime": "processes" if done.experiment.system.is_yours else "simulation",
        "expected": done.experiment.expect.verdict,
        "as_expected": code == 0,
        "exit_code": int(code),
        "is_interrupted": done.is_interrupted,
        "first_seed": done.search.first,
        "swarm": done.search.swarm,
        "choices": done.experiment.swarm,
        "seeds": len(done.results) + len(done.died),
        "earlier": done.earlier,
        "passed": len(done.having("pass")),
        "failed": len(done.having("fail")),
        "rate_below": done.rate_bound(),
        "rate_between": done.rate_between(),
        "doubts": done.doubts(),
        "groups": [
            {"violates": name, "run": str(kept.get(name, "")), **_group(group)} for name, group in done.groups().items()
        ],
        "unknown": _reasons(done.having("unknown")),
        "broken": _reasons(done.having(BROKEN)),
        "died": {str(seed): why for seed, why in sorted(done.died.items())},
        "medians": {name: _median(getattr(each, name) for each in done.results) for name in ("hit", "lost", "leaders")},
        "sometimes": {
            name: {"seeds": sum(map(bool, times)), "median": _median(times)}
            for name, times in done.rare_events().items()
        },
        "metrics": _figures(done.results),
        "wall_s": done.wall_s,
        "seeds_per_s": here / done.wall_s if done.wall_s else None,
        "simulated_s_per_s": done.simulated_s / done.wall_s if done.wall_s else None,
    }


def _group(group: list[Result]) -> dict[str, Any]:
    return {"count": len(group), "why": group[0].why, "seeds": [result.seed for result in group]}


def _reasons(results: list[Result]) -> list[dict[str, Any]]:
    """Return results by why, whatever the numbers in it, the most frequent first."""
    grouped: dict[str, list[Result]] = {}
    for result in results:
        grouped.setdefault(re.sub(r"[0-9][0-9.,]*", "0", result.why), []).append(result)
    return sorted(map(_group, grouped.values()), key=lambda group: -group["count"])


def _figures(results: list[Result]) -> dict[str, Any]:
    columns: dict[str, list[float]] = {}
    for result in results:
        for name, value in result.metrics.items():
            columns.setdefault(name, []).append(value)
    order = {metric: place for place, metric in enumerate(METRICS)}
    names = sorted(columns, key=lambda name: order[name.partition("/")[0]])
    return {name: {"unit": load(name.partition("/")[0]).unit, **_distribution(columns[name])} for name in names}


def _distribution(values: list[float]) -> dict[str, float]:
    """Return where the values lie, percentiles by nearest rank: each is a value that some seed had."""
    values = sorted(values)
    ranks = {name: max(1, math.ceil(share * len(values) - 1e-9)) for name, share in SHARES.items()}
    return {"seeds": len(values)} | {name: values[rank - 1] for name, rank in ranks.items()}


def _median(numbers: Iterable[int]) -> float | None:
    numbers = list(numbers)
    return median(numbers) if numbers else None
