"""An `Occurrence` is one activation of a fault: a crash with `every = "3s"` has one every three seconds.

The schedule creates it when the fault is due, the fault fills in its target, and faults.jsonl records the result.
"""

from collections.abc import Callable

import msgspec

from chaosctl.faults.hit import Hit
from chaosctl.faults.network.effect import Effect
from chaosctl.faults.network.labelled import LabelledMessage

UNNUMBERED = -1
"""The `number` of an occurrence that faults.jsonl does not mention yet."""


class Occurrence(Hit, kw_only=True, eq=False):
    """What a fault has hit, and what it has affected."""

    # Set by the schedule.

    message: LabelledMessage | None = None
    """The message between a user's services that fired the trigger. The fault can still delay or drop it."""
    number: int = UNNUMBERED
    """Identifies it in faults.jsonl. The schedule numbers occurrences from 0, when it first logs them."""

    # Set by `Fault.choose_target`.

    wanted_label: str | None = None
    """The label of the messages that it selects between a user's services, such as "COMMIT (INSERT orders)"."""
    length_ns: int | None = None
    """Set if it ends by itself after this time."""
    effect: Effect | None = None
    """What it does to messages, if anything."""

    # Set while it is in force.

    affected: set[str] = msgspec.field(default_factory=set)
    """Nodes whose state it changed. A crash of a node that is already down changes nothing."""
    acting: set[str] = msgspec.field(default_factory=set)
    """Nodes at which its action is still under way. It ends with the last of them."""
    on_action_end: Callable[[], object] = lambda: None
    """Set by the schedule. The fault calls it when it has taken a node out of `acting`."""
    has_ended: bool = False
    """Set by the schedule just before `Fault.undo`. A timer of the fault may still go off after that."""

    @property
    def affected_count(self) -> int:
        """How many nodes and messages it really affected."""
        return len(self.affected) + (self.effect.affected_count if self.effect else 0)
