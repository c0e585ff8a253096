"""The `account` workload: deposits and withdrawals on one replicated account.

It shows the cost of a split brain, in which two nodes both act as the primary. If both pay out, the account is
overdrawn, or the entries of one side are lost.

Each deposit or withdrawal is an *entry* with a unique number. The *ledger* lists all entries in order, and an
entry's *index* is its position there, which a node returns as "place".

    operation    value                        result
    deposit      {"number": 7, "amount": 10}  the same, with its "index" and the new "balance"
    withdraw     {"number": 8, "amount": 5}   likewise
    balance      null                         {"index": ..., "balance": ...}
    read_ledger  null                         [[7, 10], [8, -5]], pairs of number and signed amount
"""

from itertools import count
from random import Random
from typing import Any, ClassVar

from chaosctl.node.facts import Facts
from chaosctl.node.pattern import Amount
from chaosctl.recording.semantics import Semantics
from chaosctl.runner.workloads.operation_types import (
    BUSINESS_REJECTION,
    READ,
    WRITE,
    OperationType,
    OperationTypes,
)
from chaosctl.runner.workloads.parts.probing import Probing
from chaosctl.runner.workloads.parts.scripts import Scripts
from chaosctl.runner.workloads.workload import (
    Body,
    Invocation,
    Outcome,
    Part,
    Share,
    Workload,
    WorkloadOptions,
    require_int,
)

MAX_AMOUNT = 20
"""The highest amount of a deposit or a withdrawal. The lowest is 1."""


class AccountOptions(WorkloadOptions, frozen=True):
    """What clients do with the account. All other operations are withdrawals."""

    inherited_from_pattern = set_by_pattern = ("balance",)
    exclusive_shares = ("deposits", "reads")
    contended: ClassVar = {"balance": [2 * MAX_AMOUNT, MAX_AMOUNT]}

    deposits: Share = 0.3
    """Fraction of deposits."""
    reads: Share = 0.1
    """Fraction of requests for the balance."""
    balance: Amount | None = None
    """Opening balance of your own nodes. A pattern has it in `system.options`."""

    def shares(self) -> dict[str, float]:
        return {
            "balance": self.reads,
            "deposit": self.deposits,
            "withdraw": 1 - self.reads - self.deposits,
            "read_ledger": 0,
        }

    def facts(self) -> Facts:
        return Facts(opening_balance=self.balance)


class Account(Workload):
    """Clients `deposit` and `withdraw`, and query the `balance`. Each account entry has a unique number.

    The response contains the position in the ledger. A withdrawal fails if the balance is too low.

    At the end, clients request the whole ledger from every node.
    """

    Options = AccountOptions
    options: AccountOptions
    operation_types = OperationTypes(
        deposit=WRITE,
        withdraw=OperationType(refusals=BUSINESS_REJECTION, is_exhaustible=True),
        balance=READ,
        read_ledger=READ,
    )
    semantics = Semantics.with_usual_names("account", is_keyed=False)

    def __post_init__(self) -> None:
        self._next_number = count(1)

    def next(self, client: int, random: Random) -> Invocation | None:
        """Return a read of the balance, a deposit or a withdrawal. Only the final reads ask for the ledger."""
        roll = random.random()
        if roll < self.options.reads:
            return Invocation("balance")
        f = "deposit" if roll < self.options.reads + self.options.deposits else "withdraw"
        return self.new_entry(f, amount=random.randint(1, MAX_AMOUNT))

    def request(self, invocation: Invocation) -> Body:
        """Send deposits and withdrawals as `book`, with a signed amount."""
        if invocation.f in self.read_only:
            return {"type": invocation.f}
        sign = 1 if invocation.f == "deposit" else -1
        return {"type": "book", "number": invocation.value["number"], "amount": sign * invocation.value["amount"]}

    def outcome(self, invocation: Invocation, reply: Body) -> Outcome:
        """Return a ledger as [number, amount] pairs. Other results get the entry's position and the balance."""
        if invocation.f == "read_ledger":
            return Outcome("ok", [[require_int(number), require_int(amount)] for number, amount in reply["entries"]])
        entry = {"index": require_int(reply["place"]), "balance": require_int(reply["balance"])}
        if invocation.f == "balance":
            return Outcome("ok", entry)
        return Outcome("ok", invocation.value | entry)

    def final(self) -> list[Invocation]:
        return [Invocation("read_ledger", node=node, final=True) for node in self.nodes]

    def new_entry(self, f: str, amount: int) -> Invocation:
        return Invocation(f, {"number": next(self._next_number), "amount": amount})

    def parts(self) -> list[type[Part]]:
        return [AccountScripts, AccountProbing]


class AccountScripts(Scripts):
    """A script gives only amounts, and its entries are numbered as those of the load are."""

    workload: Account

    def small_script(self) -> list[Invocation]:
        """Return two withdrawals, a read and a deposit. Each withdrawal takes the whole opening balance, if known."""
        amount = self.workload.options.balance or MAX_AMOUNT
        first, second = (Invocation("withdraw", {"number": number, "amount": amount}) for number in (1, 2))
        return self.spread(first, second, Invocation("balance"), Invocation("deposit", {"number": 3, "amount": 1}))

    def scripted(self, f: str, value: Any) -> Invocation:
        """Accept an amount for a deposit or withdrawal, and no value otherwise."""
        if f in self.workload.read_only:
            if value is not None:
                raise ValueError(f"a {f} takes no value")
            return Invocation(f)
        if type(value) is not int or value < 1:
            raise ValueError(f"a {f} takes an amount, from 1")
        return self.workload.new_entry(f, amount=value)

    def script_value(self, f: str, value: Any) -> Any:
        return None if f in self.workload.read_only else value["amount"]


class AccountProbing(Probing):
    """Probes are entries of the lowest amount."""

    workload: Account

    def write_shares(self) -> dict[str, float]:
        shares = self.workload.options.shares()
        return {f: shares[f] for f in ("deposit", "withdraw")}

    def probe_write(self, f: str, random: Random) -> Invocation | None:
        """Return an entry of the lowest amount, which changes the balance least."""
        return self.workload.new_entry(f, amount=1)
