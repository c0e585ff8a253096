"""Checks of a replicated account.

Each deposit or withdrawal is a numbered entry. A ledger is a node's final list of entries, each as [number,
signed amount]. The place of an entry is its position in that list, from 1.

Each event is written as `node event field=value`. `@100` sets its time in ms.
"""

import pytest

from chaosctl import Facts
from tests.analysis.checks.recording_builder import END_MS, RecordingBuilder

STEP_MS = 100


def parse_account(operations: str, *ledgers: list[list[int]], events: str = "") -> RecordingBuilder:
    """Parse consecutive operations on an account that opens with 100, and add the final ledgers.

    1:+20>3/120  entry 1 deposits 20; the answer is position 3 and balance 120
    2:-5!abort   entry 2 withdraws 5, and is refused
    2:-5?        the outcome is indeterminate
    =>3/120      a read of the balance
    &...         starts together with the previous operation
    """
    run = RecordingBuilder(events, workload="account", facts=Facts(opening_balance=100))
    start_ms = 0
    for step, text in enumerate(operations.split(), start=1):
        if not text.startswith("&"):
            start_ms = step * STEP_MS
        end_ms = (step + 0.5) * STEP_MS
        request, _, answer = text.lstrip("&").partition(">")
        request, _, error = request.partition("!")
        f, value = parse_request(request)
        if answer:
            place, balance = map(int, answer.split("/"))
            run.call(f, start_ms, end_ms, value=value, result=(value or {}) | {"index": place, "balance": balance})
        else:
            run.call(f, start_ms, end_ms, f"fail:{error}" if error else "info", value=value)
    for at_ms, entries in enumerate(ledgers, start=END_MS):
        run.call("read_ledger", at_ms, at_ms + 0.5, result=entries, final=True)
    return run


def parse_request(text: str) -> tuple[str, dict[str, int] | None]:
    if text == "=":
        return "balance", None
    number, amount = map(int, text.rstrip("?").split(":"))
    f = "deposit" if amount > 0 else "withdraw"
    return f, {"number": number, "amount": abs(amount)}


@pytest.mark.parametrize(
    ("operations", "ledgers", "verdict"),
    [
        ("1:+20>1/120 2:-5>2/115", [[[1, 20], [2, -5]]], "pass"),
        ("1:+20>1/120 2:-5>2/115", [[[1, 20]]], "fail"),  # Lost.
        ("1:+20>1/120 2:-5>2/115", [[[1, 20], [2, -5]], [[1, 20]]], "fail"),  # One node has lost it.
        ("1:+20>1/120 2:-5?", [[[1, 20]]], "pass"),  # Entry 2 was not acknowledged.
        ("1:+20>1/120 2:-5!abort", [[[1, 20]]], "pass"),
        ("1:+20>1/120", [], "unknown"),
        ("2:-5?", [[]], "unknown"),
    ],
)
def test_acknowledged_entries_are_in_every_ledger(operations, ledgers, verdict):
    assert parse_account(operations, *ledgers).check("durability").result == verdict


def test_loss_evidence_names_the_nodes():
    events = "@300 n2 discarded term=7 numbers=[2]"
    result = parse_account("1:+20>1/120 2:-5>2/115", [[1, 20]], events=events).check("durability")
    assert result.why == "1 acknowledged write is lost."
    assert [evidence.text.partition(" at ")[0] for evidence in result.evidence] == [
        "n1 acknowledged withdraw #2",
        "n2 discarded writes of its own, and resynced from another node",
        "n1 served the final read without withdraw #2",
    ]


TWO_COPIES = "@10 n1 accepted ballot=1 value=2; n2 accepted ballot=1 value=2"
"""n1 and n2 hold the entries up to place 2."""


