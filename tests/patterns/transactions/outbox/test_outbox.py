"""The outbox delivers its messages, and its reconciler classifies and repairs damaged rows.

The operator command `damage` corrupts a row on purpose, for the reconciler to find.
"""

from unittest.mock import Mock

import pytest

from chaosctl.patterns.transactions.outbox.protocol import OutboxMessage, OutboxOptions, Receipt, StepOutcome
from chaosctl.patterns.transactions.outbox.reconciler import Reconciler
from chaosctl.search.fault_sites import FaultSite, PlacedFault
from chaosctl.search.seed_job import SeedJob, run_seed
from tests.conftest import text_of

# Seeds with which each situation occurs.
SEEDS_WITH_AMBIGUOUS_AMOUNT = [0, 8]
SEEDS_WITH_CONCURRENT_DAMAGE = [12, 14, 17]


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, None, 2))
@pytest.mark.parametrize("seed", SEEDS_WITH_AMBIGUOUS_AMOUNT)
def test_wrong_amount_is_not_classified_as_a_duplicate(seed, simulate):
    run = simulate("outbox/reconciliation", seed)
    assert run.verdict == "pass", run.why


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, None, 2))
@pytest.mark.parametrize("seed", SEEDS_WITH_CONCURRENT_DAMAGE)
def test_concurrent_damage_commands_pick_different_rows(seed, simulate):
    run = simulate("outbox/reconciler-crash", seed)
    assert run.verdict == "pass", run.why


def test_more_damage_commands_than_rows_are_harmless():
    text = text_of("outbox/explore-damaged")
    first_transfer = FaultSite(node="c1", name="transfer", dest="n1", nth=1)
    schedule = (PlacedFault(first_transfer, "drop"),)
    outcome = run_seed(SeedJob(text, seed=1, schedule=schedule))
    assert outcome.verdict == "pass", outcome.why


@pytest.mark.thorough
def test_clock_set_back_delays_no_message(simulate):
    faults = """faults=[
        { kind = "clock", target = "n1", offset = "20s", at = "500ms", duration = "500ms" },
        { kind = "loss", message = "deliver", at = "500ms", duration = "500ms" },
    ]"""
    run = simulate("outbox/no-fault", overrides=[faults, "duration=1s"])
    assert run.verdict == "pass", run.why


@pytest.mark.thorough
def test_refused_and_forgotten_transfer_is_refunded_once(simulate):
    faults = """faults=[{ kind = "operator", command = "damage", arguments = { kind = "missing-source" }, target = "n1",
        at = "1500ms", every = "50ms", count = 12 }]"""
    run = simulate("outbox/compensation", overrides=[faults])
    assert run.verdict == "pass", run.why
    assert run.events("refused")


@pytest.mark.trio
async def test_reconciler_forgets_a_message_that_was_only_in_transit():
    placement = {"participant": ("n1", "n2")}
    role = Mock(node_id="n1", placement=placement, options=OutboxOptions(broker="redis"), now=lambda: 0.0)
    reconciler = Reconciler(role)
    [ledger] = reconciler.ledgers
    message = OutboxMessage("c1-1", steps=[{"a1": 5}])

    await reconciler.check_receipt(ledger, message)
    assert list(reconciler.missing_since) == ["c1-1"]
    ledger.receipts.rows["c1-1"] = Receipt("n1", message, StepOutcome.CREDITED, {"a1": 5})
    await reconciler.check_receipt(ledger, message)
    assert not reconciler.missing_since
