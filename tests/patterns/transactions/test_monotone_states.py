"""`monotone-states` names the illegal transition of a broken variant.

c1-1 is the first transaction of client c1. An empty rollback undoes a step that has not arrived yet.
"""

import pytest


@pytest.mark.parametrize(
    ("experiment", "states"),
    [
        ("tcc/no-suspension", "empty rollback, and later as prepared"),
        ("tcc/no-idempotence", "committed twice"),
        ("saga/no-suspension", "empty rollback, and later as committed"),
        ("saga/no-idempotence", "compensated twice"),
        ("outbox/no-dedup", "committed twice"),
        ("message-transaction/no-dedup", "committed twice"),
    ],
)
def test_illegal_transition_is_reported(experiment, states, simulate):
    run = simulate(experiment)
    assert run.as_expected, run.why
    check = run.finished.verdict.checks["monotone-states"]
    assert check.result == "fail"
    assert check.why.endswith(f"reported c1-1 as {states}.")
