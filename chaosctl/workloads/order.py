"""The `order` workload: each purchase must take effect in three services (orders, stock, payment) or in none."""

from random import Random
from typing import Any, ClassVar

from chaosctl.workloads.bank import AUDITED_ROLE, balances_of
from chaosctl.workloads.workload import BUSINESS_REFUSAL, Count, Invocation, Options, Outcome, Share, Workload

ORDER_FIELDS = {"customer", "item", "price"}


class OrderOptions(Options, frozen=True):
    """What customers c0, c1, ... do with the items i0, i1, ..."""

    of_pattern: ClassVar[tuple[str, ...]] = ("items", "customers")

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
    refusals: ClassVar[dict[str, tuple[str, ...]]] = {"buy": BUSINESS_REFUSAL}
    exhaustible = frozenset({"buy"})
    idempotent = frozenset({"audit"})

    def __post_init__(self) -> None:
        self.audited = self.placement.get(AUDITED_ROLE, self.nodes)

    def next(self, client: int, random: Random) -> Invocation | None:
        if random.random() < self.options.audits:
            return Invocation("audit", node=random.choice(self.audited))
        item = 0 if random.random() < self.options.hot else random.randrange(self.options.items)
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

    def request(self, invocation: Invocation) -> dict[str, Any]:
        return {"type": "order", **invocation.value} if invocation.f == "buy" else {"type": "audit"}

    def outcome(self, invocation: Invocation, reply: dict[str, Any]) -> Outcome:
        return Outcome("ok", invocation.value if invocation.f == "buy" else balances_of(reply))

    def final(self) -> list[Invocation]:
        return [Invocation("audit", node=node, final=True) for node in self.audited]
