"""Builds small recordings by hand. Times are in milliseconds, and the default is three nodes.

    run = Written().fault(1000, 2000)                # A crash from 1 s to 2 s.
    run.call(1500, 10, "fail:abort")                 # A read of n1 at 1.5 s, refused after 10 ms.
    run.event(1700, "n2", "became_leader", term=2)
    metrics = measure_all(run.recording)

A run lasts 10 s, of which the last 2 s are the grace period. The outcome of an operation is "ok", "fail" (it had no
effect) or "info" (it may have had one). Metrics have values for the phases "before", "faults", "after" and "all".
"""

from chaosctl.history.recording import Recording, RunInfo
from chaosctl.history.records import Event, FaultRow, MessageRow, Operation

MS = 1_000_000
GRACE_MS = 2000
END_MS = 10_000
FINAL_READ_MS = END_MS - GRACE_MS // 2


def declare(nodes: int = 3, *, end_ms: int = END_MS, timeout: float = 1.0, **overrides) -> RunInfo:
    """Return the description of a run, by default an election. `overrides` are fields of `RunInfo`."""
    names = tuple(f"n{i + 1}" for i in range(nodes))
    defaults = {
        "experiment": "by-hand",
        "nodes": names,
        "pattern": "raft-election",
        "placement": {"voter": names},
        "options": {},
        "workload": "leadership",
        "workload_options": {},
        "quorum": nodes // 2 + 1,
        "leader_event": "became_leader",
        "stepped_down_event": "stepped_down",
        "grace": GRACE_MS / 1000,
        "load_end_ns": (end_ms - GRACE_MS) * MS,
    }
    return RunInfo(**(defaults | {"timeout": timeout, "end_ns": end_ms * MS} | overrides))


class Written:
    """Builds a recording row by row. Rows may be added after a measurement. Each operation has its own process."""

    def __init__(self, nodes: int = 3, **declared) -> None:
        self.recording = Recording(declare(nodes, **declared))
        self.messages: list[MessageRow] = []
        self.recording.messages = lambda: iter(self.messages)

    def call(
        self, at_ms: float, took_ms: float, outcome: str = "ok", *, node: str = "n1", f: str = "read", **overrides
    ):
        """Add an operation; `outcome` may carry an error's name: "fail:temporarily-unavailable"."""
        kind, _, error = outcome.partition(":")
        number = len(self.recording.operations)
        client = {"process": number, "f": f, "node": node, "client": f"c{number}"} | overrides
        ended_ms = at_ms + took_ms
        self.recording.operations += [
            Operation(index=number, time=round(at_ms * MS), type="invoke", **client),
            Operation(
                index=number + 1, time=round(ended_ms * MS), type=kind, error=[error, ""] if error else None, **client
            ),
        ]
        self.recording.operations.sort(key=lambda row: row.time)
        self.recording.cache.clear()
        return self

    def event(self, at_ms: float, node: str, event: str, role: str = "voter", incarnation: int = 0, **fields):
        """Add an event that `node` emitted. With the role "runner", it is the runner's report about `node`."""
        number = len(self.recording.events)
        event_id = "" if role == "runner" else f"{node}/{incarnation}/{number}"
        row = Event(time=round(at_ms * MS), node=node, event=event, role=role, id=event_id, fields=fields)
        row.incarnation = incarnation
        self.recording.events.append(row)
        self.recording.cache.clear()
        return self

    def fault(self, from_ms: float, to_ms: float | None, kind: str = "crash", **row):
        """Add a fault. It never ends if `to_ms` is None."""
        occurrence = len({fault.occurrence for fault in self.recording.faults})
        fields = {"occurrence": occurrence, "name": kind, "kind": kind} | row
        self.recording.faults.append(FaultRow(time=round(from_ms * MS), phase="applied", **fields))
        if to_ms is not None:
            healed = {"touched": 1} | fields
            self.recording.faults.append(FaultRow(time=round(to_ms * MS), phase="healed", **healed))
        return self

    def message(self, at_ms: float, process: str, dest: str, status: str = "sent", **row):
        """Add one row to the log of messages. `process` is the sender."""
        defaults = {"id": len(self.messages), "process": process, "src": process, "dest": dest, "type": "vote"}
        self.messages.append(MessageRow(time=round(at_ms * MS), status=status, **(defaults | row)))
        return self
