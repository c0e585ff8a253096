"""Broken variants: common bugs with a local message table; each overrides one step of its role."""

from typing import Any

from chaosctl.node.role import Role, Transaction
from chaosctl.node.variables import only_in_play
from chaosctl.patterns.transactions.outbox.participant import Participant
from chaosctl.patterns.transactions.outbox.protocol import OutboxMessage


class SendsBeforeCommit(Participant):
    """Sends the message before the transfer is on disk. After a crash, only one of them exists."""

    violates = "eventual-atomicity"

    async def enqueue(self, transaction: Transaction, message: OutboxMessage) -> None:
        """Send the message at once, without waiting for the transaction to commit."""
        await self.hand_over(message)
        await super().enqueue(transaction, message)


class NotIdempotent(Participant):
    """Does not deduplicate messages. A redelivered message is applied again."""

    violates = "idempotency"

    async def is_received(self, transaction: Transaction, message: OutboxMessage) -> bool:  # noqa: ARG002 (the bug)
        return False

    @only_in_play
    def variables(self) -> dict[str, Any]:
        return super().variables() | {"inbox": None}  # No delivery looks into it.


class MarksFirst(Participant):
    """Marks a message as sent before it sends it. If the message is lost, only reconciliation resends it."""

    violates = "eventual-atomicity"

    async def relay_one(self, message: OutboxMessage) -> None:
        """Mark the message, then send it once."""
        await self.mark_as_sent(message.gid)
        await self.hand_over(message)


class KeepsTheMoney(Participant):
    """Rejects a transfer without telling the sender. The money is lost."""

    violates = "eventual-atomicity"

    async def compensate(self, transaction: Transaction, message: OutboxMessage) -> None:
        """Send nothing."""


BROKEN: dict[str, type[Role]] = {
    "send-before-commit": SendsBeforeCommit,
    "not-idempotent": NotIdempotent,
    "mark-before-send": MarksFirst,
    "no-compensation": KeepsTheMoney,
}
