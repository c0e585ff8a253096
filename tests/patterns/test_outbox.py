"""The outbox and its reconciler: what a person damages is found under the name that it was damaged under."""

import pytest

from chaosctl.search.schedules import Attempt, Place, PlacedFault, try_schedule
from tests.conftest import text_of


@pytest.mark.parametrize("seed", [0, 8])
def test_a_note_of_one_that_is_taken_for_another_sum_is_not_taken_for_a_duplicate(seed, simulate):
    run = simulate("outbox/reconciliation", seed)
    assert run.verdict == "pass", run.why


@pytest.mark.parametrize("seed", [12, 14, 17])
def test_two_orders_to_damage_at_the_same_instant_take_two_rows_and_kill_nobody(seed, simulate):
    run = simulate("outbox/reconciler-crash", seed)
    assert run.verdict == "pass", run.why


def test_more_orders_to_damage_than_there_are_rows_wait_for_each_other_and_kill_nobody():
    text = text_of("outbox/explore-damaged")
    outcome = try_schedule(Attempt(text, 1, (PlacedFault(Place("c1", "transfer", "n1", 1), "drop"),)))
    assert (outcome.verdict, outcome.missed) == ("pass", False), outcome.why


def test_a_clock_that_is_set_back_delays_no_note(simulate):
    faults = """faults=[
        { kind = "clock", target = "n1", offset = "20s", at = "500ms", duration = "500ms" },
        { kind = "loss", message = "deliver", at = "500ms", duration = "500ms" },
    ]"""
    run = simulate("outbox/no-fault", overrides=[faults, "duration=1s"])
    assert run.verdict == "pass", run.why


def test_money_of_a_refused_note_that_its_sender_forgets_is_returned_once(simulate):
    faults = """faults=[{ kind = "operator", command = "damage", arguments = { kind = "missing-source" }, target = "n1",
        at = "1500ms", every = "50ms", count = 12 }]"""
    run = simulate("outbox/refusals", overrides=[faults])
    assert (run.verdict, run.events("refused") != []) == ("pass", True), run.why
