"""Keeps what a game was before each change of its moves, so that Undo can bring back whatever the change has dropped.

A *change* is a new move, which drops the later moves if the player has gone back in time, or else a control that drops
moves: the reset, and the load, which replaces the player's operations.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import NamedTuple

from chaosctl.faults.row import FaultRow
from chaosctl.play.game import Game
from chaosctl.play.game_file import GameFile
from chaosctl.play.moves import Move, MoveRefused, count_moves


class Checkpoint(NamedTuple):
    """A game just before a change."""

    file: GameFile
    moves: list[Move]
    now_ns: int
    fault_rows: list[FaultRow]
    """They tell when an armed fault has struck, which the file needs, and which the rows of other moves cannot tell."""


class UndoHistory:
    """The changes of one game that have not been undone."""

    def __init__(self, game: Game) -> None:
        self._game = game
        self._checkpoints: list[Checkpoint] = []

    def __len__(self) -> int:
        return len(self._checkpoints)

    @contextmanager
    def change(self, now_ns: int, fault_rows: list[FaultRow]) -> Iterator[None]:
        """Let Undo take back what this block does to the game. A block that raises an error must change nothing."""
        before = Checkpoint(self._game.file, self._game.moves, now_ns, fault_rows)
        yield
        if self._game.moves != before.moves or self._game.file != before.file:
            self._checkpoints.append(before)

    def dropped_moves(self) -> int:
        """Return how many moves the last change has dropped."""
        if not self._checkpoints:
            return 0
        kept = set(map(id, self._game.moves))  # By identity, because a new move may equal one that it replaces.
        return count_moves(move for move in self._checkpoints[-1].moves if id(move) not in kept)

    def pop(self) -> Checkpoint:
        """Return the game before the last change, and forget that change. Raises MoveRefused if there is none."""
        if not self._checkpoints:
            raise MoveRefused("There is no move to undo.")
        return self._checkpoints.pop()
