"""Whether a fault has missed the step at which it would block a transaction, and how to aim it.

n1 coordinates, n2 and n3 take part, and n4 is idle. Times are in ms.
"""

import pytest

from chaosctl.analysis.metrics.vulnerable_step import MissedStep, describe_misses, missed_step
from chaosctl.node.pattern import VulnerableStep
from tests.analysis.metrics.run_builder import RunBuilder

AT_ANY_NODE = 'set when = { event = "prepared" }'
AT_N2 = 'set when = { event = "prepared", node = "n2" }'
AT_N3 = 'set when = { event = "prepared", node = "n3" }'


def with_waits(*waits, metric="in-doubt-time", coordinator="coordinator", left_by=("receive",), **info_fields):
    """Return a run in which n3 is in doubt twice and n2 once, for 10 ms each, and n2 also from and to these times."""
    step = VulnerableStep("prepared", metric, coordinator, left_by)
    run = RunBuilder(4, placement={"coordinator": ("n1",)}, vulnerable_step=step, **info_fields)
    doubts = [("n2", 0, 10), ("n3", 20, 30), ("n3", 40, 50)] + [("n2", *wait) for wait in waits]
    for number, (node, from_ms, to_ms) in enumerate(doubts):
        run.event(from_ms, node, "prepared", gid=f"g{number}", effects={})
        run.event(to_ms, node, "committed", gid=f"g{number}")
    return run


def advice_for(run):
    missed = missed_step(run.recording)
    return missed.advice if missed else None


@pytest.mark.parametrize(
    ("waits", "has_missed"),
    [
        pytest.param([(5000, 5499)], True, id="under half of the fault"),
        pytest.param([(5000, 5500)], False, id="half of the fault"),
        pytest.param([(2980, 3000)], True, id="twice an ordinary wait"),
        pytest.param([(2979, 3000)], False, id="more than twice"),
        pytest.param([(1995, 2045)], False, id="open at the start, and ended by the participant alone"),
        pytest.param([(1995, 2010)], True, id="open at the start, with its decision under way"),
        pytest.param([(2900, 2999)], True, id="ended before the fault did"),
        pytest.param([(3000, 3100)], True, id="began after the fault"),
        pytest.param([(100, 200), (2900, 3000)], True, id="ordinary waits are as long"),
        pytest.param([(550, 650), (2900, 3000)], False, id="a wait for another fault is not ordinary"),
        pytest.param([(2900, 3000), (5000, 5100)], False, id="nor is a later one"),
    ],
)
def test_a_fault_has_missed_unless_a_wait_shows_its_cost(waits, has_missed):
    run = with_waits(*waits).fault(500, 600, "pause", targets=["n1"]).fault(2000, 3000, targets=["n1"])
    assert bool(advice_for(run)) == has_missed


@pytest.mark.parametrize(("at_ms", "has_missed"), [(1999, True), (2000, False), (3000, False), (3001, True)])
def test_a_fault_has_not_missed_if_an_operator_had_to_decide_during_it(at_ms, has_missed):
    run = with_waits().fault(2000, 3000, targets=["n1"])
    run.event(at_ms, "n2", "heuristic_decision", gid="h", decision="abort")
    assert bool(advice_for(run)) == has_missed


@pytest.mark.parametrize(("metric", "has_missed"), [("in-doubt-time", True), ("convergence-time", False)])
def test_only_the_waits_of_the_declared_metric_count(metric, has_missed):
    run = with_waits(metric=metric).fault(2000, 3000, targets=["n1"])
    run.event(2000, "n2", "committed", gid="h").event(3000, "n3", "committed", gid="h")
    assert bool(advice_for(run)) == has_missed


@pytest.mark.parametrize(
    ("targets", "advice"), [(["n1"], AT_ANY_NODE), (["n2"], AT_N2), (["n2", "n3"], AT_N3), (["n4"], None)]
)
def test_a_crash_is_aimed_at_the_busiest_participant_that_it_stops(targets, advice):
    assert advice_for(with_waits().fault(2000, 3000, targets=targets)) == advice


@pytest.mark.parametrize(
    ("step", "cuts", "advice"),
    [
        ({}, [["n1", "n2"]], AT_N2),
        ({}, [["n2", "n1"]], None),
        ({}, [["n3", "n2"]], None),
        ({"coordinator": "nobody"}, [["n3", "n2"]], AT_N2),
        ({"left_by": ("send", "receive")}, [["n1", "n2"]], None),
        ({"left_by": ("send", "receive")}, [["n1", "n2"], ["n2", "n1"]], AT_N2),
    ],
)
def test_a_partition_is_aimed_only_if_it_cuts_every_way_out_of_the_step(step, cuts, advice):
    assert advice_for(with_waits(**step).fault(2000, 3000, "partition", cuts=cuts, targets=["n2"])) == advice


def test_the_advice_is_for_the_longest_fault_that_could_block():
    run = with_waits().fault(1000, 1100, targets=["n3"]).fault(2000, 3000, targets=["n2"])
    run.fault(4000, 7000, targets=["n4"]).fault(4000, 8000, "delay", targets=["n1"])
    assert advice_for(run) == AT_N2


@pytest.mark.parametrize(
    ("is_scripted", "keys", "addition"),
    [
        (False, {"target": "n2", "at": "2s"}, ""),
        (False, {"target": ["n2", "random"]}, ' and target = ["n2"]'),
        (False, {"target": {"random": ["n2", "n3"]}}, ' and target = ["n2"]'),
        (True, {"target": "n2", "at": "2s"}, ' and at = "0s"'),
        (True, {"target": "n2"}, ""),
    ],
)
def test_the_advice_also_pins_what_could_make_the_trigger_miss(is_scripted, keys, addition):
    run = with_waits(is_scripted=is_scripted).fault(2000, 3000, targets=["n2"], keys=keys)
    assert advice_for(run) == AT_N2 + addition


def test_there_is_no_advice_without_a_complete_run_a_written_fault_and_a_step_that_was_reached():
    interrupted = with_waits()
    interrupted.recording.complete = False
    idle = with_waits()
    idle.recording.events.clear()
    for run in (interrupted, idle, with_waits(has_drawn_faults=True), RunBuilder()):
        assert advice_for(run.fault(2000, 3000, targets=["n1"])) is None


def test_misses_are_counted_for_the_fault_that_missed_first():
    crash = MissedStep("in-doubt-time", "the crash", AT_N2)
    pause = MissedStep("in-doubt-time", "the pause", AT_N3)
    text = describe_misses([None, crash, pause, crash]).claim
    assert text.startswith("the crash ")
    assert "in 2 of 4 seeds" in text
    assert describe_misses([None]).text == ""
