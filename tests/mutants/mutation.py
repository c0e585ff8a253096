"""Mutation testing of the patterns: `make mutation` reports the random changes that no experiment notices.

A seed chooses the mutants. Each runs until something fails: the first seeds of its pattern's soak, the baselines, the
experiments, the aimed schedules, more seeds, and then the single faults of `chaosctl explore`. An experiment that ends
as `unknown` instead of `pass` also counts.
"""

import argparse
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cache
from random import Random

from chaosctl.catalogue import catalogue, load_pattern
from chaosctl.errors import RunError
from chaosctl.experiment.dump import dump
from chaosctl.experiment.load import load, load_file
from chaosctl.experiment.model import Experiment
from chaosctl.patterns import PATTERNS
from chaosctl.runner.run import judge_in_simulation
from chaosctl.search import baseline, explore
from chaosctl.search.pool import Died, Pool
from chaosctl.search.trial import BROKEN, Result, Trial, plan_of, run_trial
from tests.conftest import EXPERIMENTS
from tests.mutants.equivalent import EQUIVALENT
from tests.mutants.hunt import SOAKS, aimed_texts
from tests.mutants.mutant import made_of, modules_of, replaced, source_of
from tests.mutants.operators import Change, changes

FIRST_SEEDS = 5
"""These seeds of a soak find most mutants, so they run before anything slower."""

BUGS = ("A bug in chaosctl ended", "never waited", "maximum number of steps")
"""What an unknown verdict says if a node raised an exception, or never came to rest. In a soak, others may be unknown
by chance.
"""


@dataclass(frozen=True)
class Mutant:
    """A change of one module, which the tests of any of `patterns` must notice."""

    module: str
    patterns: tuple[str, ...]
    change: Change

    @property
    def place(self) -> str:
        """The method and the change, without a line number. This is the key in EQUIVALENT."""
        before = source_of(self.module).encode()[self.change.start : self.change.end].decode()
        step = f"{self.module.removeprefix('chaosctl.patterns.')}.{self.change.step}"
        return f"{step}: {' '.join(before.split())} -> {' '.join(self.change.text.split())}"


@dataclass(frozen=True)
class Hunt:
    """A job: a mutant, with how many seeds of a soak and how many schedules of explore to try at most."""

    mutant: Mutant
    seeds: int
    schedules: int


def mutants() -> list[Mutant]:
    """Return every mutant of every module, with the patterns that use it: those that the module declares come first."""
    declaring: dict[str, list[str]] = {}
    using: dict[str, list[str]] = {}
    for pattern, place in PATTERNS.items():
        declaring.setdefault(place.partition(":")[0], []).append(pattern)
        for module in modules_of(load_pattern(pattern)):
            using.setdefault(module, []).append(pattern)
    return [
        Mutant(module, tuple(dict.fromkeys([*declaring.get(module, ()), *using[module]])), change)
        for module in sorted(using)
        for change in changes(source_of(module))
    ]


def noticed(job: Hunt) -> str:
    """Describe the first run that detects a mutant, or return "" if it survives."""
    mutant = job.mutant
    changed = {mutant.module: mutant.change.applied(source_of(mutant.module))}
    explore.prepared.cache_clear()  # It has the pattern of the last job.
    for name in mutant.patterns:
        try:
            pattern = made_of(name, changed)
        except Exception as error:
            return f"{type(error).__name__} on import"
        with replaced(name, pattern):
            if found := next(_findings(name, job), ""):
                return found
    return ""


def _findings(pattern: str, job: Hunt) -> Iterator[str]:
    """Yield what fails, the quickest to try first."""
    soak = load_file(SOAKS / f"{pattern}.toml", catalogue())
    yield from _soaked(soak, range(min(FIRST_SEEDS, job.seeds)))
    for name, experiment in _experiments(pattern).items():
        yield from _compared(name, experiment)
    for name, experiment in _experiments(pattern).items():
        yield from _run(name, experiment)
    for text in aimed_texts(pattern):
        verdict, why = _verdict(Trial(text, load(text, catalogue()).seed or 0))
        if verdict in ("fail", BROKEN):
            yield f"aimed at another bug: {why}"
    yield from _soaked(soak, range(FIRST_SEEDS, job.seeds))
    for name, experiment in _experiments(pattern).items():
        if "/explore" in name:
            yield from _explored(name, experiment, job.schedules)


