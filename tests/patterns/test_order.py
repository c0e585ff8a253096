"""The `order` workload: an order is atomic across three services, and conserves goods and money.

Goods and money are both accounts. An order moves a unit from `stock/ITEM` to `sold/ITEM`, and its price from a
`wallet/` to a `revenue/` account. The shop opens with 60 units of each of 4 items. A `gid` identifies a
transaction, and `GID/back` its compensation.

The `simulate` fixture (tests/conftest.py) runs an experiment, given as TOML or by its name in experiments/ or
tests/experiments/.
"""

import pytest

from tests.conftest import every_third
from tests.mutants.mutant import failures

pytestmark = pytest.mark.thorough

PATTERNS = ("two-phase-commit", "tcc", "saga", "outbox", "message-transaction")
WALLETS = {"message-transaction": 1000}
"""Opening balances other than 100. A consumer cannot refuse a payment, so it needs enough funds."""

LOSSY_NETWORK = ["network.duplicate=0.3", "network.loss=0.03"]


def balances(run):
    """Return the balance of each account in the final audits of the three services."""
    rows = run.finished.recording.operations
    audits = [row for row in rows if row.f == "audit" and row.type == "ok"][-3:]
    return {account: balance for audit in audits for account, balance in audit.value.items()}


@pytest.mark.parametrize("pattern", PATTERNS)
def test_goods_and_money_are_conserved(pattern, simulate):
    run = simulate(f"{pattern}/order")
    final = balances(run)
    for item in range(4):
        assert final[f"stock/i{item}"] + final[f"sold/i{item}"] == 60
    earned = sum(balance for account, balance in final.items() if account.startswith("revenue/"))
    opening_balance = WALLETS.get(pattern, 100)
    wallets = [balance for account, balance in final.items() if account.startswith("wallet/")]
    spent = sum(opening_balance - balance for balance in wallets)
    assert earned == spent > 0
    assert final["stock/i0"] == 0
    done = [decided for decided in run.events("decided") if decided["decision"] == "commit"]
    assert {len(event["participants"]) for event in (*run.events("began"), *done)} == {3}


@pytest.mark.parametrize("pattern", PATTERNS)
@pytest.mark.parametrize("seed", every_third(range(1, 4)))
def test_orders_stay_atomic_under_loss_and_crashes(pattern, seed, simulate):
    run = simulate(f"{pattern}/order-crash", seed=seed, overrides=LOSSY_NETWORK)
    assert run.verdict == "pass", run.why


@pytest.mark.parametrize(
    ("pattern", "broken", "check"),
    every_third(
        [
            ("two-phase-commit", "heur-commit", "atomic-commit"),
            ("two-phase-commit", "presume-commit", "conservation"),
            ("two-phase-commit", "no-retry", "nothing-in-doubt"),
            ("tcc", "no-idempotence", "single-effect"),
            ("tcc", "unlogged-decision", "ack-truth"),
            ("saga", "no-idempotence", "single-effect"),
            ("saga", "unlogged-begin", "eventual-atomicity"),
            ("outbox", "no-dedup", "single-effect"),
            ("outbox", "mark-first", "eventual-atomicity"),
            ("outbox", "no-compensation", "eventual-atomicity"),
            ("outbox", "send-before-commit", "eventual-atomicity"),
            ("message-transaction", "no-dedup", "single-effect"),
            ("message-transaction", "no-check", "nothing-left"),
        ]
    ),
)
def test_variant_fails_with_orders_too(pattern, broken, check, simulate):
    variant = [f'system.broken="{broken}"']
    extra = LOSSY_NETWORK if broken != "unlogged-decision" else []
    runs = (simulate(f"{pattern}/order-crash", seed=seed, overrides=[*variant, *extra]) for seed in range(1, 7))
    assert any(check in failures(run.finished.verdict) for run in runs)


@pytest.mark.parametrize("seed", every_third([1, 2, 3]))
def test_outbox_refusal_compensates_all_earlier_steps(seed, simulate):
    run = simulate("outbox/order-undone", seed=seed, overrides=LOSSY_NETWORK)
    assert run.verdict == "pass", run.why
    refused = {row.node for row in run.finished.recording.events if row.event == "refused"}
    assert refused == {"n1", "n2"}  # The orders and the stock; the payment refuses before anything is done.
    undone = [event for event in run.events("committed") if event["gid"].endswith("/back")]
    assert len(undone) > len({event["gid"] for event in undone})  # If the third service refuses, two compensate.


def test_only_the_missing_consumer_gets_a_redelivery(simulate):
    crash = 'faults=[{ kind = "crash", target = "n4", at = "600ms", restart_after = "300ms" }]'
    run = simulate("message-transaction/order-crash", overrides=[crash])
    assert run.verdict == "pass", run.why
    again = [row for row in run.finished.recording.events if row.event == "redelivered"]
    assert again
    assert not run.events("absorbed")  # The order service had acknowledged its part.


def test_payment_without_funds_becomes_a_dead_letter(simulate):
    run = simulate("message-transaction/order-unpaid")
    assert run.verdict == "unknown", run.why
    dead = {event["gid"] for event in run.events("dead_lettered")}
    paid = {event["gid"] for event in run.events("committed") if event["node"] == "n4"}
    sold = {event["gid"] for event in run.events("committed") if event["node"] == "n2"}
    assert dead
    assert dead <= sold - paid  # The others are still being retried.
    final = balances(run)
    assert sum(60 - final[f"stock/i{item}"] for item in range(4)) == len(sold)
    assert min(balance for account, balance in final.items() if account.startswith("wallet/")) >= 0


def test_damaged_rows_of_orders_are_found_and_repaired(simulate):
    shop = ["system.options={ accounts = 0, items = 4, units = 60, customers = 12, balance = 1000 }"]
    shop += ["system.nodes=3", 'workload.kind="order"', "workload.options={ items = 4, customers = 12 }"]
    operator = 'kind = "operator", command = "damage", target = "n2"'
    damage = []
    for number, kind in enumerate(("missing", "duplicate", "amount", "missing-source")):
        at_ms = 1100 + 600 * number
        damage.append(f'{{ {operator}, arguments = {{ kind = "{kind}" }}, at = "{at_ms}ms" }}')
    run = simulate("outbox/reconciliation", overrides=[*shop, f"faults=[{', '.join(damage)}]"])
    assert len(run.events("damaged")) == 4
    assert run.verdict == "pass", run.why


def test_unknown_customer_is_refused(simulate):
    script = (
        'workload.script=[{at = "10ms", node = "n1", f = "buy", value = { customer = "c99", item = "i0", price = 1 } }]'
    )
    run = simulate("tcc/order", overrides=[script])
    [refused] = [row for row in run.finished.recording.operations if row.f == "buy" and row.type == "fail"]
    assert "customers" in str(refused.error)
