"""`Fault`, the base class of every `kind` in a `[[faults]]` table.

To write a kind, start from `NodeFault` or `LinkFault`, which already resolve the target.
"""

from typing import ClassVar

from chaosctl.experiment.model import FaultTable, When
from chaosctl.faults.control import Control
from chaosctl.faults.nodes import Nodes
from chaosctl.faults.occurrence import Occurrence
from chaosctl.node.messages import PointAction


class Fault(FaultTable):
    """A `[[faults]]` table together with its behaviour. Each kind is a subclass whose fields are the table's keys.

    A fault may happen several times in a run, and each time is an `Occurrence`. For each one, the schedule calls `aim`,
    logs the chosen target, calls `apply`, and later calls `undo`.

    A fault of messages needs only `aim`. There it sets `occurrence.effect`, which says what happens to which messages.
    The schedule adds that effect to the network, and removes it at the end.
    """

    at_point: ClassVar[PointAction] = "report"
    """What a node does at a point that triggers this fault.

    With "report" it only tells the runner, which applies the fault. With "crash" or "stall" it acts by itself.
    """

    def ends_at(self) -> When | None:
        """Return the trigger that ends the fault, if it has one."""
        return None

    def awaited_messages(self) -> set[str]:
        """Return the types of the messages that start or end the fault."""
        return {when.message for when in (self.when, self.ends_at()) if when and when.message is not None}

    def aim(self, occurrence: Occurrence, control: Control) -> str | None:
        """Resolve the target and store it in `occurrence`, without changing the system.

        Returns None on success. Otherwise it returns why there is no target, such as "no node was leader". The schedule
        then calls it again after each event of a node, for as long as the fault is due.
        """
        raise NotImplementedError

    def apply(self, occurrence: Occurrence, nodes: Nodes) -> None:
        """Start the fault. The nodes that it changes must end up in `occurrence.affected`."""

    def undo(self, occurrence: Occurrence, nodes: Nodes) -> None:
        """End the fault."""
