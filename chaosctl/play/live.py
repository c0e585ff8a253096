"""Plays a game on real processes. Time cannot stop there, so a move is injected at once.

The run happens in a child process (`driver.py`), so that drawing cannot delay its messages. This process sends the
moves to the child's stdin, and learns what has happened by reading the run's log files as they grow.
"""

import subprocess
import threading
import time
from bisect import bisect_left
from contextlib import suppress
from operator import attrgetter
from pathlib import Path
from typing import Any

import msgspec

from chaosctl.experiment.toml.dump import dump
from chaosctl.faults.row import FaultRow
from chaosctl.play.driver import Begun, ChangeFaults, FinishGame, GameJob
from chaosctl.play.engine import Engine, Forecast, PlaybackControl
from chaosctl.play.game import Game
from chaosctl.play.moves import Move, MoveRefused, PlayerCommand
from chaosctl.play.results import damage_so_far, forecast_of
from chaosctl.recording.files import folder as layout
from chaosctl.recording.files.digests import writing
from chaosctl.recording.files.log_files import GrowingLog, read_rows
from chaosctl.recording.files.stored_run import read_run
from chaosctl.recording.records import EventRow, MessageRow, Operation
from chaosctl.runner.result import Failed
from chaosctl.search.recorded import judge_again
from chaosctl.services.process.programs import python_command
from chaosctl.support.error_messages import converting_errors
from chaosctl.support.errors import ChaosctlError, RunError
from chaosctl.support.units import NS_PER_MS, NS_PER_S

LAG_NS = 250 * NS_PER_MS
"""The picture is this far behind the run, which writes its files every 100 ms."""

KEPT_MESSAGES_NS = 5 * NS_PER_S
POLL_S = 0.05

CHECK_PAUSE_S = 1.0
CHECK_PAUSE_FACTOR = 10
"""The checks rest this many times as long as they have run, or CHECK_PAUSE_S, so that the nodes keep their CPU."""