def _soaked(soak: Experiment, seeds: range) -> Iterator[str]:
    text = dump(soak)
    for seed in seeds:
        verdict, why = _verdict(Trial(text, seed, swarm=True))
        if verdict in ("fail", BROKEN) or any(bug in why for bug in BUGS):
            yield f"soak, seed {seed}: {why}"


def _run(name: str, experiment: Experiment) -> Iterator[str]:
    verdict, why = _verdict(Trial(dump(experiment), experiment.seed or 0))
    if verdict != experiment.expect.verdict:
        yield f"{name}: {verdict}: {why}"


def _compared(name: str, experiment: Experiment) -> Iterator[str]:
    """Yield what got worse than the experiment's baseline, if it has one."""
    if not baseline.path_of(EXPERIMENTS[name]).is_file():
        return
    before = baseline.read(baseline.path_of(EXPERIMENTS[name]))
    results: list[Result] = []
    for seeds in (baseline.FIRST, baseline.SEEDS[len(baseline.FIRST) :]):
        results += [run_trial(Trial(before.experiment, seed)) for seed in seeds]
        now = baseline.summary(before.experiment, results)
        found = baseline.changes(before, now, experiment.expect.tolerance, is_chance_allowed=seeds != baseline.FIRST)
        if not any(change.is_worse for change in found):
            return
    worst = found[0]
    yield f"baseline of {name}: {worst.what} ({worst.phase}): {worst.why or f'from {worst.before} to {worst.now}'}"


def _explored(name: str, experiment: Experiment, schedules: int) -> Iterator[str]:
    text, seed = dump(experiment), experiment.seed or 0
    bare = explore.try_schedule(explore.Attempt(text, seed, (), occurrences=1))
    faults = [fault for _, place in bare.places for fault in explore.faults_at(place)]
    for fault in faults[:: len(faults) // schedules + 1]:
        outcome = explore.try_schedule(explore.Attempt(text, seed, (fault,)))
        if outcome.violated:
            yield f"explore {name}, {fault}: {outcome.why}"


def _verdict(trial: Trial) -> tuple[str, str]:
    """Return a run's verdict, and why."""
    try:
        _, verdict = judge_in_simulation(plan_of(trial), messages_wanted=True)
    except RunError as error:
        return BROKEN, str(error)
    return verdict.verdict, verdict.why


@cache
def _experiments(pattern: str) -> dict[str, Experiment]:
    """Return the experiments of the correct pattern that can be simulated."""
    texts = {name: path.read_text(encoding="utf-8") for name, path in EXPERIMENTS.items()}
    loaded = {
        name: load_file(EXPERIMENTS[name], catalogue())
        for name, text in texts.items()
        if f'pattern = "{pattern}"' in text and "\nbroken = " not in text
    }
    return {name: each for name, each in loaded.items() if "simulation" in each.expect.runtimes}


def main() -> None:
    """Choose mutants, hunt them, and say which survived."""
    asked = _options()
    everything = mutants()
    chosen = [each for each in Random(asked.seed).sample(everything, len(everything)) if asked.only in each.place]
    jobs = [Hunt(each, asked.seeds, asked.schedules) for each in chosen[: asked.count]]
    equivalent = [job for job in jobs if job.mutant.place in EQUIVALENT]
    rows: list[tuple[Mutant, str]] = []
    for job, found in Pool(noticed, workers=asked.workers).run(job for job in jobs if job not in equivalent):
        rows.append((job.mutant, found.how if isinstance(found, Died) else found))
        place, by = rows[-1][0].place, rows[-1][1]
        print(f"{'found   ' if by else 'SURVIVED'}  {place}\n          {by}", flush=True)
    for job in equivalent:
        print(f"equivalent  {job.mutant.place}\n          {EQUIVALENT[job.mutant.place]}")
    count = sum(1 for _, by in rows if by)
    print(f"{count} of {len(rows)} mutants found, {count / max(1, len(rows)):.0%}; {len(equivalent)} are equivalent")


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--seed", type=int, default=1, help="chooses the mutants (default %(default)s)")
    parser.add_argument("--count", type=int, default=50, help="how many (default %(default)s)")
    parser.add_argument("--seeds", type=int, default=40, help="of a soak, at most (default %(default)s)")
    parser.add_argument("--schedules", type=int, default=100, help="of explore, at most (default %(default)s)")
    parser.add_argument("--only", default="", help="those whose place has this in it")
    parser.add_argument("--workers", type=int, default=2, help="processes (default %(default)s)")
    return parser.parse_args()


if __name__ == "__main__":
    main()
