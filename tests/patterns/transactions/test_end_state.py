"""A run of a transaction pattern passes only once its last transfers have finished."""

import pytest

from chaosctl.analysis.facts.transactions.balances import final_audits, opening_balances

SLOW_OUTBOX = """
duration = "1s"
grace = "3s"
system = { pattern = "outbox", options = { poll_interval = "1500ms" } }
workload.rate = 20
"""
"""The last poll during the load is at 3 s, so the transfers of the last second are in flight when it ends."""

SLOW_MESSAGE = """
duration = "1s"
system.pattern = "{pattern}"
workload.rate = 20
network.links = [{{ message = "{message}", latency = "80ms" }}]
"""


def missing_money(run) -> int:
    recording = run.finished.recording
    audited = sum(sum(audit.balances.values()) for audit in final_audits(recording))
    return sum(opening_balances(recording).values()) - audited


@pytest.mark.thorough
@pytest.mark.parametrize("seed", [1, 2])
@pytest.mark.parametrize(
    "experiment",
    [
        pytest.param(SLOW_OUTBOX, id="outbox"),
        pytest.param(SLOW_MESSAGE.format(pattern="transactional-message", message="end"), id="transactional-message"),
        pytest.param(SLOW_MESSAGE.format(pattern="two-phase-commit", message="commit"), id="two-phase-commit"),
    ],
)
def test_the_final_audits_wait_for_the_last_transfers(simulate, experiment, seed):
    run = simulate(experiment, seed)
    assert (run.verdict, missing_money(run)) == ("pass", 0)


@pytest.mark.thorough
def test_a_run_that_may_not_wait_is_unknown_until_it_follows_the_advice(simulate):
    run = simulate(SLOW_OUTBOX, 1, ["settle=0s"])
    assert run.verdict == "unknown"
    assert missing_money(run) > 0

    settle_s = run.finished.verdict.checks["conservation"].more_time_s["settle"]
    run = simulate(SLOW_OUTBOX, 1, [f"settle={settle_s:g}s"])
    assert (run.verdict, missing_money(run)) == ("pass", 0)
