"""How soon does a move of `chaosctl play` take effect?

Raft with five nodes is played through HTTP, at the defaults of a game. A move makes chaosctl simulate the game again
from its start, so it takes longest at the end of the 20 simulated seconds. Each time runs from the request of a move to
the first frame that shows its result, while frames are fetched as often as the page does. No browser runs.
"""

import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import chdir
from typing import Any

from benchmarks.rows import Row, Size
from chaosctl.support.units import NS_PER_S
from tests.play.player import Player, playing, wait_for

EFFECT_GOAL_S = 0.5
LENGTH_S = 20


def measure(size: Size) -> Iterator[Row]:
    times_s = [1] if size is Size.TINY else [1, *range(4, LENGTH_S + 1, 2)]
    with tempfile.TemporaryDirectory() as folder, chdir(folder), playing("raft", "--set", "workload.rate=10") as player:
        player.wait_until_served()  # A move is refused before the first picture is there.
        player.post("time", action="speed", value=1)
        delays_s = [_move_at(player, time_s) for time_s in times_s]
    shown_s, effect_s, verdict_s = map(max, zip(*delays_s, strict=True))
    note = f"the slowest of {len(times_s)} crashes and restarts in {times_s[-1]} simulated seconds"
    yield Row("Until the page names a move", shown_s * 1000, "ms", note=note)
    first = "after 1 simulated second, where a game opens"
    yield Row("Until the data shows an early move", delays_s[0][1], "s", at_most=EFFECT_GOAL_S, note=first)
    yield Row("Until the data shows a move", effect_s, "s", at_most=EFFECT_GOAL_S, note=note)
    yield Row("Until the verdict after a move", verdict_s, "s", note=note)


def _move_at(player: Player, time_s: int) -> tuple[float, float, float]:
    """Crash n1 or restart it, and return the seconds until frames have the fault, its effect, and a verdict."""
    faults = wait_for(lambda: (frame := player.frame())["now_ns"] >= time_s * NS_PER_S and frame)["faults"]
    start_s = time.monotonic()
    refusal = player.post("move", action="restart" if faults else "crash", nodes=["n1"])
    assert not refusal, refusal

    def seconds_until(is_shown: Callable[[dict[str, Any]], object]) -> float:
        wait_for(lambda: is_shown(player.frame()))
        return time.monotonic() - start_s

    status = "running" if faults else "down"
    return (
        seconds_until(lambda frame: frame["faults"] != faults),
        seconds_until(lambda frame: frame["picture"] and frame["picture"]["nodes"][0]["status"] == status),
        seconds_until(lambda frame: frame["forecast"]),
    )
