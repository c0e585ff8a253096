"""Broken variants: common bugs in Multi-Paxos; each overrides one step of one role."""

from chaosctl.node.role import Role
from chaosctl.patterns.consensus.multi_paxos import LEADER, LeasedStore, LogProposer, ProposalsBySlot
from chaosctl.patterns.consensus.state_machine import Machine, Snapshot
from chaosctl.patterns.consensus.state_machine_broken import MachineWithoutDeduplication
from chaosctl.patterns.replication.key_value import Read, ReadOk


class ReadsItsCopy(LeasedStore):
    """Serves reads from its local replica. An isolated or slow node returns stale values."""

    violates = "linearizable"

    async def on_read(self, read: Read) -> None:
        """Answer from the copy here."""
        await self.reply(read, ReadOk(value=self.machine.data.get(read.key)))


class FirstSlotOnly(LogProposer):
    """A new leader recovers only the first open slot. It gives the next ones to new commands."""

    violates = "agreement"

    def highest_accepted(self) -> ProposalsBySlot:
        """Return the reported proposal of the first open slot only."""
        return {
            slot: proposal for slot, proposal in super().highest_accepted().items() if slot == self.chosen_up_to + 1
        }


class UngrantedLease(LogProposer):
    """Assumes that it has a lease while it is still requesting one. An isolated leader returns stale values."""

    violates = "linearizable"

    def holds_lease(self) -> bool:
        """Return whether this node leads, and has asked for a lease."""
        return self.state == LEADER and self.lease.request_count > 0


class NotIdempotent(LeasedStore):
    """Applies a command again if a node has submitted it again. An old write then replaces a newer one."""

    violates = "linearizable"

    def restore(self, snapshot: Snapshot) -> Machine:
        return MachineWithoutDeduplication(snapshot)


BROKEN: dict[str, type[Role]] = {
    "local-reads": ReadsItsCopy,
    "first-slot-only": FirstSlotOnly,
    "ungranted-lease": UngrantedLease,
    "not-idempotent": NotIdempotent,
}
