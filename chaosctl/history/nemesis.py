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

    def take(self, f: str, value: Any, time: int) -> None:
        """Start or end a fault for the operation `f` at `time` (ns)."""
        if prefix := END_PREFIX.match(f):
            name = f[prefix.end() :]
            for ended in [ended for ended in self.active if name in ("", ended)]:
                self._end(ended, time)
        elif f == "start" and "kill" in self.active:
            self._end("kill", time)
        elif (name := START_PREFIX.sub("", f, count=1) or NEMESIS) not in self.active:
            self.active[name] = self.occurrences
            self.occurrences += 1
            details = {} if value is None else {"value": value}
            self._add(name, self.active[name], "applied", time, details)

    def _end(self, name: str, time: int) -> None:
        self._add(name, self.active.pop(name), "healed", time, {})

    def _add(self, name: str, occurrence: int, phase: str, time: int, details: dict[str, Any]) -> None:
        row = FaultRow(time=time, occurrence=occurrence, name=name, kind=NEMESIS, phase=phase, details=details)
        self.faults.append(row)
