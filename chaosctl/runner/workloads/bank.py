"""The `bank` and `order` workloads: transactions on accounts of different nodes, and audits of the balances.

As in Jepsen's bank test, transfers keep the total constant, so one that is applied in part shows in the audits. An
*audit* reads the accounts of one node. Clients audit now and then during the run, and audit every node at its end.

An order must take effect in three services (orders, stock, payment) or in none. Their accounts hold the units of an
item, or the money of a customer. So an order that took the stock but not the payment shows in the audits too.

    operation  value                                          result
    transfer   {"from": "a0", "to": "a1", "amount": 10}       the same
    buy        {"customer": "c0", "item": "i0", "price": 10}  the same
    audit      null                                           {"a0": 90, "a3": 100}

A transfer may also name a *guarantor*, a third account that must be able to pay the amount too.

A `small_script` is the list of operations for the model checker. It can afford only the first few, so each script
begins with two transactions that conflict, and with the audits that would show the damage.
"""

from random import Random
from typing import Annotated, Any, ClassVar

import msgspec

from chaosctl.node.facts import Facts
from chaosctl.node.pattern import MAX_COUNT, Amount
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

TRANSFER_FIELDS = {"from", "to", "amount"}
ORDER_FIELDS = {"customer", "item", "price"}

MAX_AMOUNT = 20
"""The highest amount of a transfer, and the highest price of an order. The lowest is 1."""

HOT_ACCOUNTS = (0, 1)
"""The numbers of the accounts for which the transfers of the option `hotspot` compete."""

USUAL_BALANCE = 100
"""The opening balance that `small_script` assumes if the options have none. It is the default of the patterns."""

AUDITED_ROLES = ("participant", "resource-manager")
"""The roles that hold accounts. If the system has none of them, clients audit every node."""


class AuditedWorkload(Workload):
    """Base class with the audits. A subclass adds one kind of transaction, whose result is its value."""

    @property
    def holders(self) -> tuple[str, ...]:
        """The nodes that have one of the `AUDITED_ROLES`."""
        return next((self.placement[role] for role in AUDITED_ROLES if role in self.placement), ())

    @property
    def audited_nodes(self) -> tuple[str, ...]:
        return self.holders or self.nodes

    def random_audit(self, random: Random) -> Invocation:
        """Return an audit of a random one of the `holders`. If there are none, the client chooses the node."""
        holders = self.holders
        return Invocation("audit", node=random.choice(holders) if holders else None)

    def outcome(self, invocation: Invocation, reply: Body) -> Outcome:
        if invocation.f != "audit":
            return Outcome("ok", invocation.value)
        return Outcome("ok", {str(account): require_int(balance) for account, balance in reply["balances"].items()})

    def final(self) -> list[Invocation]:
        return [Invocation("audit", node=node, final=True) for node in self.audited_nodes]

    def parts(self) -> list[type[Part]]:
        return [AuditedScripts]


class AuditedScripts(Scripts):
    """Transactions conflict if they name the same account, and audits show the damage."""

    workload: AuditedWorkload

    def with_audits(self, *transactions: Invocation) -> list[Invocation]:
        """Return a `small_script`: the first two transactions, then audits of up to three nodes, then the rest."""
        audits = (Invocation("audit", node=node) for node in self.workload.audited_nodes[:3])
        return self.spread(*transactions[:2], *audits, *transactions[2:])

    def objects_written(self, invocation: Invocation) -> list[Any]:
        """Return the accounts that a transaction names, such as ["a0", "a1"]. An audit has no value, and names none."""
        return [name for field, name in (invocation.value or {}).items() if field not in ("amount", "price")]


