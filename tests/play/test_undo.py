"""No control loses a move for good, a step back undoes a step, and a game is saved as it is shown."""

import tomllib

import pytest

from chaosctl.play.engine import PlaybackControl
from chaosctl.play.moves import PlayerCommand
from chaosctl.play.picture import Painter
from chaosctl.recording.files.stored_run import read_run
from chaosctl.support.units import NS_PER_MS
from tests.play.engines import control, go_to, play, simulating, try_remedy, wait_for_verdict
from tests.play.hints import HINTS, send, transfer

FOUR_MOVES = [send("n1", "propose", 1), 50, PlayerCommand("crash", ["n2", "n3"]), 50, PlayerCommand("heal"), 50]
FOUR_MOVES += [send("n3", "propose", 2), 50]
GO_BACK = PlaybackControl("stop", 2.01)

CHANGES = {
    "reset": ([PlaybackControl("reset")], 4),
    "load": ([PlaybackControl("load-on")], 2),
    "a move in the past": ([GO_BACK, PlayerCommand("slow", ["n1"])], 3),
    "load in the past": ([GO_BACK, PlaybackControl("load-on")], 2),
    "a move": ([PlayerCommand("slow", ["n1"])], 0),
}


def text_of_all_moves(engine):
    game = engine.game
    return game.file.text(10**10, game.tables(game.moves, engine.rows.faults))


@pytest.mark.thorough
@pytest.mark.parametrize(("steps", "dropped"), CHANGES.values(), ids=CHANGES)
def test_undo_brings_back_the_moves_that_a_change_has_dropped(steps, dropped):
    with simulating("paxos") as engine:
        go_to(engine, 2000)
        play(engine, FOUR_MOVES)
        before = text_of_all_moves(engine)
        for step in steps:
            act = engine.move if isinstance(step, PlayerCommand) else engine.control
            act(step)
        assert engine.undo_history.dropped_moves() == dropped

        engine.control(PlaybackControl("undo"))
        assert text_of_all_moves(engine) == before


@pytest.mark.thorough
def test_undo_in_the_past_takes_back_one_move():
    with simulating("paxos") as engine:
        go_to(engine, 2000)
        play(engine, FOUR_MOVES)
        moves = engine.game.moves
        engine.control(GO_BACK)
        assert engine.later_moves == 3
        engine.control(PlaybackControl("undo"))
        assert engine.game.moves == moves[:-1]


@pytest.mark.thorough
def test_undo_brings_back_an_armed_crash_that_had_struck_and_ended():
    with simulating("two-phase-commit") as engine:
        go_to(engine, 2000)
        play(engine, [PlayerCommand("arm", ["n1"], "message vote"), transfer("n1"), 200, PlayerCommand("heal"), 100])
        before = engine.rows.faults
        engine.control(PlaybackControl("reset"))
        engine.is_paused = True
        go_to(engine, 1000)
        engine.control(PlaybackControl("undo"))
        play(engine, [0])
        assert engine.rows.faults == before != []


@pytest.mark.conformance
def test_an_armed_crash_ends_at_its_move_even_if_the_load_makes_it_strike_earlier():
    with simulating("two-phase-commit") as engine:
        go_to(engine, 2000)
        arm = PlayerCommand("arm", ["n1"], "message vote")
        play(engine, [arm, 500, transfer("n1"), 200, PlayerCommand("heal"), 100])
        engine.control(PlaybackControl("load-on"))
        wait_for_verdict(engine)
        play(engine, [0])
        [healed_ns] = [row.time for row in engine.rows.faults if row.phase == "healed"]
        assert 0 <= healed_ns - engine.game.moves[-1].time_ns < NS_PER_MS


@pytest.mark.thorough
@pytest.mark.parametrize(("action", "status"), [("crash", "down"), ("pause", "paused")])
def test_restart_restarts_only_the_chosen_nodes(action, status):
    with simulating("paxos") as engine:
        go_to(engine, 2000)
        play(engine, [PlayerCommand(action, ["n2", "n3"]), 50, PlayerCommand("restart", ["n2"]), 200])
        picture = Painter(engine.game.plan, engine.game.info).picture(engine.rows, engine.now_ns, engine.now_ns)
        assert [node.status for node in picture.nodes] == ["running", "running", status]
        for _ in range(2):
            engine.control(PlaybackControl("undo"))
        assert engine.game.moves == []


def test_each_step_back_undoes_a_step():
    with simulating("paxos") as engine:
        go_to(engine, 2000)
        play(engine, [send("n1", "propose", 1), 0])
        times_ns = []
        for _ in range(6):
            times_ns.append(engine.now_ns)
            control(engine, "step")
        assert len(set(times_ns)) == 6
        for time_ns in reversed(times_ns):
            control(engine, "back")
            assert engine.now_ns == time_ns


@pytest.mark.thorough
def test_a_step_back_reaches_the_last_event_however_long_ago_it_is():
    with simulating("tcc") as engine:
        go_to(engine, 2000)
        play(engine, [transfer("n1"), 3000])
        control(engine, "back")
        assert engine.now_ns in {row.time for rows in engine.rows for row in rows}


@pytest.mark.conformance
@pytest.mark.parametrize("pattern", HINTS)
def test_the_design_that_is_shown_is_saved(pattern):
    remedy, verdict = next(iter(HINTS[pattern].remedies.items()))
    with simulating(pattern) as engine:
        go_to(engine, 2000)
        play(engine, HINTS[pattern].steps)
        try_remedy(engine, remedy)
        shown = engine.view().plan.experiment.system
    assert read_run(engine.finish()).verdict.verdict == verdict
    assert tomllib.loads(engine.game.file.path.read_text())["system"]["pattern"] == shown.pattern


@pytest.mark.conformance
def test_no_verdict_is_shown_for_moves_that_the_player_has_gone_back_before():
    with simulating("split-brain") as engine:
        go_to(engine, 2000)
        play(engine, HINTS["split-brain"].steps)
        assert wait_for_verdict(engine) == "fail"
        engine.control(PlaybackControl("stop", (engine.game.moves[-1].time_ns - NS_PER_MS) / 1e9))
        assert engine.forecast is None or engine.forecast.time_ns == engine.now_ns
        promised = wait_for_verdict(engine)
    assert read_run(engine.finish()).verdict.verdict == promised
