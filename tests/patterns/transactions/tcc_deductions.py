"""Other businesses for `tcc`: one takes the money at Try already, and a broken one reserves nothing."""

from dataclasses import replace

from chaosctl import Facts
from chaosctl.patterns.transactions import accounts
from chaosctl.patterns.transactions.tcc import TCC, Participant, Reservations, TccOptions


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


class DeductingOptions(TccOptions, frozen=True):
    def facts(self):
        return Facts(opening_balances=self.opening_balances(), reserves_nothing=True)


DEDUCTING = replace(
    TCC,
    name="deducting",
    roles={**TCC.roles, "participant": Deducting},
    options=DeductingOptions,
    checks=tuple(each for each in TCC.checks if each != "no-fractured-reads-per-node"),
    broken={},
)


class OnlyLooks(Reservations):
    """Two transfers can both pass Try for the same money."""

    async def try_(self, transaction, wanted): ...

    async def release(self, transaction, account, change): ...


class Looking(Participant):
    business = OnlyLooks()


ONLY_LOOKING = replace(TCC, name="only-looking", roles={**TCC.roles, "participant": Looking}, broken={})
