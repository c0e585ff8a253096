"""`Engine` is what the web server needs of a running game. simulated.py and live.py implement it.

An engine runs the experiment, takes the player's moves, and keeps the time that the page shows. A simulation offers two
more things. A *forecast* is the verdict that the game would get if the player finished now. A *comparison* has two
*sides*: the moves as they were played, and the same moves with a remedy, which is another design.
"""

import time
from pathlib import Path
from typing import Literal, NamedTuple

import msgspec

from chaosctl.node.challenge import TablesByName
from chaosctl.play.data import NodeSnapshot
from chaosctl.play.game import Game
from chaosctl.play.moves import MoveRefused, PlayerCommand, PlayerFault
from chaosctl.play.undo import UndoHistory
from chaosctl.recording.files.recorder import Rows
from chaosctl.recording.files.verdict_document import Damage
from chaosctl.recording.recording import RunInfo
from chaosctl.runner.plan import Plan
from chaosctl.support.units import NS_PER_S

MAX_STARTUP_NS = 3 * NS_PER_S
"""After this time, a player may break even a system that has served nobody yet."""


class NotSimulatedYet(Exception):
    """A step needs rows that the simulation has not recorded yet. Nothing has changed, so the caller can try again."""


class PlaybackControl(msgspec.Struct, forbid_unknown_fields=True):
    """A request of the page that controls the playback. Its `action` is one of the following.

    pause     pause, or continue after a pause
    step      go to the next recorded row, and pause
    back      go to the previous recorded row, and pause
    latest    go to the last move, if the player has gone back before it
    speed     set the speed to `value`
    stop      go back to the run time `value`, in seconds, and pause; in a comparison, also forward
    undo      take back the last change of the moves (undo.py)
    reset     drop all moves
    load-on   replace the player's operations with a generated load
    cure      show the side with the remedy `name`, or without a name the side as played
    close     leave the comparison, and return to the game
    """

    action: Literal["pause", "step", "back", "latest", "speed", "stop", "undo", "reset", "load-on", "cure", "close"]
    value: float = 0.0
    name: str = ""


class Forecast(msgspec.Struct):
    """The verdict on the file that would be saved if the player finished at `time_ns`."""

    time_ns: int
    end_ns: int
    """When the faults would heal. If the last fault has only just started, it gets some time to have an effect."""
    verdict: str
    answer: str
    """What would have happened to the data and to the clients."""
    violation: str
    """Why the verdict would be "fail", in a few words of that answer. It is empty for any other verdict."""
    final_tables: TablesByName
    """The data of the nodes after the faults have healed. It is empty unless the verdict is "fail"."""
    damage: tuple[Damage, ...] = ()
    """The damage for which checks would fail."""


class RemedyComparison(msgspec.Struct):
    """The same moves without and with a remedy. Each row has a label and the two results."""

    remedy: str
    rows: list[tuple[str, str, str]]
    note: str
    """How the remedy is written in a file."""
    start_ns: int
    end_ns: int
    """Between these times, the player can watch either side."""
    left_at_ns: int
    """The time at which the game goes on afterwards. Neither side has the moves after it."""
    shows_remedy: bool = True


class ShownRun(NamedTuple):
    """The run that the page shows: the game, or one side of a comparison."""

    plan: Plan
    info: RunInfo
    rows: Rows
    snapshots: dict[str, NodeSnapshot]
    """What each node holds now, if chaosctl can look into the nodes."""
    forecast: Forecast | None


class Engine:
    """Runs a game. `play` and `finish` are called in the main thread, and the rest by the server, one at a time."""

    max_length_ns: int
    """The run time at which a game ends by itself."""

    def __init__(self, game: Game, results: Path) -> None:
        self.game = game
        self.results = results
        self.rows = Rows([], [], [], [])
        """The recording so far. It reaches beyond `now_ns`, so that the page knows when each message will arrive."""
        self.now_ns = 0
        self.speed = 1.0
        self.is_paused = False
        self.comparison: RemedyComparison | None = None
        self.remedies: list[str] = []
        """The labels of the remedies with which the moves so far can be played again."""
        self.undo_history = UndoHistory(game)
        self.is_over = False
        self.why_over = ""
        """A sentence if the game has ended by itself, and not at the player's wish."""
        self.watched_s = time.monotonic()
        """When the page last asked for a picture."""

    @property
    def waits_for(self) -> str:
        """Why time stands still although the player has not paused it, or ""."""
        raise NotImplementedError

    @property
    def is_running(self) -> bool:
        """Whether the next picture will show a later time."""
        return not (self.is_paused or self.is_over or self.waits_for)

    @property
    def moves_until_ns(self) -> int:
        """The time up to which moves count as made. On real processes it is after `now_ns`, as the picture lags."""
        return self.now_ns

    @property
    def pace(self) -> float:
        """The speed at which time passes now. For a moment, it may be below the `speed` that the player chose."""
        return self.speed

    @property
    def forecast(self) -> Forecast | None:
        """The newest verdict on the moves that count as made, if there is one."""
        return None

    @property
    def later_moves(self) -> int:
        """How many moves the player has gone back before. A new move replaces them, and a saved game lacks them."""
        return 0

    def faults(self) -> tuple[list[PlayerFault], list[PlayerFault]]:
        """Return the faults of the shown run that are active now, and those that are armed."""
        return self.game.faults_at(self.moves_until_ns, self.rows.faults)

    def view(self) -> ShownRun:
        return ShownRun(self.game.plan, self.game.info, self.rows, {}, self.forecast)

    def play(self) -> None:
        """Produce rows until the game `is_over`. Raises ChaosctlError if the system cannot run."""
        raise NotImplementedError

    def finish(self) -> Path:
        """Save the game, heal its faults, and return the folder of the judged run. Raises ChaosctlError."""
        raise NotImplementedError

    def end(self, why: str = "") -> None:
        """Make `play` return. A signal handler may call this, so it takes no lock."""
        if not self.is_over:
            self.why_over = why
        self.is_over = True

    def advance(self) -> None:
        """Let time pass, because the page wants the next picture."""
        self.watched_s = time.monotonic()
        if self.now_ns >= self.max_length_ns:
            self.end_at_max_length()

    def end_at_max_length(self) -> None:
        self.end(f"The game has ended by itself, because a game lasts at most {self.max_length_ns // NS_PER_S} s.")

    def move(self, command: PlayerCommand) -> None:
        """Make a move now. Raises MoveRefused."""
        raise NotImplementedError

    def control(self, control: PlaybackControl) -> None:
        """Change how time passes. Raises MoveRefused or NotSimulatedYet."""
        raise NotImplementedError

    def require_start(self) -> None:
        """Raise MoveRefused while the cluster is starting, because so early a fault would make the verdict unknown.

        The cluster is ready once it has served a client, or at the latest after MAX_STARTUP_NS.
        """
        if self.game.has_load(self.game.moves):
            is_ready = any(row.type == "ok" and row.time <= self.now_ns for row in self.rows.operations)
        elif leader_event := self.game.info.leader_event:  # No client will come, so wait for a leader instead.
            is_ready = any(row.event == leader_event and row.time <= self.now_ns for row in self.rows.events)
        else:
            is_ready = True
        if not is_ready and self.now_ns < MAX_STARTUP_NS:
            raise MoveRefused("The cluster is still starting. Try again in a moment.")
