"""The workload `account`: clients put money into one account and take it out, and a statement lists it in the end."""

from itertools import count
from random import Random
from typing import Annotated, Any, ClassVar, Literal

import msgspec

from chaosctl.workloads import workload
from chaosctl.workloads.workload import Invocation, Outcome, whole


class AccountOptions(workload.Options, frozen=True):
    """What clients do with the account. All other operations are withdrawals."""

    deposits: workload.Share = 0.3
    """Share of deposits."""
    reads: workload.Share = 0.1
    """Share of requests for the balance."""
    most: workload.Count = 20
    """Highest amount. The lowest is 1."""
    opening: int | None = None
    """Opening balance of your own nodes."""
    retry: Literal["no", "elsewhere"] = "no"

    def shares(self) -> dict[str, float]:
        """Return the share of each operation in the load."""
        return {
            "balance": self.reads,
            "deposit": self.deposits,
            "withdraw": 1 - self.reads - self.deposits,
            "statement": 0,
        }


class Account(workload.Workload):
    """Clients `deposit` and `withdraw`, and ask for the `balance`. Each account entry has a unique number.

    The answer contains the position in the statement. A withdrawal without cover fails. At the end, clients request the
    whole statement from every node.
    """

    Options = AccountOptions
    operations: ClassVar[tuple[str, ...]] = ("deposit", "withdraw", "balance", "statement")
    refusals: ClassVar[dict[str, tuple[str, ...]]] = {"withdraw": workload.BUSINESS_REFUSAL}
    exhaustible: ClassVar[frozenset[str]] = frozenset({"withdraw"})
    idempotent: ClassVar[frozenset[str]] = frozenset({"balance", "statement"})

    def __init__(self, options: AccountOptions, nodes: tuple[str, ...], placement: dict[str, tuple[str, ...]]) -> None:
        super().__init__(options, nodes, placement)
        self._next_number = count(1)

    def next(self, client: int, random: Random) -> Invocation | None:  # noqa: ARG002 (all clients do alike)
        """Return a deposit, a withdrawal, or a question for the balance."""
        drawn = random.random()
        if drawn < self.options.reads:
            return Invocation("balance")
        f = "deposit" if drawn < self.options.reads + self.options.deposits else "withdraw"
        return self.scripted(f, random.randint(1, self.options.most))

    def scripted(self, f: str, value: Any) -> Invocation:
        """Return a deposit or withdrawal of an amount; a question takes no value."""
        if f in self.idempotent:
            if value is not None:
                raise ValueError(f"a {f} takes no value")
            return Invocation(f)
        if not isinstance(value, int) or value < 1:
            raise ValueError(f"a {f} takes an amount, from 1")
        return Invocation(f, {"number": next(self._next_number), "amount": value})

    def request(self, invocation: Invocation) -> dict[str, Any]:
        """Return the operation as a message; money that is taken out is below zero."""
        if invocation.f in self.idempotent:
            return {"type": invocation.f}
        sign = 1 if invocation.f == "deposit" else -1
        return {"type": "book", "number": invocation.value["number"], "amount": sign * invocation.value["amount"]}

    def outcome(self, invocation: Invocation, reply: dict[str, Any]) -> Outcome:
        """Return the booking with its place and the balance after it; or all entries, [number, amount]."""
        if invocation.f == "statement":
            return Outcome("ok", [[whole(number), whole(amount)] for number, amount in reply["entries"]])
        booked = {"place": whole(reply["place"]), "balance": whole(reply["balance"])}
        return Outcome("ok", (invocation.value or {}) | booked)

    def final(self) -> list[Invocation]:
        """Return a statement through every node."""
        return [Invocation("statement", node=node, final=True) for node in self.nodes]


# The workload `bank`: clients move money between accounts, and auditors add it up.


TRANSFER = {"from", "to", "amount"}

AUDITED_ROLES = ("resource-manager",)
"""Roles that hold accounts; where a pattern has none of them every node is audited."""


