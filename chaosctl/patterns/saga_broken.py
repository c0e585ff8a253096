"""Broken variants: common bugs in sagas; each overrides one step of one role."""

from chaosctl.node.role import Role
from chaosctl.patterns.saga import COMPENSATED, EXECUTED, Orchestrator, ResourceManager, Saga


class SparesTheUnanswered(Orchestrator):
    """Does not compensate a step without an answer, although the step may have happened."""

    violates = "eventual-atomicity"

    async def decide_to_compensate(self, gid: str, saga: Saga, failed: int, cause: str) -> None:
        """Compensate only the steps before the failed one."""
        await super().decide_to_compensate(gid, saga, failed - 1, cause)


class ActsAfterCompensation(ResourceManager):
    """Accepts a step after its compensation. The step is never undone."""

    violates = "eventual-atomicity"

    def is_suspended(self, fence: str) -> bool:  # noqa: ARG002 (the bug)
        return False


class CompensatesTwice(ResourceManager):
    """Applies a compensation each time that it arrives."""

    violates = "single-effect"

    def is_to_undo(self, fence: str) -> bool:
        """Return yes also for a compensated step."""
        return fence in (EXECUTED, COMPENSATED)


class BeginsInMemory(Orchestrator):
    """Keeps running sagas only in memory. After a crash, they stay half done."""

    violates = "eventual-atomicity"

    async def resume(self, gid: str, saga: Saga) -> None:
        """Do nothing."""


BROKEN: dict[str, type[Role]] = {
    "spares-the-unanswered": SparesTheUnanswered,
    "no-suspension": ActsAfterCompensation,
    "no-idempotence": CompensatesTwice,
    "unlogged-begin": BeginsInMemory,
}
