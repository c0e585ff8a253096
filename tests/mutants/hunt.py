"""Measures how many runs it takes to detect a broken variant or a mutant.

The aimed search runs the schedule that was written for the bug, with up to three seeds, until the expected checks
fail. The blind search runs the pattern's soak with random faults, seed after seed, until any check fails.
"""

import time
import tomllib
from collections.abc import Iterator
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass
from functools import cache, cached_property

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
    kind: str
    checks: tuple[str, ...]
    schedule: str
    mutant: Mutant | None = None

    @cached_property
    def text(self) -> str:
        """The aimed schedule as TOML."""
        if self.mutant is None or not self.schedule:
            return self.schedule
        return dump(load(self.schedule, catalogue(), overrides=list(self.mutant.overrides)))

    @cached_property
    def soak(self) -> str:
        """The soak of its pattern as TOML, or "" if there is none."""
        path = SOAKS / f"{self.pattern}.toml"
        if not path.exists():
            return ""
        overrides = [] if self.mutant else [f'system.broken="{self.name}"']
        return dump(load(path.read_text(encoding="utf-8"), catalogue(), overrides=overrides))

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
    bound: SearchLimit


@dataclass(frozen=True)
class Report:
    """The results of both searches. None means that there was no schedule to run."""

    aimed: SearchResult | None = None
    blind: SearchResult | None = None


def hunt(job: Hunt) -> Report:
    """Run the aimed and the blind search for one bug."""
    subject = job.subject
    with subject.installed():
        aimed = _aimed(subject) if subject.text else None
        blind = _blind(subject.soak, job.bound) if subject.soak else None
    return Report(aimed, blind)


def aimed_texts(pattern: str) -> list[str]:
    """Return every schedule that is aimed at a bug of this pattern, set up to run the correct pattern.

    The thresholds of a variant's experiment are removed, because they describe the variant.
    """
    of_variants = [
        dump(load(without_broken(text), catalogue(), overrides=["expect.thresholds=[]"]))
        for (variant_pattern, _), (text, _) in _aimed_experiments().items()
        if variant_pattern == pattern
    ]
    of_mutants = [
        dump(load(each.text, catalogue(), overrides=list(each.overrides)))
        for each in MUTANTS
        if each.pattern == pattern
    ]
    paths = sorted((HERE / "schedules" / pattern).glob("*.toml"))  # Some are aimed at generated mutants only.
    files = [dump(load(path.read_text(encoding="utf-8"), catalogue())) for path in paths]
    return list(dict.fromkeys([*of_variants, *of_mutants, *files]))


def subjects() -> list[Subject]:
    """Return every broken variant of every pattern, and every mutant."""
    return [*_variants(), *map(_of_mutant, MUTANTS)]


def _aimed(subject: Subject) -> SearchResult:
    begun = time.process_time()
    first = tomllib.loads(subject.text).get("seed", 1)
    for tried, seed in enumerate(range(first, first + AIMED_SEEDS), 1):
        violated = run_trial(Trial(subject.text, seed)).violated
        if set(subject.checks) <= set(violated):
            return SearchResult(tried, time.process_time() - begun, tuple(violated))
    return SearchResult(AIMED_SEEDS, time.process_time() - begun)


def _blind(text: str, bound: SearchLimit) -> SearchResult:
    begun = time.process_time()
    seed = 0
    while seed < bound.seeds and time.process_time() - begun < bound.seconds:
        result = run_trial(Trial(text, seed, swarm=True))
        seed += 1
        if result.verdict == "fail":
            return SearchResult(seed, time.process_time() - begun, tuple(result.violated))
    return SearchResult(seed, time.process_time() - begun)


def _of_mutant(mutant: Mutant) -> Subject:
    return Subject(mutant.pattern, mutant.name, "mutant", (mutant.check,), mutant.text, mutant)


def _variants() -> Iterator[Subject]:
    aimed = _aimed_experiments()
    for pattern in PATTERNS:
        for name in load_pattern(pattern).broken:
            text, checks = aimed.get((pattern, name), ("", ()))
            yield Subject(pattern, name, "variant", checks, text)


@cache
def _aimed_experiments() -> dict[tuple[str, str], tuple[str, tuple[str, ...]]]:
    """Return (pattern, variant) to the experiment that is aimed at it, and the checks that it names."""
    found: dict[tuple[str, str], tuple[str, tuple[str, ...]]] = {}
    for _, path in sorted(EXPERIMENTS.items()):
        text = path.read_text(encoding="utf-8")
        table = tomllib.loads(text)
        if "broken" in table.get("system", {}) and table.get("expect", {}).get("violates"):
            key = (table["system"]["pattern"], table["system"]["broken"])
            found.setdefault(key, (text, tuple(table["expect"]["violates"])))
    return found