class BankOptions(workload.Options, frozen=True):
    """What clients do with the accounts a0, a1, ..."""

    of_pattern: ClassVar[tuple[str, ...]] = ("accounts",)

    accounts: Annotated[int, msgspec.Meta(ge=2)] = 10
    """Number of accounts. Default: as many as the pattern has."""
    hot: workload.Share = 0.0
    """Share of transfers between a0 and a1, which compete."""
    audits: workload.Share = 0.1
    """Share of audits."""
    most: workload.Count = 20
    """Highest amount of a transfer. The lowest is 1."""
    guaranteed: workload.Share = 0.0
    """Share of transfers that a third account must also be able to pay. Only for `two-phase-commit`."""
    balance: int | None = None
    """Initial balance of each account of your own nodes. Without it, clients first audit every node."""

    def shares(self) -> dict[str, float]:
        """Return the share of each operation in the load."""
        return {"audit": self.audits, "transfer": 1 - self.audits}


class Bank(workload.Workload):
    """Clients `transfer` money between accounts, and `audit` the accounts of one node.

    If the system refuses a transfer (no cover, aborted), the operation fails. At the end, clients audit every node.
    """

    Options = BankOptions
    operations: ClassVar[tuple[str, ...]] = ("transfer", "audit")
    refusals: ClassVar[dict[str, tuple[str, ...]]] = {"transfer": workload.BUSINESS_REFUSAL}
    idempotent: ClassVar[frozenset[str]] = frozenset({"audit"})
    settle: ClassVar[float] = 1.0

    def __init__(self, options: BankOptions, nodes: tuple[str, ...], placement: dict[str, tuple[str, ...]]) -> None:
        super().__init__(options, nodes, placement)
        hosts = next((placement[role] for role in AUDITED_ROLES if role in placement), None)
        self.audited = hosts or nodes
        self._unopened = set(nodes) if hosts is None and options.balance is None else set()

    def next(self, client: int, random: Random) -> Invocation | None:  # noqa: ARG002 (all clients do alike)
        """Return a transfer between two accounts, now and then an audit."""
        if self._unopened:
            return Invocation("audit", node=random.choice(sorted(self._unopened)))
        if random.random() < self.options.audits:
            return Invocation("audit", node=random.choice(self.audited))
        numbers = [0, 1] if random.random() < self.options.hot else range(self.options.accounts)
        source, dest = random.sample(numbers, 2)
        value = transfer(f"a{source}", f"a{dest}", random.randint(1, self.options.most))
        others = [number for number in range(self.options.accounts) if number not in (source, dest)]
        if others and self.options.guaranteed and random.random() < self.options.guaranteed:
            value["guarantor"] = f"a{random.choice(others)}"
        return Invocation("transfer", value)

    def scripted(self, f: str, value: Any) -> Invocation:
        """Return a transfer of `{ from, to, amount }`, maybe with a `guarantor`, or an audit of the step's node."""
        if f == "transfer" and not (isinstance(value, dict) and set(value) - {"guarantor"} == TRANSFER):
            raise ValueError('a transfer takes { from = "a0", to = "a1", amount = 10 }')
        if f == "audit" and value is not None:
            raise ValueError("an audit takes no value")
        return Invocation(f, value)

    def request(self, invocation: Invocation) -> dict[str, Any]:
        """Return the operation as a message."""
        if invocation.f == "audit":
            return {"type": "audit"}
        return {"type": "guaranteed_transfer" if "guarantor" in invocation.value else "transfer", **invocation.value}

    def outcome(self, invocation: Invocation, reply: dict[str, Any]) -> Outcome:
        """Return the balances that an audit found; a transfer's answer says no more than that it was done."""
        if invocation.f == "transfer":
            return Outcome("ok", invocation.value)
        balances = balances_of(reply)
        self._unopened.discard(invocation.node or "")
        return Outcome("ok", balances)

    def final(self) -> list[Invocation]:
        """Return an audit of every node that holds accounts."""
        return [Invocation("audit", node=node, final=True) for node in self.audited]


def balances_of(reply: dict[str, Any]) -> dict[str, int]:
    """Return what an audit found, account to balance."""
    return {str(account): whole(balance) for account, balance in reply["balances"].items()}


def transfer(source: str, dest: str, amount: int) -> dict[str, Any]:
    """Return a transfer's value."""
    return {"from": source, "to": dest, "amount": amount}


# The workload `order`: customers buy items, each at three services (orders, stock, payment), and auditors add up.


ORDER = {"customer", "item", "price"}


