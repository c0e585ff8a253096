"""The fault of a trial while it waits for its message, which the request may or may not cause."""

from chaosctl.applications.execution.harness import Harness
from chaosctl.applications.execution.injection.attempts import Attempts
from chaosctl.faults.plan import PlannedFault
from chaosctl.faults.schedule import Schedule


class ArmedFault:
    """A fault that is in the schedule, and waits for a message of these `attempts`."""

    def __init__(self, planned: PlannedFault, schedule: Schedule, attempts: Attempts, harness: Harness) -> None:
        self.planned = planned
        self._schedule = schedule
        self._attempts = attempts
        self._harness = harness
        self._client = harness.client
        self._clock = harness.client.clock

    @property
    def has_struck(self) -> bool:
        return self.planned.occurrence_count > 0

    async def wait_and_disarm(self) -> None:
        """Wait until the fault has struck or the request's work is over. Then disarm the fault's trigger."""
        client = self._client
        step = self._attempts.steps[0]
        pause_ns = self._harness.work_pause_ns

        def may_come() -> bool:
            if self.has_struck:
                return False
            is_unfinished = step.is_async and client.missing_since(self._attempts.since_ns, step.work)
            return bool(is_unfinished) or client.silence_ns() < pause_ns

        await self._clock.wait_while(may_come, timeout_ns=pause_ns + 2 * client.wait_limit_ns)
        self._schedule.stop_waiting(self.planned)

    def end(self) -> None:
        self._schedule.end(self.planned)

    async def wait_for_end(self) -> None:
        await self._clock.wait_while(self._schedule.is_busy)
