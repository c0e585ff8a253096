"""Broken variants: common bugs with an account that is replicated; each overrides one step."""

from chaosctl.node.messages import Message
from chaosctl.node.role import Role
from chaosctl.patterns.composite.split_brain import Account, Append, Promise


class AckBeforeReplication(Account):
    """Acknowledges an account entry when only its local replica has it. After a partition, the entry is lost."""

    violates = "durability"

    async def answer_when_copied(self, request: Message, place: int, answer: Message) -> None:  # noqa: ARG002 (the bug)
        """Answer after the own sync, then send the entries."""
        await self.store.sync("book")
        await self.reply(request, answer)
        await self.send_entries()


class LongestWins(Account):
    """Keeps the longest log instead of the newest. Unacknowledged entries of a stale leader survive."""

    violates = "durability"

    def recency(self, report: Promise) -> tuple[int, int]:
        """Compare the number of entries first, then the term."""
        return len(report.entries), report.entries_term


class NoFencing(Account):
    """Accepts entries from any leader, even a stale one."""

    violates = "durability"

    def accepts(self, append: Append) -> bool:
        """Ignore the promise."""
        return bool(append.term)


BROKEN: dict[str, type[Role]] = {
    "ack-before-replication": AckBeforeReplication,
    "longest-wins": LongestWins,
    "no-fencing": NoFencing,
}
