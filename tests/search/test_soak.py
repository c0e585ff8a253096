"""Correct patterns survive random combinations of faults, and broken variants do not.

CI runs 2 seeds of a few patterns: none may fail. Nightly, 70 % must pass, and every rare event must occur. The other
seeds are unknown: a storm with few writes may let none of them succeed. The row "long" runs 100 seeds only if 30 do not
show that. The soak before a release runs many more.
"""

from itertools import product

import pytest

from chaosctl.experiment.toml.dump import dump
from chaosctl.search.pool.local import Pool
from chaosctl.search.seed_job import SeedJob, run_seed
from chaosctl.search.sweep import SweepOptions
from chaosctl.search.sweep.document import as_document
from chaosctl.search.sweep.runner import sweep
from chaosctl.support.errors import ExitCode
from tests.conftest import SHIPPED_PATTERNS
from tests.mutants.hunt import soak_of
from tests.patterns.expectations import AUTOMATIC_FAILOVER, EXPECTATIONS

SEED_COUNTS = {"short": (2,), "long": (30, 100)}

MAX_SEEDS = 1000
"""Any change of the swarm draws other runs. So many seeds miss a bug that one seed in 50 finds once in 10**8 draws."""


@pytest.mark.rows(ci={"size": ["short"]})
@pytest.mark.thorough
@pytest.mark.parametrize(
    ("pattern", "size"), [*product(SHIPPED_PATTERNS[:2], ["short"]), *product(SHIPPED_PATTERNS, ["long"])]
)
def test_correct_pattern_survives_a_swarm(pattern, size, tmp_path):
    assert_survives_a_swarm(pattern, [], EXPECTATIONS[pattern], size, tmp_path)


@pytest.mark.rows(ci={"size": ["short"]})
@pytest.mark.thorough
@pytest.mark.parametrize("size", SEED_COUNTS)
def test_automatic_failover_survives_a_swarm(size, tmp_path):
    without_operator = ["system.options.failover=automatic", "faults=[]"]
    assert_survives_a_swarm("primary-backup", without_operator, AUTOMATIC_FAILOVER, size, tmp_path)


@pytest.mark.conformance
def test_values_that_merge_lose_no_write_in_a_swarm(tmp_path):
    overrides = ["system.options.conflict=siblings", "expect.thresholds=[]"]
    assert_survives_a_swarm("eventual", overrides, EXPECTATIONS["eventual"], "long", tmp_path)


def assert_survives_a_swarm(pattern, overrides, expected, size, tmp_path):
    experiment = soak_of(pattern, overrides if size != "short" else [*overrides, "workload.rate=10"])
    for count in SEED_COUNTS[size]:  # The second sweep resumes the first.
        workers = Pool(run_seed, workers=1)
        state = sweep(
            experiment, SweepOptions(count=count, is_exploration=True), workers, tmp_path, lambda _state: None
        )
        document = as_document(state, {})
        missing_events = set(expected.rare_events).intersection(document["never_occurred"]["events"])
        if state.exit_code is ExitCode.PASSED and document["passed"] >= 0.7 * count and not missing_events:
            break

    problems = {key: document[key] for key in ("groups", "unknown_reasons", "died", "errors")}
    if size != "short":
        assert state.exit_code is ExitCode.PASSED, problems
        assert not missing_events
    assert not any(problems[key] for key in ("groups", "died", "errors")), problems
    assert document["passed"] >= int(0.7 * count), problems
    assert document["faults"]


@pytest.mark.thorough
@pytest.mark.rows(ci=1)
@pytest.mark.parametrize(
    ("pattern", "broken"),
    [
        ("paxos", "own-value"),
        ("paxos", "accept-any"),
        ("paxos", "learner-any"),
        ("raft-election", "vote-unsynced"),
        ("raft-election", "votes-again"),
        ("raft-election", "vote-counter"),
        ("two-phase-commit", "presume-commit"),
        ("two-phase-commit", "heuristic-commit"),
        ("two-phase-commit", "no-termination-protocol"),
    ],
)
def test_swarm_finds_a_broken_variant(pattern, broken):
    experiment = soak_of(pattern, [f'system.broken="{broken}"'])
    text = dump(experiment)
    assert any(run_seed(SeedJob(text, seed, swarm=True)).verdict == "fail" for seed in range(MAX_SEEDS))


@pytest.mark.conformance
def test_restarted_primary_refuses_no_copy_of_a_write_that_it_has_done(simulate):
    text = """
    duration = "1500ms"
    grace = "500ms"
    system = { pattern = "primary-backup", nodes = 2 }
    network.latency = "5ms"
    workload.rate = 250
    faults = [
        { kind = "duplicate", from = "clients" },
        { kind = "delay", from = "clients", amount = { random = ["0ms", "20ms"] } },
        { kind = "crash", target = "n1", at = "200ms", every = "40ms", restart_after = "1ms" },
    ]
    """
    assert simulate(text).verdict == "pass"


@pytest.mark.conformance
def test_task_in_a_backlog_that_still_shrinks_is_not_lost():
    """One worker does 50 tasks per second, and gets 300 in 2 s. `explore` waits until it has done them."""
    text = """
    duration = "1500ms"
    grace = "500ms"
    system = { pattern = "leader-workers", options = { task_time = "20ms" } }
    workload = { rate = 150, timeout = "300ms" }
    """
    assert run_seed(SeedJob(text, 1, schedule=())).verdict == "pass"


@pytest.mark.thorough
def test_crash_may_lose_a_term_that_a_follower_has_only_seen(simulate):
    """n3 misses two terms, and crashes before it has saved the second. Isolated again, it stands for the first."""
    text = """
    duration = "1500ms"
    system = { pattern = "raft", options = { pre_vote = false, check_quorum = false } }
    disk.sync = "5ms"
    workload.rate = 20
    faults = [
        { kind = "crash", target = "n3", at = "400ms", restart_after = "400ms" },
        { kind = "operator", command = "campaign", target = ["n1", "n2"], at = "450ms", every = "60ms", count = 4 },
        { kind = "crash", at = "800ms", when = { event = "leader_seen", node = "n3" }, restart_after = "1ms" },
        { kind = "partition", shape = "isolate", target = "n3", at = "800ms", when = { event = "leader_seen" } },
    ]
    """
    assert simulate(text).verdict == "pass"


@pytest.mark.thorough
def test_outbid_leader_that_only_reads_does_not_wait_for_its_lease_for_ever(simulate):
    """A rival gets the promises, but never hears of them. No write follows that an acceptor could refuse."""
    text = """
    duration = "1500ms"
    system = { pattern = "multi-paxos", nodes = 3, options = { lease = "60ms" } }
    workload = { rate = 20, options = { reads = 1.0 } }
    faults = [
        { kind = "partition", shape = "isolate", target = "leader", at = "600ms", duration = "500ms" },
        { kind = "loss", message = "promise", probability = 1.0, at = "600ms", duration = "700ms" },
    ]
    """
    assert simulate(text).finished.verdict.checks["progress"].result == "pass"
