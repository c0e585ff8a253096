"""Measures how many runs it takes to detect a broken variant or a mutant.

Both are planted bugs: a *broken variant* ships with its pattern, and a *mutant* is an edit of its source (`mutant.py`).
A *schedule* is an experiment file, and a *soak* is what a swarm of a pattern starts from.

The aimed search runs the schedule that was written for the bug, with up to three seeds, until the expected checks
fail. The blind search runs the pattern's soak with random faults, seed after seed, until any check fails.
"""

import time
import tomllib
from collections.abc import Iterable, Iterator
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Literal, NamedTuple

from chaosctl.experiment.load import load, load_file
from chaosctl.experiment.model import Experiment
from chaosctl.experiment.toml.dump import dump
from chaosctl.patterns import PATTERNS, load_pattern
from chaosctl.runner.catalogue import catalogue
from chaosctl.search.seed_job import SeedJob, run_seed
from tests.conftest import EXPERIMENTS
from tests.mutants.mutant import SCHEDULES, Mutant, installed, without_broken_variant
from tests.mutants.table import MUTANTS

SOAKS = Path(__file__).parents[1] / "soak"
MAX_AIMED_SEEDS = 3


@dataclass(frozen=True)
class PlantedBug:
    """A broken variant or a mutant."""

    pattern: str
    name: str
    checks: tuple[str, ...] = ()
    """The checks that must fail under the schedule."""
    schedule: str | None = None
    """The experiment that is aimed at this bug, as TOML."""
    mutant: Mutant | None = None
    """None for a broken variant."""

    def __str__(self) -> str:
        return f"{self.pattern}.{self.name}"

    @property
    def kind(self) -> Literal["variant", "mutant"]:
        return "variant" if self.mutant is None else "mutant"

    @property
    def overrides(self) -> list[str]:
        """What another experiment of the pattern needs to have this bug. A mutant is `installed` instead."""
        if self.mutant is not None:
            return []
        load = ["workload.options.deletes=0.1"] if "no-resurrection" in self.checks else []
        return [f'system.broken="{self.name}"', *load]

    def installed(self) -> AbstractContextManager[None]:
        """Install a mutant. A variant needs nothing, because its experiment selects it."""
        return nullcontext() if self.mutant is None else installed(self.mutant)


@dataclass(frozen=True)
class SearchLimit:
    """Limits of a blind search: the number of seeds, and the CPU seconds after which no run starts."""

    seeds: int
    seconds: float


@dataclass(frozen=True)
class SearchResult:
    """The cost of a search, and the checks that failed in its last run, if any."""

    seeds: int
    cpu_s: float
    violated: tuple[str, ...] = ()


@dataclass(frozen=True)
class HuntJob:
    """A job for `hunt`: one bug, and the limit of its blind search."""

    bug: PlantedBug
    limit: SearchLimit


@dataclass(frozen=True)
class HuntResult:
    """The results of both searches. None means that there was no schedule to run."""

    aimed: SearchResult | None = None
    blind: SearchResult | None = None


def hunt(job: HuntJob) -> HuntResult:
    """Run the aimed and the blind search for one bug."""
    with job.bug.installed():
        return HuntResult(aimed=_aimed_search(job.bug), blind=_blind_search(job.bug, job.limit))


def aimed_schedules(pattern: str) -> list[str]:
    """Return every schedule that is aimed at a bug of this pattern, set up to run the correct pattern.

    The thresholds of a variant's experiment are removed, because they describe the variant.
    """
    texts = []
    for variant, experiment in _aimed_experiments().items():
        if variant.pattern == pattern:
            texts.append(_normalized(without_broken_variant(experiment.text), ["expect.thresholds=[]"]))

    texts += [_normalized(mutant.text, mutant.overrides) for mutant in MUTANTS if mutant.pattern == pattern]

    paths = sorted((SCHEDULES / pattern).glob("*.toml"))  # Some are aimed at generated mutants only.
    texts += [_normalized(path.read_text(encoding="utf-8")) for path in paths]
    return list(dict.fromkeys(texts))  # Without duplicates, in order.


def soak_of(pattern: str, overrides: Iterable[str] = ()) -> Experiment:
    """Return what a swarm starts from. A pattern has a file of its own only if it needs roles or an operator."""
    own = SOAKS / f"{pattern}.toml"
    return load_file(
        own if own.exists() else SOAKS / "any.toml", catalogue(), [f"system.pattern={pattern}", *overrides]
    )


def planted_bugs() -> list[PlantedBug]:
    """Return every broken variant of every pattern, and every mutant."""
    return [*_variants(), *_mutants()]


def _normalized(text: str, overrides: Iterable[str] = ()) -> str:
    """Apply overrides to an experiment, and return it as TOML that is the same for equal experiments."""
    return dump(load(text, catalogue(), overrides=list(overrides)))


def _aimed_search(bug: PlantedBug) -> SearchResult | None:
    if bug.schedule is None:
        return None
    text = _normalized(bug.schedule, bug.mutant.overrides) if bug.mutant else bug.schedule
    first_seed = tomllib.loads(text).get("seed", 1)

    start_cpu_s = time.process_time()
    for tried, seed in enumerate(range(first_seed, first_seed + MAX_AIMED_SEEDS), 1):
        violated = run_seed(SeedJob(text, seed)).violated
        if set(bug.checks) <= set(violated):
            return SearchResult(tried, time.process_time() - start_cpu_s, tuple(violated))
    return SearchResult(MAX_AIMED_SEEDS, time.process_time() - start_cpu_s)


def _blind_search(bug: PlantedBug, limit: SearchLimit) -> SearchResult:
    text = dump(soak_of(bug.pattern, bug.overrides))

    start_cpu_s = time.process_time()
    seed = 0
    while seed < limit.seeds and time.process_time() - start_cpu_s < limit.seconds:
        result = run_seed(SeedJob(text, seed, swarm=True))
        seed += 1
        if result.verdict == "fail":
            return SearchResult(seed, time.process_time() - start_cpu_s, tuple(result.violated))
    return SearchResult(seed, time.process_time() - start_cpu_s)


def _mutants() -> Iterator[PlantedBug]:
    for mutant in MUTANTS:
        assert mutant.check is not None, "only controls have no check"
        yield PlantedBug(mutant.pattern, mutant.name, checks=(mutant.check,), schedule=mutant.text, mutant=mutant)


def _variants() -> Iterator[PlantedBug]:
    aimed = _aimed_experiments()
    for pattern in PATTERNS:
        for name in load_pattern(pattern).broken:
            experiment = aimed.get(_Variant(pattern, name))
            if experiment is None:
                yield PlantedBug(pattern, name)
            else:
                yield PlantedBug(pattern, name, checks=experiment.checks, schedule=experiment.text)


class _Variant(NamedTuple):
    pattern: str
    name: str


class _AimedExperiment(NamedTuple):
    text: str
    checks: tuple[str, ...]


@cache
def _aimed_experiments() -> dict[_Variant, _AimedExperiment]:
    """Return, for each broken variant, the first built-in experiment that expects it to fail."""
    experiments: dict[_Variant, _AimedExperiment] = {}
    for _, path in sorted(EXPERIMENTS.items()):
        text = path.read_text(encoding="utf-8")
        table = tomllib.loads(text)
        system = table.get("system", {})
        checks = table.get("expect", {}).get("violates")
        if "broken" in system and checks:
            variant = _Variant(system["pattern"], system["broken"])
            experiments.setdefault(variant, _AimedExperiment(text, tuple(checks)))
    return experiments
