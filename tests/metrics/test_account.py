"""Metrics of a split brain, from a run written by hand.

Both sides of the split pay out of one account. `place` is the position that a node gave an entry, so two entries
with one place conflict. The final statement lists the surviving entries as [number, signed amount].

`Written`, in `tests/metrics/written.py`, builds the recordings. Its times are in ms.
"""

from chaosctl.metrics import measure_all
from tests.metrics.written import FINAL_READ_MS, Written


def withdraw(run: Written, at_ms: int, number: int, amount: int, place: int) -> None:
    run.call(at_ms, 5, f="withdraw", value={"number": number, "amount": amount, "place": place, "balance": 0})


def test_account_metrics_count_acknowledged_entries():
    run = Written(options={"opening": 100}, workload="account")
    withdraw(run, at_ms=100, number=1, amount=60, place=1)
    withdraw(run, at_ms=200, number=2, amount=30, place=2)
    withdraw(run, at_ms=300, number=3, amount=50, place=2)
    run.call(FINAL_READ_MS, 5, f="statement", value=[[1, -60], [3, -50]], final=True)
    measured = measure_all(run.recording)
    values = {name: measured.value(name) for name in ("conflicting-writes", "lost-writes", "overdrawn")}
    assert values == {"conflicting-writes": 2, "lost-writes": 1, "overdrawn": 60 + 30 + 50 - 100}


def test_a_run_without_an_account_has_no_such_metrics():
    run = Written()
    run.call(100, 5)
    assert not {"conflicting-writes", "lost-writes", "overdrawn"} & set(measure_all(run.recording))
