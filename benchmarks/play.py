"""How much does a frame of `chaosctl play` cost, and how soon does a move take effect?

Raft with five nodes is played through HTTP, at the usual load of a game and at ten times that. No browser runs.

A frame is measured in the CPU time of the server's threads, so the simulation that runs ahead meanwhile is left out.
A move makes chaosctl simulate the game again from its start, so it takes longest at the end. Each of its times runs
from the request of the move to the first frame that shows its result, while frames are fetched as often as the page
does. The player stops time for each move.
"""

import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import chdir
from functools import partial
from typing import Any, NamedTuple

import psutil

from benchmarks.rows import Row, Size
from chaosctl.play.game_file import RATE
from chaosctl.support.units import NS_PER_S
from tests.play.player import PATIENCE_S, Player, playing

FRAME_GOAL_MS = 15
EFFECT_GOAL_S = 0.5
"""For the usual load."""

POLL_S = 0.07
"""As in page.js."""

MOVE_TIMES_S = {Size.TINY: [2], Size.NORMAL: [2, 8, 14, 20], Size.LONG: [2, 8, 14, 20, 40, 60]}
PAUSED_FRAMES = 20

Frame = dict[str, Any]


class Delays(NamedTuple):
    """The seconds from a move until frames have its fault, its effect, and a verdict."""

    named_s: float
    effect_s: float
    verdict_s: float


class Watcher:
    """Asks for frames as the page does, and counts those with a picture, with their cost."""

    def __init__(self, player: Player) -> None:
        self.player = player
        self.picture_count = 0
        self._process = psutil.Process(player.process.pid)

    def frame(self) -> Frame:
        frame: Frame = self.player.frame()
        self.picture_count += frame["picture"] is not None
        return frame

    def until(self, is_shown: Callable[[Frame], object]) -> Frame:
        deadline_s = time.monotonic() + PATIENCE_S
        while not is_shown(frame := self.frame()):
            assert time.monotonic() < deadline_s, "it did not happen"
            time.sleep(POLL_S)
        return frame

    def ms_per_picture(self, watch: Callable[[], object]) -> float:
        start_s, start_count = self._server_cpu_s(), self.picture_count
        watch()
        return 1000 * (self._server_cpu_s() - start_s) / (self.picture_count - start_count)

    def _server_cpu_s(self) -> float:
        """Return the CPU time of all threads but the main one, which simulates."""
        main = min(self._process.threads(), key=lambda thread: thread.id != self._process.pid)
        total = self._process.cpu_times()
        return float(total.user + total.system - main.user_time - main.system_time)


def measure(size: Size) -> Iterator[Row]:
    rates = [RATE] if size is Size.TINY else [RATE, 10 * RATE]
    for rate in rates:
        settings = "--set", f"workload.rate={rate}"
        with tempfile.TemporaryDirectory() as folder, chdir(folder), playing("raft", *settings) as player:
            yield from _measure_game(Watcher(player), rate, MOVE_TIMES_S[size])


def _measure_game(watcher: Watcher, rate: int, times_s: list[int]) -> Iterator[Row]:
    player = watcher.player
    player.wait_until_served()  # A move is refused before the first picture is there.
    player.post("time", action="speed", value=1)
    running_ms, paused_ms, delays = [], [], []
    for time_s in times_s:
        running_ms.append(watcher.ms_per_picture(partial(_run_until, watcher, time_s)))
        player.post("time", action="stop", value=time_s)
        watcher.until(lambda frame: frame["picture"])
        paused_ms.append(watcher.ms_per_picture(lambda: [watcher.frame() for _ in range(PAUSED_FRAMES)]))
        delays.append(_move(watcher))
        player.post("time", action="pause")

    load = f"{rate} requests/s"
    note = f"the mean CPU time in the slowest part of {times_s[-1]} simulated seconds"
    yield Row(f"A frame while time runs, {load}", max(running_ms), "ms", at_most=FRAME_GOAL_MS, note=note)
    yield Row(f"A frame while time stands still, {load}", max(paused_ms), "ms", at_most=FRAME_GOAL_MS, note=note)

    goal_s = EFFECT_GOAL_S if rate == RATE else None
    note = f"a crash after {times_s[0]} simulated seconds, where a game opens"
    yield Row(f"Until the data shows an early move, {load}", delays[0].effect_s, "s", at_most=goal_s, note=note)
    yield Row(f"Until the verdict after an early move, {load}", delays[0].verdict_s, "s", note=note)

    slowest = Delays(*map(max, zip(*delays, strict=True)))
    note = f"the slowest of {len(times_s)} crashes and restarts in {times_s[-1]} simulated seconds"
    yield Row(f"Until the page names a move, {load}", slowest.named_s * 1000, "ms", note=note)
    yield Row(f"Until the data shows a move, {load}", slowest.effect_s, "s", at_most=goal_s, note=note)
    yield Row(f"Until the verdict after a move, {load}", slowest.verdict_s, "s", note=note)


def _run_until(watcher: Watcher, time_s: int) -> None:
    watcher.until(lambda frame: frame["picture"] and frame["now_ns"] >= time_s * NS_PER_S)


def _move(watcher: Watcher) -> Delays:
    """Crash n1, or restart it if it is down."""
    faults = watcher.frame()["faults"]
    start_s = time.monotonic()
    refusal = watcher.player.post("move", action="restart" if faults else "crash", nodes=["n1"])
    assert not refusal, refusal

    def seconds_until(is_shown: Callable[[Frame], object]) -> float:
        watcher.until(is_shown)
        return time.monotonic() - start_s

    status = "running" if faults else "down"
    return Delays(
        seconds_until(lambda frame: frame["faults"] != faults),
        seconds_until(lambda frame: frame["picture"] and frame["picture"]["nodes"][0]["status"] == status),
        seconds_until(lambda frame: frame["forecast"]),
    )
