"""The base class of all kinds of faults."""

from typing import ClassVar, Literal

from chaosctl.experiment.model import FaultTable, When
from chaosctl.faults.control import Control
from chaosctl.faults.nodes import Nodes
from chaosctl.faults.occurrence import Occurrence


class Fault(FaultTable):
    """A `[[faults]]` table together with its behaviour. Each kind is a subclass whose fields are the table's keys.

    For each occurrence the schedule calls `aim`, logs the result, calls `apply`, and later `undo`. A fault of messages
    only sets `occurrence.effect` in `aim`; the schedule adds and removes that effect.
    """

    at_point: ClassVar[Literal["crash", "stall", "report"]] = "report"
    """What a node does when it reaches a named point that triggers this fault."""

    def ends_at(self) -> When | None:
        """Return the trigger that ends the fault, if it has one."""
        return None

    def aim(self, occurrence: Occurrence, control: Control) -> str:
        """Resolve the target and store it in `occurrence`, without changing the system.

        Returns "" on success. Otherwise it returns why there is no target, and is called again after each event.
        """
        raise NotImplementedError

    def apply(self, occurrence: Occurrence, nodes: Nodes) -> None:
        """Start the fault. The nodes that it changes must end up in `occurrence.affected`."""

    def undo(self, occurrence: Occurrence, nodes: Nodes) -> None:
        """End the fault."""
