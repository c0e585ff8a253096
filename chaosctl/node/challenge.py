"""What a pattern declares for `chaosctl play`: a goal that leads to its lesson, the clients' card, and remedies."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, NamedTuple

TablesByName = Mapping[str, Mapping[str, Mapping[str, str]]]
"""The tables of `Role.variables` as the page words them: by name, then by node, and then by row."""


class Played(NamedTuple):
    """What has happened in a game so far."""

    now_ns: int
    options: Any
    """An instance of the pattern's `Options`."""
    calls: Sequence[Any]
    """The operations of the clients, each with `invoked`, `completed`, `outcome` and `result`."""
    events: Sequence[Any]
    """The rows of the event log, each with `time`, `node`, `event` and `fields`."""
    tables: TablesByName
    final_tables: TablesByName
    """What they will hold once all faults have healed. That tells lost data from data that is on its way. It is empty
    unless the game would fail, so that a game which passes never reports lost data."""

    def reported(self, event: str) -> list[dict[str, Any]]:
        """Return the fields of each event with this name, with its `node` and its `time`."""
        return [{**row.fields, "node": row.node, "time": row.time} for row in self.events if row.event == event]

    def confirmed(self, *operations: str) -> list[Any]:
        """Return the calls of these operations whose clients were told "ok"."""
        return [call for call in self.calls if call.invoked.f in operations and call.outcome == "ok"]


class CardLine(NamedTuple):
    """A sentence on the clients' card, which compares what they were told with the data of the nodes."""

    text: str
    is_harm: bool = False


class Challenge(NamedTuple):
    """One sentence that says what to achieve, one that says how, and a function whose result is true once it is met."""

    goal: str
    hint: str
    is_met: Callable[[Played], object]
    moves: tuple[str, ...] = ()
    """Those that it needs, such as "split" and "send". The page shows the others on request."""
    message: str = ""
    """The type that the moves "arm" and "drop-next" offer first."""


class Remedy(NamedTuple):
    """Another design on which to replay the same moves, or a broken variant that shows what a safeguard does."""

    settings: Sequence[str]
    """Written as for `--set`."""
    messages: Mapping[str, str] = {}
    """For a move that waits for a message, the matching one of the other design."""
