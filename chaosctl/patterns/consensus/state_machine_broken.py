"""The state machine of the broken variant `not-idempotent`, which Raft and Multi-Paxos share."""

from chaosctl.patterns.consensus.state_machine import Machine


class MachineWithoutDeduplication(Machine):
    """Applies a command as often as the log has it, which section 6.3 of Ongaro's thesis warns of."""

    def is_applied(self, client: str, number: int) -> bool:  # noqa: ARG002 (the bug)
        return False
