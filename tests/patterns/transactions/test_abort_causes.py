"""Abort causes: each is the only cause in some experiment, and together they add up to the abort rate."""

import pytest

pytestmark = pytest.mark.thorough

CRASH_BEFORE_DECISION = 'faults[0].when.failpoint="n1/transaction-manager.decision:pre"'
"""Moves the first fault to just before the manager logs its decision."""


def abort_rates_by_cause(run, phase="all"):
    """Return the share of each cause that occurred in a phase."""
    rows = [row for row in run.finished.metrics["abort-rate"].values if row.phase == phase and row.extra]
    return {row.type: row.value for row in rows if row.value}


@pytest.mark.conformance
@pytest.mark.parametrize(
    ("experiment", "cause", "overrides"),
    [
        ("two-phase-commit/order", "business-rejection", []),
        ("tcc/order", "business-rejection", []),
        ("saga/compensation", "business-rejection", []),
        ("outbox/compensation", "business-rejection", []),
        ("transactional-message/no-fault", "business-rejection", ["system.options.balance=5"]),
        ("two-phase-commit/lock-wait", "lock-timeout", []),
        ("two-phase-commit/late-votes", "participant-timeout", ["system.options.lock_timeout='500ms'"]),
        ("tcc/late-try", "participant-timeout", []),
        ("saga/late-steps", "participant-timeout", []),
        ("transactional-message/broker-crash", "broker-unavailable", []),
        ("transactional-message/undone-crash", "check-back", []),
        ("two-phase-commit/before-decision", "coordinator-recovery", []),
        ("tcc/undecided-crash", "coordinator-recovery", []),
        (
            "two-phase-commit/operator-commit",
            "heuristic-decision",
            [CRASH_BEFORE_DECISION, "faults[1].command='abort'", "faults[1].target='all'"],
        ),
    ],
)
def test_abort_is_counted_under_its_cause(experiment, cause, overrides, simulate):
    run = simulate(experiment, overrides=overrides)
    assert abort_rates_by_cause(run) == {cause: pytest.approx(run.metric("abort-rate"))}
    assert not run.violated, run.why
    client_errors = {row.error[0] for row in run.finished.recording.operations if row.type == "fail" and not row.final}
    if cause == "business-rejection":
        assert client_errors == {"abort"}
    else:
        assert client_errors <= {"temporarily-unavailable", "connection-refused"}  # The latter is a crash.


@pytest.mark.rows(ci=1)
@pytest.mark.parametrize(
    "experiment",
    ["two-phase-commit/order-crash", "two-phase-commit/read-only", "tcc/order-crash", "saga/order-crash"],
)
def test_causes_add_up_to_the_abort_rate(experiment, simulate):
    run = simulate(experiment)
    for phase in ("all", "before", "faults", "after"):
        total = run.metric("abort-rate", phase=phase) or 0  # No transaction may end while a node is down.
        assert sum(abort_rates_by_cause(run, phase).values()) == pytest.approx(total)
        assert "untold" not in abort_rates_by_cause(run, phase)


def test_fenced_try_is_not_an_abort_cause(simulate):
    run = simulate("tcc/late-try")
    bodies = [bytes(row.body) for row in run.finished.recording.messages() if row.type == "error" and row.body]
    assert any(b"was cancelled before" in body and b'"code":22' in body for body in bodies)
    assert set(abort_rates_by_cause(run)) == {"participant-timeout"}


def test_no_vote_names_its_cause(simulate):
    assert {event["cause"] for event in simulate("two-phase-commit/lock-wait").events("voted_no")} == {"lock-timeout"}
