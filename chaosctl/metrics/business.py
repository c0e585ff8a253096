"""Damage in an application's own terms: entries and money of an account, and runs of tasks."""

from collections import Counter
from typing import ClassVar

from chaosctl.history.calls import answered, calls_of
from chaosctl.history.event_types.business import TaskStarted
from chaosctl.history.events import events_of
from chaosctl.history.measurements import MeasuredValue
from chaosctl.metrics.metric import Observed, counts_by_phase


class ConflictingWrites:
    """Acknowledged account entries that share their place in the statement with another one."""

    depends_on_time: ClassVar[bool] = False
    unit: ClassVar[str] = "writes"
    better: ClassVar[str] = "lower"
    dimensions: ClassVar[tuple[str, ...]] = ()
    needs: ClassVar[tuple[str, ...]] = ("workload:account",)

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return the count; nothing if no entry was acknowledged."""
        entries = [*answered(observed.recording, "deposit"), *answered(observed.recording, "withdraw")]
        places = Counter(call.result["place"] for call in entries)
        return [MeasuredValue(sum(count for count in places.values() if count > 1), len(entries))] if entries else []


class Overdrawn:
    """Money withdrawn beyond the opening balance and all deposits."""

    depends_on_time: ClassVar[bool] = False
    unit: ClassVar[str] = "money"
    better: ClassVar[str] = "lower"
    dimensions: ClassVar[tuple[str, ...]] = ()
    needs: ClassVar[tuple[str, ...]] = ("workload:account",)

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return the amount; nothing if the opening balance is unknown. Unanswered deposits count as paid in."""
        opening = observed.recording.info.int_option("opening")
        deposits, withdrawals = (calls_of(observed.recording, f) for f in ("deposit", "withdraw"))
        if opening is None or not (deposits or withdrawals):
            return []
        paid_in = sum(call.invoked.value["amount"] for call in deposits if call.outcome != "fail")
        paid_out = sum(call.invoked.value["amount"] for call in withdrawals if call.outcome == "ok")
        return [MeasuredValue(max(0, paid_out - opening - paid_in), len(deposits) + len(withdrawals))]


class TasksRepeated:
    """Additional runs of tasks, beyond the first run of each."""

    unit: ClassVar[str] = "runs"
    better: ClassVar[str] = "lower"
    dimensions: ClassVar[tuple[str, ...]] = ("phase",)
    needs: ClassVar[tuple[str, ...]] = ("event:started",)

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return a count per phase; nothing if no task was started."""
        runs = events_of(observed.recording, TaskStarted)
        first = {run.task: run for run in reversed(runs)}
        repeated = [run.time for run in runs if run is not first[run.task]]
        return counts_by_phase(observed, repeated, len(runs))


class TasksRecovered:
    """Entries that a new leader lacked and got back from its workers."""

    unit: ClassVar[str] = "tasks"
    better: ClassVar[str] = "lower"
    dimensions: ClassVar[tuple[str, ...]] = ()
    needs: ClassVar[tuple[str, ...]] = ("event:recovered",)

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return the count; nothing in a run without tasks or promotions."""
        samples = len(observed.events("started", "promoted"))
        return [MeasuredValue(len(observed.events("recovered")), samples)] if samples else []
