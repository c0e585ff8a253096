"""Every hand-written mutant is killed: it fails its check under the experiment that is aimed at it.

tests/patterns/controls runs the correct patterns under the same experiments, which shows that the bug causes the
failure.
"""

from dataclasses import replace
from unittest.mock import Mock

import pytest

from chaosctl.search.seed_job import run_seed
from tests.mutants.hunt import HuntJob, SearchLimit, hunt, planted_bugs
from tests.mutants.mutant import edited_sources, failure_names, installed, schedule_text
from tests.mutants.table import CONTROLS, MUTANTS
from tests.reports.printed import assert_fits_a_terminal

FIRST_BY_PATTERN = {mutant.pattern: mutant for mutant in reversed(MUTANTS)}


@pytest.mark.rows(ci={"mutant": FIRST_BY_PATTERN.values()})
@pytest.mark.thorough
@pytest.mark.parametrize("mutant", MUTANTS, ids=str)
def test_mutant_fails_its_check_on_a_screen_that_fits(mutant, simulate):
    with installed(mutant):
        run = simulate(mutant.text, overrides=list(mutant.overrides))
    assert mutant.check in failure_names(run.finished.verdict), run.why
    assert_fits_a_terminal(run.stored, may_cut=True)  # Some bugs have evidence that no shipped run has.


@pytest.mark.thorough
def test_every_edit_applies():
    for mutant in (*MUTANTS, *CONTROLS):
        assert edited_sources(mutant)


@pytest.mark.thorough
def test_hunt_begins_with_the_seed_that_the_aimed_schedule_names(monkeypatch):
    (bug,) = (bug for bug in planted_bugs() if str(bug) == "two-phase-commit.non-atomic-audit")
    seed = 6
    short_mutant = replace(bug.mutant, overrides=(f"seed={seed}", "duration='100ms'"))
    run_seed_spy = Mock(wraps=run_seed)
    monkeypatch.setattr("tests.mutants.hunt.run_seed", run_seed_spy)
    no_blind_search = SearchLimit(seeds=0, seconds=0.0)

    hunt(HuntJob(replace(bug, mutant=short_mutant), no_blind_search))

    (first_job,) = run_seed_spy.call_args_list[0].args
    assert first_job.seed == seed


@pytest.mark.conformance
@pytest.mark.parametrize("control", CONTROLS, ids=str)
def test_control_passes_the_schedules_of_mutants(control, simulate):
    schedules = sorted({mutant.schedule for mutant in MUTANTS if mutant.pattern == control.pattern})
    with installed(control):
        runs = {schedule: simulate(schedule_text(schedule)) for schedule in schedules}

    for schedule, run in runs.items():
        # A harmless change may still be slower, so only safety counts.
        assert failure_names(run.finished.verdict) <= {"progress"}, schedule


@pytest.mark.thorough
def test_mutant_names_are_unique():
    names = [str(mutant) for mutant in (*MUTANTS, *CONTROLS)]
    assert len(set(names)) == len(names)
