"""Broken variants: common bugs with leases; each overrides one step of one role.

`violates` names the check that must catch the bug. `NoFence` is in leadership.py, because elections share it.
"""

from chaosctl.node.role import Role
from chaosctl.patterns.elections.leadership import NoFence
from chaosctl.patterns.elections.lease import Holder


class CountsFromReceipt(Holder):
    """Counts the lease from the moment when the grant arrives. It ends too late, by the delay of the message."""

    violates = "leases-disjoint"

    def lease_end(self) -> float:
        """Return the end of a lease that begins now."""
        return self.now() + self.options.duration * (1 - self.options.drift)


BROKEN: dict[str, type[Role]] = {"no-fence": NoFence, "from-receipt": CountsFromReceipt}
