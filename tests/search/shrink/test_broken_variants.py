"""What `explore` finds in the broken variants shrinks to a few faults and operations, and to a regression test.

The sample has variants of each kind of pattern that the first few seeds of a swarm break. `eventual` is left out,
because a swarm also picks options with which it loses writes by design.
"""

from functools import cache

import pytest

from chaosctl.analysis.findings.gravity import by_gravity, gravity_of
from chaosctl.experiment.load import load
from chaosctl.experiment.toml.dump import dump
from chaosctl.runner.catalogue import catalogue
from chaosctl.runner.run import run_in_simulation
from chaosctl.runner.search_runs import simulate_drawn
from chaosctl.search.seed_job import SeedJob
from chaosctl.search.seed_job import plan_of as plan_of_job
from chaosctl.search.shrink import EXPLORATION_WORK, Budget, shrink
from tests.conftest import plan_of

pytestmark = [pytest.mark.conformance, pytest.mark.xdist_group("found_and_shrunk")]  # One worker shrinks each once.

SAMPLE = [
    "bully/counts-visible",
    "failure-detector/suspects-forever",
    "leader-workers/no-fencing",
    "lease/no-fencing",
    "transactional-message/default-commit",
    "multi-paxos/first-slot-only",
    "multi-paxos/local-reads",
    "orders/ack-before-fsync",
    "orders/not-idempotent",
    "outbox/not-idempotent",
    "paxos/own-value",
    "primary-backup/ack-before-replication",
    "primary-backup/no-catch-up",
    "primary-backup/local-reads",
    "quorum-register/local-timestamp",
    "raft/append-unsynced",
    "raft-election/half-quorum",
    "raft-election/votes-again",
    "ring/unconfirmed",
    "saga/unlogged-begin",
    "split-brain/ack-before-replication",
    "tcc/accepts-late-try",
    "two-phase-commit/no-termination-protocol",
    "two-phase-commit/presume-commit",
    "txn-store/lost-update",
]

TANGLED = ["multi-paxos/first-slot-only", "multi-paxos/ungranted-lease", "raft-election/unconfirmed"]
"""Their first failures have many partitions, each of which the later ones need for their timing."""


@cache
def found_and_shrunk(variant):
    """Return the verdict of the first seed of a swarm that fails, and what `explore` shrinks that run to."""
    pattern, broken = variant.split("/")
    text = dump(load(f'name = "x"\nsystem = {{ pattern = "{pattern}", broken = "{broken}" }}', catalogue()))
    for seed in range(2000):
        run = simulate_drawn(plan_of_job(SeedJob(text, seed, swarm=True)), stated_keys=())
        if run.verdict.verdict == "fail":
            return run.verdict, shrink(run.plan.experiment, seed, Budget(work=EXPLORATION_WORK))
    raise AssertionError(f"no seed has broken {variant}")


def verdict_of(text, *overrides):
    experiment = load(text, catalogue(), overrides=overrides)
    return run_in_simulation(plan_of(text, seed=experiment.seed, overrides=overrides), None).verdict


@pytest.mark.parametrize("variant", sorted({*SAMPLE, *TANGLED}))
def test_the_file_fails_as_gravely_until_the_bug_is_fixed(variant):
    found, result = found_and_shrunk(variant)
    text = dump(result.experiment)
    name, gravest = next(iter(by_gravity(found.checks).items()))

    broken = verdict_of(text)
    assert (broken.checks[name].result, broken.exit_code) == ("fail", 1)
    assert gravity_of(broken.checks[name]) <= gravity_of(gravest)
    fixed = verdict_of(text, 'system.broken=""')
    assert fixed.verdict == "pass", fixed.why


@pytest.mark.parametrize("variant", TANGLED)
def test_faults_that_need_each_other_are_replaced_by_at_most_four(variant):
    _, result = found_and_shrunk(variant)
    before, after = result.sizes
    assert before["faults"] > 4 >= after["faults"]


def test_nine_in_ten_have_at_most_three_faults_and_six_operations_at_round_times():
    large = []
    for variant in SAMPLE:
        _, result = found_and_shrunk(variant)
        _, size = result.sizes
        if size["faults"] > 3 or size["operations"] > 6 or 'us"' in dump(result.experiment):
            large.append(variant)
    assert len(large) <= len(SAMPLE) / 10, large
