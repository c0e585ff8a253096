"""Broken variants: common bugs in Try, Confirm, Cancel; each overrides one step of one role."""

from chaosctl.node.role import Role
from chaosctl.patterns.transactions.tcc import Cancel, Coordinator, Fence, Participant, Phase

FENCE_LIFETIME_S = 0.02
"""Seata keeps its fences for days, but the effect is the same: a message can always come later than that."""


class AcceptsLateTry(Participant):
    """Accepts a Try after its Cancel. The reservation is never released."""

    violates = "no-in-doubt-transactions"

    def is_suspended(self, fence: Fence | None) -> bool:  # noqa: ARG002 (the bug)
        return False


class ForgetsFences(Participant):
    """Purges its fence records of old Cancels, as Seata does. A very late Try reserves money forever."""

    violates = "no-in-doubt-transactions"

    async def on_cancel(self, cancel: Cancel) -> None:
        """Cancel, and delete the fence soon after."""
        await super().on_cancel(cancel)

        async def forget_fence() -> None:
            await self.sleep(FENCE_LIFETIME_S)
            async with self.database.transaction("forget") as transaction:
                await transaction.delete(f"fence/{cancel.gid}")

        self.spawn(forget_fence)


class NotIdempotent(Participant):
    """Applies a Confirm each time that it arrives."""

    violates = "idempotency"

    def is_confirmed(self, fence: Fence | None) -> bool:  # noqa: ARG002 (the bug)
        return False


class DecidesInMemory(Coordinator):
    """Confirms before the decision is on disk. After a crash, it cancels at the other participants."""

    violates = "atomic-commit"

    async def confirm(self, gid: str, participants: list[str]) -> None:
        """Save the decision without a sync."""
        self.write_log(gid, Phase.CONFIRMING, participants)


BROKEN: dict[str, type[Role]] = {
    "accepts-late-try": AcceptsLateTry,
    "forgets-fences": ForgetsFences,
    "not-idempotent": NotIdempotent,
    "unlogged-decision": DecidesInMemory,
}
