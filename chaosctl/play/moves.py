"""The moves of a player, and how an experiment file spells them.

A move starts a fault on named nodes, ends faults, or sends an operation. A click on "Crash" at 1.2 s and one on
"Restart" at 2 s become:

    [[faults]]
    name = "crash-n2"
    kind = "crash"
    target = "n2"
    at = "1.2s"
    duration = "800ms"

A fault is *armed* if it does not start at once, but waits for a *step* of the protocol: the next message or event of
some type. For example, the player can arm a crash of n1 at the next "vote". Only the rows of faults.jsonl tell when
that step came.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, Literal, NamedTuple

import msgspec

from chaosctl.experiment.values import TomlTable, duration_text
from chaosctl.faults.row import FaultRow
from chaosctl.support.units import NS_PER_MS

Action = Literal[
    "crash", "pause", "isolate", "slow", "cut", "split", "arm", "drop-next", "drop", "operate",
    "restart", "heal", "end", "send", "load-off",
]  # fmt: skip


class MoveRefused(Exception):
    """A move would have no effect, or is not possible. The text tells the player why."""


class PlayerCommand(msgspec.Struct, forbid_unknown_fields=True):
    """What the player asks for.

    The meaning of `name` and `value` depends on the action:

        arm, drop-next   `name` is the label of a step, as in `FaultMenu.steps`
        operate          `name` is the label of an operator's command, as in `FaultMenu.commands`
        end              `name` is the fault to end
        send             `name` is the operation, and `value` is its value
        drop             `value` is the ID of the message
    """

    action: Action
    nodes: list[str] = []
    name: str = ""
    value: Any = None


class PlayerFault(NamedTuple):
    """A fault of the player, with its table for `[[faults]]` but without times."""

    name: str
    words: str
    """What it does while it lasts, such as "n2 is down". It is empty if the fault `is_instant`."""
    table: TomlTable
    state: Literal["down", "paused", "slow", ""] = ""
    nodes: frozenset[str] = frozenset()
    """The nodes that the fault puts into `state`."""
    cuts: frozenset[frozenset[str]] = frozenset()
    """The links that the fault cuts, each as the set of its two nodes."""
    armed_words: str = ""
    """What the page says while the fault is armed, such as "n2 will crash at the next message vote"."""
    is_instant: bool = False
    """Whether it ends by itself as soon as it has started."""

    @property
    def is_armed(self) -> bool:
        """Whether it starts at a step of the protocol, and not at once."""
        return "when" in self.table


class Move(NamedTuple):
    """Starts a fault, ends others, or adds to the script.

    Each click has a millisecond of its own. A crash or a pause of several nodes is one `Move` for each of them in that
    millisecond, so that the player can restart them one by one.
    """

    time_ns: int
    start: PlayerFault | None
    ends: tuple[str, ...] = ()
    turns_load_off: bool = False
    script: tuple[TomlTable, ...] = ()
    """The operations that the move adds to the script."""


class MoveTables(NamedTuple):
    """What moves put into the file. `script` is None while the load is on."""

    faults: list[TomlTable]
    script: list[TomlTable] | None = None


def count_moves(moves: Iterable[Move]) -> int:
    """Return the number of these moves as the player counts them: one for each click."""
    return len({move.time_ns for move in moves})


def fault_tables(moves: list[Move], rows: Sequence[FaultRow], until_ns: int | None) -> Iterator[TomlTable]:
    """Yield the `[[faults]]` of a game that ends at `until_ns`, or that goes on if that is None.

    The `duration` of an armed fault counts from its step: a crash that is armed at 1 s, strikes at 1.5 s and is ended
    at 2 s gets `at = "1s"` and `duration = "500ms"`. If the fault or the game ends before the step, the fault is left
    out, because a fault without an effect would make the verdict unknown.
    """
    ends_ns = end_times_ns(moves)
    for move in moves:
        fault = move.start
        if fault is None:
            continue
        end_ns = ends_ns.get(fault.name)
        deadline_ns = end_ns or until_ns
        if fault.is_armed and deadline_ns:
            struck_ns = times_of("applied", rows, deadline_ns - 1).get(fault.name)
            if not struck_ns:
                continue
        else:
            struck_ns = move.time_ns
        # A fault that drops a message under way has its own `at`, because it must start before the message was sent.
        table = {"name": fault.name, **fault.table, "at": fault.table.get("at") or time_text(move.time_ns)}
        if end_ns is not None:
            table["duration"] = time_text(end_ns - struck_ns)
        yield table


def script_entry(time_ns: int, node: str, f: str, value: Any) -> TomlTable:
    """Return a table for `workload.script`. An operation of the load keeps its exact time, down to the nanosecond."""
    at = f"{time_ns}ns" if time_ns % NS_PER_MS else time_text(time_ns)
    entry: TomlTable = {"at": at, "node": node, "f": f}
    if value is not None:
        entry["value"] = value
    return entry


def end_times_ns(moves: list[Move]) -> dict[str, int]:
    """Return when the player has ended each fault, by its name."""
    ends_ns: dict[str, int] = {}
    for move in moves:
        ends_ns |= dict.fromkeys(move.ends, move.time_ns)
    return ends_ns


def times_of(phase: str, rows: Sequence[FaultRow], until_ns: int) -> Mapping[str, int]:
    """Return when each fault last reached this phase, up to `until_ns`, by the name of the fault."""
    return {row.name: row.time for row in rows if row.phase == phase and row.time <= until_ns}


def time_text(time_ns: int) -> str:
    """Return a time, rounded up to a whole millisecond."""
    milliseconds = (time_ns + NS_PER_MS - 1) // NS_PER_MS
    return duration_text(milliseconds / 1000)
