"""Broken variants: common bugs with a primary and its backup; each overrides one step."""

from chaosctl.node.messages import ErrorCode, RpcError
from chaosctl.node.role import Role
from chaosctl.patterns.primary_backup import Entry, Replicate, ReplicateOk, Server, View


class ReadsAlone(Server):
    """Reads without asking the backup. An old primary returns old values."""

    violates = "linearizable"

    async def confirm_read(self, view: View, seen: dict[str, Entry]) -> None:
        """Return at once."""


class NoFence(Server):
    """The backup accepts writes of an old primary, which therefore never steps down."""

    violates = "linearizable"

    def accepts(self, copy: Replicate) -> bool:
        """Ignore the view."""
        return bool(copy.view)


class AcknowledgesFirst(Server):
    """The backup confirms a write before it is on disk. If it crashes and becomes primary, the write is lost."""

    violates = "linearizable"

    async def on_replicate(self, copy: Replicate) -> None:
        """Answer before the sync."""
        if not self.accepts(copy):
            raise RpcError(ErrorCode.TEMPORARILY_UNAVAILABLE, f"in view {self.view.number}")
        self.keep(copy.entries)
        await self.reply(copy, ReplicateOk())


BROKEN: dict[str, type[Role]] = {
    "reads-alone": ReadsAlone,
    "no-fence": NoFence,
    "acknowledges-first": AcknowledgesFirst,
}
