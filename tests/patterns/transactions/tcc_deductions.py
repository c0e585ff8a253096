"""A second business for `tcc`: it takes money at Try already, and gives it back at Cancel."""

from dataclasses import replace

from chaosctl.patterns.transactions import accounts
from chaosctl.patterns.transactions.tcc import TCC, Participant


class Deductions:
    """In each step, `wanted` maps accounts to changes of their balance. Credits wait until Confirm."""

    async def try_(self, transaction, wanted):
        for account, change in sorted(wanted.items()):
            await accounts.add_to_balance(transaction, account, min(change, 0))

    async def confirm(self, transaction, wanted):
        for account, change in sorted(wanted.items()):
            await accounts.add_to_balance(transaction, account, max(change, 0))

    async def cancel(self, transaction, wanted):
        for account, change in sorted(wanted.items()):
            await accounts.add_to_balance(transaction, account, -min(change, 0))


class Deducting(Participant):
    business = Deductions()


DEDUCTING = replace(
    TCC,
    name="deducting",
    roles={**TCC.roles, "participant": Deducting},
    checks=tuple(check for check in TCC.checks if check != "no-fractured-reads-per-node"),
    broken={},
)
