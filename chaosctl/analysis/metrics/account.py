"""What a split brain cost a bank account: entries that conflict, and money that was paid out twice.

An *entry* is a deposit or a withdrawal. The node that acknowledges it reports its *place*: its line number in the
account's statement. Two leaders at once can give out the same place, and can each pay out the same money.
"""

from collections import Counter
from typing import ClassVar

from chaosctl.analysis.history.calls import calls_of, successful_calls
from chaosctl.analysis.history.files.measurements import MeasuredValue
from chaosctl.analysis.metrics.metric import Dimension, Direction, Observed
from chaosctl.analysis.metrics.needs import AnyOf


class ConflictingWrites:
    """Acknowledged account entries that share their place in the statement with another one."""

    depends_on_time: ClassVar[bool] = False
    unit: ClassVar[str] = "writes"
    better: ClassVar[Direction] = "lower"
    dimensions: ClassVar[tuple[Dimension, ...]] = ()
    needs = (AnyOf(workloads=("account",)),)

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return the count; nothing if no entry was acknowledged."""
        recording = observed.recording
        entries = successful_calls(recording, "deposit") + successful_calls(recording, "withdraw")
        if not entries:
            return []
        entries_by_place = Counter(call.result["place"] for call in entries)
        conflicting = sum(count for count in entries_by_place.values() if count > 1)
        return [MeasuredValue(conflicting, samples=len(entries))]


class Overdrawn:
    """Money withdrawn beyond the opening balance and all deposits."""

    depends_on_time: ClassVar[bool] = False
    unit: ClassVar[str] = "money"
    better: ClassVar[Direction] = "lower"
    dimensions: ClassVar[tuple[Dimension, ...]] = ()
    needs = (AnyOf(workloads=("account",)),)

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return the amount; nothing if the opening balance is unknown."""
        opening = observed.recording.info.int_option("opening")
        deposits = calls_of(observed.recording, "deposit")
        withdrawals = calls_of(observed.recording, "withdraw")
        if opening is None or not (deposits or withdrawals):
            return []

        # An operation without an answer may or may not have happened. We assume what is best for the system: every such
        # deposit arrived, and no such withdrawal was paid. The amount that remains was certainly overdrawn.
        paid_in = sum(call.invoked.value["amount"] for call in deposits if call.outcome != "fail")
        paid_out = sum(call.invoked.value["amount"] for call in withdrawals if call.outcome == "ok")
        overdrawn = max(0, paid_out - opening - paid_in)
        return [MeasuredValue(overdrawn, samples=len(deposits) + len(withdrawals))]