class OrderOptions(workload.Options, frozen=True):
    """What customers c0, c1, ... do with the items i0, i1, ..."""

    of_pattern: ClassVar[tuple[str, ...]] = ("items", "customers")

    items: workload.Count = 5
    """Number of items. Default: as many as the pattern has."""
    customers: workload.Count = 10
    """Number of customers. Default: as many as the pattern has."""
    hot: workload.Share = 0.0
    """Share of orders for i0, which is soon sold out."""
    audits: workload.Share = 0.1
    """Share of audits."""
    most: workload.Count = 20
    """Highest price. The lowest is 1."""

    def shares(self) -> dict[str, float]:
        """Return the share of each operation in the load."""
        return {"audit": self.audits, "buy": 1 - self.audits}


class OrderWorkload(workload.Workload):
    """Clients `buy` one unit of an item, and `audit` the accounts of one node.

    If the system refuses an order (sold out, no cover, aborted), the operation fails. At the end, clients audit every
    node.
    """

    Options = OrderOptions
    operations: ClassVar[tuple[str, ...]] = ("buy", "audit")
    refusals: ClassVar[dict[str, tuple[str, ...]]] = {"buy": workload.BUSINESS_REFUSAL}
    exhaustible: ClassVar[frozenset[str]] = frozenset({"buy"})
    idempotent: ClassVar[frozenset[str]] = frozenset({"audit"})

    def __init__(self, options: OrderOptions, nodes: tuple[str, ...], placement: dict[str, tuple[str, ...]]) -> None:
        super().__init__(options, nodes, placement)
        self.audited = next((placement[role] for role in AUDITED_ROLES if role in placement), nodes)

    def next(self, client: int, random: Random) -> Invocation | None:  # noqa: ARG002 (all clients do alike)
        """Return an order of a customer, now and then an audit."""
        if random.random() < self.options.audits:
            return Invocation("audit", node=random.choice(self.audited))
        item = 0 if random.random() < self.options.hot else random.randrange(self.options.items)
        customer, price = random.randrange(self.options.customers), random.randint(1, self.options.most)
        return Invocation("buy", {"customer": f"c{customer}", "item": f"i{item}", "price": price})

    def scripted(self, f: str, value: Any) -> Invocation:
        """Return an order of `{ customer, item, price }`, or an audit of the step's node, which takes no value."""
        if f == "buy" and not (isinstance(value, dict) and set(value) == ORDER):
            raise ValueError('buy takes { customer = "c0", item = "i0", price = 10 }')
        if f == "audit" and value is not None:
            raise ValueError("an audit takes no value")
        return Invocation(f, value)

    def request(self, invocation: Invocation) -> dict[str, Any]:
        """Return the operation as a message."""
        return {"type": "order", **invocation.value} if invocation.f == "buy" else {"type": "audit"}

    def outcome(self, invocation: Invocation, reply: dict[str, Any]) -> Outcome:
        """Return the balances that an audit found; an order's answer says no more than that it was done."""
        return Outcome("ok", invocation.value if invocation.f == "buy" else balances_of(reply))

    def final(self) -> list[Invocation]:
        """Return an audit of every node that holds accounts."""
        return [Invocation("audit", node=node, final=True) for node in self.audited]


# The workload `shop`: customers look what there is, order it, and ask what became of their orders.


AUDITS = {"books": "storefront", "sales": "stock", "charges": "till"}
"""What is asked of each role in the end."""


class ShopOptions(workload.Options, frozen=True):
    """What customers do. All other operations browse."""

    of_pattern: ClassVar[tuple[str, ...]] = ("items",)

    items: workload.Count = 5
    """Number of items. Default: as many as the pattern has."""
    orders: workload.Share = 0.4
    """Share of orders."""
    tracks: workload.Share = 0.2
    """Share of requests for the state of an order."""
    units: int | None = None
    """Initial units of each item of your own nodes."""

    def shares(self) -> dict[str, float]:
        """Return the share of each operation in the load."""
        return {"track": self.tracks, "browse": 1 - self.orders - self.tracks} | dict.fromkeys(AUDITS, 0.0)


