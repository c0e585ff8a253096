"""`monotone-states` names the illegal transition of a broken variant.

c1-1 is the first transaction of client c1. An empty rollback undoes a step that has not arrived yet. The
`simulate` fixture (tests/conftest.py) runs an experiment, given as TOML or by its name in experiments/ or
tests/experiments/.
"""

import pytest


@pytest.mark.parametrize(
    ("variant", "states"),
    [
        ("tcc/no-suspension", "empty rollback, and later as prepared"),
        ("tcc/no-idempotence", "committed twice"),
        ("saga/no-suspension", "empty rollback, and later as committed"),
        ("saga/no-idempotence", "compensated twice"),
        ("outbox/no-dedup", "committed twice"),
        ("message-transaction/no-dedup", "committed twice"),
    ],
)
def test_illegal_transition_is_reported(variant, states, simulate):
    run = simulate(variant)
    assert run.as_expected, run.why
    check = run.finished.verdict.checks["monotone-states"]
    assert check.valid == "fail"
    assert check.why.endswith(f"reported c1-1 as {states}.")
