"""The `order` workload: each purchase must take effect in three services (orders, stock, payment) or in none.

Each service keeps accounts, as in the `bank` workload: the units of an item, or the money of a customer. An *audit*
reads the accounts of one node. So an order that took the stock but not the payment shows as a difference between the
audits. Clients audit now and then during the run, and audit every node at its end.

    operation  value                                          result
    buy        {"customer": "c0", "item": "i0", "price": 10}  the same
    audit      null                                           the balance of each account on the node
"""

from random import Random
from typing import Any, ClassVar

from chaosctl.runner.workloads.bank import AUDITED_ROLE, balances_of
from chaosctl.runner.workloads.workload import (
    BUSINESS_REFUSAL,
    Body,
    Count,
    Invocation,
    Options,
    Outcome,
    Refusals,
    Share,
    Workload,
)

ORDER_FIELDS = {"customer", "item", "price"}


class OrderOptions(Options, frozen=True):
    """What customers c0, c1, ... do with the items i0, i1, ..."""

    inherited_from_pattern: ClassVar[tuple[str, ...]] = ("items", "customers")

    items: Count = 5
    """Number of items. Default: as many as the pattern has."""
    customers: Count = 10
    """Number of customers. Default: as many as the pattern has."""
    hot: Share = 0.0
    """Share of orders for i0, which is soon sold out."""
    audits: Share = 0.1
    """Share of audits."""
    most: Count = 20
    """The most that an order costs. Prices are drawn uniformly from 1 to this."""

    def shares(self) -> dict[str, float]:
        return {"audit": self.audits, "buy": 1 - self.audits}


class OrderWorkload(Workload):
    """Clients `buy` one unit of an item, and `audit` the accounts of one node.

    If the system refuses an order (sold out, insufficient funds, aborted), the operation fails. At the end, clients
    audit every node.
    """

    Options = OrderOptions
    options: OrderOptions
    operations = ("buy", "audit")
    refusals: ClassVar[Refusals] = {"buy": BUSINESS_REFUSAL}
    exhaustible = frozenset({"buy"})  # Once stock or money is used up, a healthy system refuses every order.
    idempotent = frozenset({"audit"})

    def __post_init__(self) -> None:
        self._audited_nodes = self.placement.get(AUDITED_ROLE, self.nodes)

    def next(self, client: int, random: Random) -> Invocation | None:
        if random.random() < self.options.audits:
            return Invocation("audit", node=random.choice(self._audited_nodes))

        is_hot = random.random() < self.options.hot
        item = 0 if is_hot else random.randrange(self.options.items)
        customer = random.randrange(self.options.customers)
        price = random.randint(1, self.options.most)
        return Invocation("buy", {"customer": f"c{customer}", "item": f"i{item}", "price": price})

    def scripted(self, f: str, value: Any) -> Invocation:
        """Return an order of `{ customer, item, price }`, or an audit of the step's node, which takes no value."""
        if f == "buy" and not (isinstance(value, dict) and set(value) == ORDER_FIELDS):
            raise ValueError('buy takes { customer = "c0", item = "i0", price = 10 }')
        if f == "audit" and value is not None:
            raise ValueError("an audit takes no value")
        return Invocation(f, value)

    def request(self, invocation: Invocation) -> Body:
        if invocation.f == "audit":
            return {"type": "audit"}
        return {"type": "order", **invocation.value}

    def outcome(self, invocation: Invocation, reply: Body) -> Outcome:
        if invocation.f == "audit":
            return Outcome("ok", balances_of(reply))
        return Outcome("ok", invocation.value)

    def final(self) -> list[Invocation]:
        return [Invocation("audit", node=node, final=True) for node in self._audited_nodes]
