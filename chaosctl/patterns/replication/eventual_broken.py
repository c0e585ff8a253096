"""Broken variants: common bugs with eventual consistency; each overrides one step of one role."""

from chaosctl.node.role import Role
from chaosctl.patterns.replication.crdt import LwwRegister, State, merge_states
from chaosctl.patterns.replication.eventual import Handoff, Hint, HintOk, MissedUpdate, Replica


class TiesByArrival(Replica):
    """Keeps the first of two writes with equal clocks. Replicas that received them in another order differ."""

    violates = "convergence"

    def merge(self, one: State | None, other: State) -> State:
        """Ignore the writer in the timestamp."""
        if (
            isinstance(one, LwwRegister)
            and isinstance(other, LwwRegister)
            and one.timestamp.time == other.timestamp.time
        ):
            return one
        return merge_states(one, other) or other


class FixedPeer(Replica):
    """Gossips with one fixed neighbour: n1 with n2, n3 with n4. Writes do not reach the other pair."""

    violates = "convergence"

    def choose_peer(self) -> str:
        index = self.nodes.index(self.node_id)
        partner = index + 1 if index % 2 == 0 else index - 1
        # With an odd number of nodes, the last one has no partner, and chooses itself.
        return self.nodes[min(partner, len(self.nodes) - 1)]


class VolatileHints(Handoff):
    """Keeps hints only in memory. After a crash, another node never gets the writes that it missed."""

    violates = "convergence"

    async def on_hint(self, hint: Hint) -> None:
        self.hints[f"hint/{hint.replica}/{hint.key}"] = MissedUpdate(hint.replica, hint.key, hint.state)
        await self.reply(hint, HintOk(round=hint.round, replica=hint.replica))


class NoTombstones(Replica):
    """Erases a deleted key or an emptied set without a trace. A replica that missed the delete brings the data back."""

    violates = "no-resurrection"

    def keep(self, key: str, state: State) -> None:
        """Free the space of a key that has no value."""
        if state.read() in (None, []):
            self.copies.pop(key, None)
            self.store.delete(key)
        else:
            super().keep(key, state)


BROKEN: dict[str, type[Role]] = {
    "ties-by-arrival": TiesByArrival,
    "fixed-peer": FixedPeer,
    "volatile-hints": VolatileHints,
    "no-tombstones": NoTombstones,
}
