"""All five transaction patterns count the duplicate messages that their participants ignore.

A participant *absorbs* a request that it has already carried out: it answers again, and changes nothing.
"""

import pytest

from tests.patterns.runs import with_faults

pytestmark = pytest.mark.thorough


def duplicate_in_first_transfer(message: str) -> str:
    """Return an override that duplicates a type of message, but only until the second of two transfers begins."""
    return with_faults({"kind": "duplicate", "message": message, "at": "0s", "duration": "350ms"})


@pytest.mark.parametrize(
    ("experiment", "message", "participants"),
    [
        ("two-phase-commit/explore", "update", 2),
        ("two-phase-commit/explore", "commit", 2),
        ("tcc/explore", "try", 2),
        ("tcc/explore", "confirm", 2),
        ("tcc/explore-refused", "cancel", 2),
        ("saga/explore", "execute", 2),
        ("saga/explore-refused", "execute", 2),  # One participant executes its step, and the other refuses.
        ("saga/explore-refused", "compensate", 1),  # The participant that refused has nothing to undo.
        ("outbox/explore", "deliver", 1),
        ("transactional-message/explore", "deliver", 1),
    ],
)
def test_each_participant_absorbs_a_duplicate_once(experiment, message, participants, simulate):
    run = simulate(experiment, overrides=[duplicate_in_first_transfer(message)])
    assert not run.violated, run.why
    assert run.metric("deduplicated-messages") == participants
    events = [*run.events("absorbed"), *run.events("nothing_prepared")]
    assert len({event["node"] for event in events}) == participants


def test_a_first_commit_after_a_heuristic_abort_is_no_duplicate(simulate):
    late_commit = {"kind": "delay", "from": "n1", "to": "n3", "message": "commit", "amount": "30ms"}
    abort = {"kind": "operator", "command": "abort", "target": "n3", "at": "215ms"}
    transfer = '{ at = "200ms", node = "n1", f = "transfer", value = { from = "a0", to = "a1", amount = 5 } }'
    overrides = [with_faults(late_commit, abort), f"workload.script=[{transfer}]"]
    run = simulate("two-phase-commit/explore", overrides=overrides)
    assert run.events("nothing_prepared")
    assert run.metric("deduplicated-messages") == 0


@pytest.mark.conformance
@pytest.mark.parametrize(
    "experiment",
    [
        "two-phase-commit/no-fault",
        "tcc/no-fault",
        "saga/compensation",
        "outbox/compensation",
        "transactional-message/no-fault",
    ],
)
def test_nothing_is_absorbed_without_duplicates(experiment, simulate):
    run = simulate(experiment)
    assert run.metric("deduplicated-messages") == 0


@pytest.mark.parametrize(
    ("experiment", "message"), [("two-phase-commit/explore-refused", "rollback"), ("two-phase-commit/explore", "vote")]
)
def test_repeated_rollback_or_vote_is_not_counted(experiment, message, simulate):
    assert simulate(experiment, overrides=[duplicate_in_first_transfer(message)]).metric("deduplicated-messages") == 0
