"""Adds the run time to each log row and passes the row to the recorder.

Time 0 is when every node has answered init or timed out. Earlier rows are buffered until then, and get negative times.
"""

from collections import Counter
from collections.abc import Callable
from typing import ParamSpec

import msgspec

from chaosctl.history.event_types.runner import LimitReached, PastNetwork, Problem, RunnerEvent
from chaosctl.history.recorder import Recorder
from chaosctl.history.records import Event, FaultRow, MessageRow, Operation
from chaosctl.node.messages import RUNNER
from chaosctl.runtimes.runtime import Runtime

MAX_EARLY_ROWS = 100_000
"""Size of the buffer before time 0. Further rows are dropped."""

MAX_RECORDED_PROBLEMS = 3
"""Per node and kind of problem. Further ones are only counted."""

P = ParamSpec("P")


class Journal:
    """The runner's single way to write to the recording."""

    def __init__(self, runtime: Runtime, recorder: Recorder) -> None:
        self.runtime = runtime
        self.recorder = recorder
        self.zero_ns: int | None = None
        """Time 0 on the runtime's clock; None until `begin`."""
        self.is_history_closed = False
        self.problems: Counter[tuple[str, str]] = Counter()
        """Counts by node and kind of problem."""
        self.first_malformed_lines: dict[str, Problem] = {}
        """By node, from before time 0. Such a line often explains why a node did not start."""
        self.message: Callable[[MessageRow], None] = self._buffer
        """Records a message row. This is the hot path, so `begin` rebinds it to the recorder's own method."""
        self._early: list[Event | MessageRow] = []
        self._early_operations: list[Operation] = []

    def now_ns(self) -> int:
        """Return the run time or, before time 0, the runtime's clock."""
        return self.runtime.now_ns() - (self.zero_ns or 0)

    def begin(self) -> None:
        """Make this instant time 0, and write the buffered rows."""
        self.zero_ns = self.runtime.now_ns()
        self.message = self.recorder.message
        for row in self._early:
            row.time -= self.zero_ns
            if isinstance(row, MessageRow):
                self.recorder.message(row)
            else:
                self.recorder.event(row)
        self._early.clear()
        for operation in self._early_operations:
            operation.waited = self.zero_ns - operation.time  # It was due before the run.
            operation.time = 0
            self.recorder.operation(operation)
        self._early_operations.clear()

    def close_history(self) -> None:
        """Record no further operations and messages. Checks rely on the final reads being the last operations."""
        self.is_history_closed = True
        self.message = lambda _row: None

    def event(self, kind: Callable[P, RunnerEvent], /, *args: P.args, **fields: P.kwargs) -> None:
        """Record an event that the runner itself saw: `journal.event(Ready, node="n1", incarnation=0)`.

        The keywords are checked against the type. The row holds those that are given and not None.
        Every `Problem` is counted, but only the first few per node and kind are recorded.
        """
        assert not args, "fields are given by keyword"
        event = kind(*args, **fields)
        name = event.event_name()
        given = {key: value for key, value in fields.items() if key != "node" and value is not None}
        row_fields = msgspec.to_builtins(given)
        if isinstance(event, Problem):
            self.problems[event.node, name] += 1
            if self.problems[event.node, name] > MAX_RECORDED_PROBLEMS:
                return
            row_fields = {"problem": True, **row_fields}
            if event.line and self.zero_ns is None:
                self.first_malformed_lines.setdefault(event.node, event)
        self.record(Event(time=self.now_ns(), node=event.node, event=name, role=RUNNER, fields=row_fields))

    def record(self, row: Event) -> None:
        """Record an event that is already stamped with `now_ns()`."""
        if self.zero_ns is None:
            self._buffer(row)
        else:
            self.recorder.event(row)

    def operation(self, row: Operation) -> None:
        """Record an invocation or a completion. Operations of the preflight appear at time 0."""
        if self.zero_ns is None:
            self._early_operations.append(row)
        elif not self.is_history_closed:
            self.recorder.operation(row)

    def fault(self, row: FaultRow) -> None:
        """Record a step of a fault before it takes effect."""
        self.recorder.fault(row)
        self.recorder.flush()

    def reached_past_network(self, node: str, why: str) -> None:
        """Record that a peer connected to this node directly, out of reach of network faults."""
        self.event(PastNetwork, node=node, why=why)

    def _buffer(self, row: Event | MessageRow) -> None:
        if len(self._early) < MAX_EARLY_ROWS:
            self._early.append(row)


def record_limit(recorder: Recorder, time_ns: int, why: str) -> None:
    """Record that a simulation hit a limit. Its journal has ended with it, perhaps before time 0."""
    recorder.event(Event(time=time_ns, node=RUNNER, event=LimitReached.event_name(), role=RUNNER, fields={"why": why}))
