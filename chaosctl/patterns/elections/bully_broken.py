"""Broken variants: common bugs in elections with a majority rule; each overrides one step."""

from chaosctl.node.role import Role
from chaosctl.patterns.elections.bully import Member
from chaosctl.patterns.elections.fencing import NoFencing


class HalfQuorum(Member):
    """Treats half of an even number of nodes as a majority. During a partition, both halves serve requests."""

    violates = "fencing"

    def is_quorum(self, members: set[str]) -> bool:
        """Return whether these are at least half of all members."""
        return 2 * len(members) >= len(self.members)


class CountsVisible(Member):
    """Counts a majority only of the nodes that it reaches. During a partition, each side has a majority."""

    violates = "fencing"

    def is_quorum(self, members: set[str]) -> bool:
        """Return whether these are a majority of the members that answered a recent heartbeat."""
        # A member counts as reachable if it has answered one of the rounds within the last `failure_timeout` seconds.
        recent_rounds = round(self.options.failure_timeout / self.options.heartbeat_interval)
        reachable = self.rounds.backers(self.rounds.current - recent_rounds)
        return 2 * len(members) > len(reachable)


BROKEN: dict[str, type[Role]] = {"half-quorum": HalfQuorum, "counts-visible": CountsVisible, "no-fencing": NoFencing}
