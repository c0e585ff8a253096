"""The interface of drivers, and the simplest one. The others are `Steps` and `Trials`."""

from typing import NamedTuple, Protocol

from chaosctl.runner.recording.clock import RunClock


class Driver(Protocol):
    """Takes a run through its faults. It adds them to the `Schedule`, which begins and ends each one."""

    async def run(self) -> None:
        """Return when the time for faults is over. Called at time 0, when the workload has begun."""


class Timed(NamedTuple):
    """Only waits, because the schedule has all faults from the start: each comes at its time or its trigger."""

    clock: RunClock
    end_ns: int

    async def run(self) -> None:
        await self.clock.sleep_until(self.end_ns)