class BankOptions(WorkloadOptions, frozen=True):
    """What clients do with the accounts a0, a1, ..."""

    inherited_from_pattern: ClassVar[tuple[str, ...]] = ("accounts", "balance")
    set_by_pattern = ("balance",)
    needed_handlers: ClassVar = {"guaranteed": "on_guaranteed_transfer"}
    contended: ClassVar = {"hotspot": [0.8, 1.0], "balance": [2 * MAX_AMOUNT, MAX_AMOUNT, MAX_AMOUNT // 2]}

    accounts: Annotated[int, msgspec.Meta(ge=2, le=MAX_COUNT)] = 10
    """Number of accounts. Default: as many as the pattern has."""
    hotspot: Share = 0.0
    """Fraction of transfers that contend for the same two accounts, a0 and a1."""
    audits: Share = 0.1
    """Fraction of operations that read the balances (`audit`)."""
    guaranteed: Share = 0.0
    """Fraction of transfers that a third account must also be able to pay. Only for `two-phase-commit`."""
    balance: Amount | None = None
    """Initial balance of each account of your own nodes. Without it, clients first audit every node."""

    def shares(self) -> dict[str, float]:
        return {"audit": self.audits, "transfer": 1 - self.audits}

    def facts(self) -> Facts:
        if self.balance is None:
            return Facts()
        return Facts(opening_balances={f"a{number}": self.balance for number in range(self.accounts)})


class Bank(AuditedWorkload):
    """Clients `transfer` money between accounts, and `audit` the accounts of one node.

    If the system rejects a transfer (insufficient funds, aborted), the operation fails.

    At the end, clients audit every node.
    """

    Options = BankOptions
    options: BankOptions
    operation_types = OperationTypes(transfer=OperationType(refusals=BUSINESS_REJECTION), audit=READ)
    semantics = Semantics.with_usual_names("bank", is_keyed=False)
    settle = 1.0

    def __post_init__(self) -> None:
        # The checks need the opening balances. Without the option `balance`, which a pattern may set,
        # clients must audit every node before the first transfer changes anything.
        has_known_balances = self.options.balance is not None
        self.awaiting_first_audit = set() if has_known_balances else set(self.audited_nodes)

    def next(self, client: int, random: Random) -> Invocation | None:
        if self.awaiting_first_audit:
            return Invocation("audit", node=random.choice(sorted(self.awaiting_first_audit)))
        if random.random() < self.options.audits:
            return self.random_audit(random)
        return self.random_transfer(random)

    def request(self, invocation: Invocation) -> Body:
        if invocation.f == "audit":
            return {"type": "audit"}
        message_type = "guaranteed_transfer" if "guarantor" in invocation.value else "transfer"
        return {"type": message_type, **invocation.value}

    def outcome(self, invocation: Invocation, reply: Body) -> Outcome:
        """Also note that an audited node has now shown its opening balances."""
        outcome = super().outcome(invocation, reply)
        if invocation.f == "audit" and invocation.node is not None:
            self.awaiting_first_audit.discard(invocation.node)
        return outcome

    def random_transfer(self, random: Random) -> Invocation:
        is_hot = random.random() < self.options.hotspot
        numbers = HOT_ACCOUNTS if is_hot else range(self.options.accounts)
        source, dest = random.sample(numbers, 2)
        value = {"from": f"a{source}", "to": f"a{dest}", "amount": random.randint(1, MAX_AMOUNT)}

        possible_guarantors = [number for number in range(self.options.accounts) if number not in (source, dest)]
        # Test the option before drawing, so that a run without guarantors uses no random number here.
        if possible_guarantors and self.options.guaranteed and random.random() < self.options.guaranteed:
            value["guarantor"] = f"a{random.choice(possible_guarantors)}"
        return Invocation("transfer", value)

    def parts(self) -> list[type[Part]]:
        return [BankScripts, BankProbing, *super().parts()]


class BankScripts(AuditedScripts):
    """A script lists whole transfers, and audits."""

    workload: Bank

    def small_script(self) -> list[Invocation]:
        """Return two transfers that together would overdraw a0, one in the other direction, and audits."""
        first, second = _rival_amounts(self.workload.options.balance or USUAL_BALANCE)
        back = {"from": "a1", "to": "a0", "amount": 1}
        if self.workload.options.guaranteed and self.workload.options.accounts > 2:
            back["guarantor"] = "a2"
        return self.with_audits(
            Invocation("transfer", {"from": "a0", "to": "a1", "amount": first}),
            Invocation("transfer", {"from": "a0", "to": "a1", "amount": second}),
            Invocation("transfer", back),
        )

    def scripted(self, f: str, value: Any) -> Invocation:
        """Return a transfer of `{ from, to, amount }`, maybe with a `guarantor`, or an audit of the step's node."""
        is_transfer = isinstance(value, dict) and set(value) - {"guarantor"} == TRANSFER_FIELDS
        if f == "transfer" and not (is_transfer and _has_names_and_number(value, "amount")):
            raise ValueError('a transfer takes { from = "a0", to = "a1", amount = 10 }')
        if f == "audit" and value is not None:
            raise ValueError("an audit takes no value")
        return Invocation(f, value)


class BankProbing(Probing):
    """Probes are transfers as in the load, once the opening balances are known."""

    workload: Bank

    def write_shares(self) -> dict[str, float]:
        return {"transfer": 1 - self.workload.options.audits}

    def probe_write(self, f: str, random: Random) -> Invocation | None:
        return None if self.workload.awaiting_first_audit else self.workload.random_transfer(random)


class OrderOptions(WorkloadOptions, frozen=True):
    """What customers c0, c1, ... do with the items i0, i1, ..."""

    inherited_from_pattern: ClassVar[tuple[str, ...]] = ("items", "customers")
    contended: ClassVar = {"hotspot": [0.8, 1.0], "customers": [40, 4]}  # The stock runs out first, or the money.

    items: Count = 5
    """Number of items. Default: as many as the pattern has."""
    customers: Count = 10
    """Number of customers. Default: as many as the pattern has."""
    hotspot: Share = 0.0
    """Fraction of orders for i0, which is soon sold out."""
    audits: Share = 0.1
    """Fraction of operations that read the balances (`audit`)."""

    def shares(self) -> dict[str, float]:
        return {"audit": self.audits, "buy": 1 - self.audits}


class OrderWorkload(AuditedWorkload):
    """Clients `buy` one unit of an item, and `audit` the accounts of one node.

    If the system rejects an order (sold out, insufficient funds, aborted), the operation fails.

    At the end, clients audit every node.
    """

    Options = OrderOptions
    options: OrderOptions
    operation_types = OperationTypes(
        # Once stock or money is used up, a healthy system rejects every order.
        buy=OperationType(refusals=BUSINESS_REJECTION, is_exhaustible=True),
        audit=READ,
    )
    semantics = Semantics.with_usual_names("order", is_keyed=False)

    def next(self, client: int, random: Random) -> Invocation | None:
        if random.random() < self.options.audits:
            return self.random_audit(random)
        return self.random_order(random)

    def random_order(self, random: Random) -> Invocation:
        is_hot = random.random() < self.options.hotspot
        item = 0 if is_hot else random.randrange(self.options.items)
        customer = random.randrange(self.options.customers)
        price = random.randint(1, MAX_AMOUNT)
        return Invocation("buy", {"customer": f"c{customer}", "item": f"i{item}", "price": price})

    def request(self, invocation: Invocation) -> Body:
        if invocation.f == "audit":
            return {"type": "audit"}
        return {"type": "order", **invocation.value}

    def parts(self) -> list[type[Part]]:
        return [OrderScripts, OrderProbing, *super().parts()]


class OrderScripts(AuditedScripts):
    """A script lists whole orders, and audits."""

    def small_script(self) -> list[Invocation]:
        """Return two orders of one item that together would overdraw their customer, and audits."""
        orders = ({"customer": "c0", "item": "i0", "price": price} for price in _rival_amounts(USUAL_BALANCE))
        return self.with_audits(*(Invocation("buy", order) for order in orders))

    def scripted(self, f: str, value: Any) -> Invocation:
        """Return an order of `{ customer, item, price }`, or an audit of the step's node, which takes no value."""
        is_order = isinstance(value, dict) and set(value) == ORDER_FIELDS
        if f == "buy" and not (is_order and _has_names_and_number(value, "price")):
            raise ValueError('buy takes { customer = "c0", item = "i0", price = 10 }')
        if f == "audit" and value is not None:
            raise ValueError("an audit takes no value")
        return Invocation(f, value)


class OrderProbing(Probing):
    """Probes are orders as in the load."""

    workload: OrderWorkload

    def write_shares(self) -> dict[str, float]:
        return {"buy": 1 - self.workload.options.audits}

    def probe_write(self, f: str, random: Random) -> Invocation | None:
        return self.workload.random_order(random)


def _has_names_and_number(value: dict[str, Any], number_field: str) -> bool:
    """Return whether `number_field` holds an integer, and every other field a name."""
    names = [part for field, part in value.items() if field != number_field]
    return type(value[number_field]) is int and all(type(name) is str for name in names)


def _rival_amounts(balance: int) -> tuple[int, int]:
    """Return two amounts that each fit the balance, but together exceed it.

    The amounts differ, so that the checks can tell which of them was paid.
    """
    small_amount = (balance // 10) or 1
    return small_amount, balance
