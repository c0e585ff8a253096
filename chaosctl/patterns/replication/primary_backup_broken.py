"""Broken variants: common bugs with a primary and its backup; each overrides one step."""

from chaosctl.node.messages import ErrorCode, RpcError
from chaosctl.node.role import Role
from chaosctl.patterns.replication.primary_backup import Entries, Replicate, ReplicateOk, Server, View, newer_entries


class LocalReads(Server):
    """Serves reads without contacting the backup. A stale primary returns stale values."""

    violates = "linearizable"

    async def confirm_read(self, view: View, entries: Entries) -> None:
        """Return at once."""


class NoFencing(Server):
    """The backup accepts writes from a stale primary, which therefore never steps down."""

    violates = "linearizable"

    def accepts(self, request: Replicate) -> bool:  # noqa: ARG002 - that is the bug.
        """Ignore the view."""
        return True


class AckBeforeFsync(Server):
    """The backup acknowledges a write before it is on disk. If it crashes and becomes primary, the write is lost."""

    violates = "linearizable"

    async def on_replicate(self, request: Replicate) -> None:
        """Answer without a sync."""
        if not self.accepts(request):
            raise RpcError(ErrorCode.TEMPORARILY_UNAVAILABLE, f"in view {self.view.number}")
        self.save(newer_entries(request.entries, than=self.entries))
        await self.reply(request, ReplicateOk())


class AckBeforeReplication(Server):
    """Acknowledges a write before the backup has it. A crash in between loses the write."""

    violates = "linearizable"

    async def confirm_write(self, view: View, entries: Entries) -> None:
        """Return at once."""


class NoCatchUp(Server):
    """Rejoins as the backup without catching up. After the next failover, it returns stale values."""

    violates = "linearizable"

    def replace_entries(self, entries: Entries) -> None:
        """Keep the old data."""


BROKEN: dict[str, type[Role]] = {
    "local-reads": LocalReads,
    "no-fencing": NoFencing,
    "ack-before-fsync": AckBeforeFsync,
    "ack-before-replication": AckBeforeReplication,
    "no-catch-up": NoCatchUp,
}
