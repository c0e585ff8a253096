"""A clock that never goes back, for deadlines.

A fault can set a node's own clock back. A deadline on that clock would then come too late, by the size of the jump.
`ForwardClock` ignores such jumps: if the node's clock reads 10, 12, 5 and 6, it reads 0, 2, 2 and 3.
"""

from chaosctl.node.role import Role


class ForwardClock:
    """Adds up how far a role's clock goes forward. When it is set back, nothing changes."""

    def __init__(self, role: Role) -> None:
        self._role = role
        self._last_reading = role.now()
        self._elapsed = 0.0

    def now(self) -> float:
        """Return the seconds since this object was created. The value never decreases."""
        now = self._role.now()
        self._elapsed += max(now - self._last_reading, 0.0)
        self._last_reading = now
        return self._elapsed
