"""The *local time* of a node, which faults can skew against the true *run time* that the host reports.

`NodeClock` is what a role reads with `now`. It may run fast or slow, and may be set back. A deadline on it would then
come too late, by the size of the jump. So roles can measure their deadlines with a `ForwardClock`.
"""

from collections.abc import Awaitable
from contextlib import AbstractContextManager

from chaosctl.node.host import Host
from chaosctl.node.messages import SetClock
from chaosctl.node.role import Role
from chaosctl.node.scheduler import TimeoutScope
from chaosctl.support.units import NS_PER_S


class NodeClock:
    """A node's local clock, which faults can skew. Its rate affects sleeps and timeouts; its offset does not.

    Changing the rate never makes the clock jump. One that ran 10 % slow for 10 s stays 1 s behind, like a real one.
    """

    def __init__(self, host: Host) -> None:
        self._host = host
        self._setting = SetClock()

    def set(self, setting: SetClock) -> None:
        """Follow a new setting, also with the sleeps and timeouts that are already running.

        If the rate halves while a sleep has 1 s left, that sleep ends after 2 s of true time.
        """
        old_rate = self._setting.rate
        self._setting = setting
        if setting.rate != old_rate:
            self._host.stretch_timers(old_rate / setting.rate, setting.since_ns)

    def now(self) -> float:
        """Return the local time in seconds."""
        setting = self._setting
        elapsed_s = (self._host.now_ns() - setting.since_ns) * setting.rate / NS_PER_S
        return setting.since_ns / NS_PER_S + setting.drifted + elapsed_s + setting.offset

    def sleep(self, seconds: float) -> Awaitable[None]:
        """Sleep for `seconds` of local time."""
        return self._host.scheduler.sleep(self.true_seconds(seconds), follows_clock=True)

    def timeout(self, seconds: float) -> AbstractContextManager[TimeoutScope]:
        """Return a timeout that expires after `seconds` of local time."""
        return self._host.scheduler.timeout(self.true_seconds(seconds))

    def true_seconds(self, seconds: float) -> float:
        """Convert a duration from local time to true run time, at the present rate."""
        return seconds / self._setting.rate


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
