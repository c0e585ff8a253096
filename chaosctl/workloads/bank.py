"""The `bank` workload: transfers between accounts on different nodes, and audits of the balances.

As in Jepsen's bank test, transfers keep the total constant, so one that is applied in part shows in the audits.
"""

from random import Random
from typing import Annotated, Any, ClassVar

import msgspec

from chaosctl.workloads.workload import BUSINESS_REFUSAL, Count, Invocation, Options, Outcome, Share, Workload, whole

TRANSFER_FIELDS = {"from", "to", "amount"}

AUDITED_ROLE = "resource-manager"
"""The role that holds accounts. If the system does not have it, clients audit every node."""


class BankOptions(Options, frozen=True):
    """What clients do with the accounts a0, a1, ..."""

    of_pattern: ClassVar[tuple[str, ...]] = ("accounts",)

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
    refusals: ClassVar[dict[str, tuple[str, ...]]] = {"transfer": BUSINESS_REFUSAL}
    idempotent = frozenset({"audit"})
    settle = 1.0

    def __post_init__(self) -> None:
        hosts = self.placement.get(AUDITED_ROLE)
        self.audited = hosts or self.nodes
        # The checks need the opening balances. If nobody declares them, audits must come before any transfer.
        has_known_balances = hosts is not None or self.options.balance is not None
        self._awaiting_first_audit = set() if has_known_balances else set(self.nodes)

    def next(self, client: int, random: Random) -> Invocation | None:
        if self._awaiting_first_audit:
            return Invocation("audit", node=random.choice(sorted(self._awaiting_first_audit)))
        if random.random() < self.options.audits:
            return Invocation("audit", node=random.choice(self.audited))
        return self._random_transfer(random)

    def scripted(self, f: str, value: Any) -> Invocation:
        """Return a transfer of `{ from, to, amount }`, maybe with a `guarantor`, or an audit of the step's node."""
        if f == "transfer" and not (isinstance(value, dict) and set(value) - {"guarantor"} == TRANSFER_FIELDS):
            raise ValueError('a transfer takes { from = "a0", to = "a1", amount = 10 }')
        if f == "audit" and value is not None:
            raise ValueError("an audit takes no value")
        return Invocation(f, value)

    def request(self, invocation: Invocation) -> dict[str, Any]:
        if invocation.f == "audit":
            return {"type": "audit"}
        kind = "guaranteed_transfer" if "guarantor" in invocation.value else "transfer"
        return {"type": kind, **invocation.value}

    def outcome(self, invocation: Invocation, reply: dict[str, Any]) -> Outcome:
        if invocation.f == "transfer":
            return Outcome("ok", invocation.value)
        balances = balances_of(reply)
        self._awaiting_first_audit.discard(invocation.node or "")
        return Outcome("ok", balances)

    def final(self) -> list[Invocation]:
        return [Invocation("audit", node=node, final=True) for node in self.audited]

    def _random_transfer(self, random: Random) -> Invocation:
        numbers = [0, 1] if random.random() < self.options.hot else range(self.options.accounts)
        source, dest = random.sample(numbers, 2)
        value = {"from": f"a{source}", "to": f"a{dest}", "amount": random.randint(1, self.options.most)}

        others = [number for number in range(self.options.accounts) if number not in (source, dest)]
        if others and self.options.guaranteed and random.random() < self.options.guaranteed:
            value["guarantor"] = f"a{random.choice(others)}"
        return Invocation("transfer", value)


def balances_of(reply: dict[str, Any]) -> dict[str, int]:
    """Return the balances in the reply to an audit, by account."""
    return {str(account): whole(balance) for account, balance in reply["balances"].items()}
