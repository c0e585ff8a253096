"""Finds a single fault that exposes each broken variant and mutant of the transaction patterns.

This shows that `chaosctl explore`, which tries one crash, loss or delay at a time, is enough to find these bugs.
`python -m tests.mutants.single_faults` explores the experiments `PATTERN/explore*` with each bug, and writes the last
table of tests/patterns/transactions/fault-matrix.md. The search is slow, so test_single_faults.py only replays the
rows.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from chaosctl.experiment.load import load, load_file
from chaosctl.experiment.toml.dump import dump
from chaosctl.runner.catalogue import catalogue
from chaosctl.search.fault_sites import PlacedFault, single_faults
from chaosctl.search.pool.local import JobFailure, Pool
from chaosctl.search.seed_job import SeedJob, SeedResult, plan_of, run_seed
from tests.conftest import EXPERIMENTS
from tests.mutants.hunt import PlantedBug, planted_bugs

MATRIX_PAGE = Path(__file__).parents[1] / "patterns" / "transactions" / "fault-matrix.md"
TABLE_HEADING = "| variant or mutant | experiment | fault | failed checks |\n|---|---|---|---|\n"
TRANSACTION_PATTERNS = ("two-phase-commit", "transactional-message", "tcc", "outbox", "saga")
NO_FAULT = "no fault at all"


@dataclass(frozen=True)
class Counterexample:
    """A run in which a bug fails the checks `violated`. `fault` is None if the bug shows without one."""

    experiment: str
    fault: PlacedFault | None
    violated: tuple[str, ...]


def explore_experiments(pattern: str) -> list[str]:
    """Return the names of the experiments of a pattern that are made for explore."""
    names = [name for name in EXPERIMENTS if name.startswith(f"{pattern}/explore")]
    return sorted(names, key=lambda name: (len(name), name))


def transaction_bugs() -> list[PlantedBug]:
    """Return every broken variant and mutant of the transaction patterns, in the order of the table."""
    bugs = [bug for bug in planted_bugs() if bug.pattern in TRANSACTION_PATTERNS]
    return sorted(bugs, key=lambda bug: TRANSACTION_PATTERNS.index(bug.pattern))


def find_single_fault(bug: PlantedBug) -> Counterexample | None:
    """Return the first single fault that fails the expected checks, or else the first that fails any."""
    fallback = None
    with bug.installed():
        for experiment in explore_experiments(bug.pattern):
            for fault, outcome in _try_each_fault(_text_with_bug(experiment, bug)):
                counterexample = Counterexample(experiment, fault, tuple(outcome.violated))
                if set(bug.checks) <= set(outcome.violated):
                    return counterexample
                if outcome.violated and fallback is None:
                    fallback = counterexample
    return fallback


def run_with_fault(experiment: str, fault: PlacedFault | None, bug: PlantedBug) -> SeedResult:
    """Run a bug with one fault, or with none."""
    with bug.installed():
        text = _text_with_bug(experiment, bug)
        return run_seed(SeedJob(text, _seed_of(text), schedule=(fault,) if fault else ()))


def _text_with_bug(experiment: str, bug: PlantedBug) -> str:
    """Return an experiment as TOML that selects the bug, if this is a broken variant."""
    # The grace period is enough for every check: a search does not extend a run that has already failed.
    overrides = [*bug.overrides, 'grace="2s"']
    return dump(load_file(EXPERIMENTS[experiment], catalogue(), overrides))


def _seed_of(text: str) -> int:
    """Return the seed that `explore` uses for this experiment."""
    return load(text, catalogue()).seed or 0


def _try_each_fault(text: str) -> Iterator[tuple[PlacedFault | None, SeedResult]]:
    """Yield the run without a fault and, if that passes, a run with each single fault in the order of `explore`."""
    seed = _seed_of(text)
    undisturbed = run_seed(SeedJob(text, seed, schedule=()))
    yield None, undisturbed
    if undisturbed.verdict != "pass":
        return
    for fault in single_faults(plan_of(SeedJob(text, seed, schedule=()))):
        yield fault, run_seed(SeedJob(text, seed, schedule=(fault,)))


def _table_row(bug: PlantedBug, counterexample: Counterexample) -> str:
    fault = counterexample.fault
    fault_cell = f"`{fault.action} {fault.site}`" if fault else NO_FAULT
    has_expected_checks = set(bug.checks) <= set(counterexample.violated)
    checks = bug.checks if has_expected_checks else counterexample.violated[:1]
    return f"| `{bug}` | `{counterexample.experiment}` | {fault_cell} | {', '.join(checks)} |\n"


def main() -> None:
    """Search a fault for every bug, and replace the table."""
    bugs = transaction_bugs()
    rows: dict[PlantedBug, str] = {}
    for bug, counterexample in Pool(find_single_fault, workers=2).run(bugs):
        assert not isinstance(counterexample, JobFailure), f"{bug}: {counterexample.reason}"
        assert counterexample is not None, f"no single fault exposes {bug}"
        rows[bug] = _table_row(bug, counterexample)

    page = MATRIX_PAGE.read_text(encoding="utf-8")
    text_above = page[: page.index(TABLE_HEADING)]
    MATRIX_PAGE.write_text(text_above + TABLE_HEADING + "".join(rows[bug] for bug in bugs), encoding="utf-8")


if __name__ == "__main__":
    main()
