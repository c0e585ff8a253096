"""What a pattern declares for `chaosctl play`, the game in which a player injects faults by hand.

A `Challenge` gives the player a goal, whose solution shows what the pattern teaches. The *clients' card* is a box on
the game's page that compares what clients were told with the data of the nodes, in one `CardLine` per sentence. A
`Remedy` is another design, on which the player can replay the same moves.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, NamedTuple

TablesByName = Mapping[str, Mapping[str, Mapping[str, str]]]
"""The tables in `Role.variables`, with the texts that the page shows: `tables[name][node][row]` is one value."""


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
    """The data that the nodes have now."""
    final_tables: TablesByName
    """The data that the nodes will have once all faults have healed.

    It distinguishes lost data from data that is still in flight. It is filled in only if the game would fail, so that a
    game which passes never reports lost data.
    """
    damage: Sequence[Any] = ()
    """Each `Damage` that the report would state if the player finished now, with `amount`, `unit` and `effect`."""
    choices: Sequence[Any] = ()
    """For each value that single-decree Paxos has chosen, the acceptance that first completed a quorum for it.

    Each has `ballot` and `value`. No node knows that moment, so `events` does not have it.
    """

    def reported(self, event: str) -> list[dict[str, Any]]:
        """Return the fields of each event with this name, with its `node` and its `time`."""
        return [{**row.fields, "node": row.node, "time": row.time} for row in self.events if row.event == event]

    def confirmed(self, *operations: str) -> list[Any]:
        """Return the calls of these operations whose clients were told "ok"."""
        return [call for call in self.calls if call.invoked.f in operations and call.outcome == "ok"]


class CardLine(NamedTuple):
    """A sentence on the clients' card, which compares what they were told with the data of the nodes."""

    text: str
    is_anomaly: bool = False


class Challenge(NamedTuple):
    """A task for the player.

    `goal` says in one sentence what to achieve, and `hint` says how. `is_met` returns a truthy value once it is
    achieved.
    """

    goal: str
    hint: str
    is_met: Callable[[Played], object]
    moves: tuple[str, ...] = ()
    """The moves that the challenge needs, such as "split" and "send". The page shows other moves only on request."""
    message: str = ""
    """The type of message that the page preselects for the moves "arm" and "drop-next"."""
    metrics: Mapping[str, str] = {}
    """The metrics that measure what the challenge is about, with words for each. The verdict names those above 0."""
    opening: str = ""
    """A write that a client makes before a game without load opens, such as "transfer".

    A run in which no operation finishes has no verdict. So a challenge that breaks the player's first one needs this.
    """


class Remedy(NamedTuple):
    """Another design on which to replay the same moves, or a broken variant that shows what a safeguard does."""

    settings: Sequence[str]
    """The changes to the experiment that give the other design, each written as an argument of `--set`."""
    messages: Mapping[str, str] = {}
    """Maps types of messages to their counterparts in the other design, for the moves that wait for a message."""
    automates: Sequence[str] = ()
    """The operator commands that the other design makes unnecessary. The replay skips them."""
