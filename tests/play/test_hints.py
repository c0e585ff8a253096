"""Each hint meets its challenge whenever it is played, and the clients' card agrees with the verdict."""

import re

import pytest

from chaosctl.patterns import PATTERNS, load_pattern
from chaosctl.play.engine import PlaybackControl
from chaosctl.play.moves import PlayerCommand
from chaosctl.play.picture import Painter
from chaosctl.support.units import NS_PER_MS
from tests.play.engines import card_of, go_to, play, simulating, try_remedy, wait_for_verdict
from tests.play.hints import HINTS, send
from tests.play.player import wait_for


def shows_anomaly_to_data(engine):
    """Return whether the pattern's own lines show one. The line of the forecast agrees with it anyway."""
    return any(line.is_anomaly and not line.text.startswith("In the end") for line in card_of(engine).lines)


def test_each_challenge_has_a_hint_here_that_needs_only_the_moves_on_show():
    for name in PATTERNS:
        if challenge := load_pattern(name).challenge:
            assert {step.action for step in HINTS[name].steps if isinstance(step, PlayerCommand)} <= set(
                challenge.moves
            )


@pytest.mark.conformance
@pytest.mark.parametrize("start_ms", [2000, 4337])
@pytest.mark.parametrize("pattern", HINTS)
def test_the_challenge_the_card_and_the_verdict_agree(pattern, start_ms):
    hint = HINTS[pattern]
    with simulating(pattern) as engine:
        go_to(engine, start_ms)
        assert not card_of(engine).is_met
        play(engine, hint.steps)
        assert wait_for_verdict(engine) == hint.verdict, engine.forecast.answer
        as_played = card_of(engine)
        assert as_played.is_met
        assert shows_anomaly_to_data(engine) == (hint.verdict == "fail")

        assert engine.remedies == list(hint.remedies)
        for remedy, verdict in hint.remedies.items():
            try_remedy(engine, remedy)
            assert engine.view().forecast.verdict == verdict, engine.view().forecast.answer
            assert shows_anomaly_to_data(engine) == (verdict == "fail")
            engine.control(PlaybackControl("cure"))
            assert card_of(engine) == as_played


@pytest.mark.thorough
@pytest.mark.parametrize(("pattern", "words"), [("paxos", "rejected: ballot 1.n1"), ("raft", "overwrites its entry 2")])
def test_the_timeline_tells_the_step_that_meets_the_challenge(pattern, words):
    with simulating(pattern) as engine:
        go_to(engine, 2000)
        play(engine, HINTS[pattern].steps)
        game = engine.game
        sent_ns = {move.time_ns for move in game.moves if move.script}
        picture = Painter(game.plan, game.info).picture(
            engine.rows, engine.now_ns, engine.now_ns, player_send_times_ns=sent_ns
        )
    assert any(words in text for _time_ns, text, _kind in picture.timeline)


@pytest.mark.thorough
def test_a_game_pauses_once_in_the_millisecond_in_which_its_challenge_is_met():
    with simulating("raft") as engine:
        go_to(engine, 2000)
        play(engine, HINTS["raft"].steps[:-1])
        engine.control(PlaybackControl("speed", 1))
        engine.control(PlaybackControl("pause"))
        wait_for(lambda: engine.advance() or engine.is_paused)
        second_entries = [row for row in engine.rows.events if row.event == "appended" and row.fields["index"] == 2]
        _isolated, overwriting = (row for row in second_entries if row.node == second_entries[0].node)
        assert 0 <= engine.now_ns - overwriting.time < NS_PER_MS

        engine.control(PlaybackControl("pause"))
        wait_for(lambda: engine.advance() or engine.is_paused or engine.now_ns > overwriting.time + NS_PER_MS)
        assert not engine.is_paused


@pytest.mark.conformance
def test_automatic_failover_does_without_the_players_promotion():
    with simulating("leader-workers") as engine:
        go_to(engine, 2000)
        play(engine, HINTS["leader-workers"].steps)
        try_remedy(engine, "with automatic failover")
        assert {row.kind for row in engine.view().rows.faults} == {"crash"}
        assert any(row.event == "promoted" for row in engine.view().rows.events)


@pytest.mark.thorough
def test_the_card_of_paxos_names_the_first_ballot_even_if_its_proposer_never_learned_of_the_choice():
    with simulating("paxos") as engine:
        go_to(engine, 2000)
        crash = PlayerCommand("arm", ["n1"], "message accepted")
        play(engine, [crash, send("n1", "propose", 1), 500, send("n3", "propose", 2), 500])
        assert [line.text for line in card_of(engine).lines] == ["One value is chosen: 1 in ballot 1.n1."]


@pytest.mark.rows(ci=1)
@pytest.mark.thorough
@pytest.mark.parametrize("pattern", HINTS)
def test_a_player_who_leaves_the_hint_gets_no_advice_about_keys(pattern):
    with simulating(pattern) as engine:
        go_to(engine, 2000)
        play(engine, [PlayerCommand("crash", ["n1"]), 300])
        wait_for_verdict(engine)
        assert not re.search(r"`|\[\w+\]|--set|\b(workload|system|expect|faults)\.\w", engine.forecast.answer)
