"""How long the end of a run waits for missing effects."""

import pytest

from chaosctl.analysis.facts.transactions.effects import Reading
from chaosctl.services.requests.final_wait import FinalWait
from chaosctl.support.units import NS_PER_S


@pytest.mark.parametrize(
    ("pending", "incomplete", "deadline", "expected"),
    [
        pytest.param(lambda _: 0, 1, 0, (5, "idle"), id="idle"),
        pytest.param(lambda now: int(now == 3), 0, 0, (9, "idle"), id="work comes back"),
        pytest.param(lambda now: max(0, 100 - now), 0, 0, (105, "idle"), id="shrinking backlog"),
        pytest.param(lambda _: 1, 1, 0, (35, "timeout"), id="stuck"),
        pytest.param(None, 0, 0, (35, "timeout"), id="duplicates may still come"),
        pytest.param(lambda _: 0, 1, 60, (60, "deadline"), id="the whole deadline"),
        pytest.param(lambda now: 100 - now, 1, 60, (60, "backlog"), id="overloaded"),
    ],
)
def test_the_final_wait_ends_early_only_if_nothing_is_pending(pending, incomplete, deadline, expected):
    """`pending` gives the length of the queue at each second. `expected` is when and why the wait ends."""
    wait = FinalWait(0, settle_ns=5 * NS_PER_S, timeout_ns=30 * NS_PER_S, allowed_ns=deadline * NS_PER_S)
    for now in range(200):
        reading = Reading(pending={"queue": pending(now)} if pending else {})
        ending = wait.add_reading(reading, incomplete, now * NS_PER_S)
        if ending:
            break
    assert (now, ending) == expected


@pytest.mark.parametrize(("incomplete", "stall", "overtime"), [(1, 1, 3), (1, 100, 30), (0, 1, 0)])
def test_the_final_wait_makes_up_for_a_busy_machine_before_it_calls_an_effect_lost(incomplete, stall, overtime):
    """A stall costs three times its length."""
    wait = FinalWait(0, settle_ns=5 * NS_PER_S, timeout_ns=30 * NS_PER_S, allowed_ns=0)
    idle = Reading(pending={"queue": 0})
    end = next(
        now for now in range(200) if wait.add_reading(idle, incomplete, now * NS_PER_S, [(NS_PER_S, stall * NS_PER_S)])
    )
    assert (end, wait.overtime_ns) == (5 + overtime, overtime * NS_PER_S)
