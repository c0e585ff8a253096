"""Plays a simulated game without a server."""

import threading
from contextlib import contextmanager
from pathlib import Path

from chaosctl.play.engine import NotSimulatedYet, PlaybackControl
from chaosctl.play.game import Game
from chaosctl.play.moves import PlayerCommand
from chaosctl.play.results import CardWriter
from chaosctl.play.server import FAREWELL_S, GameServer, Result
from chaosctl.play.simulated import Simulated
from chaosctl.support.units import NS_PER_MS
from tests.play.player import wait_for


@contextmanager
def simulating(experiment, *overrides):
    engine = Simulated(Game(experiment, overrides, on_processes=False), Path("results"))
    engine.is_paused = True
    thread = threading.Thread(target=engine.play)
    thread.start()
    try:
        yield engine
    finally:
        engine.end()
        thread.join()


def go_to(engine, time_ms):
    engine.now_ns = time_ms * NS_PER_MS
    wait_for(lambda: engine.advance() or not engine.waits_for)


def play(engine, steps, after_each=lambda: None):
    leaders = [row.node for row in engine.rows.events if row.event == "became_leader"]
    for step in steps:
        if isinstance(step, int):
            go_to(engine, engine.now_ns // NS_PER_MS + step)
        else:
            nodes = leaders[-1:] if step.nodes == ["leader"] else step.nodes
            engine.move(PlayerCommand(step.action, nodes, step.name, step.value))
        after_each()


def control(engine, *request, **named):
    """Control the playback, and wait for the simulation if a step needs that."""

    def is_done():
        try:
            engine.control(PlaybackControl(*request, **named))
        except NotSimulatedYet:
            return False
        return True

    wait_for(is_done)


@contextmanager
def serving(engine):
    with GameServer(0) as server:
        server.start(engine)
        try:
            yield server
        finally:
            engine.watched_s -= FAREWELL_S  # No page waits for the result.
            server.stop(Result("pass", ""))


def wait_for_verdict(engine):
    return wait_for(lambda: (each := engine.forecast) and each.time_ns == engine.moves_until_ns and each.verdict)


def card_of(engine):
    return CardWriter().card(engine.view(), engine.now_ns)


def try_remedy(engine, remedy):
    """Return both results by their label."""
    wait_for_verdict(engine)
    engine.control(PlaybackControl("cure", name=remedy))
    wait_for(lambda: engine.comparison and not engine.waits_for)
    return {label: results for label, *results in engine.comparison.rows}
