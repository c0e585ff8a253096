"""Each variant and mutant in fault-matrix.md fails under the single fault that its row names."""

import re
from functools import cache

import pytest

from chaosctl.search.schedules import PlacedFault, prepared
from tests.conftest import every_third, text_of
from tests.mutants.single_faults import (
    HEADING,
    NO_FAULT,
    PAGE,
    PATTERNS,
    attempt,
    explored_files,
    name_of,
    transactions,
)
from tests.patterns.test_fault_matrix import place_of

ROW = re.compile(r"\| `([\w.-]+)` \| `([\w/-]+)` \| (?:`([\w-]+) ([^`]+)`|([^|`]+)) \| ([\w, -]+) \|")
ROWS = [match.groups() for match in ROW.finditer(PAGE.read_text(encoding="utf-8").partition(HEADING)[2])]
FIRST_OPERATION_S = 0.01
"""When the explore experiments send their first operation."""


@cache
def by_name():
    """Return every subject, made when the first test needs them: each worker collects this module."""
    return {name_of(each): each for each in transactions()}


def test_every_variant_and_mutant_of_the_transactions_has_a_row():
    assert sorted(row[0] for row in ROWS) == sorted(by_name())
    assert len(ROWS) >= 30


@pytest.mark.parametrize("experiment", [each for pattern in PATTERNS for each in explored_files(pattern)])
def test_delayed_messages_arrive_before_the_run_ends(experiment):
    loaded, _, timing = prepared(text_of(experiment))
    assert timing.late < loaded.duration - FIRST_OPERATION_S


@pytest.mark.thorough
@pytest.mark.parametrize(("name", "experiment", "what", "place", "words", "checks"), every_third(ROWS))
def test_listed_fault_fails_the_listed_checks(name, experiment, what, place, words, checks):
    fault = PlacedFault(place_of(place), what) if what else None
    outcome = attempt(experiment, fault, by_name()[name])
    assert set(checks.split(", ")) <= set(outcome.violated), outcome.why
    assert not outcome.missed
    assert fault is not None or words == NO_FAULT
