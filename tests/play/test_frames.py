"""A frame depends only on the recording, however the player has reached its moment."""

import random
import tomllib

import pytest

from chaosctl.play.changes import RECENT_NS, with_marks, with_recent_marks
from chaosctl.play.items import Cell, Item
from chaosctl.play.moves import PlayerCommand
from chaosctl.recording.files.stored_run import read_run
from chaosctl.support.units import NS_PER_MS, NS_PER_S
from tests.play.engines import control, go_to, play, serving, simulating, try_remedy, wait_for_verdict
from tests.play.hints import HINTS, send, transfer
from tests.play.player import wait_for

CRASH_AT_A_VOTE = [PlayerCommand("arm", ["n1"], "message vote"), transfer("n1"), 300, PlayerCommand("restart"), 300]


def frame_of(server):
    return wait_for(lambda: (frame := server.frame()).picture and frame)


def drawn(server, engine):
    """Return what the page draws once the verdict is there, without the flights that have not begun."""
    frame_of(server)
    wait_for_verdict(engine)
    frame = frame_of(server)
    frame.picture.flights = [flight for flight in frame.picture.flights if flight.sent_ns <= frame.now_ns]
    return frame.now_ns, frame.picture, frame.card, frame.faults, frame.forecast, frame.examples, frame.conditions


@pytest.mark.rows(ci={"pattern": ["raft"], "wait_ms": [0]})
@pytest.mark.thorough
@pytest.mark.parametrize("wait_ms", [0, 3500])  # The second is about when the marks of the cells end.
@pytest.mark.parametrize("pattern", HINTS)
def test_a_frame_is_the_same_forwards_after_back_after_undo_and_in_a_new_page(pattern, wait_ms):
    chance = random.Random(f"{pattern} {wait_ms}")
    with simulating(pattern) as engine, serving(engine) as server:
        go_to(engine, 1000)
        play(engine, [*HINTS[pattern].steps, wait_ms], after_each=lambda: frame_of(server))
        for _ in range(chance.randint(1, 5)):
            control(engine, "step")
            frame_of(server)
        control(engine, "back")
        forwards = drawn(server, engine)
        moment_ns = engine.now_ns

        play(engine, [chance.randint(1, 500)])
        frame_of(server)
        while engine.now_ns > moment_ns:
            control(engine, "back")
        assert drawn(server, engine) == forwards

        control(engine, "reset")
        control(engine, "pause")
        frame_of(server)
        control(engine, "undo")
        assert drawn(server, engine) == forwards
        with serving(engine) as new_server:
            assert drawn(new_server, engine) == forwards

    if (pattern, wait_ms) == ("raft", 0):
        assert any(cell.overwritten for node in forwards[1].nodes for item in node.items for cell in item.cells)


@pytest.mark.parametrize("shape", ["log", "table"])
def test_the_marks_of_cells_do_not_depend_on_when_a_simulation_began_to_watch(shape):
    chance = random.Random(shape)
    step_ns = RECENT_NS // 5
    texts, items = [], []
    for _ in range(100):
        texts = texts[: chance.randint(0, 5)] + chance.choices("abc", k=chance.randint(0, 1))
        cells = [Cell(index, text) for index, text in enumerate(texts, 1)]
        items.append(Item("data", shape, cells, len(cells)))

    def watched(first, last):
        item = items[first]
        for number in range(first + 1, last + 1):
            item = with_marks(items[number], item, number * step_ns)
        return with_recent_marks(item, last * step_ns)

    marked = [watched(0, last) for last in range(5, 100)]
    assert marked == [watched(last - 5, last) for last in range(5, 100)]
    assert any(cell.overwritten for item in marked for cell in item.cells)


@pytest.mark.conformance
def test_in_another_design_a_node_is_down_from_its_crash_until_the_player_restarts_it():
    with simulating("two-phase-commit") as engine, serving(engine) as server:
        play(engine, [0, *CRASH_AT_A_VOTE])
        try_remedy(engine, "with TCC")
        control(engine, "stop", 0)
        seen = []
        for _ in range(12):
            control(engine, "step")
            frame = frame_of(server)
            seen.append(frame.picture.nodes[0].status == "down")
            assert seen[-1] == any(fault.state == "down" for fault in frame.faults)
        assert set(seen) == {False, True}
        restart_ns = engine.game.moves[-1].time_ns
        assert next(line.text for line in frame.picture.timeline if line.time_ns == restart_ns) == "n1 restarts"


@pytest.mark.conformance
@pytest.mark.parametrize("design", ["", "with the majority rule"])
def test_a_comparison_names_all_damage_and_is_saved_up_to_the_moment_that_is_shown(design):
    with simulating("split-brain") as engine:
        play(engine, [0, *HINTS["split-brain"].steps])
        as_played, _cured = try_remedy(engine, "with the majority rule")["violation"]
        assert all(damage.text in as_played for damage in engine._sides[0].promise.forecast.damage)
        assert "overdrawn" in as_played
        control(engine, "cure", name=design)
        control(engine, "stop", (engine.game.moves[-1].time_ns - NS_PER_MS) / NS_PER_S)
        assert engine.later_moves == 1
        promised = wait_for_verdict(engine)
    assert read_run(engine.finish()).verdict.verdict == promised
    saved = tomllib.loads(engine.game.file.path.read_text())
    assert [request["node"] for request in saved["workload"]["script"]] == ["n1"]
    assert (saved["system"]["options"]["quorum"] == "majority") == bool(design)


@pytest.mark.thorough
def test_a_step_right_after_a_move_waits_for_the_simulation_and_a_dropped_message_is_lost_after_it_was_sent():
    with simulating("paxos") as engine, serving(engine) as server:
        play(engine, [0, send("n1", "propose", 1)])
        for _ in range(2):
            before_ns = engine.now_ns
            assert not server.obey("time", b'{"action": "step"}')
            assert engine.now_ns > before_ns
        prepare = next(row for row in engine.rows.messages if (row.type, row.dest) == ("prepare", "n2"))
        engine.move(PlayerCommand("drop", value=prepare.id))
        for _ in range(4):
            frame = frame_of(server)
            losses = [line for line in frame.picture.timeline if line.kind == "fault"]
            assert [line.time_ns for line in losses] == ([prepare.time] if frame.now_ns >= prepare.time else [])
            assert frame.now_ns % NS_PER_MS == 0, "no step stops at the start of the fault"
            control(engine, "back")


@pytest.mark.conformance
@pytest.mark.parametrize(
    ("pattern", "remedy", "part"),
    [("outbox", "without the inbox", "inbox"), ("transactional-message", "without the check-back", "check-back")],
)
def test_a_design_without_a_part_shows_its_messages_and_not_that_part(pattern, remedy, part):
    with simulating(pattern) as engine, serving(engine) as server:
        play(engine, [0, *HINTS[pattern].steps])
        try_remedy(engine, remedy)
        picture = frame_of(server).picture
    assert any(" → n" in line.text for line in picture.timeline)
    assert part not in [each.name for node in picture.nodes for each in [*node.items, *node.timeouts]]


def test_a_game_that_ends_by_itself_says_why():
    with simulating("single") as engine:
        engine.now_ns = engine.max_length_ns
        engine.advance()
    assert "at most 120 s" in engine.why_over
