"""Plays a game in simulation. A move injects nothing: it changes the file, which is then simulated from its start.

A fault that is injected into a running simulation can come in another order among the events of its instant, and the
saved file would then give another history. A new simulation costs about 30 ms for each second of the game. In return,
rewinding only shows earlier rows, undo only drops a move, and the verdict so far is that of one more simulation.

The main thread simulates, because only there can the watchdog stop a pattern that loops for ever.
"""

import time
from bisect import bisect_right
from collections.abc import Iterator
from contextlib import closing, contextmanager
from operator import attrgetter
from pathlib import Path

from chaosctl.analysis.history.files.recorder import Recorder, Rows
from chaosctl.analysis.history.files.stored_run import StoredExperiment, StoredRun
from chaosctl.experiment.values import TomlTable
from chaosctl.play.engine import Control, Engine, Forecast
from chaosctl.play.game import Command, Game, Move, Refused
from chaosctl.play.picture import MAX_FLIGHT_NS
from chaosctl.reports.summary.summary import summary_of
from chaosctl.runner.conductor import Conductor
from chaosctl.runner.hosting import host_simulation_in_memory
from chaosctl.runner.planning import load_plan
from chaosctl.runner.result import RunStatus
from chaosctl.runner.run import conclude, conduct, run_in_simulation
from chaosctl.support.errors import ChaosctlError, RunError
from chaosctl.support.text import as_sentence, printable
from chaosctl.support.units import NS_PER_MS, NS_PER_S

SPEEDS = (0.01, 0.05, 0.2, 1.0)
FIRST_SPEED = 0.05
"""A message of 10 ms then travels for 0.2 s."""

LEAD_NS = 8 * NS_PER_S
"""How far a simulation runs ahead of the page. The next one starts when half of that is used up."""

MAX_FRAME_S = 0.25
"""A page that asks more rarely is hidden or slow, and must not miss anything."""

FORECAST_PAUSE_S = 0.5
POLL_S = 0.01


class Take:
    """One simulation of some moves, which may still be under way. The page may show it up to `end_ns`."""

    def __init__(self, game: Game, moves: list[Move], end_ns: int) -> None:
        self.moves = moves
        self.end_ns = end_ns
        self.margin_ns = MAX_FLIGHT_NS * game.plan.subject.timeouts.factor
        """It runs this much further, because a message that has not arrived yet would look lost."""
        self.recorder = Recorder.in_memory()
        self.status = RunStatus()
        self._conductor: Conductor | None = None

    @property
    def reached_ns(self) -> int:
        """The run time before which the page may show it now."""
        if not (self._conductor and self._conductor.journal.has_begun):
            return 0
        return min(self.end_ns, self._conductor.clock.now_ns() - self.margin_ns)

    async def run_load(self, conductor: Conductor) -> None:
        self._conductor = conductor
        with closing(conductor):
            await conductor.start()
            await conductor.run_load_and_faults()


