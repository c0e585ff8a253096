"""The fault matrix of transactions, fault-matrix.md, is complete and true.

The page has one section per pattern, and one row per failure scenario. A row lists the cases that cover it.
A case is the name of an experiment, or a schedule of one fault, written as `[refused] ACTION PLACE`.
"""

import re
from pathlib import Path
from typing import NamedTuple

import pytest

from chaosctl.search.fault_sites import MESSAGE_ACTIONS, POINT_ACTIONS, PlacedFault
from chaosctl.search.seed_job import SeedJob, run_seed
from tests.conftest import text_of
from tests.patterns.transactions.fault_sites import place_of

MATRIX_PAGE = Path(__file__).with_name("fault-matrix.md")
ROW_SYNTAX = re.compile(r"\| (?P<id>\w\d\d) \| [^|]+ \| (?P<cases>[^|]+) \| [^|]+ \|")
IN_BACKTICKS = re.compile(r"`([^`]+)`")

ROW_COUNTS = {"x": 23, "m": 18, "t": 19, "o": 13, "s": 10}
"""The number of rows by the letter of their ids: x01 to x23, and so on."""


class Row(NamedTuple):
    id: str
    pattern: str
    coverage: str
    """Cases in backticks, or "none: " and a reason."""

    @property
    def cases(self) -> list[str]:
        return IN_BACKTICKS.findall(self.coverage)


def read_rows() -> list[Row]:
    _introduction, *sections = MATRIX_PAGE.read_text(encoding="utf-8").split("\n## ")
    rows = []
    for section in sections:
        pattern = section.splitlines()[0].strip()
        for match in ROW_SYNTAX.finditer(section):
            unescaped = match["cases"].replace("\\", "")
            rows.append(Row(match["id"], pattern, unescaped))
    return rows


ROWS = read_rows()


def cases_of_all_rows(*, schedules: bool) -> list[tuple[str, str, str]]:
    """Return the row ID, pattern and text of each schedule, or else of each experiment. Only schedules have spaces."""
    return [(row.id, row.pattern, case) for row in ROWS for case in row.cases if (" " in case) == schedules]


def test_every_id_has_a_row():
    expected = set()
    for letter, count in ROW_COUNTS.items():
        expected |= {f"{letter}{number:02}" for number in range(1, count + 1)}
    assert {row.id for row in ROWS} == expected


def test_every_row_has_a_case_or_a_reason():
    for row in ROWS:
        assert row.cases or row.coverage.startswith("none: "), row.id


@pytest.mark.rows(quick=slice(0, None, 4))
@pytest.mark.parametrize(("row_id", "pattern", "case"), cases_of_all_rows(schedules=False))
def test_listed_experiment_uses_its_pattern(row_id, pattern, case):
    text = text_of(case)
    assert f'pattern = "{pattern}"' in text, row_id


@pytest.mark.rows(ci=1)
@pytest.mark.thorough
@pytest.mark.parametrize(("row_id", "pattern", "case"), cases_of_all_rows(schedules=True))
def test_schedule_of_the_matrix_happens_and_passes(row_id, pattern, case):
    experiment = "explore-refused" if case.startswith("refused ") else "explore"
    action, _, place = case.removeprefix("refused ").partition(" ")
    assert action in (*POINT_ACTIONS, *MESSAGE_ACTIONS), row_id

    text = text_of(f"{pattern}/{experiment}")
    schedule = (PlacedFault(place_of(place), action),)
    outcome = run_seed(SeedJob(text, seed=1, schedule=schedule))
    assert outcome.verdict == "pass", f"{row_id}: {case}: {outcome.why}"
