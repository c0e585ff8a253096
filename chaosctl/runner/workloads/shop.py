"""The `shop` workload: customers browse, place and track orders in a shop whose parts agree only eventually.

*Storefronts* take orders, *stocks* hand out the items, and *payment nodes* charge for them. When the load has ended,
each of these roles returns its own list in a final read, and the checks compare the three lists.

    operation  value                     result
    browse     an item                   the units of that item that each stock has left
    order      {"number": 7, "item": 2}  the same, with the order's "status"
    track      the number of an order    its "number" and "status"
    books      null                      a storefront's orders, each as [number, item, status]
    sales      null                      a stock's sales, each as [number, item]
    charges    null                      the numbers of the orders that a payment node has charged
"""

from random import Random
from typing import Any, ClassVar

from chaosctl.recording.semantics import Semantics
from chaosctl.runner.workloads.operation_types import (
    BUSINESS_REJECTION,
    READ,
    OperationType,
    OperationTypes,
)
from chaosctl.runner.workloads.parts.probing import Probing
from chaosctl.runner.workloads.parts.scripts import Scripts
from chaosctl.runner.workloads.workload import (
    Body,
    Count,
    Invocation,
    Outcome,
    Part,
    Share,
    Workload,
    WorkloadOptions,
    require_int,
)

TRACK_SHARE = 0.2
"""The share of operations that ask for the state of an order."""

FINAL_READ_ROLES = {"books": "storefront", "sales": "stock", "charges": "payment"}
"""The final reads, each with the role that answers it."""


class ShopOptions(WorkloadOptions, frozen=True):
    """What customers do. One operation in five tracks an order, and all others browse."""

    inherited_from_pattern: ClassVar[tuple[str, ...]] = ("items",)
    contended: ClassVar = {"items": [1, 2], "orders": [0.6]}

    items: Count = 5
    """Number of items. Default: as many as the pattern has."""
    orders: Share = 0.4
    """Fraction of orders. At most 0.8, because the rest tracks them."""

    def __post_init__(self) -> None:
        if self.orders > 1 - TRACK_SHARE:
            raise ValueError(f"orders must be at most {1 - TRACK_SHARE:g}, because the other operations track them.")

    def shares(self) -> dict[str, float]:
        """Return the shares that can be 0.

        The share of orders is never 0, even with `orders = 0`: a client that has no order to track places one.
        """
        return {"browse": 1 - self.orders - TRACK_SHARE} | dict.fromkeys(FINAL_READ_ROLES, 0.0)


class Shop(Workload):
    """Customers `browse` items, `order` one, and `track` the order.

    At the end, every storefront, stock and payment node returns its final list.
    """

    Options = ShopOptions
    options: ShopOptions
    operation_types = OperationTypes(
        browse=READ,
        # Once the items are sold out, a healthy shop rejects every order.
        order=OperationType(refusals=BUSINESS_REJECTION, is_exhaustible=True),
        track=READ,
        **dict.fromkeys(FINAL_READ_ROLES, READ),
    )
    semantics = Semantics.with_usual_names("shop", is_keyed=False)

    def __post_init__(self) -> None:
        self._final_read_nodes = {f: self.placement.get(role, self.nodes) for f, role in FINAL_READ_ROLES.items()}
        self._order_count = 0

    def next(self, client: int, random: Random) -> Invocation | None:
        roll = random.random()
        if roll < TRACK_SHARE and self._order_count:
            return Invocation("track", random.randint(1, self._order_count))
        item = random.randrange(self.options.items)
        if roll < TRACK_SHARE + self.options.orders:
            return self.new_order(item)
        return Invocation("browse", item)

    def request(self, invocation: Invocation) -> Body:
        if invocation.f == "order":
            return {"type": "place", **invocation.value}
        if invocation.f in FINAL_READ_ROLES:
            return {"type": invocation.f}
        field = "number" if invocation.f == "track" else "item"
        return {"type": invocation.f, field: invocation.value}

    def outcome(self, invocation: Invocation, reply: Body) -> Outcome:
        match invocation.f:
            case "browse":
                units_left = {str(stock): require_int(count) for stock, count in reply["left"].items()}
                return Outcome("ok", {"item": invocation.value, "left": units_left})
            case "order":
                return Outcome("ok", invocation.value | {"status": str(reply["status"])})
            case "track":
                return Outcome("ok", {"number": invocation.value, "status": str(reply["status"])})
            case "charges":
                return Outcome("ok", [require_int(number) for number in reply["charged"]])
            case "books":
                return Outcome("ok", [_order_row(row) for row in reply["orders"]])
            case _:  # "sales"
                return Outcome("ok", [_order_row(row) for row in reply["sold"]])

    def final(self) -> list[Invocation]:
        return [Invocation(f, node=node, final=True) for f, nodes in self._final_read_nodes.items() for node in nodes]

    def new_order(self, item: int) -> Invocation:
        self._order_count += 1
        return Invocation("order", {"number": self._order_count, "item": item})

    def parts(self) -> list[type[Part]]:
        return [ShopScripts, ShopProbing]


class ShopScripts(Scripts):
    """A script gives only items, and its orders are numbered as those of the load are."""

    workload: Shop

    def small_script(self) -> list[Invocation]:
        """Return two orders of one item, and a look at its stock."""
        orders = (Invocation("order", {"number": number, "item": 0}) for number in (1, 2))
        return self.spread(*orders, Invocation("browse", 0))

    def objects_written(self, invocation: Invocation) -> list[Any]:
        return [invocation.value["item"]] if invocation.f == "order" else []

    def scripted(self, f: str, value: Any) -> Invocation:
        """Accept an item for `browse` and `order`, an order number for `track`, and no value for final reads."""
        if f in FINAL_READ_ROLES:
            if value is not None:
                raise ValueError(f"{f} take no value")
            return Invocation(f)
        if type(value) is not int or value < 0:
            meaning = "an order" if f == "track" else "an item, from 0"
            raise ValueError(f"{f} takes an integer: {meaning}")
        return self.workload.new_order(value) if f == "order" else Invocation(f, value)

    def script_value(self, f: str, value: Any) -> Any:
        return value["item"] if f == "order" else value


class ShopProbing(Probing):
    """Probes are orders as in the load."""

    workload: Shop

    def write_shares(self) -> dict[str, float]:
        return {"order": self.workload.options.orders}

    def probe_write(self, f: str, random: Random) -> Invocation | None:
        return self.workload.new_order(random.randrange(self.workload.options.items))


def _order_row(row: list[object]) -> list[int | str]:
    """Validate a row of `books` or `sales`: the order's number and item, then any texts such as its status."""
    return [require_int(row[0]), require_int(row[1]), *map(str, row[2:])]
