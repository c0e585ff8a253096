"""Damages rows on purpose, as a restored backup or a wrong SQL command would, to test reconciliation.

An experiment orders it with the fault `operator`, the command `damage`, and a `DiscrepancyKind` as the argument `kind`.
The seed chooses the row. Order it when no message is in transit: a message that comes again would repair the damage.

The damage changes balances too, so that each node is consistent by itself. For example, a node that loses the receipt
for a deposit of 5 also loses those 5. Only a comparison of two nodes, which reconciler.py makes, can find it.
"""

from contextlib import suppress
from typing import Any

from chaosctl.node.messages import RpcError
from chaosctl.node.role import LockTimeout, Role, Transaction
from chaosctl.patterns.transactions import accounts
from chaosctl.patterns.transactions.accounts import negate
from chaosctl.patterns.transactions.events import Effects
from chaosctl.patterns.transactions.outbox.protocol import Damaged, DiscrepancyKind, OutboxMessage, Receipt, StepOutcome


async def damage_row(role: Role, kind: DiscrepancyKind) -> None:
    """Cause a discrepancy of this kind in a random row that was not damaged before.

    Nothing happens if there is no such row, it is locked, or too little money is left.
    """
    with suppress(RpcError, LockTimeout):
        if kind == DiscrepancyKind.MISSING_SOURCE:
            await _lose_sent_message(role)
        else:
            await _damage_receipt(role, kind)


async def _damage_receipt(role: Role, kind: DiscrepancyKind) -> None:
    """Delete or falsify a receipt, and change the balances to match it."""
    async with role.database.transaction("damage") as transaction:
        rows = await transaction.scan("inbox/", Receipt)
        gids = [key.removeprefix("inbox/") for key, row in rows.items() if row.outcome == StepOutcome.CREDITED]
        gid = await _lock_random_row(role, transaction, "inbox", gids)
        if gid is None:
            return

        receipt: Receipt = await transaction.get(f"inbox/{gid}", Receipt)
        error = _balance_error(receipt.effects, kind)
        await accounts.apply_effects(transaction, error)
        if kind == DiscrepancyKind.MISSING:
            await transaction.delete(f"inbox/{gid}")
        else:
            receipt.effects = {account: amount + error.get(account, 0) for account, amount in receipt.effects.items()}
            await transaction.put(f"inbox/{gid}", receipt)
        await _record_damage(role, transaction, gid, kind, error)


def _balance_error(effects: Effects, kind: DiscrepancyKind) -> Effects:
    """Return by how much the balances are wrong if a receipt with these effects is damaged.

    For the effects `{"a1": 5}`, a missing receipt gives -5, a duplicate gives +5, and a wrong amount gives +1. A wrong
    amount affects only the account whose name sorts first.
    """
    if kind == DiscrepancyKind.MISSING:
        return negate(effects)
    if kind == DiscrepancyKind.DUPLICATE:
        return effects
    excess = 2 if list(effects.values()) == [1] else 1  # Adding 1 to an amount of 1 would look like a duplicate.
    return {min(effects): excess}


async def _lose_sent_message(role: Role) -> None:
    """Delete a sent message, and undo the step that produced it.

    `undo[0]` of a message reverses the step of its sender. A message without `undo` is itself undoing steps, and is
    never chosen.
    """
    async with role.database.transaction("damage") as transaction:
        rows = await transaction.scan("sent/", OutboxMessage)
        gids = [message.gid for message in rows.values() if message.undo]
        gid = await _lock_random_row(role, transaction, "sent", gids)
        if gid is None:
            return

        message: OutboxMessage = await transaction.get(f"sent/{gid}", OutboxMessage)
        await transaction.delete(f"sent/{gid}")
        await accounts.apply_effects(transaction, message.undo[0])
        await _record_damage(role, transaction, gid, DiscrepancyKind.MISSING_SOURCE, message.undo[0])


async def _lock_random_row(role: Role, transaction: Transaction, table: str, gids: list[str]) -> str | None:
    """Lock one of these rows that was not damaged before, and return its gid, or None if there is none.

    Another command may have deleted or damaged a row while this one waited for the lock. Then choose again.
    """
    candidates = sorted(gids)
    while candidates:
        gid = candidates.pop(role.random.randrange(len(candidates)))
        exists = await transaction.get(f"{table}/{gid}", Any) is not None
        if exists and await transaction.get(f"damaged/{gid}", str) is None:
            return gid
    return None


async def _record_damage(
    role: Role, transaction: Transaction, gid: str, kind: DiscrepancyKind, effects: Effects
) -> None:
    """Mark a row as damaged, and report the damage so that the checks can compare it with the repair."""
    await transaction.put(f"damaged/{gid}", kind)
    role.emit(Damaged(gid=gid, kind=kind), durable=True)
    accounts.record_effects(role, f"{gid}/damage", effects)
