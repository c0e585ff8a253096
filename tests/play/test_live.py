"""What a game on real processes can tell before it has ended, and what it says about the rest."""

import pytest

from chaosctl.play.engine import ShownRun
from chaosctl.play.game import Game
from chaosctl.play.limits import challenge_of, limits_of
from chaosctl.play.moves import PlayerCommand
from chaosctl.play.results import CardWriter, damage_so_far
from chaosctl.support.units import NS_PER_MS
from tests.play.engines import go_to, play, simulating, wait_for_verdict
from tests.play.hints import HINTS

HEAL = PlayerCommand("heal")


def cards_without_foresight(pattern, steps):
    """Play under load, and return the verdict, and the cards that real processes with the same rows would get."""
    with simulating(pattern, "workload.rate=20") as engine:
        go_to(engine, 2000)
        play(engine, steps)
        verdict = wait_for_verdict(engine)
    plan = engine.game.plan
    info = plan.describe_run(0, 0, is_simulated=False)
    cards = []
    for now_ns in range(engine.now_ns, 0, -370 * NS_PER_MS):
        view = ShownRun(plan, info, engine.rows, {}, damage_so_far(plan, info, engine.rows, now_ns))
        cards.insert(0, CardWriter().card(view, now_ns))
    return verdict, cards


def is_red(card):
    return any(line.is_anomaly for line in card.lines)


@pytest.mark.conformance
@pytest.mark.parametrize(
    ("pattern", "fault"),
    [("split-brain", PlayerCommand("split", ["n1", "n2"])), ("eventual", PlayerCommand("isolate", ["n1"]))],
)
def test_the_card_turns_red_while_the_fault_lasts(pattern, fault):
    verdict, cards = cards_without_foresight(pattern, [fault, 3000])
    assert verdict == "fail"
    assert not is_red(cards[0])
    assert is_red(cards[-1])


@pytest.mark.conformance
@pytest.mark.parametrize("action", ["crash", "isolate"])
@pytest.mark.parametrize("pattern", sorted(HINTS.keys() - {"split-brain", "eventual"}))
def test_the_card_of_a_game_that_passes_is_never_red(pattern, action):
    verdict, cards = cards_without_foresight(pattern, [PlayerCommand(action, ["n2"]), 1000, HEAL, 1000])
    assert verdict == "pass"
    lines = [line for card in cards for line in card.lines]
    assert [line for line in lines if line.is_anomaly or "cannot be shown" in line.text] == []


@pytest.mark.parametrize(("pattern", "is_playable"), [("leader-workers", True), ("outbox", False)])
def test_a_challenge_is_set_unless_it_needs_a_move_of_the_simulation(pattern, is_playable):
    game = Game(pattern, [], on_processes=True)
    assert bool(challenge_of(game)) == is_playable
    assert ("--processes" in limits_of(game)) != is_playable
