"""`valid-transitions` names the illegal transition of a broken variant.

c1-1 is the first transaction of client c1. An empty rollback undoes a step that has not arrived yet.
"""

import pytest


@pytest.mark.rows(quick=2)
@pytest.mark.parametrize(
    ("experiment", "states"),
    [
        ("tcc/accepts-late-try", "empty rollback, and later as prepared"),
        ("tcc/not-idempotent", "committed twice"),
        ("saga/accepts-late-step", "empty rollback, and later as committed"),
        ("saga/not-idempotent", "compensated twice"),
        ("outbox/not-idempotent", "committed twice"),
        ("transactional-message/not-idempotent", "committed twice"),
    ],
)
def test_illegal_transition_is_reported(experiment, states, simulate):
    run = simulate(experiment)
    assert run.as_expected, run.why
    check = run.finished.verdict.checks["valid-transitions"]
    assert check.result == "fail"
    assert check.why.endswith(f"reported c1-1 as {states}.")
