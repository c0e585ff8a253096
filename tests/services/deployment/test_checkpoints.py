"""A plan begins without a fault, and the first proof of a violation ends it."""

import re

import pytest

from chaosctl.analysis.facts.run.steps import first_proof, skipped_after_proof
from chaosctl.experiment.toml.dump import dump
from chaosctl.runner.planning import load_plan
from chaosctl.search import seed_job
from chaosctl.search.baselines.experiment_edits import OTHER_DEFAULT_PLAN, conditions_of, edited_conditions
from chaosctl.services.explore_stages import drawn_plan
from chaosctl.support.errors import BadInput
from tests.conftest import ends_as, plan_of
from tests.services.generated.experiment_file import experiment_file
from tests.services.generated.habits import Service

OWN_FAULT = 'faults=[{ kind = "crash", target = "n1", at = "1s", duration = "100ms" }]'


def with_default_plan(*words: str) -> str:
    """Return the file of a generated service. Its `duration` has room for a few steps, of which two are crashes."""
    text = experiment_file(Service.from_words(words), faults="[]", duration="4s")
    return re.sub(r"^faults = \[\]\n", "", text, flags=re.MULTILINE)


@pytest.mark.rows(quick=slice(0, None, 4))
@pytest.mark.parametrize(
    ("overrides", "has_checkpoints", "ends_at_proof"),
    [
        ([], True, True),
        (["whole_plan=true"], True, False),
        (["expect.verdict=fail", 'expect.violates=["linearizable"]'], True, False),
        ([OWN_FAULT], False, False),
    ],
)
def test_only_a_plan_that_should_pass_ends_at_a_proof(overrides, has_checkpoints, ends_at_proof):
    experiment = plan_of(with_default_plan(), overrides=overrides).experiment
    saved = plan_of(dump(experiment)).experiment
    for each in (experiment, saved):
        assert (each.has_checkpoints, each.ends_at_proof) == (has_checkpoints, ends_at_proof)


def test_own_faults_in_a_saved_plan_all_run():
    saved = dump(plan_of(with_default_plan()).experiment)
    assert not plan_of(saved, overrides=[OWN_FAULT]).experiment.has_checkpoints


def test_whole_plan_is_an_error_with_own_faults():
    with pytest.raises(BadInput, match="whole_plan"):
        plan_of(with_default_plan(), overrides=[OWN_FAULT, "whole_plan=true"])


def test_the_runs_of_a_sweep_or_a_comparison_have_the_whole_plan():
    job = seed_job.SeedJob(dump(plan_of(with_default_plan()).experiment), seed=1)
    assert not seed_job.plan_of(job).experiment.ends_at_proof


def test_the_random_faults_of_explore_end_at_a_proof(tmp_path):
    file = tmp_path / "shop.toml"
    file.write_text(experiment_file(Service()))
    assert drawn_plan(load_plan(file, seed=1, overrides=[], simulate=False), seed=1, limit_s=5).experiment.ends_at_proof


def test_only_a_baseline_with_checkpoints_is_compared_with_a_plan():
    experiment = plan_of(with_default_plan()).experiment
    conditions = conditions_of(experiment)
    assert edited_conditions(conditions, experiment.with_whole_plan()) == ("", [])
    del conditions["checkpoints"]
    assert edited_conditions(conditions, experiment)[0] == OTHER_DEFAULT_PLAN


@pytest.mark.thorough
@pytest.mark.processes
def test_a_bug_that_needs_no_fault_gets_none(on_processes):
    run = on_processes(with_default_plan("bug=caches-per-replica", "replicas=2"))
    assert "linearizable" in run.violated
    assert not [row for row in run.finished.recording.faults if row.phase == "applied"]


@pytest.mark.conformance
@pytest.mark.processes
@pytest.mark.parametrize("is_whole", [False, True])
def test_the_first_crash_ends_the_plan_of_a_service_that_forgets(on_processes, is_whole):
    text = with_default_plan("bug=forgets-updates")
    run = on_processes(text, overrides=[f"whole_plan={str(is_whole).lower()}"])
    recording = run.finished.recording
    first_crash = next(row for row in recording.faults if row.is_crash_start)
    assert "durability" in run.violated
    assert first_proof(recording).step == first_crash.name
    assert bool(skipped_after_proof(recording)) != is_whole


@pytest.mark.conformance
@pytest.mark.processes
def test_a_correct_service_gets_every_step(on_processes):
    run = on_processes(with_default_plan("replicas=2", "repeats=replayed", "pages=cursor"))
    assert ends_as(run.finished.verdict, "pass"), run.why
    assert first_proof(run.finished.recording) is None
    assert run.events("step_judged")[0]["step"] == ""
