"""Records the clients' operations in the history, which checks and metrics read, and counts them.

As in Jepsen, each operation has two rows. The first has the type "invoke". The second has "ok" if the operation took
effect, "fail" if it did not, and "info" if that is unknown.

Final reads and probes are marked in their rows.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import count
from typing import Literal, NamedTuple

import msgspec

from chaosctl.analysis.history.records import Operation
from chaosctl.runner.workloads.workload import Invocation, Outcome, OutcomeType, Workload


class OperationLog:
    """Numbers and timestamps the rows of the history, and passes them to `record`."""

    def __init__(self, workload: Workload, now_ns: Callable[[], int], record: Callable[[Operation], None]) -> None:
        self.tally = Tally()
        self._workload = workload
        self._now_ns = now_ns
        self._record = record
        self._indexes = count()

    def record_invocation(self, sender: Sender, node: str, invocation: Invocation, due_ns: int) -> None:
        """Record the start of an operation that should have been sent at `due_ns`."""
        row = self._new_row("invoke", sender, node, invocation)
        row.waited = row.time - due_ns
        if not row.final:
            self.tally.invoked += 1
        self._record(row)

    def record_outcome(
        self, sender: Sender, node: str, invocation: Invocation, outcome: Outcome, overhead_ns: int
    ) -> Operation:
        """Record the outcome of an operation, and return its row.

        `overhead_ns` is the time that chaosctl itself added to the operation. Latency metrics leave it out.
        """
        row = self._new_row(outcome.type, sender, node, invocation)
        row.overhead = overhead_ns
        if outcome.type == "ok":
            row.value = outcome.value
        if outcome.error is not None:
            row.error = outcome.error
            # A refusal is an error that a healthy system gives too, such as for a lack of funds. It is no outage.
            row.refused = outcome.error[0] in self._workload.refusals.get(row.f, ())
        self._record(row)

        if not row.final:
            self.tally.outcomes[outcome.type] += 1
            if row.is_answer:
                self.tally.answered += 1
        return row

    def _new_row(
        self, row_type: Literal["invoke"] | OutcomeType, sender: Sender, node: str, invocation: Invocation
    ) -> Operation:
        return Operation(
            index=next(self._indexes),
            time=self._now_ns(),
            process=sender.process,
            type=row_type,
            f=invocation.f,
            value=invocation.value,
            node=node,
            client=sender.client_id,
            final=invocation.final,
            probe=invocation.probe,
        )


class Sender(NamedTuple):
    """A client's identity: its process number in the history, and its address on the network."""

    process: int
    client_id: str


class Tally(msgspec.Struct):
    """Counts of the operations so far. Final reads count only in `final_answers`."""

    invoked: int = 0
    answered: int = 0
    """Operations that were ok, or that the system refused as a healthy one may."""
    final_answers: int = 0
    """Final reads that were answered, and need not be sent again."""
    lagged: int = 0
    """Operations that chaosctl itself was late for: by more than `clients.MAX_LAG_NS`, or by more than the timeout."""
    max_lag_ns: int = 0
    """The longest that chaosctl was late for an operation."""
    outcomes: dict[str, int] = msgspec.field(default_factory=lambda: {"ok": 0, "fail": 0, "info": 0})