class Simulated(Engine):
    """Shows the rows of the newest `Take` that has caught up with the page."""

    max_length_ns = 120 * NS_PER_S

    def __init__(self, game: Game, results: Path) -> None:
        super().__init__(game, results)
        self.speed = FIRST_SPEED
        self._shown = self._newest = Take(game, [], 0)
        self._status = RunStatus()
        """Of the simulation that the main thread runs now. A move interrupts it."""

    @property
    def waits_for(self) -> str:
        is_current = self._shown.moves is self.game.moves and self._shown.reached_ns > self.now_ns
        return "" if is_current else "Simulating"

    # The main thread.

    def play(self) -> None:
        next_forecast_s = 0.0
        while not self.is_over:
            moves, now_ns = self.game.moves, self.now_ns
            if self._newest.moves is not moves or self._newest.end_ns < now_ns + LEAD_NS // 2:
                self._simulate(moves, max([now_ns, *(move.time_ns for move in moves)]) + LEAD_NS)
                next_forecast_s = 0.0
            elif time.monotonic() >= next_forecast_s and not (self.forecast and self.forecast.time_ns == now_ns):
                start_s = time.monotonic()
                self._make_forecast(moves, now_ns)
                spent_s = time.monotonic() - start_s
                next_forecast_s = time.monotonic() + max(FORECAST_PAUSE_S, spent_s)  # The browser needs a CPU too.
            else:
                time.sleep(POLL_S)

    def _simulate(self, moves: list[Move], end_ns: int) -> None:
        take = Take(self.game, moves, end_ns)
        ending = end_ns + take.margin_ns, self.game.tables(moves, self.rows.faults)
        self._newest, self._status = take, take.status
        with self._saving_at_errors(*ending):
            if self._is_wanted(moves):
                host_simulation_in_memory(take.run_load, self.game.plan_until(*ending), take.recorder, take.status)
        if not (take.status.complete or take.status.interrupted) and self._is_wanted(moves):
            # It has reached a limit, such as a busy loop. The report on the saved file will explain that.
            self.max_length_ns = max(0, take.reached_ns - NS_PER_MS)

    def _make_forecast(self, moves: list[Move], now_ns: int) -> None:
        if not moves or moves[0].time_ns > now_ns:
            return
        end_ns, faults = self._ending_at(moves, now_ns, self._newest.recorder.rows())
        recorder = Recorder.in_memory()
        status = self._status = RunStatus()
        with self._saving_at_errors(end_ns, faults):
            plan = self.game.plan_until(end_ns, faults)
            if self._is_wanted(moves):
                host_simulation_in_memory(conduct, plan, recorder, status)
        if not self._is_wanted(moves):
            return
        result = conclude(plan, None, recorder, status)
        experiment = StoredExperiment(highlight=plan.experiment.highlight)
        run = StoredRun(Path(), {}, result.recording, result.verdict, result.metrics, experiment)
        summary = summary_of(run)
        is_explained = summary.consistency.result == "fail" or not summary.reasons
        why = summary.consistency.value if is_explained else summary.reasons[0]
        metrics = "; ".join(f"{row.name}: {row.value}" for row in (summary.downtime, *summary.metrics))
        if self._is_wanted(moves):
            self.forecast = Forecast(now_ns, end_ns, result.verdict.verdict, as_sentence(printable(why)), metrics)

    @contextmanager
    def _saving_at_errors(self, end_ns: int, faults: list[TomlTable]) -> Iterator[None]:
        try:
            yield
        except ChaosctlError as error:
            self.game.save(end_ns, faults)
            raise RunError(f"{error}\nthe game that has led to this is in {self.game.file}") from error

    def _is_wanted(self, moves: list[Move]) -> bool:
        """Return whether these are still the moves. Ask after setting `_status`, or a move could miss that status."""
        return moves is self.game.moves and not self.is_over

    def _ending_at(self, moves: list[Move], now_ns: int, rows: Rows) -> tuple[int, list[TomlTable]]:
        return self.game.end_ns(now_ns, rows.faults), self.game.tables(moves, rows.faults, until_ns=now_ns)

    def finish(self) -> Path:
        self.game.save(*self._ending_at(self.game.moves, self.now_ns, self.rows))
        folder = run_in_simulation(
            load_plan(self.game.file, seed=None, overrides=[], simulate=True), self.results
        ).folder
        assert folder, "a run with a folder for results has one"
        return folder

    def end(self) -> None:
        super().end()
        self._status.interrupted = True

    # The server's threads.

    def advance(self) -> None:
        elapsed_s = min(MAX_FRAME_S, time.monotonic() - self.watched_s)
        newest = self._newest
        has_caught_up = newest.moves is self.game.moves and newest.reached_ns > self.now_ns
        # Without a move, a new take only reaches further, so the old one serves until it is overtaken.
        if has_caught_up and (self._shown.moves is not newest.moves or newest.reached_ns >= self._shown.reached_ns):
            self._shown, self.rows = newest, newest.recorder.rows()
        if not (self.is_paused or self.waits_for):
            self._go_to(self.now_ns + round(elapsed_s * self.speed * NS_PER_S))
        super().advance()

    def move(self, command: Command) -> None:
        self.require_start()
        self.now_ns = self.game.make_move(command, self.now_ns, self.rows.faults).time_ns
        self._saw_new_moves()

    def control(self, control: Control) -> None:
        match control.action:
            case "pause":
                self.is_paused = not self.is_paused
            case "speed" if control.value in SPEEDS:
                self.speed = control.value
            case "step" if not self.waits_for:
                self.is_paused = True
                self._go_to(self._next_row_ns())
            case "rewind":
                self.now_ns = round(max(0, min(self.now_ns, control.value * NS_PER_S)))
                self.forecast = None
            case "undo":
                moves = [move for move in self.game.moves if move.time_ns <= self.now_ns]
                if not moves:
                    raise Refused("There is no move to undo.")
                self.is_paused, self.now_ns, self.game.moves = True, moves[-1].time_ns - 1, moves[:-1]
                self._saw_new_moves()

    def _saw_new_moves(self) -> None:
        self.forecast = None
        self._status.interrupted = True

    def _go_to(self, time_ns: int) -> None:
        self.now_ns = max(self.now_ns, min(time_ns, self._shown.reached_ns - 1))

    def _next_row_ns(self) -> int:
        """Return when the next message is sent or arrives, or the next event or fault happens."""
        times_ns = [self.now_ns + NS_PER_S]
        for rows in self.rows:
            position = bisect_right(rows, self.now_ns, key=attrgetter("time"))
            times_ns += [row.time for row in rows[position : position + 1]]
        return min(times_ns)
