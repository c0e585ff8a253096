"""Checks of a shop, from its final reads and its answers to customers.

Each role of the shop has its own final read. None stands for a node that did not answer it.

    books     a storefront's orders, as [order, item, status]
    sales     what a stock sold, as [order, item]
    charges   the orders that the payment node charged

Each event is written as `node event field=value`. `@100` sets its time in ms.
"""

import pytest

from chaosctl import Facts
from tests.analysis.checks.recording_builder import END_MS, RecordingBuilder

PLACEMENT = {"storefront": ("n1", "n2"), "stock": ("n2", "n3"), "payment": ("n3",)}


def shop_run(
    orders: str, books: dict | None = None, sales: dict | None = None, charges: dict | None = None
) -> RecordingBuilder:
    """Parse orders: `1:0` is order 1 for item 0, and `2:0?` is indeterminate. Final reads are given per node."""
    run = RecordingBuilder(workload="shop", placement=PLACEMENT, facts=Facts(units_per_item=3, staleness_bound_s=0.3))
    for position, word in enumerate(orders.split()):
        number, _, item = word.rstrip("?").partition(":")
        value = {"number": int(number), "item": int(item)}
        outcome = "info" if word.endswith("?") else "ok"
        run.call(
            "order", 100 * position, 100 * position + 50, outcome, value=value, result=value | {"status": "pending"}
        )
    for f, answers in (("books", books), ("sales", sales), ("charges", charges)):
        for node, rows in (answers or {}).items():
            is_unanswered = rows is None
            run.call(
                f, END_MS, END_MS + 1, "fail:timeout" if is_unanswered else "ok", node=node, result=rows, final=True
            )
    return run


BOOKS = [[1, 0, "filled"], [2, 0, "refused"]]
CONSISTENT = {
    "books": {"n1": BOOKS, "n2": BOOKS},
    "sales": {"n2": [], "n3": [[1, 0]]},
    "charges": {"n3": [1]},
}


def judge_shop(check: str, orders: str = "1:0 2:0", **final_reads) -> str:
    """Return the verdict for a consistent shop in which `final_reads` replace the correct ones."""
    return str(shop_run(orders, **(CONSISTENT | final_reads)).check(check).result)


@pytest.mark.parametrize("check", ["durability", "orders-settled", "idempotency", "no-overselling"])
def test_consistent_books_pass(check):
    assert judge_shop(check) == "pass"


@pytest.mark.parametrize(
    ("orders", "books", "expected"),
    [
        ("1:0 2:0 3:1", {"n1": BOOKS, "n2": BOOKS}, "fail"),
        ("1:0 2:0", {"n1": BOOKS, "n2": BOOKS[:1]}, "fail"),  # One storefront has lost it.
        ("1:0 2:1", {"n1": BOOKS, "n2": BOOKS}, "fail"),  # The item differs.
        ("1:0 2:0 3:1?", {"n1": BOOKS, "n2": BOOKS}, "pass"),  # Order 3 was not acknowledged.
        ("1:0 2:0", {"n1": None, "n2": None}, "unknown"),
        ("1:0? 2:0?", {"n1": BOOKS, "n2": BOOKS}, "unknown"),
    ],
)
def test_acknowledged_orders_are_in_all_books(orders, books, expected):
    assert judge_shop("durability", orders, books=books) == expected


@pytest.mark.parametrize(
    ("final_reads", "expected"),
    [
        ({"books": {"n1": BOOKS, "n2": [[1, 0, "pending"], [2, 0, "refused"]]}}, "fail"),
        ({"books": {"n1": BOOKS, "n2": BOOKS[:1]}}, "fail"),
        ({"books": {"n1": BOOKS[1:], "n2": BOOKS[1:]}}, "fail"),  # A sale without an order.
        ({"sales": {"n2": [], "n3": []}}, "fail"),  # Filled, and not sold.
        ({"charges": {"n3": []}}, "fail"),
        ({"sales": {"n2": [[2, 0]], "n3": [[1, 0]]}}, "fail"),  # Refused, and sold.
        ({"charges": {"n3": [1, 2]}}, "fail"),
        ({"sales": {"n2": [], "n3": None}}, "unknown"),
        ({"books": {"n1": BOOKS, "n2": None}}, "unknown"),
    ],
)
def test_parts_agree_on_every_order(final_reads, expected):
    assert judge_shop("orders-settled", **final_reads) == expected


@pytest.mark.parametrize(
    ("final_reads", "expected"),
    [
        ({"sales": {"n2": [[1, 0]], "n3": [[1, 0]]}}, "fail"),
        ({"sales": {"n3": [[1, 0], [1, 0]]}}, "fail"),
        ({"charges": {"n3": [1, 1]}}, "fail"),
        ({"sales": {"n3": []}}, "unknown"),
        ({"sales": {"n2": [[2, 0]], "n3": [[1, 0]]}}, "pass"),  # `orders-settled` finds this one.
    ],
)
def test_no_order_is_sold_or_charged_twice(final_reads, expected):
    assert judge_shop("idempotency", **final_reads) == expected


@pytest.mark.parametrize(("sold", "expected"), [(3, "pass"), (4, "fail")])
def test_no_item_is_oversold(sold, expected):
    sales = {"n2": [[number, 0] for number in range(1, sold)], "n3": [[9, 0], [10, 1]]}
    assert judge_shop("no-overselling", sales=sales) == expected


STOCK_LEVELS = "@1 n3 stocked item=0 left=3; @1000 n3 sold order=1 item=0 left=2; @2000 n3 sold order=2 item=0 left=1"
"""The stock of item 0 on n3: 3 units at first, 2 after one second, and 1 after two."""


@pytest.mark.parametrize(
    ("at_ms", "left", "expected"),
    [
        (500, 3, "pass"),
        (1200, 3, "pass"),  # Stale for 0.2 s, within the expiry.
        (1200, 2, "pass"),
        (1400, 3, "fail"),  # Stale for 0.4 s.
        (1400, 1, "fail"),  # A future level.
        (1400, 7, "fail"),  # A level that never existed.
        (1995, 1, "pass"),  # The level changed during the request.
    ],
)
def test_cached_levels_expire(at_ms, left, expected):
    run = RecordingBuilder(STOCK_LEVELS, placement=PLACEMENT, facts=Facts(staleness_bound_s=0.3))
    run.call("browse", at_ms, at_ms + 10, value=0, result={"item": 0, "left": {"n3": left}})
    assert run.check("bounded-staleness").result == expected


@pytest.mark.parametrize(
    ("n3_events", "expected"),
    [
        ("@1 n3 stocked item=0 left=1; @50 n3 sold order=1 item=0 left=0", "pass"),
        ("@1 n3 stocked item=0 left=2", "fail"),
    ],
)
def test_refusal_needs_empty_stocks(n3_events, expected):
    run = shop_run("1:0 2:0", **CONSISTENT).events(
        f"@1 n2 stocked item=0 left=0; {n3_events}; @200 n1 settled order=2 status=refused"
    )
    assert run.check("orders-settled").result == expected
