"""What a change of leader cost a task queue: tasks that ran twice, and records that had to be recovered.

A leader hands tasks to workers, and copies its records to a standby. If it crashes, the standby is *promoted*. It may
lack the newest records, so it asks the workers for theirs, and starts each task again whose state it does not know.
"""

from typing import ClassVar

from chaosctl.analysis.history.event_types.business import TaskStarted
from chaosctl.analysis.history.events import events_of
from chaosctl.analysis.history.files.measurements import MeasuredValue
from chaosctl.analysis.metrics.metric import Dimension, Direction, Observed, counts_by_phase
from chaosctl.analysis.metrics.needs import AnyOf


class TasksRepeated:
    """Additional runs of tasks, beyond the first run of each."""

    unit: ClassVar[str] = "runs"
    better: ClassVar[Direction] = "lower"
    dimensions: ClassVar[tuple[Dimension, ...]] = ("phase",)
    needs = (AnyOf(events=("started",)),)

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return a count per phase; nothing if no task was started."""
        runs = events_of(observed.recording, TaskStarted)
        started_tasks = set()
        repeats_ns = []
        for run in runs:
            if run.task in started_tasks:
                repeats_ns.append(run.time)
            started_tasks.add(run.task)
        return counts_by_phase(observed, repeats_ns, samples=len(runs))


class TasksRecovered:
    """Entries that a new leader lacked and got back from its workers."""

    unit: ClassVar[str] = "tasks"
    better: ClassVar[Direction] = "lower"
    dimensions: ClassVar[tuple[Dimension, ...]] = ()
    needs = (AnyOf(events=("recovered",)),)

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return the count; nothing in a run without tasks or promotions."""
        # Only a run with tasks or a promotion could have recovered anything. In any other, 0 would mean nothing.
        samples = len(observed.events("started", "promoted"))
        if not samples:
            return []
        return [MeasuredValue(len(observed.events("recovered")), samples=samples)]
