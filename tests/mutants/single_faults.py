"""Which single fault of `chaosctl explore` convicts each broken variant and mutant of the transaction patterns.

The experiments are those made for explore, `PATTERN/explore*`. What convicts of the very check that is
meant goes before what convicts of another, then what comes first in explore's order; who fails with no fault at all
needs none. `python -m tests.mutants.single_faults` tries all and writes the table of tests/patterns/fault-matrix.md.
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
HEADING = "| variant or mutant | experiment | fault | convicted of |\n|---|---|---|---|\n"
PATTERNS = ("two-phase-commit", "message-transaction", "tcc", "outbox", "saga")
NO_FAULT = "no fault at all"


@dataclass(frozen=True)
class Single:
    """A counterexample: in which experiment, by which fault (None: by none at all), of what."""

    experiment: str
    harm: PlacedFault | None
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


def convict(subject: Subject) -> Single | None:
    """Try every single fault until one convicts the subject of what is meant; else return what convicts of another."""
    other: Single | None = None
    with installed(subject):
        for experiment in explored_files(subject.pattern):
            for harm, outcome in _attempts(text_for(experiment, subject)):
                found = Single(experiment, harm, outcome.violated)
                if set(subject.checks) <= set(outcome.violated):
                    return found
                other = other or (found if outcome.violated else None)
    return other


def attempt(experiment: str, harm: PlacedFault | None, subject: Subject) -> Outcome:
    """Return what becomes of a subject under one fault, or none."""
    with installed(subject):
        text = text_for(experiment, subject)
        return try_schedule(Attempt(text, seed_of(text), (harm,) if harm else ()))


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
    """Return the seed of an experiment's text: explore's own, where nobody gives another."""
    return prepared(text)[0].seed or 0


def _attempts(text: str) -> Iterator[tuple[PlacedFault | None, Outcome]]:
    """Yield no fault at all, then (where that passes) each single fault in the order of explore, with its outcome."""
    seed = seed_of(text)
    bare = try_schedule(Attempt(text, seed, (), occurrences=3))
    yield None, bare
    for _, place in bare.places if bare.verdict == "pass" else ():
        for harm in faults_at(place):
            yield harm, try_schedule(Attempt(text, seed, (harm,)))


def _row(subject: Subject, found: Single | None) -> str:
    assert found is not None, f"no single fault convicts {name_of(subject)}"
    case = f"`{found.harm.what} {found.harm.place}`" if found.harm else NO_FAULT
    what = subject.checks if set(subject.checks) <= set(found.violated) else found.violated[:1]
    return f"| `{name_of(subject)}` | `{found.experiment}` | {case} | {', '.join(what)} |\n"


def main() -> None:
    """Try all, and write the table."""
    wanted = transactions()
    found: dict[str, Single | None] = {}
    for subject, single in Pool(convict, workers=2).run(wanted):
        assert not isinstance(single, Died), f"{name_of(subject)}: {single.how}"
        found[name_of(subject)] = single
    text = PAGE.read_text(encoding="utf-8")
    before = text[: text.index(HEADING)] + HEADING
    PAGE.write_text(before + "".join(_row(each, found[name_of(each)]) for each in wanted), encoding="utf-8")


if __name__ == "__main__":
    main()
