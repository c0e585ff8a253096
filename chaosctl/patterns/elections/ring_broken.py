"""Broken variants: common bugs in elections on a ring."""

from chaosctl.node.role import Role
from chaosctl.patterns.elections.fencing import NoFencing
from chaosctl.patterns.elections.leadership import WhoLeads, WhoLeadsOk
from chaosctl.patterns.elections.ring import RingMember


class CountsVisible(RingMember):
    """Counts a majority only of the nodes that are left in the ring. During a partition, each side has a majority."""

    violates = "fencing"

    def is_quorum(self, members: set[str]) -> bool:
        """Return whether these are a majority of the members that took part in a recent circuit."""
        recent_circuits = round(self.options.failure_timeout / self.options.heartbeat_interval)
        reachable = self.circuits.backers(self.circuits.current - recent_circuits)
        return 2 * len(members) > len(reachable)


class BelievesItself(RingMember):
    """Confirms its leadership without a quorum. An isolated node with a slow clock does this too long."""

    violates = "fencing"

    async def on_who_leads(self, request: WhoLeads) -> None:
        """Answer at once."""
        if self.is_serving:
            await self.reply(request, WhoLeadsOk(leader=self.node_id, term=self.term))
        else:
            await super().on_who_leads(request)


BROKEN: dict[str, type[Role]] = {
    "counts-visible": CountsVisible,
    "unconfirmed": BelievesItself,
    "no-fencing": NoFencing,
}
