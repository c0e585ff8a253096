"""Broken variants: common bugs in sagas; each overrides one step of one role."""

from chaosctl.node.role import Role
from chaosctl.patterns.transactions.events import Cause
from chaosctl.patterns.transactions.saga import Fence, Orchestrator, Participant, Saga


class NoCompensationOnTimeout(Orchestrator):
    """Does not compensate a step without a response, although the step may have happened."""

    violates = "eventual-atomicity"

    async def decide_to_compensate(self, gid: str, saga: Saga, failed_step: int, cause: Cause) -> None:
        """Compensate only the steps before the failed one."""
        await super().decide_to_compensate(gid, saga, failed_step - 1, cause)


class AcceptsLateStep(Participant):
    """Accepts a step after its compensation. The step is never undone."""

    violates = "eventual-atomicity"

    def is_suspended(self, fence: Fence | None) -> bool:  # noqa: ARG002 (the bug)
        return False


class NotIdempotent(Participant):
    """Applies a compensation each time that it arrives."""

    violates = "idempotency"

    def needs_undo(self, fence: Fence | None) -> bool:
        """Return True also for a compensated step."""
        return fence in (Fence.EXECUTED, Fence.COMPENSATED)


class BeginsInMemory(Orchestrator):
    """Keeps running sagas only in memory. After a crash, they stay partially committed."""

    violates = "eventual-atomicity"

    async def resume(self, gid: str, saga: Saga) -> None:
        """Do nothing."""


BROKEN: dict[str, type[Role]] = {
    "no-compensation-on-timeout": NoCompensationOnTimeout,
    "accepts-late-step": AcceptsLateStep,
    "not-idempotent": NotIdempotent,
    "unlogged-begin": BeginsInMemory,
}
