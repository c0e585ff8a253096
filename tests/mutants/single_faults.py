"""Finds a single fault that exposes each broken variant and mutant of the transaction patterns.

`python -m tests.mutants.single_faults` explores the experiments `PATTERN/explore*`, and writes the last table of
tests/patterns/fault-matrix.md.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from chaosctl.catalogue import catalogue
from chaosctl.experiment.dump import dump
from chaosctl.experiment.load import load_file
from chaosctl.search.pool import Died, Pool
from chaosctl.search.schedules import Attempt, Outcome, PlacedFault, faults_at, prepared, try_schedule
from tests.conftest import EXPERIMENTS
from tests.mutants.hunt import Subject, subjects

PAGE = Path(__file__).parents[1] / "patterns" / "fault-matrix.md"
HEADING = "| variant or mutant | experiment | fault | failed checks |\n|---|---|---|---|\n"
PATTERNS = ("two-phase-commit", "message-transaction", "tcc", "outbox", "saga")
NO_FAULT = "no fault at all"


@dataclass(frozen=True)
class Counterexample:
    """A counterexample: the experiment, the fault (None if it needs none), and the failed checks."""

    experiment: str
    fault: PlacedFault | None
    violated: tuple[str, ...]


def explored_files(pattern: str) -> list[str]:
    """Return the names of the experiments of a pattern that are made for explore."""
    found = [name for name in EXPERIMENTS if name.startswith(f"{pattern}/explore")]
    return sorted(found, key=lambda name: (len(name), name))


def name_of(subject: Subject) -> str:
    """Return a subject's name as the table has it."""
    return f"{subject.pattern}.{subject.name}"


def transactions() -> list[Subject]:
    """Return every broken variant and mutant of the transaction patterns."""
    return sorted(
        (each for each in subjects() if each.pattern in PATTERNS), key=lambda each: PATTERNS.index(each.pattern)
    )


def find_single_fault(subject: Subject) -> Counterexample | None:
    """Return the first single fault that fails the expected checks, or else the first that fails any."""
    other: Counterexample | None = None
    with installed(subject):
        for experiment in explored_files(subject.pattern):
            for fault, outcome in _attempts(text_for(experiment, subject)):
                found = Counterexample(experiment, fault, outcome.violated)
                if set(subject.checks) <= set(outcome.violated):
                    return found
                other = other or (found if outcome.violated else None)
    return other


def attempt(experiment: str, fault: PlacedFault | None, subject: Subject) -> Outcome:
    """Run a subject with one fault, or with none."""
    with installed(subject):
        text = text_for(experiment, subject)
        return try_schedule(Attempt(text, seed_of(text), (fault,) if fault else ()))


@contextmanager
def installed(subject: Subject) -> Iterator[None]:
    """Install a subject and forget prepared experiments before and after: their texts mean another pattern then."""
    prepared.cache_clear()
    try:
        with subject.installed():
            yield
    finally:
        prepared.cache_clear()


def text_for(experiment: str, subject: Subject) -> str:
    """Return an experiment's text for a subject: a variant is named in it, a mutant is installed."""
    overrides = [] if subject.mutant else [f'system.broken="{subject.name}"']
    overrides.append('grace="2s"')  # Enough for every check: a search does not extend a run that has already failed.
    return dump(load_file(EXPERIMENTS[experiment], catalogue(), overrides))


def seed_of(text: str) -> int:
    """Return the seed that `explore` uses for this experiment."""
    return prepared(text)[0].seed or 0


def _attempts(text: str) -> Iterator[tuple[PlacedFault | None, Outcome]]:
    """Yield no fault at all, then (where that passes) each single fault in the order of explore, with its outcome."""
    seed = seed_of(text)
    bare = try_schedule(Attempt(text, seed, (), occurrences=3))
    yield None, bare
    for _, place in bare.places if bare.verdict == "pass" else ():
        for fault in faults_at(place):
            yield fault, try_schedule(Attempt(text, seed, (fault,)))


def _row(subject: Subject, found: Counterexample | None) -> str:
    assert found is not None, f"no single fault exposes {name_of(subject)}"
    case = f"`{found.fault.what} {found.fault.place}`" if found.fault else NO_FAULT
    what = subject.checks if set(subject.checks) <= set(found.violated) else found.violated[:1]
    return f"| `{name_of(subject)}` | `{found.experiment}` | {case} | {', '.join(what)} |\n"


def main() -> None:
    """Try all, and write the table."""
    wanted = transactions()
    found: dict[str, Counterexample | None] = {}
    for subject, single in Pool(find_single_fault, workers=2).run(wanted):
        assert not isinstance(single, Died), f"{name_of(subject)}: {single.how}"
        found[name_of(subject)] = single
    text = PAGE.read_text(encoding="utf-8")
    before = text[: text.index(HEADING)] + HEADING
    PAGE.write_text(before + "".join(_row(each, found[name_of(each)]) for each in wanted), encoding="utf-8")


if __name__ == "__main__":
    main()
