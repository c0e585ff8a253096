"""The runner's way to write to the recording: it adds the run time to each row, and passes the row to the recorder.

Time 0 is not known in advance, so earlier rows are buffered until `begin`, and then get negative times.
"""

from collections import Counter
from collections.abc import Callable
from typing import ParamSpec

import msgspec

from chaosctl.experiment.toml.dump import as_written
from chaosctl.faults.row import FaultRow
from chaosctl.node.messages import RUNNER
from chaosctl.recording.event_types.runner import (
    LimitReached,
    MalformedAnswer,
    PastNetwork,
    Problem,
    RunnerEvent,
)
from chaosctl.recording.files.recorder import Recorder
from chaosctl.recording.records import EventRow, MessageRow, Operation
from chaosctl.runner.journaling.activity import Activity
from chaosctl.runner.runtimes.runtime import Runtime

MAX_EARLY_ROWS = 100_000
"""Size of the buffer before time 0. Further rows are dropped."""

MAX_RECORDED_PROBLEMS = 3
"""Per node and kind of problem. Further ones are only counted."""

P = ParamSpec("P")


class Journal:
    """Records events, messages, operations and faults, and counts the problems of nodes."""

    def __init__(self, runtime: Runtime, recorder: Recorder) -> None:
        self.runtime = runtime
        self.activity = Activity(runtime.now_ns)
        self.recorder = recorder
        self.has_begun = False
        self.zero_ns = 0
        """Time 0 on the runtime's clock, once the run has begun."""
        self.is_history_closed = False
        self.message_count = 0
        """Messages sent so far, which is also the id of the latest. The router counts them."""
        self.problems: Counter[tuple[str, str]] = Counter()
        """Counts by node and kind of problem."""
        self.first_malformed_lines: dict[str, Problem] = {}
        """By node, from before time 0. Such a line often explains why a node did not start."""
        self.message: Callable[[MessageRow], None] = self._buffer
        """Records a message row. This is the hot path, so `begin` rebinds it to the recorder's own method."""
        self._early_rows: list[EventRow | MessageRow] = []
        self._early_operations: list[Operation] = []

    def now_ns(self) -> int:
        """Return the run time or, before time 0, the runtime's clock."""
        return self.runtime.now_ns() - self.zero_ns

    def begin(self) -> None:
        """Make this instant time 0, and write the buffered rows."""
        self.has_begun = True
        self.zero_ns = self.runtime.now_ns()
        self.message = self.recorder.message

        for row in self._early_rows:
            row.time -= self.zero_ns
            if isinstance(row, MessageRow):
                self.recorder.message(row)
            else:
                self.recorder.event(row)
        self._early_rows.clear()

        for operation in self._early_operations:
            # These operations tried the service before the run. Unlike other rows, they are moved to time 0, and
            # `waited` keeps how much earlier they happened.
            operation.waited = self.zero_ns - operation.time
            operation.time = 0
            self.recorder.operation(operation)
        self._early_operations.clear()

    def close_history(self) -> None:
        """Record no further operations and messages. Checks expect the history to end with the final reads."""
        self.is_history_closed = True
        self.message = lambda _row: None

    def event(self, kind: Callable[P, RunnerEvent], /, *args: P.args, **fields: P.kwargs) -> None:
        """Record an event that the runner itself saw: `journal.event(Ready, node="n1", incarnation=0)`.

        The keywords are checked against the type. The row holds those that are given and not None.
        Every `Problem` is counted, but only the first few per node and kind are recorded.
        """
        assert not args, "fields are given by keyword"  # `ParamSpec` requires `*args` in the signature.
        event = kind(*args, **fields)
        name = event.event_name()
        given_fields = {key: value for key, value in fields.items() if key != "node" and value is not None}
        row_fields = msgspec.to_builtins(given_fields, enc_hook=as_written)  # A field may hold a table of the file.
        if isinstance(event, Problem):
            self.problems[event.node, name] += 1
            if self.problems[event.node, name] > MAX_RECORDED_PROBLEMS:
                return
            row_fields = {"problem": True, **row_fields}
            if event.line and not self.has_begun:
                self.first_malformed_lines.setdefault(event.node, event)
        self.record(EventRow(time=self.now_ns(), node=event.node, event=name, role=RUNNER, fields=row_fields))

    def record(self, row: EventRow) -> None:
        """Record an event that is already stamped with `now_ns()`."""
        row.after_message = self.message_count
        if self.has_begun:
            self.recorder.event(row)
        else:
            self._buffer(row)

    def operation(self, row: Operation) -> None:
        """Record the start or the end of a client's operation. Those from before time 0 appear at time 0."""
        if not self.has_begun:
            self._early_operations.append(row)
        elif not self.is_history_closed:
            self.recorder.operation(row)
        if row.error and row.error[0] == "malformed":
            self.event(MalformedAnswer, node=row.node, f=row.f, why=str(row.error[1]))

    def fault(self, row: FaultRow) -> None:
        """Record a step of a fault, and flush it, so that it is on disk before the step takes effect."""
        self.recorder.fault(row)
        self.recorder.flush()

    def beyond_network_faults(self, node: str, why: str) -> None:
        """Record that network faults cannot test this node: peers connect to it directly, or not at all."""
        self.event(PastNetwork, node=node, why=why)

    def _buffer(self, row: EventRow | MessageRow) -> None:
        if len(self._early_rows) < MAX_EARLY_ROWS:
            self._early_rows.append(row)


def record_limit(recorder: Recorder, time_ns: int, why: str) -> None:
    """Record that a simulation was stopped at a limit.

    This writes to the recorder directly. The journal has ended with the simulation, and before time 0 it would only
    have buffered the row.
    """
    recorder.event(
        EventRow(time=time_ns, node=RUNNER, event=LimitReached.event_name(), role=RUNNER, fields={"why": why})
    )
