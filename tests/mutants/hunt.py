"""Measures how many runs it takes to detect a broken variant or a mutant.

Both are planted bugs: a *broken variant* ships with its pattern, and a *mutant* is an edit of its source (`mutant.py`).
A *schedule* is an experiment file, and a *soak* is a pattern's general experiment in tests/soak.

The aimed search runs the schedule that was written for the bug, with up to three seeds, until the expected checks
fail. The blind search runs the pattern's soak with random faults, seed after seed, until any check fails.
"""

import time
import tomllib
from collections.abc import Iterable, Iterator
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass
from functools import cache, cached_property
from typing import Literal, NamedTuple

from chaosctl.catalogue import catalogue, load_pattern
from chaosctl.experiment.dump import dump
from chaosctl.experiment.load import load
from chaosctl.patterns import PATTERNS
from chaosctl.search.trial import Trial, run_trial
from tests.conftest import EXPERIMENTS
from tests.mutants.mutant import HERE, Mutant, installed, without_broken
from tests.mutants.table import MUTANTS

SOAKS = HERE.parent / "soak"
AIMED_SEEDS = 3


@dataclass(frozen=True)
class Subject:
    """A broken variant or a mutant. `schedule` is the TOML that is aimed at it, or ""."""

    pattern: str
    name: str
    kind: Literal["variant", "mutant"]
    checks: tuple[str, ...]
    """The checks that must fail under the schedule."""
    schedule: str
    mutant: Mutant | None = None

    @cached_property
    def text(self) -> str:
        """The aimed schedule as TOML, with a mutant's overrides applied."""
        if self.mutant is None or not self.schedule:
            return self.schedule
        return _normalized(self.schedule, self.mutant.overrides)

    @cached_property
    def soak(self) -> str:
        """The soak of its pattern as TOML, or "" if there is none."""
        path = SOAKS / f"{self.pattern}.toml"
        if not path.exists():
            return ""
        overrides = [] if self.mutant else [f'system.broken="{self.name}"']
        return _normalized(path.read_text(encoding="utf-8"), overrides)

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
class Hunt:
    """A job for `hunt`: one bug, and the limit of its blind search."""

    subject: Subject
    limit: SearchLimit


@dataclass(frozen=True)
class Report:
    """The results of both searches. None means that there was no schedule to run."""

    aimed: SearchResult | None = None
    blind: SearchResult | None = None


def hunt(job: Hunt) -> Report:
    """Run the aimed and the blind search for one bug."""
    subject = job.subject
    with subject.installed():
        aimed = _aimed_search(subject) if subject.text else None
        blind = _blind_search(subject.soak, job.limit) if subject.soak else None
    return Report(aimed, blind)


def aimed_texts(pattern: str) -> list[str]:
    """Return every schedule that is aimed at a bug of this pattern, set up to run the correct pattern.

    The thresholds of a variant's experiment are removed, because they describe the variant.
    """
    texts = []
    for variant, experiment in _aimed_experiments().items():
        if variant.pattern == pattern:
            texts.append(_normalized(without_broken(experiment.text), ["expect.thresholds=[]"]))

    texts += [_normalized(mutant.text, mutant.overrides) for mutant in MUTANTS if mutant.pattern == pattern]

    paths = sorted((HERE / "schedules" / pattern).glob("*.toml"))  # Some are aimed at generated mutants only.
    texts += [_normalized(path.read_text(encoding="utf-8")) for path in paths]
    return list(dict.fromkeys(texts))  # Without duplicates, in order.


def subjects() -> list[Subject]:
    """Return every broken variant of every pattern, and every mutant."""
    return [*_variants(), *map(_of_mutant, MUTANTS)]


def _normalized(text: str, overrides: Iterable[str] = ()) -> str:
    """Apply overrides to an experiment, and return it as TOML that is the same for equal experiments."""
    return dump(load(text, catalogue(), overrides=list(overrides)))


def _aimed_search(subject: Subject) -> SearchResult:
    start_cpu_s = time.process_time()
    first_seed = tomllib.loads(subject.text).get("seed", 1)
    for tried, seed in enumerate(range(first_seed, first_seed + AIMED_SEEDS), 1):
        violated = run_trial(Trial(subject.text, seed)).violated
        if set(subject.checks) <= set(violated):
            return SearchResult(tried, time.process_time() - start_cpu_s, tuple(violated))
    return SearchResult(AIMED_SEEDS, time.process_time() - start_cpu_s)


def _blind_search(text: str, limit: SearchLimit) -> SearchResult:
    start_cpu_s = time.process_time()
    seed = 0
    while seed < limit.seeds and time.process_time() - start_cpu_s < limit.seconds:
        result = run_trial(Trial(text, seed, swarm=True))
        seed += 1
        if result.verdict == "fail":
            return SearchResult(seed, time.process_time() - start_cpu_s, tuple(result.violated))
    return SearchResult(seed, time.process_time() - start_cpu_s)


def _of_mutant(mutant: Mutant) -> Subject:
    return Subject(mutant.pattern, mutant.name, "mutant", (mutant.check,), mutant.text, mutant)


def _variants() -> Iterator[Subject]:
    aimed = _aimed_experiments()
    for pattern in PATTERNS:
        for name in load_pattern(pattern).broken:
            experiment = aimed.get(_Variant(pattern, name), _AimedExperiment(text="", checks=()))
            yield Subject(pattern, name, "variant", experiment.checks, experiment.text)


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
