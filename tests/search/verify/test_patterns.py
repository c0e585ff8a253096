"""The shipped files find the classic bug of each pattern of the mission, and finish their bounds without one."""

import pytest

from chaosctl.experiment.library import find_experiment
from chaosctl.runner.planning import load_plan
from chaosctl.search.verify import Verification
from tests.search.verify.conftest import result_of

CLASSIC_BUGS = [
    ("paxos", "own-value", "adoption"),
    ("raft-election", "votes-again", "one-vote-per-term"),
    ("two-phase-commit", "presume-commit", "atomic-commit"),
    ("tcc", "accepts-late-try", "valid-transitions"),
    ("transactional-message", "unrecorded-rollback", "atomic-commit"),
    ("outbox", "not-idempotent", "idempotency"),
]


def verify_shipped(name, *overrides):
    return result_of(Verification(load_plan(find_experiment(name), seed=None, overrides=overrides, simulate=True)))


@pytest.mark.conformance
@pytest.mark.parametrize(("pattern", "variant", "check"), CLASSIC_BUGS)
def test_the_exhaustive_search_finds_a_classic_bug(pattern, variant, check, monkeypatch):
    monkeypatch.setattr("chaosctl.search.verify.ROUNDS_FOR_A_SHORTER_ONE", 1)
    result = verify_shipped(f"{pattern}/verify", f"system.broken={variant}")
    assert result["verdict"] == "fail"
    assert check in result["counterexample"]["violates"]


@pytest.mark.conformance
@pytest.mark.parametrize("pattern", [pattern for pattern, _, _ in CLASSIC_BUGS])
def test_the_correct_pattern_has_no_violation(pattern):
    assert verify_shipped(f"{pattern}/verify")["verdict"] == "pass"


@pytest.mark.conformance
def test_a_no_of_a_prepared_participant_during_a_slow_sync_is_no_violation():
    bounds = "verify={ operations = 1, timers = 1, duplicates = 1, slow_syncs = 1 }"
    assert verify_shipped("two-phase-commit/verify", bounds)["verdict"] == "pass"


@pytest.mark.conformance
def test_one_acceptance_chooses_two_values_in_the_fewest_steps():
    """Each value needs its client's request, a prepare to one other node, and that node's promise."""
    steps = verify_shipped("paxos/no-accept-quorum")["counterexample"]["steps"]
    assert sorted(step.name for step in steps) == sorted(2 * ["propose", "prepare", "promise"])
