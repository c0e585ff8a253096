"""The state of one application of a fault. A repeated fault has one occurrence per repetition."""

from typing import Any

import msgspec

from chaosctl.network.labelled import LabelledMessage
from chaosctl.network.network import Effect


class Occurrence(msgspec.Struct, eq=False):
    """What a fault targets and what it has affected. `Fault.aim` fills in the fields from `targets` to `effect`."""

    by: str | None = None
    """The node or client that fired the trigger, if any."""
    message: LabelledMessage | None = None
    """The message of an application that fired the trigger. It has not been routed yet."""
    number: int = -1
    """Identifies it in faults.jsonl. Assigned from 0 when it is armed or applied."""
    targets: list[str] = msgspec.field(default_factory=list)
    groups: list[list[str]] = msgspec.field(default_factory=list)
    """The sides of a partition, if they do not overlap."""
    cuts: list[list[str]] = msgspec.field(default_factory=list)
    """The links that a partition blocks, as [sender, receiver]."""
    details: dict[str, Any] = msgspec.field(default_factory=dict)
    """Parameters of the fault, for faults.jsonl."""
    label: str | None = None
    """The label of the messages that it selects in an application."""
    length_ns: int | None = None
    """Set if it ends by itself after this time."""
    effect: Effect | None = None

    affected: set[str] = msgspec.field(default_factory=set)
    """Nodes whose state it changed. A crash of a node that is already down changes nothing."""

    @property
    def touched(self) -> int:
        """How many nodes and messages it really affected."""
        return len(self.affected) + (self.effect.touched if self.effect else 0)
