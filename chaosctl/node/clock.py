"""The *local time* of a node, which faults can skew against the true *run time* that the host reports.

`NodeClock` is what a role reads with `now`. It may run fast or slow, and may be set back. A deadline on it would then
come too late, by the size of the jump. So roles can measure their deadlines with a `ForwardClock`.
"""

from contextlib import AbstractContextManager

from chaosctl.node.host import Host
from chaosctl.node.role import Role
from chaosctl.node.scheduler import TimeoutScope
from chaosctl.support.units import NS_PER_S


class NodeClock:
    """A node's local clock, which faults can skew. Its rate affects sleeps and timeouts; its offset does not.

    Changing the rate never makes the clock jump. One that ran 10 % slow for 10 s stays 1 s behind, like a real one.
    """

    def __init__(self, host: Host) -> None:
        self._host = host
        # The anchor is the last change of the rate. Its local time does not count the offset.
        self._anchor_run_time_ns = 0
        self._anchor_local_s = 0.0
        self.rate = 1.0
        self.offset = 0.0

    def set(self, rate: float, offset: float, drifted: float | None = None) -> None:
        """Change the rate and the offset (s). Sleeps in progress keep their length.

        After a restart, `drifted` restores the seconds that the clock had gained before.
        """
        now_ns = self._host.now_ns()
        if drifted is not None:
            self._anchor_run_time_ns = now_ns
            self._anchor_local_s = now_ns / NS_PER_S + drifted
        elif rate != self.rate:
            self._anchor_local_s = self.now() - self.offset  # First, because `now` reads the anchor.
            self._anchor_run_time_ns = now_ns
        self.rate = rate
        self.offset = offset

    def now(self) -> float:
        """Return the local time in seconds."""
        elapsed_ns = self._host.now_ns() - self._anchor_run_time_ns
        return self._anchor_local_s + elapsed_ns * self.rate / NS_PER_S + self.offset

    def timeout(self, seconds: float) -> AbstractContextManager[TimeoutScope]:
        """Return a timeout that expires after `seconds` of local time."""
        return self._host.scheduler.timeout(self.true_seconds(seconds))

    def true_seconds(self, seconds: float) -> float:
        """Convert a duration from local time to true run time."""
        return seconds / self.rate


class ForwardClock:
    """Adds up how far a role's clock goes forward. If that clock reads 10, 12, 5 and 6, this reads 0, 2, 2 and 3."""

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
