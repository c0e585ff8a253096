"""States that only move forward: which broken variants take one back, in the experiment that convicts them of more."""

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
def test_a_broken_variant_that_takes_a_state_back_is_convicted_of_it(variant, states, simulate):
    run = simulate(variant)
    assert run.as_expected, run.why
    said = run.finished.verdict.checks["monotone-states"]
    assert said.valid == "fail"
    assert said.why.endswith(f"reported c1-1 as {states}.")