class Shop(workload.Workload):
    """Customers `browse` items, `order` one, and `track` the order.

    At the end, every storefront, stock and till returns its final list.
    """

    Options = ShopOptions
    operations: ClassVar[tuple[str, ...]] = ("browse", "order", "track", *AUDITS)
    refusals: ClassVar[dict[str, tuple[str, ...]]] = {"order": workload.BUSINESS_REFUSAL}
    exhaustible: ClassVar[frozenset[str]] = frozenset({"order"})
    idempotent: ClassVar[frozenset[str]] = frozenset({"browse", "track", *AUDITS})

    def __init__(self, options: ShopOptions, nodes: tuple[str, ...], placement: dict[str, tuple[str, ...]]) -> None:
        super().__init__(options, nodes, placement)
        self.audited = {f: placement.get(role, nodes) for f, role in AUDITS.items()}
        self._ordered = 0

    def next(self, client: int, random: Random) -> Invocation | None:  # noqa: ARG002 (all customers do alike)
        """Return an order, a question for an order, or a question for an item."""
        drawn = random.random()
        if drawn < self.options.tracks and self._ordered:
            return Invocation("track", random.randint(1, self._ordered))
        f = "order" if drawn < self.options.tracks + self.options.orders else "browse"
        return self.scripted(f, random.randrange(self.options.items))

    def scripted(self, f: str, value: Any) -> Invocation:
        """Return an order of an item, a question for it, or for an order's number; books take no value."""
        if f in AUDITS:
            if value is not None:
                raise ValueError(f"{f} take no value")
            return Invocation(f)
        if not isinstance(value, int) or value < 0:
            raise ValueError(f"{f} takes a whole number: {'an order' if f == 'track' else 'an item, from 0'}")
        if f != "order":
            return Invocation(f, value)
        self._ordered += 1
        return Invocation("order", {"number": self._ordered, "item": value})

    def request(self, invocation: Invocation) -> dict[str, Any]:
        """Return the operation as a message."""
        if invocation.f == "order":
            return {"type": "place", **invocation.value}
        if invocation.f in AUDITS:
            return {"type": invocation.f}
        return {"type": invocation.f, "number" if invocation.f == "track" else "item": invocation.value}

    def outcome(self, invocation: Invocation, reply: dict[str, Any]) -> Outcome:
        """Return what was there, an order with its status, or the books."""
        if invocation.f == "browse":
            left = {str(stock): whole(count) for stock, count in reply["left"].items()}
            return Outcome("ok", {"item": invocation.value, "left": left})
        if invocation.f == "order":
            return Outcome("ok", invocation.value | {"status": str(reply["status"])})
        if invocation.f == "track":
            return Outcome("ok", {"number": invocation.value, "status": str(reply["status"])})
        if invocation.f == "charges":
            return Outcome("ok", [whole(number) for number in reply["charged"]])
        rows = reply["orders"] if invocation.f == "books" else reply["sold"]
        return Outcome("ok", [[whole(row[0]), whole(row[1]), *map(str, row[2:])] for row in rows])

    def final(self) -> list[Invocation]:
        """Return a look into everybody's books."""
        return [Invocation(f, node=node, final=True) for f, nodes in self.audited.items() for node in nodes]


# The workload `tasks`: clients hand in tasks and wait until they are done; an audit in the end lists what was done.


class Tasks(workload.Workload):
    """Clients submit tasks with unique numbers, and learn which run of a task counts.

    At the end, an audit of every node returns which run of each task counts.
    """

    operations: ClassVar[tuple[str, ...]] = ("task", "audit")
    idempotent: ClassVar[frozenset[str]] = frozenset({"audit"})

    def __init__(
        self, options: workload.Options, nodes: tuple[str, ...], placement: dict[str, tuple[str, ...]]
    ) -> None:
        super().__init__(options, nodes, placement)
        self._next_task = count(1)

    def next(self, client: int, random: Random) -> Invocation | None:  # noqa: ARG002 (all clients do alike)
        """Return the next task."""
        return Invocation("task", next(self._next_task))

    def scripted(self, f: str, value: Any) -> Invocation:
        """Return a task by its number, or an audit, which takes no value."""
        if f == "task" and not isinstance(value, int):
            raise ValueError("a task takes its number")
        if f == "audit" and value is not None:
            raise ValueError("an audit takes no value")
        return Invocation(f, value)

    def request(self, invocation: Invocation) -> dict[str, Any]:
        """Return the operation as a message."""
        return {"type": "audit"} if invocation.f == "audit" else {"type": "submit", "task": invocation.value}

    def outcome(self, invocation: Invocation, reply: dict[str, Any]) -> Outcome:
        """Return the task with the run that counts, or all that was done, task by task."""
        if invocation.f == "task":
            return Outcome("ok", {"task": invocation.value, "run": str(reply["run"])})
        return Outcome("ok", {str(task): str(run) for task, run in reply["runs"].items()})

    def final(self) -> list[Invocation]:
        """Return an audit through every node."""
        return [Invocation("audit", node=node, final=True) for node in self.nodes]
