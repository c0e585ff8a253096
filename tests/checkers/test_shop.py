"""Checks of a shop, from its final reads and its answers to customers.

Each role of the shop has its own final read. None stands for a node that did not answer it.

    books     a storefront's orders, as [order, item, status]
    sales     what a stock sold, as [order, item]
    charges   the orders that the till charged

`stories.py` explains `Story` and the notation of events.
"""

import pytest

from tests.checkers.stories import END_MS, Story

PLACEMENT = {"storefront": ("n1", "n2"), "stock": ("n2", "n3"), "till": ("n3",)}


def shop(orders: str, books: dict | None = None, sales: dict | None = None, charges: dict | None = None) -> Story:
    """Parse orders: `1:0` is order 1 for item 0, and `2:0?` is indeterminate. Final reads are given per node."""
    story = Story(placement=PLACEMENT, options={"units": 3, "expiry": 0.3})
    for at, words in enumerate(orders.split()):
        number, _, item = words.rstrip("?").partition(":")
        value = {"number": int(number), "item": int(item)}
        outcome = "info" if words.endswith("?") else "ok"
        story.call("order", 100 * at, 100 * at + 50, outcome, value=value, result=value | {"status": "pending"})
    for f, answers in (("books", books), ("sales", sales), ("charges", charges)):
        for node, rows in (answers or {}).items():
            missing = rows is None
            story.call(f, END_MS, END_MS + 1, "fail:timeout" if missing else "ok", node=node, result=rows, final=True)
    return story


BOOKS = [[1, 0, "filled"], [2, 0, "refused"]]
CONSISTENT = {
    "books": {"n1": BOOKS, "n2": BOOKS},
    "sales": {"n2": [], "n3": [[1, 0]]},
    "charges": {"n3": [1]},
}


def verdict(check: str, orders: str = "1:0 2:0", **final_reads) -> str:
    """Return the verdict for a consistent shop in which `final_reads` replace the correct ones."""
    return str(shop(orders, **(CONSISTENT | final_reads)).check(check).valid)


@pytest.mark.parametrize("check", ["orders-kept", "orders-settled", "sold-once", "never-oversold"])
def test_consistent_books_pass(check):
    assert verdict(check) == "pass"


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
    assert verdict("orders-kept", orders, books=books) == expected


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
    assert verdict("orders-settled", **final_reads) == expected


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
    assert verdict("sold-once", **final_reads) == expected


@pytest.mark.parametrize(("sold", "expected"), [(3, "pass"), (4, "fail")])
def test_no_item_is_oversold(sold, expected):
    sales = {"n2": [[number, 0] for number in range(1, sold)], "n3": [[9, 0], [10, 1]]}
    assert verdict("never-oversold", sales=sales) == expected


LEVELS = "@1 n3 stocked item=0 left=3; @1000 n3 sold order=1 item=0 left=2; @2000 n3 sold order=2 item=0 left=1"
"""The stock of item 0 on n3: 3 units at first, 2 after one second, and 1 after two."""


@pytest.mark.parametrize(
    ("at", "left", "expected"),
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
def test_cached_levels_expire(at, left, expected):
    story = Story(LEVELS, placement=PLACEMENT, options={"expiry": 0.3})
    story.call("browse", at, at + 10, value=0, result={"item": 0, "left": {"n3": left}})
    assert story.check("soft-state-bounded").valid == expected


@pytest.mark.parametrize(
    ("left", "expected"),
    [
        ("@1 n3 stocked item=0 left=1; @50 n3 sold order=1 item=0 left=0", "pass"),
        ("@1 n3 stocked item=0 left=2", "fail"),
    ],
)
def test_refusal_needs_empty_stocks(left, expected):
    story = shop("1:0 2:0", **CONSISTENT).events(
        f"@1 n2 stocked item=0 left=0; {left}; @200 n1 settled order=2 status=refused"
    )
    assert story.check("orders-settled").valid == expected
