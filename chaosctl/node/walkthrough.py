"""What a pattern declares so that `chaosctl list patterns NAME` can answer "what if it crashes here?".

A *walkthrough* follows one operation through the protocol. It has only the words and the triggers. What a crash at each
step does is never declared: `search/crash_table.py` finds that out by simulation.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from chaosctl.node.event import Event
from chaosctl.node.messages import Message


@dataclass(frozen=True)
class CrashStep:
    """A moment between two actions of a node, which reads "the ACTOR crashes after AFTER, before BEFORE"."""

    actor: str
    """The textbook's name for the node's part in this operation, such as "producer". It need not be a role."""
    after: str
    before: str
    """Empty if the actor has nothing left to do."""
    when: Mapping[str, str | int]
    """The trigger of a fault. Users copy it to other clusters and loads, so use `node` and `nth` only if you must."""
    is_suggested: bool = False
    """Whether an error offers this trigger to a user who has written the actor as a fault's `target`."""


@dataclass(frozen=True)
class Walkthrough:
    """One operation on the pattern's default nodes, and its steps in order."""

    introduction: str
    """Tells the reader what the operation is, and which node plays which part."""
    script: Sequence[Mapping[str, Any]]
    """The `workload.script`. Its first entry is the operation, and later ones may probe what a crash has left."""
    steps: Sequence[CrashStep]
    outcome: Callable[[Sequence[Any]], str]
    """Describes the final state, given the results of the workload's final reads."""
    reactions: Mapping[type[Message] | type[Event], str]
    """The words for the events and delivered messages that explain a recovery, in the past tense.

    A text can include their fields, and `{nodes}`: all nodes that reported the event or received the message.
    """
    blocked: str = ""
    """The words for running `{nodes}` that stay in doubt until the crashed node is back."""
    restart_after: str = "2s"
