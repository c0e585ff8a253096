"""`FaultRow`, a row of faults.jsonl: a fault with what it has hit.

A row holds the fault itself, with its type. So checks and reports ask the fault what it declares, or test its class.
"""

from typing import Any, Literal, NamedTuple

from pydantic import ValidationError

from chaosctl.experiment.toml.dump import as_written
from chaosctl.faults import FAULTS
from chaosctl.faults.fault import Fault
from chaosctl.faults.hit import Hit
from chaosctl.faults.wording import Names
from chaosctl.node.file_points import HOLD_S
from chaosctl.support.registry import load
from chaosctl.support.units import to_ns

FaultPhase = Literal["armed", "applied", "healed", "never"]
"""The state of a fault.

- `armed`: its trigger has begun to wait for a point.
- `applied`: it has started.
- `healed`: it has ended.
- `never`: it did not start at all.
"""


class MissedStart(NamedTuple):
    """Why a fault has not started, and what would start it. Neither has a full stop."""

    why: str
    advice: str = ""
    """What the user should change. It is empty if another time or target would be enough."""


class FaultRow(Hit, kw_only=True):
    """A change in the state of a fault. The row "applied" has the whole `Hit`, and later rows have only its targets."""

    time: int
    occurrence: int
    """Numbers all applications of faults in the run, from 0. An applied row and its healed row share it."""
    name: str
    kind: str = ""
    """A copy of `fault.kind`, for reports and for other programs. chaosctl's own rules ask `fault` instead."""
    fault: Fault
    phase: FaultPhase
    touched: int = 0
    """In a healed row, the number of messages or nodes that the fault affected."""
    is_cut_short: bool = False
    """In a healed row, whether the fault would have gone on if the experiment's `duration` had not been over."""
    why: str = ""
    """Why the fault never started. In a healed row, a hint if no message had the label that it selects."""
    advice: str = ""
    """How to start a fault that never started, if that takes more than another time or target."""
    late_ns: int = 0
    """In an applied row, how long after its scheduled time the fault began. That is always 0 in a simulation."""
    stall_ns: int = 0
    """In an applied row, for how long a task stalls. It stalls that long even if the fault ends earlier."""

    def __post_init__(self) -> None:
        self.kind = self.fault.kind

    @property
    def scheduled_ns(self) -> int:
        """When an applied fault would have begun if the runner took no time. Simultaneous faults share this time."""
        return self.time - self.late_ns

    @property
    def onset_ns(self) -> int:
        """When clients could first feel an applied fault.

        That is usually the time of the row. But at a point in its file calls, a real program is held for HOLD_S before
        it is killed, so the fault begins that much earlier.
        """
        if self.point and self.fault.file_point:
            return self.time - to_ns(HOLD_S)
        return self.time

    @property
    def is_crash_start(self) -> bool:
        """Whether a fault kills its targets here, or asks them to stop."""
        return self.phase == "applied" and (self.fault.stops_node_as == "down" or self.is_upgrade)

    @property
    def silences_node(self) -> bool:
        """Whether the fault keeps a node from reaching others. With one blocked port, heartbeats may still pass."""
        return self.fault.silences_node and self.fault.selected_port() is None

    @property
    def trigger(self) -> str:
        """In an applied row, the type of the message or the name of the event that started the fault, or ""."""
        when = self.fault.when
        if when is None or not self.fired_by:
            return ""
        return when.message or when.event or ""

    @property
    def met_no_traffic(self) -> bool:
        """Whether this row ends a fault that `may_meet_no_traffic`, and has affected nothing."""
        return self.phase == "healed" and not self.touched and self.fault.may_meet_no_traffic


class ForeignFault(Fault):
    """What a recording keeps of a fault that is not built in: a file of the user, or the nemesis of another tool.

    Reading a recording must not execute the user's file, so the recording has the sentence that the fault has given.
    """

    sentence: str = ""
    settings: dict[str, Any] = {}  # noqa: RUF012 - pydantic copies it.
    """Its own keys."""

    def clause(self, hit: Hit, names: Names) -> str:
        return "" if names.is_past else self.sentence  # It was recorded only in the present tense.


def as_recorded(fault: Fault, hit: Hit | None, names: Names) -> Fault:
    """Return the fault as reading faults.jsonl would give it, so that a run and its recording get the same verdict."""
    if fault.kind in FAULTS:
        return fault
    written = as_written(fault)
    shared = {key: value for key, value in written.items() if key in Fault.model_fields}
    settings = {key: value for key, value in written.items() if key not in shared}
    sentence = fault.clause(hit, names) if hit else ""
    return ForeignFault.model_validate(shared | {"sentence": sentence, "settings": settings})


def encode_fault(fault: object) -> object:
    """Return the table of a fault, as `enc_hook` of msgspec."""
    if not isinstance(fault, Fault):
        raise TypeError(f"Encoding objects of type {type(fault).__name__} is unsupported")
    return as_written(fault)


def decode_fault(_annotation: type, table: Any) -> Fault:
    """Return the fault that `encode_fault` has written, as `dec_hook` of msgspec. Raises ValueError."""
    kind = table.get("kind") if isinstance(table, dict) else None
    fault_class: type[Fault] = load(FAULTS[kind]) if isinstance(kind, str) and kind in FAULTS else ForeignFault
    try:
        return fault_class.model_validate(table)
    except ValidationError as error:
        first = error.errors()[0]
        raise ValueError(f"{'.'.join(map(str, first['loc']))}: {first['msg']}") from error
