"""Broken variants: common bugs in two-phase commit; each overrides one step of one role."""

from chaosctl.node.backoff import Backoff
from chaosctl.node.role import Role
from chaosctl.patterns.transactions.events import Outcome
from chaosctl.patterns.transactions.two_phase_commit import (
    Commit,
    ResourceManager,
    Transaction,
    TransactionManager,
)


class LogsAfterSending(TransactionManager):
    """Tells participants to commit before the decision is on disk. After a crash, the others abort."""

    violates = "atomic-commit"

    async def commit(self, transaction: Transaction) -> None:
        """Send first, then sync the record."""
        self.store.put(f"commit/{transaction.gid}", transaction.participants)
        for participant in transaction.participants:
            await self.send(participant, Commit(gid=transaction.gid))
        await super().commit(transaction)


class PresumesCommit(TransactionManager):
    """Treats unknown transactions as committed, although it does not log when they begin."""

    violates = "atomic-commit"

    def presume(self) -> Outcome:
        return Outcome.COMMIT


class HeuristicCommit(ResourceManager):
    """Commits on its own if the decision takes too long: a heuristic decision."""

    violates = "atomic-commit"

    async def resolve(self, gid: str) -> None:
        """Wait for a while, then commit."""
        await self.sleep(self.options.retry_interval)
        await self.carry_out(gid, Outcome.COMMIT)


class NeverAsks(ResourceManager):
    """Waits for the decision and never asks for it. If the coordinator crashes, rows stay locked."""

    violates = "no-in-doubt-transactions"

    async def inquire(self, gid: str, backoff: Backoff) -> None:  # noqa: ARG002 (the bug)
        """Only wait."""
        await backoff.sleep()


BROKEN: dict[str, type[Role]] = {
    "log-after-send": LogsAfterSending,
    "presume-commit": PresumesCommit,
    "heuristic-commit": HeuristicCommit,
    "no-termination-protocol": NeverAsks,
}
