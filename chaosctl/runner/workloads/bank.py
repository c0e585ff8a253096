"""The `bank` workload: transfers between accounts on different nodes, and audits of the balances.

As in Jepsen's bank test, transfers keep the total constant, so one that is applied in part shows in the audits. An
*audit* reads the accounts of one node. Clients audit now and then during the run, and audit every node at its end.

    operation  value                                     result
    transfer   {"from": "a0", "to": "a1", "amount": 10}  the same
    audit      null                                      {"a0": 90, "a3": 100}

A transfer may also name a *guarantor*, a third account that must be able to pay the amount too.
"""

from random import Random
from typing import Annotated, Any, ClassVar

import msgspec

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
    require_int,
)

TRANSFER_FIELDS = {"from", "to", "amount"}

HOT_ACCOUNTS = (0, 1)
"""The numbers of the accounts for which the transfers of the option `hot` compete."""

AUDITED_ROLE = "resource-manager"
"""The role that holds accounts. If the system does not have it, clients audit every node."""


class BankOptions(Options, frozen=True):
    """What clients do with the accounts a0, a1, ..."""

    inherited_from_pattern: ClassVar[tuple[str, ...]] = ("accounts",)

    accounts: Annotated[int, msgspec.Meta(ge=2)] = 10
    """Number of accounts. Default: as many as the pattern has."""
    hot: Share = 0.0
    """Share of transfers between a0 and a1, which compete."""
    audits: Share = 0.1
    """Share of audits."""
    most: Count = 20
    """Highest amount of a transfer. The lowest is 1."""
    guaranteed: Share = 0.0
    """Share of transfers that a third account must also be able to pay. Only for `two-phase-commit`."""
    balance: int | None = None
    """Initial balance of each account of your own nodes. Without it, clients first audit every node."""

    def shares(self) -> dict[str, float]:
        return {"audit": self.audits, "transfer": 1 - self.audits}


class Bank(Workload):
    """Clients `transfer` money between accounts, and `audit` the accounts of one node.

    If the system refuses a transfer (insufficient funds, aborted), the operation fails. At the end, clients audit
    every node.
    """

    Options = BankOptions
    options: BankOptions
    operations = ("transfer", "audit")
    refusals: ClassVar[Refusals] = {"transfer": BUSINESS_REFUSAL}
    idempotent = frozenset({"audit"})
    settle = 1.0

    def __post_init__(self) -> None:
        account_hosts = self.placement.get(AUDITED_ROLE)
        self._audited_nodes = account_hosts or self.nodes
        # The checks need the opening balances. A pattern with the AUDITED_ROLE provides them, and so does the option
        # `balance`. Without either, clients must audit every node before the first transfer changes anything.
        has_known_balances = account_hosts is not None or self.options.balance is not None
        self._awaiting_first_audit = set() if has_known_balances else set(self.nodes)

    def next(self, client: int, random: Random) -> Invocation | None:
        if self._awaiting_first_audit:
            return Invocation("audit", node=random.choice(sorted(self._awaiting_first_audit)))
        if random.random() < self.options.audits:
            return Invocation("audit", node=random.choice(self._audited_nodes))
        return self._random_transfer(random)

    def scripted(self, f: str, value: Any) -> Invocation:
        """Return a transfer of `{ from, to, amount }`, maybe with a `guarantor`, or an audit of the step's node."""
        is_transfer = isinstance(value, dict) and set(value) - {"guarantor"} == TRANSFER_FIELDS
        if f == "transfer" and not is_transfer:
            raise ValueError('a transfer takes { from = "a0", to = "a1", amount = 10 }')
        if f == "audit" and value is not None:
            raise ValueError("an audit takes no value")
        return Invocation(f, value)

    def request(self, invocation: Invocation) -> Body:
        if invocation.f == "audit":
            return {"type": "audit"}
        message_type = "guaranteed_transfer" if "guarantor" in invocation.value else "transfer"
        return {"type": message_type, **invocation.value}

    def outcome(self, invocation: Invocation, reply: Body) -> Outcome:
        if invocation.f == "transfer":
            return Outcome("ok", invocation.value)
        balances = balances_of(reply)
        if invocation.node is not None:
            self._awaiting_first_audit.discard(invocation.node)
        return Outcome("ok", balances)

    def final(self) -> list[Invocation]:
        return [Invocation("audit", node=node, final=True) for node in self._audited_nodes]

    def _random_transfer(self, random: Random) -> Invocation:
        is_hot = random.random() < self.options.hot
        numbers = HOT_ACCOUNTS if is_hot else range(self.options.accounts)
        source, dest = random.sample(numbers, 2)
        value = {"from": f"a{source}", "to": f"a{dest}", "amount": random.randint(1, self.options.most)}

        possible_guarantors = [number for number in range(self.options.accounts) if number not in (source, dest)]
        # Test the option before drawing, so that a run without guarantors uses no random number here.
        if possible_guarantors and self.options.guaranteed and random.random() < self.options.guaranteed:
            value["guarantor"] = f"a{random.choice(possible_guarantors)}"
        return Invocation("transfer", value)


def balances_of(reply: Body) -> dict[str, int]:
    """Return the balances in the reply to an audit, by account."""
    return {str(account): require_int(balance) for account, balance in reply["balances"].items()}
