"""Broken variants: common bugs in Try, Confirm, Cancel; each overrides one step of one role."""

from chaosctl.node.role import Role
from chaosctl.patterns.transactions.tcc import Cancel, Fence, Phase, ResourceManager, TransactionManager

FENCE_LIFETIME_S = 0.02
"""Seata keeps its fences for days, but the effect is the same: a message can always come later than that."""


class TriesAfterCancel(ResourceManager):
    """Accepts a Try after its Cancel. The reservation is never released."""

    violates = "nothing-in-doubt"

    def is_suspended(self, fence: Fence | None) -> bool:  # noqa: ARG002 (the bug)
        return False


class ForgetsFences(ResourceManager):
    """Purges its fence records of old Cancels, as Seata does. A very late Try reserves money forever."""

    violates = "nothing-in-doubt"

    async def on_cancel(self, cancel: Cancel) -> None:
        """Cancel, and delete the fence soon after."""
        await super().on_cancel(cancel)

        async def forget_fence() -> None:
            await self.sleep(FENCE_LIFETIME_S)
            async with self.database.transaction("forget") as transaction:
                await transaction.delete(f"fence/{cancel.gid}")

        self.spawn(forget_fence)


class ConfirmsTwice(ResourceManager):
    """Applies a Confirm each time that it arrives."""

    violates = "single-effect"

    def is_confirmed(self, fence: Fence | None) -> bool:  # noqa: ARG002 (the bug)
        return False


class DecidesInMemory(TransactionManager):
    """Confirms before the decision is on disk. After a crash, it cancels at the other participants."""

    violates = "atomic-commit"

    async def confirm(self, gid: str, participants: list[str]) -> None:
        """Save the decision without a sync."""
        self.write_log(gid, Phase.CONFIRMING, participants)


BROKEN: dict[str, type[Role]] = {
    "no-suspension": TriesAfterCancel,
    "forgets-fences": ForgetsFences,
    "no-idempotence": ConfirmsTwice,
    "unlogged-decision": DecidesInMemory,
}
