"""Moves in the experiments of the guide end as its text says. test_hints.py plays "Try it by hand"."""

import pytest

from chaosctl.play.moves import PlayerCommand
from chaosctl.play.picture import Painter
from chaosctl.support.units import NS_PER_MS, NS_PER_S
from tests.play.engines import go_to, simulating
from tests.play.player import wait_for

pytestmark = pytest.mark.thorough

THREE_CRASHES = [("crash", [node]) for node in ("n1", "n2", "n3")]
SPLIT = [("split", ["n1", "n2"])]
EVERY_NODE = {"n1", "n2", "n3", "n4", "n5"}

CLAIMS = [
    ("leader-workers/hot-automatic", [("crash", ["n1"])], "pass", {"n2", "n3", "n4", "n5"}),
    ("leader-workers/no-standby", [("crash", ["n1"])], "pass", set()),
    ("split-brain/majority-quorum", [("split", ["n1", "n5"])], "pass", {"n2", "n3", "n4"}),
    ("cap/multi-paxos", SPLIT, "pass", {"n3", "n4", "n5"}),
    ("cap/eventual", SPLIT, "fail", EVERY_NODE),
    ("multi-paxos/crash", THREE_CRASHES[:2], "pass", {"n3", "n4", "n5"}),
    ("multi-paxos/crash", THREE_CRASHES, "pass", set()),
    ("capacity/retry-storm workload.rate=80", [("pause", ["n1"]), ("restart",)], "unknown", set()),
]


@pytest.mark.conformance
@pytest.mark.parametrize(("arguments", "moves", "verdict", "serving"), CLAIMS)
def test_moves_give_the_verdict_and_leave_these_nodes_serving(arguments, moves, verdict, serving):
    with simulating(*arguments.split()) as engine:
        go_to(engine, 1000)
        for move in moves:
            engine.move(PlayerCommand(*move))
            go_to(engine, engine.now_ns // NS_PER_MS + 3000)
        picture = Painter(engine.game.plan, engine.game.info).picture(engine.rows, engine.now_ns, 2 * NS_PER_S)
        wait_for(lambda: engine.forecast and engine.forecast.time_ns == engine.now_ns)
    assert {outcome.node for outcome in picture.outcomes if outcome.is_served} == serving
    assert engine.forecast.verdict == verdict, engine.forecast.answer
