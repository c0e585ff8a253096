"""The `shop` workload: customers browse, place and track orders in a shop whose parts agree only eventually."""

from random import Random
from typing import Any, ClassVar

from chaosctl.workloads.workload import BUSINESS_REFUSAL, Count, Invocation, Options, Outcome, Share, Workload, whole

AUDITS = {"books": "storefront", "sales": "stock", "charges": "till"}
"""The final reads, each with the role that answers it."""


class ShopOptions(Options, frozen=True):
    """What customers do. All other operations browse."""

    of_pattern: ClassVar[tuple[str, ...]] = ("items",)

    items: Count = 5
    """Number of items. Default: as many as the pattern has."""
    orders: Share = 0.4
    """Share of orders."""
    tracks: Share = 0.2
    """Share of requests for the state of an order."""
    units: int | None = None
    """Initial units of each item of your own nodes."""

    def shares(self) -> dict[str, float]:
        return {"track": self.tracks, "browse": 1 - self.orders - self.tracks} | dict.fromkeys(AUDITS, 0.0)


class Shop(Workload):
    """Customers `browse` items, `order` one, and `track` the order.

    At the end, every storefront, stock and till returns its final list.
    """

    Options = ShopOptions
    options: ShopOptions
    operations = ("browse", "order", "track", *AUDITS)
    refusals: ClassVar[dict[str, tuple[str, ...]]] = {"order": BUSINESS_REFUSAL}
    exhaustible = frozenset({"order"})
    idempotent = frozenset({"browse", "track", *AUDITS})

    def __post_init__(self) -> None:
        self.audited = {f: self.placement.get(role, self.nodes) for f, role in AUDITS.items()}
        self._ordered = 0

    def next(self, client: int, random: Random) -> Invocation | None:
        roll = random.random()
        if roll < self.options.tracks and self._ordered:
            return Invocation("track", random.randint(1, self._ordered))
        f = "order" if roll < self.options.tracks + self.options.orders else "browse"
        return self.scripted(f, random.randrange(self.options.items))

    def scripted(self, f: str, value: Any) -> Invocation:
        """Accept an item for `browse` and `order`, an order number for `track`, and no value for final reads."""
        if f in AUDITS:
            if value is not None:
                raise ValueError(f"{f} take no value")
            return Invocation(f)
        if not isinstance(value, int) or value < 0:
            meaning = "an order" if f == "track" else "an item, from 0"
            raise ValueError(f"{f} takes a whole number: {meaning}")
        if f != "order":
            return Invocation(f, value)
        self._ordered += 1
        return Invocation("order", {"number": self._ordered, "item": value})

    def request(self, invocation: Invocation) -> dict[str, Any]:
        if invocation.f == "order":
            return {"type": "place", **invocation.value}
        if invocation.f in AUDITS:
            return {"type": invocation.f}
        field = "number" if invocation.f == "track" else "item"
        return {"type": invocation.f, field: invocation.value}

    def outcome(self, invocation: Invocation, reply: dict[str, Any]) -> Outcome:
        match invocation.f:
            case "browse":
                left = {str(stock): whole(count) for stock, count in reply["left"].items()}
                return Outcome("ok", {"item": invocation.value, "left": left})
            case "order":
                return Outcome("ok", invocation.value | {"status": str(reply["status"])})
            case "track":
                return Outcome("ok", {"number": invocation.value, "status": str(reply["status"])})
            case "charges":
                return Outcome("ok", [whole(number) for number in reply["charged"]])
            case "books":
                return Outcome("ok", [_order_row(row) for row in reply["orders"]])
            case _:
                return Outcome("ok", [_order_row(row) for row in reply["sold"]])

    def final(self) -> list[Invocation]:
        return [Invocation(f, node=node, final=True) for f, nodes in self.audited.items() for node in nodes]


def _order_row(row: list[object]) -> list[int | str]:
    """Validate a row of a final list: two whole numbers, followed by texts such as the order's status."""
    return [whole(row[0]), whole(row[1]), *map(str, row[2:])]
