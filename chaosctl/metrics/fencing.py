"""What a shared resource did with the writes of old leaders: refused them by their fencing token, or accepted them.

M. Kleppmann, "How to do distributed locking" (2016).
"""

from typing import ClassVar

from chaosctl.history.event_types.elections import WorkWritten
from chaosctl.history.events import events_of
from chaosctl.history.measurements import MeasuredValue
from chaosctl.metrics.metric import Observed, counts_by_phase


class FencedWrites:
    """Writes of old leaders that the resource refused."""

    unit: ClassVar[str] = "writes"
    better: ClassVar[str] = "lower"
    dimensions: ClassVar[tuple[str, ...]] = ("phase",)
    needs: ClassVar[tuple[str, ...]] = ("workload:fenced-work", "event:fenced")

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return a count per phase; nothing if no write reached the resource."""
        times = [event.time for event in observed.events("fenced")]
        return counts_by_phase(observed, times, len(observed.events("written", "fenced")))


class DamagingWrites:
    """Writes of old leaders that the resource accepted."""

    depends_on_time: ClassVar[bool] = False
    unit: ClassVar[str] = "writes"
    better: ClassVar[str] = "lower"
    dimensions: ClassVar[tuple[str, ...]] = ("phase",)
    needs: ClassVar[tuple[str, ...]] = ("workload:fenced-work", "event:written")

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return per phase how many writes followed one with a higher fencing token."""
        writes = sorted(events_of(observed.recording, WorkWritten), key=lambda event: event.position)
        highest, times = 0, []
        for write in writes:
            if write.token < highest:
                times.append(write.time)
            highest = max(highest, write.token)
        return counts_by_phase(observed, times, len(writes))
