"""What a game says: its verdict, the answers to the player, and the lines of its timeline."""

import re

import pytest

from chaosctl import api
from chaosctl.patterns import load_pattern
from chaosctl.play.moves import PlayerCommand
from chaosctl.play.picture import Painter
from chaosctl.support.units import NS_PER_MS
from tests.play.engines import card_of, go_to, play, simulating, wait_for_verdict
from tests.play.hints import HINTS, send, transfer

pytestmark = pytest.mark.thorough

CRASH_AT_VOTE = PlayerCommand("arm", ["n1"], "message vote")
RESTART = PlayerCommand("restart")


def picture_of(engine):
    game = engine.game
    sent_ns = {move.time_ns for move in game.moves if move.script}
    return Painter(game.plan, game.info).picture(engine.rows, engine.now_ns, engine.now_ns, None, sent_ns)


@pytest.mark.rows(ci={"pattern": ["split-brain", "outbox"]})
@pytest.mark.parametrize("pattern", HINTS)
def test_the_verdict_names_all_damage_and_what_the_challenge_measures(pattern):
    with simulating(pattern) as engine:
        go_to(engine, 2000)
        play(engine, HINTS[pattern].steps)
        wait_for_verdict(engine)
    answer = engine.forecast.answer.lower()
    harms = [damage.effect for damage in engine.forecast.damage]
    harms += load_pattern(pattern).challenge.metrics.values()
    if not all(line.text.endswith("ok") for line in card_of(engine).answers) or engine.game.has_load([]):
        harms.append("request")
    assert harms
    assert [harm for harm in harms if harm not in answer] == []
    assert ("overdrawn" in answer) == (pattern == "split-brain")


@pytest.mark.rows(ci=1)
@pytest.mark.parametrize(
    ("pattern", "steps"),
    [
        ("split-brain", [send("n5", "withdraw", 100), 300, send("n5", "withdraw", 100), 300]),
        ("two-phase-commit", [send("n1", "transfer", {"from": "a0", "to": "a1", "amount": 500}), 300]),
    ],
)
def test_a_rejected_request_has_the_reason_of_its_node_and_is_no_success(pattern, steps):
    with simulating(pattern) as engine:
        go_to(engine, 2000)
        play(engine, steps)
        assert wait_for_verdict(engine) == "pass"
    [(_name, reason)] = [row.error for row in engine.rows.operations if row.refused]
    assert reason in card_of(engine).answers[-1].text
    assert reason in picture_of(engine).timeline[-1].text
    assert "succeeded" not in engine.forecast.answer
    assert "1 rejection" in engine.forecast.answer


@pytest.mark.rows(ci=1)
@pytest.mark.parametrize("pattern", ["tcc", "two-phase-commit", "saga", "outbox", "transactional-message"])
def test_each_line_names_its_transaction_even_if_two_run_at_once(pattern):
    with simulating(pattern) as engine:
        go_to(engine, 2000)
        node = engine.game.plan.subject.serving_nodes[0]
        play(engine, [transfer(node), transfer(node), 1000])
    lines = [line for line in picture_of(engine).timeline if line.time_ns > 2000 * NS_PER_MS]
    first, second = (re.match(r"\[(\S+)\]", line.text)[1] for line in lines[:2])
    assert first != second
    assert {first, second} <= {row.fields.get("gid") for row in engine.rows.events}
    assert [line.text for line in lines if not line.text.startswith((f"[{first}]", f"[{second}]"))] == []


def test_a_milestone_does_not_credit_one_node_with_the_events_of_all():
    with simulating("paxos") as engine:
        go_to(engine, 2000)
        play(engine, [send("n1", "propose", 1), 500])
    [line] = [line.text for line in picture_of(engine).timeline if "learns" in line.text]
    assert "3 nodes" in line
    assert "times" not in line


def test_the_moves_of_the_readme_end_in_a_verdict():
    with simulating("two-phase-commit") as engine:
        go_to(engine, engine.now_ns // NS_PER_MS)
        play(engine, [CRASH_AT_VOTE, transfer("n1"), 1200])
        assert card_of(engine).is_met
        assert picture_of(engine).nodes[0].status == "down"
        play(engine, [RESTART, 0])
        assert picture_of(engine).nodes[0].status != "down", "although no time has passed"
        assert wait_for_verdict(engine) == "pass"
    engine.finish()
    assert api.run("two-phase-commit-played.toml", simulate=True).verdict == "pass"
