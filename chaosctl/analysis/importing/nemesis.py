"""Turns the operations of Jepsen's nemesis into faults, so that reports can draw them on a timeline.

The *nemesis* is the process that injects the faults of a Jepsen test. Its operations have no fixed names, so this
module follows the conventions:

    start-partition ... stop-partition     a fault named "partition"
    kill ... start                         a fault named "kill", because `start` restarts the killed nodes
    start ... stop                         a fault named "nemesis"

Jepsen logs each operation twice, as it begins and as it ends. A fault starts or ends with the first of the two rows.
"""

import re
from dataclasses import dataclass, field
from typing import Any

from chaosctl.analysis.history.records import FaultPhase, FaultRow

END_PREFIX = re.compile(r"(?:stop|heal|resume|restart)-?")
START_PREFIX = re.compile(r"start-?")
NEMESIS = "nemesis"
"""The name of Jepsen's fault process, and of a fault whose operations are plain `start` and `stop`."""


@dataclass
class NemesisLog:
    """Collects fault rows from the operations of the nemesis."""

    faults: list[FaultRow] = field(default_factory=list)
    active_occurrences: dict[str, int] = field(default_factory=dict)
    """For the name of each active fault, the number that links the row of its start to that of its end."""
    next_occurrence: int = 0
    previous_operation: str | None = None

    def add_operation(self, operation: str, value: object, time_ns: int) -> None:
        """Start or end the faults that an operation names."""
        if operation == self.previous_operation:  # The operation's second row.
            return
        self.previous_operation = operation

        if prefix := END_PREFIX.match(operation):
            name = operation[prefix.end() :]
            for active_name in list(self.active_occurrences):
                if not name or name == active_name:  # A plain `stop` ends all faults.
                    self._end(active_name, time_ns)
        elif operation == "start" and "kill" in self.active_occurrences:
            self._end("kill", time_ns)
        else:
            name = START_PREFIX.sub("", operation, count=1) or NEMESIS
            self._start(name, value, time_ns)

    def _start(self, name: str, value: object, time_ns: int) -> None:
        if name in self.active_occurrences:
            return
        self.active_occurrences[name] = self.next_occurrence
        self.next_occurrence += 1
        details = {} if value is None else {"value": value}
        self._add_row(name, self.active_occurrences[name], "applied", time_ns, details)

    def _end(self, name: str, time_ns: int) -> None:
        self._add_row(name, self.active_occurrences.pop(name), "healed", time_ns, {})

    def _add_row(self, name: str, occurrence: int, phase: FaultPhase, time_ns: int, details: dict[str, Any]) -> None:
        row = FaultRow(time=time_ns, occurrence=occurrence, name=name, kind=NEMESIS, phase=phase, details=details)
        self.faults.append(row)
