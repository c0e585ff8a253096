"""All five transaction patterns count the duplicate messages that their participants ignore.

The `simulate` fixture (tests/conftest.py) runs an experiment, given as TOML or by its name in experiments/ or
tests/experiments/.
"""

import pytest

pytestmark = pytest.mark.thorough

# The window covers only the first of the two transfers.
DUPLICATE = 'faults=[{ kind = "duplicate", message = "%s", at = "0s", duration = "350ms" }]'


@pytest.mark.parametrize(
    ("experiment", "message", "participants"),
    [
        ("two-phase-commit/explore", "prepare", 2),
        ("two-phase-commit/explore", "commit", 2),
        ("tcc/explore", "try", 2),
        ("tcc/explore", "confirm", 2),
        ("tcc/explore-refused", "cancel", 2),
        ("saga/explore", "execute", 2),
        ("saga/explore-refused", "execute", 2),  # One participant executes its step, and the other refuses.
        ("saga/explore-refused", "compensate", 1),  # The participant that refused has nothing to undo.
        ("outbox/explore", "deliver", 1),
        ("message-transaction/explore", "deliver_parcel", 1),
    ],
)
def test_each_participant_absorbs_a_duplicate_once(experiment, message, participants, simulate):
    run = simulate(experiment, overrides=[DUPLICATE % message])
    assert not run.violated, run.why
    assert run.metric("duplicates-absorbed") == participants
    assert len({event["node"] for event in run.events("absorbed")}) == participants


@pytest.mark.parametrize(
    "experiment",
    ["two-phase-commit/no-fault", "tcc/no-fault", "saga/refusals", "outbox/refusals", "message-transaction/no-fault"],
)
def test_nothing_is_absorbed_without_duplicates(experiment, simulate):
    run = simulate(experiment)
    assert run.metric("duplicates-absorbed") == 0


@pytest.mark.parametrize(
    ("experiment", "message"), [("two-phase-commit/explore-refused", "rollback"), ("two-phase-commit/explore", "vote")]
)
def test_repeated_rollback_or_vote_is_not_counted(experiment, message, simulate):
    assert simulate(experiment, overrides=[DUPLICATE % message]).metric("duplicates-absorbed") == 0
