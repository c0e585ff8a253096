"""Each broken variant and mutant in fault-matrix.md fails under the single fault that its row names.

single_faults.py writes these rows. If a pattern has changed so that one no longer holds, run that module again.
"""

from dataclasses import dataclass
from functools import cache

import pytest

from chaosctl.search.fault_sites import FaultDurations, PlacedFault
from chaosctl.search.seed_job import SeedJob, plan_of
from tests.conftest import text_of
from tests.mutants.single_faults import (
    MATRIX_PAGE,
    NO_FAULT,
    TABLE_HEADING,
    TRANSACTION_PATTERNS,
    explore_experiments,
    run_with_fault,
    transaction_bugs,
)
from tests.patterns.transactions.fault_sites import place_of

MIN_ROWS = 30
"""With fewer, the tests here would say too little."""
FIRST_OPERATION_S = 0.01
"""When the explore experiments send their first operation."""


@dataclass(frozen=True)
class Row:
    """The cells of a row, such as `tcc.tells-once | tcc/explore | drop confirm n1->n2#1 | no-in-doubt-transactions`."""

    bug: str
    experiment: str
    fault: str
    checks: str


def read_rows() -> list[Row]:
    _, _, table = MATRIX_PAGE.read_text(encoding="utf-8").partition(TABLE_HEADING)
    lines = [line for line in table.splitlines() if line.startswith("|")]
    return [Row(*(cell.strip(" `") for cell in line.strip("|").split("|"))) for line in lines]


def parse_fault(cell: str) -> PlacedFault | None:
    if cell == NO_FAULT:
        return None
    action, _, site = cell.partition(" ")
    return PlacedFault(place_of(site), action)


@cache
def bugs_by_name():
    """Return the bugs. This reads every experiment, so it is not done on import."""
    return {str(bug): bug for bug in transaction_bugs()}


ROWS = read_rows()
EXPLORE_EXPERIMENTS = [name for pattern in TRANSACTION_PATTERNS for name in explore_experiments(pattern)]


@pytest.mark.thorough
def test_every_variant_and_mutant_of_the_transactions_has_a_row():
    assert sorted(row.bug for row in ROWS) == sorted(bugs_by_name())
    assert len(ROWS) >= MIN_ROWS


@pytest.mark.rows(quick=10)
@pytest.mark.parametrize("experiment", EXPLORE_EXPERIMENTS)
def test_delayed_messages_arrive_before_the_run_ends(experiment):
    loaded = plan_of(SeedJob(text_of(experiment), seed=0)).experiment
    assert FaultDurations.of(loaded).late < loaded.duration - FIRST_OPERATION_S


@pytest.mark.thorough
@pytest.mark.rows(ci=1)
@pytest.mark.parametrize("row", ROWS, ids=lambda row: row.bug)
def test_listed_fault_fails_the_listed_checks(row):
    outcome = run_with_fault(row.experiment, parse_fault(row.fault), bugs_by_name()[row.bug])

    assert set(row.checks.split(", ")) <= set(outcome.violated), outcome.why
    assert outcome.faults or row.fault == NO_FAULT
