"""Controls pass every aimed schedule of their pattern, and its soak."""

import pytest

from chaosctl.experiment.toml.dump import dump
from chaosctl.search.seed_job import SeedJob, run_seed
from tests.mutants.hunt import aimed_schedules, soak_of
from tests.mutants.mutant import edited_sources, failure_names, installed
from tests.patterns.controls.table import CONTROLS

SEEDS = range(10)

every_control = pytest.mark.parametrize("control", CONTROLS, ids=str)


@pytest.mark.conformance
@every_control
def test_control_passes_every_schedule_that_is_aimed_at_its_pattern(control, simulate):
    with installed(control):
        for text in aimed_schedules(control.pattern):
            run = simulate(text)
            assert not failure_names(run.finished.verdict), (run.finished.plan.experiment.name, run.why)


@pytest.mark.conformance
@every_control
def test_control_passes_a_soak(control):
    text = dump(soak_of(control.pattern))
    with installed(control):
        results = [run_seed(SeedJob(text, seed, swarm=True)) for seed in SEEDS]
    assert {result.verdict for result in results} <= {"pass", "unknown"}, [result.why for result in results]
    assert sum(result.verdict == "pass" for result in results) > len(SEEDS) / 2


def test_controls_are_unique_and_name_no_check():
    assert len({str(control) for control in CONTROLS}) == len(CONTROLS)
    assert not any(control.check for control in CONTROLS)


def test_every_edit_applies():
    """So that a rename in a pattern fails at once, and not only at night."""
    for control in CONTROLS:
        assert edited_sources(control)