@pytest.mark.parametrize(
    ("nodes", "events", "rule", "verdict"),
    [
        (3, TWO_COPIES, "majority", "pass"),
        (4, TWO_COPIES, "majority", "pass"),  # With the tie-breaker, half of the nodes are enough.
        (5, TWO_COPIES, "majority", "fail"),
        (5, f"{TWO_COPIES}; n3 accepted ballot=1 value=2", "majority", "pass"),
        (5, f"{TWO_COPIES}; n3 accepted ballot=1 value=1", "majority", "fail"),  # It has only the entry before.
        (5, f"{TWO_COPIES}; n3 accepted ballot=2 value=2", "majority", "fail"),  # That may be another entry.
        (5, f"{TWO_COPIES}; @200 n3 accepted ballot=1 value=2", "majority", "fail"),  # After the answer.
        (5, TWO_COPIES, "none", "pass"),  # Each node may work alone.
    ],
)
def test_acknowledgement_needs_enough_replicas(nodes, events, rule, verdict):
    deposit = {"number": 1, "amount": 20}
    run = RecordingBuilder(events, nodes, facts=Facts(acknowledges_alone=rule == "none"))
    run.call("deposit", 5, 100, value=deposit, result=deposit | {"index": 2, "balance": 120})
    assert run.check("replicated-before-ack").result == verdict


@pytest.mark.parametrize(
    ("operations", "ledgers", "verdict"),
    [
        ("1:+20>1/120 =>1/120 2:-5>2/115", [[[1, 20], [2, -5]]], "pass"),
        ("1:+20>2/115 &2:-5>1/95", [[[2, -5], [1, 20]]], "pass"),  # Concurrent entries.
        ("1:+20>2/115 2:-5>1/95", [[[2, -5], [1, 20]]], "fail"),  # Against the real-time order.
        ("1:+20>1/120 =>0/100", [[[1, 20]]], "fail"),  # A stale balance.
        ("1:+20>1/120", [[[1, 19]]], "fail"),  # Kept, with another amount.
        ("1:+20>1/120 2:-5>2/115", [[[1, 20], [2, -6]]], "fail"),  # Another balance than the ledger's.
        ("1:+20>1/120", [[[1, 20], [1, 20]]], "fail"),  # Applied twice.
        ("1:+20>1/120 2:-5!abort", [[[1, 20], [2, -5]]], "fail"),  # Refused, but applied.
        ("1:+20>1/120 2:-5?", [[[1, 20], [2, -5]]], "pass"),
        ("1:+20>1/120", [[[1, 20]], [[1, 20], [2, 5]]], "pass"),  # The second was asked later.
        ("1:+20>1/120", [[[1, 20]], [[2, 5], [1, 20]]], "fail"),
        ("1:+20>1/120 2:-5>2/115", [[[1, 20]]], "fail"),  # No place 2.
        ("1:+5>1/105 &2:+5>1/105", [[[1, 5], [2, 5]]], "fail"),  # Both claim the first place.
        ("1:+20?", [[[1, 20]]], "unknown"),  # No answer to compare.
        ("1:+20>1/120", [], "unknown"),
    ],
)
def test_ledger_explains_every_answer(operations, ledgers, verdict):
    assert parse_account(operations, *ledgers).check("linearizable-ledger").result == verdict


@pytest.mark.parametrize(
    ("operations", "verdict"),
    [
        ("1:-60>1/40 2:-40>2/0", "pass"),
        ("1:-60>1/40 2:-60>1/40", "fail"),  # Both were paid out of the same hundred.
        ("1:-60>1/40 2:+20>2/60 3:-60>3/0", "pass"),
        ("1:-60>1/40 2:+20? 3:-60>3/0", "pass"),  # The deposit may have happened.
        ("1:-60>1/40 2:+20!abort 3:-60>3/0", "fail"),  # The deposit was refused.
        ("1:-60>1/40 2:-60?", "pass"),  # The second withdrawal is indeterminate.
        ("1:+5>1/105", "unknown"),
    ],
)
def test_overdraft_counts_only_certain_withdrawals(operations, verdict):
    assert parse_account(operations).check("no-double-spend").result == verdict
