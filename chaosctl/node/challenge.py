"""`Challenge`: a goal for the player of `chaosctl play`, which leads to the lesson of a pattern."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, NamedTuple


class Played(NamedTuple):
    """What has happened in a game so far."""

    options: Any
    """An instance of the pattern's `Options`."""
    operations: Sequence[Any]
    """The rows of the history, as `chaosctl.Operation`."""
    events: Sequence[Any]
    """The rows of the event log, each with `node`, `event` and `fields`."""
    metrics: Mapping[str, float]
    """What the game would measure if it ended now, by name. Empty until its last move is a second old."""

    def reported(self, event: str) -> list[dict[str, Any]]:
        """Return the fields of each event with this name, and its `node`."""
        return [{**row.fields, "node": row.node} for row in self.events if row.event == event]


class Challenge(NamedTuple):
    """One sentence that says what to achieve, one that says how, and a function whose result is true once it is met."""

    goal: str
    hint: str
    is_met: Callable[[Played], object]
