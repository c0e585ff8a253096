"""Broken variants: common bugs in message transactions; each overrides one step of one role."""

from chaosctl.node.role import Role, Transaction
from chaosctl.patterns.transactions.message_transaction import Broker, LocalOutcome, Payload, ResourceManager


class CommitsUnknown(ResourceManager):
    """Responds "commit" for a transaction that it does not know, as in RocketMQ's example."""

    violates = "atomic-commit"

    async def answer_check(self, gid: str) -> LocalOutcome:
        """Return "commit" if no outcome is saved."""
        async with self.database.transaction("look") as transaction:
            outcome: LocalOutcome = await transaction.get(f"outcome/{gid}", LocalOutcome, LocalOutcome.COMMIT)
        return outcome


class AnswersUnfenced(ResourceManager):
    """Responds "rollback" for an unknown transaction and does not record this. The transaction may still commit."""

    violates = "atomic-commit"

    async def save_rollback(self, transaction: Transaction, gid: str, cause: str) -> None:
        """Save nothing, so that the local transaction can still commit."""


class NeverChecks(Broker):
    """The broker never asks for the outcome of a transaction. If the response is lost, the message stays hidden."""

    violates = "nothing-left"

    async def check(self, gid: str, producer: str) -> None:
        """Ask nothing."""


class IgnoresInbox(ResourceManager):
    """Does not deduplicate messages. A redelivered message is applied again."""

    violates = "single-effect"

    async def is_received(self, transaction: Transaction, payload: Payload) -> bool:  # noqa: ARG002 (the bug)
        return False


BROKEN: dict[str, type[Role]] = {
    "default-commit": CommitsUnknown,
    "no-fence": AnswersUnfenced,
    "no-check": NeverChecks,
    "no-dedup": IgnoresInbox,
}
