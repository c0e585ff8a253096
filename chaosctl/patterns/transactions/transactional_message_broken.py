"""Broken variants: common bugs in transactional messages; each overrides one step of one role."""

from typing import Any

from chaosctl.node.role import Role, Transaction
from chaosctl.node.variables import only_in_play
from chaosctl.patterns.transactions.transactional_message import Broker, LocalOutcome, Participant, Payload


class CommitsUnknown(Participant):
    """Responds "commit" for a transaction that it does not know, as in RocketMQ's example."""

    violates = "atomic-commit"

    async def answer_check(self, gid: str) -> LocalOutcome:
        """Return "commit" if no outcome is saved."""
        async with self.database.transaction("look") as transaction:
            outcome: LocalOutcome = await transaction.get(f"outcome/{gid}", LocalOutcome, LocalOutcome.COMMIT)
        return outcome


class UnrecordedRollback(Participant):
    """Responds "rollback" for an unknown transaction and does not record this. The transaction may still commit."""

    violates = "atomic-commit"

    async def save_rollback(self, transaction: Transaction, gid: str, cause: str) -> None:
        """Save nothing, so that the local transaction can still commit."""


class NoCheckBack(Broker):
    """The broker never asks for the outcome of a transaction. If the response is lost, the message stays hidden."""

    violates = "no-stuck-messages"

    async def check(self, gid: str, producer: str) -> None:
        """Ask nothing."""

    @only_in_play
    def variables(self) -> dict[str, Any]:
        return super().variables() | {"check-back": None}


class NotIdempotent(Participant):
    """Does not deduplicate messages. A redelivered message is applied again."""

    violates = "idempotency"

    async def is_received(self, transaction: Transaction, payload: Payload) -> bool:  # noqa: ARG002 (the bug)
        return False

    @only_in_play
    def variables(self) -> dict[str, Any]:
        return super().variables() | {"inbox": None}  # No delivery looks into it.


BROKEN: dict[str, type[Role]] = {
    "default-commit": CommitsUnknown,
    "unrecorded-rollback": UnrecordedRollback,
    "no-check-back": NoCheckBack,
    "not-idempotent": NotIdempotent,
}
