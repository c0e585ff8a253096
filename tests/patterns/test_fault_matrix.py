"""The fault matrix of transactions: every id has a row, every row a case, and every case that explore tries passes."""

import re
from pathlib import Path

import pytest

from chaosctl.search.schedules import AT_POINT, TO_MESSAGE, Attempt, Place, PlacedFault, try_schedule
from tests.conftest import text_of

PAGE = Path(__file__).with_name("fault-matrix.md")
ROW = re.compile(r"\| (\w\d\d) \| [^|]+ \| ([^|]+) \| [^|]+ \|")
CASES = re.compile(r"`([^`]+)`")

IDS = {
    *(f"x{number:02}" for number in range(1, 24)),
    *(f"m{number:02}" for number in range(1, 19)),
    *(f"t{number:02}" for number in range(1, 20)),
    *(f"o{number:02}" for number in range(1, 14)),
    *(f"s{number:02}" for number in range(1, 11)),
}


def rows() -> dict[str, tuple[str, str]]:
    """Return each id with its pattern and its cell of cases."""
    found = {}
    for section in PAGE.read_text(encoding="utf-8").split("\n## ")[1:]:
        pattern = section.splitlines()[0].strip()
        found |= {match[1]: (pattern, match[2].replace("\\", "")) for match in ROW.finditer(section)}
    return found


ALL_CASES = [(key, pattern, case) for key, (pattern, cell) in rows().items() for case in CASES.findall(cell)]
"""A case is the name of an experiment, or a schedule of the form `[refused] ACTION PLACE`."""
EXPERIMENT_CASES = [(key, pattern, case) for key, pattern, case in ALL_CASES if " " not in case]
SCHEDULE_CASES = [(key, pattern, case) for key, pattern, case in ALL_CASES if " " in case]


def test_every_row_has_a_case_or_a_reason():
    assert rows().keys() == IDS
    assert not [key for key, (_, cell) in rows().items() if not CASES.search(cell) and not cell.startswith("none: ")]


@pytest.mark.parametrize(("key", "pattern", "case"), EXPERIMENT_CASES)
def test_listed_experiment_uses_its_pattern(key, pattern, case):
    text = text_of(case)
    assert f'pattern = "{pattern}"' in text, key


@pytest.mark.parametrize(("key", "pattern", "case"), SCHEDULE_CASES)
def test_schedule_of_the_matrix_happens_and_passes(key, pattern, case):
    experiment = "explore-refused" if case.startswith("refused ") else "explore"
    action, _, place = case.removeprefix("refused ").partition(" ")
    text = text_of(f"{pattern}/{experiment}")
    outcome = try_schedule(Attempt(text, 1, (PlacedFault(place_of(place), action),)))
    assert action in (*AT_POINT, *TO_MESSAGE), key
    assert (outcome.verdict, outcome.missed) == ("pass", False), f"{key}: {case}: {outcome.why}"


def place_of(text: str) -> Place:
    """Parse a point (`n1/role.point:pre#1`) or a message (`prepare n1->n2#1`)."""
    site, _, nth = text.rpartition("#")
    if " " in site:
        name, _, ends = site.partition(" ")
        node, _, dest = ends.partition("->")
        return Place(node, name, dest, int(nth))
    node, _, name = site.partition("/")
    return Place(node, name, "", int(nth))
