"""Damage in an application's own terms: entries and money of an account, and runs of tasks.

An *entry* is a deposit or a withdrawal. The node that acknowledges it reports its *place*: its line number in the
account's statement. Two leaders at once can give out the same place, and can each pay out the same money.
"""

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
        if not entries:
            return []
        entries_by_place = Counter(call.result["place"] for call in entries)
        conflicting = sum(count for count in entries_by_place.values() if count > 1)
        return [MeasuredValue(conflicting, samples=len(entries))]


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
        deposits = calls_of(observed.recording, "deposit")
        withdrawals = calls_of(observed.recording, "withdraw")
        if opening is None or not (deposits or withdrawals):
            return []
        paid_in = sum(call.invoked.value["amount"] for call in deposits if call.outcome != "fail")
        paid_out = sum(call.invoked.value["amount"] for call in withdrawals if call.outcome == "ok")
        overdrawn = max(0, paid_out - opening - paid_in)
        return [MeasuredValue(overdrawn, samples=len(deposits) + len(withdrawals))]


class TasksRepeated:
    """Additional runs of tasks, beyond the first run of each."""

    unit: ClassVar[str] = "runs"
    better: ClassVar[str] = "lower"
    dimensions: ClassVar[tuple[str, ...]] = ("phase",)
    needs: ClassVar[tuple[str, ...]] = ("event:started",)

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
    better: ClassVar[str] = "lower"
    dimensions: ClassVar[tuple[str, ...]] = ()
    needs: ClassVar[tuple[str, ...]] = ("event:recovered",)

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return the count; nothing in a run without tasks or promotions."""
        samples = len(observed.events("started", "promoted"))
        return [MeasuredValue(len(observed.events("recovered")), samples)] if samples else []