class Live(Engine):
    """Follows a run in a child process, and sends it the moves.

    The child gets a `GameJob`, and reports `Begun` once its system has started. It then gets `ChangeFaults` for each
    move, and at last `FinishGame`. It may report `Failed` before or after `Begun`. A game that has begun is saved even
    then, and `finish` raises the error afterwards.
    """

    max_length_ns = 600 * NS_PER_S

    def __init__(self, game: Game, results: Path) -> None:
        super().__init__(game, results)
        self._begun: Begun | None = None
        self._failed: Failed | None = None
        self._logs: list[GrowingLog[Any]] = []
        self._forecast: Forecast | None = None
        # The child gets a session of its own, so that the terminal's Ctrl-C does not reach it. It stops when its stdin
        # is closed.
        self._child = subprocess.Popen(
            python_command("chaosctl.play.driver"),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            start_new_session=True,
        )
        self._send(GameJob(game.text_without_moves(), str(game.file.path), str(results)))
        self._reader = threading.Thread(target=self._read_reports, daemon=True)
        self._reader.start()

    @property
    def waits_for(self) -> str:
        return "" if self._begun else "Starting the nodes"

    @property
    def moves_until_ns(self) -> int:
        return max([self._run_time_ns(), *(move.time_ns for move in self.game.moves)])

    @property
    def forecast(self) -> Forecast | None:
        """What the rows so far show to be wrong, and after `finish` the verdict. Nobody can foresee a real run."""
        return self._forecast

    def play(self) -> None:
        next_check_s = 0.0
        while not self.is_over and self._child.poll() is None:
            if self._run_time_ns() >= self.max_length_ns:
                self.end_at_max_length()
                return
            start_s = time.monotonic()
            if self._begun and start_s >= next_check_s:
                self._look_for_damage()
                spent_s = time.monotonic() - start_s
                next_check_s = time.monotonic() + max(CHECK_PAUSE_S, CHECK_PAUSE_FACTOR * spent_s)
            time.sleep(POLL_S)

    def _look_for_damage(self) -> None:
        # A check of the user may not cope with half a run. If it is broken, the finished run reports that.
        with suppress(ChaosctlError), converting_errors():
            self._forecast = damage_so_far(self.game.plan, self.game.info, self.rows, self.now_ns)

    def finish(self) -> Path:
        end_ns = self.game.end_ns(self.moves_until_ns, self.rows.faults)
        try:
            if self._begun:
                self._send(FinishGame(end_ns))
                self._child.wait()
        finally:  # A second Ctrl-C cuts the run short, and still keeps the game.
            assert self._child.stdin, "it is a pipe"
            with suppress(BrokenPipeError):
                self._child.stdin.close()
            self._child.wait()
            self._reader.join()
            if self._begun:
                self._save(Path(self._begun.folder), end_ns)
        if self._failed:
            raise self._failed.as_exception()
        if not self._begun:
            raise RunError("the game ended before the system had started, so there is nothing to save.")
        folder = Path(self._begun.folder)
        run = read_run(folder)
        if self.game.file.has_thresholds and run.recording.complete:
            # The run began with a file that had no faults, and so lacked the thresholds that need a fault. The saved
            # file has these thresholds, so judge the run again.
            run = judge_again(folder, [], write=True)
        if run.verdict:
            self._forecast = forecast_of(self.game.plan, run, self.now_ns, end_ns, {})
        return folder

    def advance(self) -> None:
        if self._begun:
            all_rows: tuple[list[Any], ...] = self.rows
            for rows, log in zip(all_rows, self._logs, strict=True):
                rows.extend(log.new_rows())
            self.now_ns = max(0, self._run_time_ns() - LAG_NS)
            messages = self.rows.messages
            del messages[: bisect_left(messages, self.now_ns - KEPT_MESSAGES_NS, key=attrgetter("time"))]
        super().advance()

    def move(self, command: PlayerCommand) -> None:
        self.require_start()
        for move in self.game.make_move(command, self.moves_until_ns, self.rows):
            start = {"name": move.start.name, **move.start.table} if move.start else None
            self._send(ChangeFaults(start, move.ends))

    def control(self, control: PlaybackControl) -> None:  # noqa: ARG002 - none is possible.
        raise MoveRefused("Real processes run in real time. Only a simulation can pause, go back and undo.")

    def _save(self, folder: Path, end_ns: int) -> None:
        """Save the game with the times at which its moves took effect, and put the same file into the run's folder."""
        rows = list(read_rows(folder / layout.FAULTS_FILE, FaultRow))
        times_ns = {(row.name, row.phase): row.time for row in rows}
        moves = []
        for move in self.game.moves:
            if fault := move.start:
                # An armed fault, which waits for a message or an event, keeps the time at which it began to wait.
                applied_ns = times_ns.get((fault.name, "applied"), move.time_ns)
                moves.append(Move(move.time_ns if fault.is_armed else applied_ns, fault))
            for name in move.ends:
                healed_ns = times_ns.get((name, "healed"), move.time_ns)
                moves.append(Move(healed_ns, None, ends=(name,)))
        # The file rounds up both `at` and `duration` to a millisecond, and each fault must still end within the run.
        end_ns = max([end_ns, *(move.time_ns + 2 * NS_PER_MS for move in moves)])
        tables = self.game.tables(moves, rows, until_ns=end_ns)
        self.game.file.save(end_ns, tables)
        played = self.game.file.plan_until(end_ns, tables).experiment
        with writing(folder, layout.EXPERIMENT_FILE):
            layout.write_text(folder / layout.EXPERIMENT_FILE, dump(played, portable=True))

    def _run_time_ns(self) -> int:
        return time.monotonic_ns() - self._begun.zero_ns if self._begun else 0

    def _send(self, order: GameJob | ChangeFaults | FinishGame) -> None:
        assert self._child.stdin, "it is a pipe"
        with suppress(BrokenPipeError):  # `finish` reports why the child has ended.
            self._child.stdin.write(msgspec.json.encode(order) + b"\n")
            self._child.stdin.flush()

    def _read_reports(self) -> None:
        assert self._child.stdout, "it is a pipe"
        with self._child.stdout as lines:
            for line in lines:
                report = msgspec.json.decode(line, type=Begun | Failed)
                if isinstance(report, Failed):
                    self._failed = report
                    continue
                folder = Path(report.folder)
                self._logs = [  # In the order of the fields of `self.rows`.
                    GrowingLog(folder / layout.HISTORY_FILE, Operation),
                    GrowingLog(folder / layout.EVENTS_FILE, EventRow),
                    GrowingLog(folder / layout.FAULTS_FILE, FaultRow),
                    GrowingLog(folder / layout.MESSAGES_FILE, MessageRow),
                ]
                self._begun = report  # Last, because `advance` in another thread then relies on the logs.
