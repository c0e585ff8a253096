"""Every mutant fails its check under its schedule. tests/controls runs the correct pattern under the same ones."""

from dataclasses import replace
from unittest.mock import Mock

import pytest

from chaosctl.search.trial import run_trial
from tests.conftest import every_third
from tests.mutants.hunt import Hunt, SearchLimit, hunt, subjects
from tests.mutants.mutant import failures, installed, schedule_text, sources
from tests.mutants.table import CONTROLS, MUTANTS


@pytest.mark.thorough
@pytest.mark.parametrize("mutant", every_third(MUTANTS), ids=str)
def test_mutant_fails_its_check(mutant, simulate):
    with installed(mutant):
        run = simulate(mutant.text, overrides=list(mutant.overrides))
    assert mutant.check in failures(run.finished.verdict), run.why


def test_every_edit_applies():
    for mutant in (*MUTANTS, *CONTROLS):
        assert sources(mutant)


def test_hunt_begins_with_the_seed_that_the_aimed_schedule_names(monkeypatch):
    (subject,) = (each for each in subjects() if str(each.mutant) == "two-phase-commit.non-atomic-audit")
    subject = replace(subject, mutant=replace(subject.mutant, overrides=("seed=6", "duration='100ms'")))
    trials = Mock(wraps=run_trial)
    monkeypatch.setattr("tests.mutants.hunt.run_trial", trials)
    hunt(Hunt(subject, SearchLimit(seeds=0, seconds=0.0)))
    assert trials.call_args_list[0].args[0].seed == 6


@pytest.mark.conformance
@pytest.mark.parametrize("control", CONTROLS, ids=str)
def test_control_passes_the_schedules_of_mutants(control, simulate):
    schedules = sorted({mutant.schedule for mutant in MUTANTS if mutant.pattern == control.pattern})
    with installed(control):
        runs = {schedule: simulate(schedule_text(schedule)) for schedule in schedules}
    failed = {schedule: failures(run.finished.verdict) for schedule, run in runs.items()}
    assert not {schedule: safety for schedule, names in failed.items() if (safety := names - {"progress"})}


def test_mutant_names_are_unique():
    assert len({str(mutant) for mutant in (*MUTANTS, *CONTROLS)}) == len(MUTANTS) + len(CONTROLS)
