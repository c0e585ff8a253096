"""Timers and waits in run time, which counts nanoseconds from time 0."""

from collections.abc import Callable

from chaosctl.runner.journaling.journal import Journal
from chaosctl.runner.runtimes.machine_lag import CpuStall
from chaosctl.runner.runtimes.runtime import TimerHandle
from chaosctl.support.units import NS_PER_MS

POLL_NS = 10 * NS_PER_MS
"""How often `wait_while` tests its condition by default."""


class RunClock:
    """The runtime's clock, shifted to the journal's time 0."""

    def __init__(self, journal: Journal) -> None:
        self.now_ns = journal.now_ns
        self._runtime = journal.runtime
        self._journal = journal

    def call_at(self, time_ns: int, action: Callable[[], object]) -> TimerHandle:
        """Schedule `action`, and return a timer with a `cancel` method."""
        return self._runtime.call_at(time_ns + self._journal.zero_ns, action)

    def stalls(self) -> list[CpuStall]:
        """Return the times so far at which the machine has kept a process from running."""
        return [
            CpuStall(start_ns - self._journal.zero_ns, length_ns) for start_ns, length_ns in self._runtime.peek_stalls()
        ]

    async def sleep_until(self, time_ns: int) -> None:
        await self._runtime.sleep_until(time_ns + self._journal.zero_ns)

    async def sleep(self, duration_ns: int) -> None:
        await self.sleep_until(self.now_ns() + duration_ns)

    async def wait_while(
        self, condition: Callable[[], bool], *, timeout_ns: int | None = None, poll_ns: int = POLL_NS
    ) -> None:
        """Poll until `condition` is false or the timeout has passed. A timeout is not an error."""
        start_ns = self.now_ns()
        while condition() and (timeout_ns is None or self.now_ns() - start_ns < timeout_ns):
            await self.sleep(poll_ns)
