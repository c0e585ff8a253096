"""Broken variants: common bugs with a local message table; each overrides one step of its role."""

from chaosctl.node.role import Role, Transaction
from chaosctl.patterns.transactions.outbox.protocol import OutboxMessage
from chaosctl.patterns.transactions.outbox.resource_manager import ResourceManager


class SendsBeforeCommit(ResourceManager):
    """Sends the message before the transfer is on disk. After a crash, only one of them exists."""

    violates = "eventual-atomicity"

    async def enqueue(self, transaction: Transaction, message: OutboxMessage) -> None:
        """Send the message at once, without waiting for the transaction to commit."""
        await self.hand_over(message)
        await super().enqueue(transaction, message)


class IgnoresInbox(ResourceManager):
    """Does not deduplicate messages. A redelivered message is applied again."""

    violates = "single-effect"

    async def is_received(self, transaction: Transaction, message: OutboxMessage) -> bool:  # noqa: ARG002 (the bug)
        return False


class MarksFirst(ResourceManager):
    """Marks a message as sent before it sends it. If the message is lost, only reconciliation resends it."""

    violates = "eventual-atomicity"

    async def relay_one(self, message: OutboxMessage) -> None:
        """Mark the message, then send it once."""
        await self.mark_as_sent(message.gid)
        await self.hand_over(message)


class KeepsTheMoney(ResourceManager):
    """Rejects a transfer without telling the sender. The money is lost."""

    violates = "eventual-atomicity"

    async def compensate(self, transaction: Transaction, message: OutboxMessage) -> None:
        """Send nothing."""


BROKEN: dict[str, type[Role]] = {
    "send-before-commit": SendsBeforeCommit,
    "no-dedup": IgnoresInbox,
    "mark-first": MarksFirst,
    "no-compensation": KeepsTheMoney,
}
