"""A clock that never goes back, for deadlines. If a node's own clock is set back, its deadlines would be late."""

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
