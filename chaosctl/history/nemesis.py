"""Turns the operations of Jepsen's nemesis into faults, so that reports can draw them on a timeline.

Jepsen has no fixed names for them. By convention `start-partition` begins a fault and `stop-partition` ends it, and
`start` undoes `kill`. Each operation is logged twice, as it begins and as it ends. The first row counts.
"""

import re
from dataclasses import dataclass, field
from typing import Any

from chaosctl.history.records import FaultRow

END_PREFIX = re.compile(r"(?:stop|heal|resume|restart)-?")
START_PREFIX = re.compile(r"start-?")
NEMESIS = "nemesis"
"""The name of Jepsen's fault process, and of a fault whose operations are plain `start` and `stop`."""


@dataclass
class Nemesis:
    """Collects fault rows from the operations of the nemesis."""

    faults: list[FaultRow] = field(default_factory=list)
    active: dict[str, int] = field(default_factory=dict)
    """The occurrence number of each active fault, by name."""
    occurrences: int = 0

    def add_operation(self, f: str, value: object, time_ns: int) -> None:
        """Start or end a fault for the operation `f` at `time_ns`."""
        if prefix := END_PREFIX.match(f):
            name = f[prefix.end() :]
            for active in list(self.active):
                if not name or name == active:  # A plain `stop` ends all faults.
                    self._end(active, time_ns)
        elif f == "start" and "kill" in self.active:
            self._end("kill", time_ns)
        else:
            name = START_PREFIX.sub("", f, count=1) or NEMESIS
            self._start(name, value, time_ns)

    def _start(self, name: str, value: object, time_ns: int) -> None:
        if name in self.active:  # The operation's second row.
            return
        self.active[name] = self.occurrences
        self.occurrences += 1
        details = {} if value is None else {"value": value}
        self._add(name, self.active[name], "applied", time_ns, details)

    def _end(self, name: str, time_ns: int) -> None:
        self._add(name, self.active.pop(name), "healed", time_ns, {})

    def _add(self, name: str, occurrence: int, phase: str, time_ns: int, details: dict[str, Any]) -> None:
        row = FaultRow(time=time_ns, occurrence=occurrence, name=name, kind=NEMESIS, phase=phase, details=details)
        self.faults.append(row)
