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
from tests.mutants.mutant import build_pattern, modules_of, replaced, source_of
from tests.mutants.operators import Change, changes

FIRST_SEEDS = 5
"""These seeds of a soak find most mutants, so they run before anything slower."""

BUG_REASONS = ("A bug in chaosctl ended", "never waited", "maximum number of steps")
"""Reasons for `unknown` that count as a detection: a node raised or looped. Other reasons can occur by chance."""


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
class MutationJob:
    """A mutant, and the maximum numbers of soak seeds and explore schedules to try."""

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


def first_detection(job: MutationJob) -> str:
    """Describe the first run that detects a mutant, or return "" if it survives."""
    mutant = job.mutant
    changed = {mutant.module: mutant.change.applied(source_of(mutant.module))}
    explore.prepared.cache_clear()  # It has the pattern of the last job.
    for name in mutant.patterns:
        try:
            pattern = build_pattern(name, changed)
        except Exception as error:
            return f"{type(error).__name__} on import"
        with replaced(name, pattern):
            if found := next(_findings(name, job), ""):
                return found
    return ""


def _findings(pattern: str, job: MutationJob) -> Iterator[str]:
    """Yield what fails, the quickest to try first."""
    soak = load_file(SOAKS / f"{pattern}.toml", catalogue())
    yield from _soak_failures(soak, range(min(FIRST_SEEDS, job.seeds)))
    for name, experiment in _experiments(pattern).items():
        yield from _baseline_regressions(name, experiment)
    for name, experiment in _experiments(pattern).items():
        yield from _unexpected_verdict(name, experiment)
    for text in aimed_texts(pattern):
        verdict, why = _verdict(Trial(text, load(text, catalogue()).seed or 0))
        if verdict in ("fail", BROKEN):
            yield f"aimed at another bug: {why}"
    yield from _soak_failures(soak, range(FIRST_SEEDS, job.seeds))
    for name, experiment in _experiments(pattern).items():
        if "/explore" in name:
            yield from _explore_failures(name, experiment, job.schedules)


def _soak_failures(soak: Experiment, seeds: range) -> Iterator[str]:
    text = dump(soak)
    for seed in seeds:
        verdict, why = _verdict(Trial(text, seed, swarm=True))
        if verdict in ("fail", BROKEN) or any(bug in why for bug in BUG_REASONS):
            yield f"soak, seed {seed}: {why}"


def _unexpected_verdict(name: str, experiment: Experiment) -> Iterator[str]:
    verdict, why = _verdict(Trial(dump(experiment), experiment.seed or 0))
    if verdict != experiment.expect.verdict:
        yield f"{name}: {verdict}: {why}"


def _baseline_regressions(name: str, experiment: Experiment) -> Iterator[str]:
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


def _explore_failures(name: str, experiment: Experiment, schedules: int) -> Iterator[str]:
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
    options = _options()
    everything = mutants()
    chosen = [each for each in Random(options.seed).sample(everything, len(everything)) if options.only in each.place]
    jobs = [MutationJob(each, options.seeds, options.schedules) for each in chosen[: options.count]]
    equivalent = [job for job in jobs if job.mutant.place in EQUIVALENT]
    detections: list[str] = []
    for job, found in Pool(first_detection, workers=options.workers).run(job for job in jobs if job not in equivalent):
        detection = found.how if isinstance(found, Died) else found
        detections.append(detection)
        print(f"{'found   ' if detection else 'SURVIVED'}  {job.mutant.place}\n          {detection}", flush=True)
    for job in equivalent:
        print(f"equivalent  {job.mutant.place}\n          {EQUIVALENT[job.mutant.place]}")
    count, total = sum(map(bool, detections)), len(detections)
    print(f"{count} of {total} mutants found, {count / max(1, total):.0%}; {len(equivalent)} are equivalent")


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--seed", type=int, default=1, help="chooses the mutants (default %(default)s)")
    parser.add_argument("--count", type=int, default=50, help="number of mutants (default %(default)s)")
    parser.add_argument("--seeds", type=int, default=40, help="soak seeds per mutant (default %(default)s)")
    parser.add_argument("--schedules", type=int, default=100, help="schedules to explore (default %(default)s)")
    parser.add_argument("--only", default="", help="only mutants whose description contains this text")
    parser.add_argument("--workers", type=int, default=2, help="processes (default %(default)s)")
    return parser.parse_args()


if __name__ == "__main__":
    main()
