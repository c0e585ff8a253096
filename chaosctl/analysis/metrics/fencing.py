"""What a shared resource did with the writes of old leaders: refused them by their fencing token, or accepted them.

A *fencing token* is a number that grows with each new leader, and that the leader sends with every write. A resource
that remembers the highest token can refuse a leader that has been replaced and does not know it yet.

M. Kleppmann, "How to do distributed locking" (2016).
"""

from typing import ClassVar

from chaosctl.analysis.history.event_types.elections import WorkWritten
from chaosctl.analysis.history.events import events_of
from chaosctl.analysis.history.files.measurements import MeasuredValue
from chaosctl.analysis.metrics.metric import Dimension, Direction, Observed, counts_by_phase
from chaosctl.analysis.metrics.needs import AnyOf


class FencedWrites:
    """Writes of old leaders that the resource refused."""

    unit: ClassVar[str] = "writes"
    better: ClassVar[Direction] = "lower"
    dimensions: ClassVar[tuple[Dimension, ...]] = ("phase",)
    needs = (AnyOf(workloads=("fenced-work",)), AnyOf(events=("fenced",)))

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return a count per phase; nothing if no write reached the resource."""
        times_ns = [event.time for event in observed.events("fenced")]
        return counts_by_phase(observed, times_ns, samples=len(observed.events("written", "fenced")))


class DamagingWrites:
    """Writes of old leaders that the resource accepted."""

    depends_on_time: ClassVar[bool] = False
    unit: ClassVar[str] = "writes"
    better: ClassVar[Direction] = "lower"
    dimensions: ClassVar[tuple[Dimension, ...]] = ("phase",)
    needs = (AnyOf(workloads=("fenced-work",)), AnyOf(events=("written",)))

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return per phase how many writes followed one with a higher fencing token."""
        # `position` is the order in which the resource itself applied the writes.
        writes = sorted(events_of(observed.recording, WorkWritten), key=lambda event: event.position)
        highest_token = 0
        damaging_ns = []
        for write in writes:
            if write.token < highest_token:
                damaging_ns.append(write.time)
            highest_token = max(highest_token, write.token)
        return counts_by_phase(observed, damaging_ns, samples=len(writes))
