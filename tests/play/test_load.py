"""A game stays quick under load, and its shortcuts change nothing that the player is told."""

import cProfile
import pstats
import random

import msgspec
import pytest

from chaosctl.node.shapes import Log, Table, Value
from chaosctl.play import simulated
from chaosctl.play.items import StoredItems
from chaosctl.play.moves import PlayerCommand
from chaosctl.play.server import GameServer
from chaosctl.recording.files.stored_run import read_run
from chaosctl.reports.screen.answer import answer_of
from chaosctl.support.units import NS_PER_MS
from tests.play.engines import go_to, serving, simulating, wait_for_verdict
from tests.play.player import wait_for

FRAME_COUNT = 40
FRAME_NS = 70 * NS_PER_MS  # As often as the page asks.


def frames_from(engine, time_ms):
    """Return the function calls of frames while time runs, the frame after it stops, and that of a new page."""

    def with_server(watch):
        with serving(engine) as server:
            return watch(server)

    def run_and_stop(server):
        server.frame()
        engine.is_paused = False
        with cProfile.Profile() as profile:
            for _ in range(FRAME_COUNT):
                engine.now_ns += FRAME_NS
                assert server.frame().picture
        engine.is_paused = True
        return pstats.Stats(profile).total_calls, server.frame()

    go_to(engine, time_ms)
    wait_for(lambda: engine._newest.shows(engine.game.moves, engine.now_ns + FRAME_COUNT * FRAME_NS))
    return *with_server(run_and_stop), with_server(GameServer.frame)


def play_an_outage(engine):
    engine.speed = 0  # The test moves the time.
    go_to(engine, 1000)
    engine.move(PlayerCommand("crash", ["n1"]))
    go_to(engine, 1500)
    engine.move(PlayerCommand("heal"))


@pytest.mark.conformance
def test_a_paused_frame_is_exact():
    with simulating("single", "workload.rate=20") as engine:
        play_an_outage(engine)
        _, stopped, exact = frames_from(engine, 2000)
    assert stopped.card.failed_requests
    assert (stopped.card, stopped.picture, stopped.examples) == (exact.card, exact.picture, exact.examples)


@pytest.mark.conformance
def test_the_work_of_a_frame_does_not_grow_with_the_game_and_a_paused_frame_is_exact():
    with simulating("single", "workload.rate=100") as engine:
        play_an_outage(engine)  # Frames after an outage cost more than those before it.
        early_calls, _, _ = frames_from(engine, 5000)
        late_calls, stopped, exact = frames_from(engine, 14_000)
    assert late_calls < 1.3 * early_calls
    assert stopped.card.failed_requests
    assert (stopped.card, stopped.picture, stopped.examples) == (exact.card, exact.picture, exact.examples)


@pytest.mark.thorough
@pytest.mark.rows(ci=1)
@pytest.mark.parametrize("experiment", ["single", "split-brain/no-quorum"])
def test_one_simulation_gives_the_picture_after_a_fault_and_the_verdict_of_the_saved_file(monkeypatch, experiment):
    host, had_verdict = simulated.host_simulation_in_memory, []

    def count_and_host(*arguments):
        had_verdict.append(engine.forecast is not None)
        host(*arguments)

    with simulating(experiment) as engine:
        go_to(engine, 2500)
        wait_for(lambda: engine._newest.status.complete)
        monkeypatch.setattr(simulated, "host_simulation_in_memory", count_and_host)
        engine.move(PlayerCommand("crash", ["n1"]))
        verdict = wait_for_verdict(engine)
        go_to(engine, 2501)
    assert had_verdict.count(False) == 1
    run = read_run(engine.finish())
    assert (verdict, engine.forecast.answer) == (run.verdict.verdict, answer_of(run))


@pytest.mark.parametrize("shape", [Log("a/"), Table("a/", text=lambda value: value or None), Value("a/", text=sum)])
def test_items_that_follow_each_write_equal_those_that_read_the_whole_store(shape):
    chance = random.Random(1)
    memory, disk, followed = {}, {}, StoredItems()
    for _ in range(300):
        key = f"role/{chance.choice('ab')}/{chance.randrange(20)}"
        match chance.choice(["write", "write", "delete", "sync"]):
            case "write":
                memory[key] = msgspec.json.encode(chance.randrange(3))
            case "delete":
                memory.pop(key, None)
            case "sync":
                disk = dict(memory)
        locked = {f"a/{chance.randrange(20)}"}
        whole = StoredItems()
        whole.update(memory, disk)
        followed.update(memory, disk)
        assert followed.item("role", "a", shape, locked) == whole.item("role", "a", shape, locked)
