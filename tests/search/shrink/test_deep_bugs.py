"""A bug in the recovery from a crash shrinks to a few faults, even if a long storm has found it among many requests."""

import pytest

from chaosctl.analysis.facts.run.phases import Phases
from chaosctl.experiment.load import load
from chaosctl.experiment.toml.dump import dump
from chaosctl.runner.catalogue import catalogue
from chaosctl.runner.search_runs import simulate_drawn
from chaosctl.search.seed_job import SeedJob, plan_of
from chaosctl.search.shrink import EXPLORATION_WORK, Budget, shrink
from chaosctl.search.shrink.shrinker import SimulatedRun
from tests.mutants.mutant import Edit, Mutant, installed

GIVES_UP_AFTER_RESTART = Edit(
    "Orchestrator.resume",
    old="error = await self.execute_steps(gid, saga, may_give_up=False)",
    new="error = await self.execute_steps(gid, saga, may_give_up=True)",
)
"""It needs a crash after the last step is sent, and then a timeout of the first step."""


def first_long_storm_that_fails():
    text = dump(load('name = "x"\nduration = "3s"\nsystem.pattern = "saga"', catalogue()))
    for seed in range(500):
        run = simulate_drawn(plan_of(SeedJob(text, seed, swarm=True)), stated_keys=())
        if run.verdict.verdict == "fail" and len(list(Phases.of(run.recording).faults)) >= 40:
            return run.plan
    raise AssertionError("no long storm has found the bug")


@pytest.mark.conformance
def test_a_long_storm_shrinks_to_a_few_faults_and_requests_that_pass_after_the_fix():
    with installed(Mutant("saga", "gives-up-after-restart", (GIVES_UP_AFTER_RESTART,))):
        plan = first_long_storm_that_fails()
        result = shrink(plan.experiment, plan.seed, Budget(work=EXPLORATION_WORK))
    _, size = result.sizes
    assert size["faults"] <= 4
    assert size["operations"] <= 6
    assert SimulatedRun.of(result.experiment).verdict.verdict == "pass"
