"""Metrics of a split brain, from a run written by hand.

Both sides of the split pay out of one account. `place` is the position that a node gave an entry, so two entries with
one place conflict. The final ledger lists the surviving entries as [number, signed amount]. Times are in ms.
"""

import pytest

from chaosctl import Facts
from tests.analysis.metrics.run_builder import FINAL_READ_MS, RunBuilder
from tests.analysis.metrics.values import claim


def withdraw(run: RunBuilder, *, at_ms: int, number: int, amount: int, place: int) -> None:
    """Add an acknowledged withdrawal."""
    run.call(at_ms, 5, f="withdraw", value={"number": number, "amount": amount, "index": place, "balance": 0})


def test_account_metrics_count_acknowledged_entries():
    run = RunBuilder(facts=Facts(opening_balance=100), workload="account")
    withdraw(run, at_ms=100, number=1, amount=60, place=1)
    withdraw(run, at_ms=200, number=2, amount=30, place=2)
    withdraw(run, at_ms=300, number=3, amount=50, place=2)
    run.call(FINAL_READ_MS, 5, f="read_ledger", value=[[1, -60], [3, -50]], final=True)

    assert run.value("conflicting-writes") == 2  # Entries 2 and 3 have one place.
    assert run.value("lost-writes") == 1  # The ledger lacks entry 2.
    assert run.value("overdraft") == 60 + 30 + 50 - 100


def test_a_run_without_an_account_has_no_such_metrics():
    run = RunBuilder()
    run.call(100, 5)
    assert not {"conflicting-writes", "lost-writes", "overdraft"} & set(run.metrics())


@pytest.mark.parametrize(
    ("f", "outcome", "amount", "overdraft"),
    [
        ("deposit", "ok", 70, 0),
        ("deposit", "info", 10, 50),
        ("deposit", "fail", 10, 60),
        ("withdraw", "info", 10, 60),
    ],
)
def test_an_indeterminate_entry_never_raises_the_overdraft(f, outcome, amount, overdraft):
    run = RunBuilder(facts=Facts(opening_balance=100), workload="account")
    withdraw(run, at_ms=100, number=1, amount=160, place=1)
    measured = run.call(200, 5, outcome, f=f, value={"number": 2, "amount": amount, "index": 2}).metric("overdraft")
    assert (measured.value, measured.samples) == (overdraft, 2)


@pytest.mark.parametrize(("opening", "overdraft"), [(None, None), (0, 0)])
def test_an_overdraft_needs_an_opening_balance_and_an_entry(opening, overdraft):
    run = RunBuilder(facts=Facts(opening_balance=opening), workload="account")
    assert claim(run, "overdraft") is None
    run.call(100, 5, f="deposit", value={"number": 1, "amount": 5, "index": 1})
    assert claim(run, "overdraft") == overdraft
