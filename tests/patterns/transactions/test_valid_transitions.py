"""`valid-transitions` names the illegal transition of a broken variant.

c1-1 is the first transaction of client c1. An empty rollback undoes a step that has not arrived yet.
"""

import pytest


@pytest.mark.rows(quick=2)
@pytest.mark.parametrize(
    ("experiment", "states"),
    [
        ("tcc/accepts-late-try", "applied the Try of c1-1 after its Cancel"),
        ("tcc/not-idempotent", "applied the Confirm of c1-1 twice"),
        ("saga/accepts-late-step", "reported c1-1 as empty rollback, and later as committed"),
        ("saga/not-idempotent", "reported c1-1 as compensated twice"),
        ("outbox/not-idempotent", "reported c1-1 as committed twice"),
        ("transactional-message/not-idempotent", "reported c1-1 as committed twice"),
    ],
)
def test_illegal_transition_is_reported(experiment, states, simulate):
    run = simulate(experiment)
    assert run.as_expected, run.why
    check = run.finished.verdict.checks["valid-transitions"]
    assert check.result == "fail"
    assert check.why.endswith(f"{states}.")
