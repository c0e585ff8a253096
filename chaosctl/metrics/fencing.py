"""What a shared resource did with the writes of old leaders: refused them by their fencing token, or accepted them.

A *fencing token* is a number that grows with each new leader, and that the leader sends with every write. A resource
that remembers the highest token can refuse a leader that has been replaced and does not know it yet.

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
        times_ns = [event.time for event in observed.events("fenced")]
        return counts_by_phase(observed, times_ns, len(observed.events("written", "fenced")))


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
        highest = 0
        times_ns = []
        for write in writes:
            if write.token < highest:
                times_ns.append(write.time)
            highest = max(highest, write.token)
        return counts_by_phase(observed, times_ns, len(writes))
