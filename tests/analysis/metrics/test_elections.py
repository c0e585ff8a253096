"""Metrics of leadership: elections and their messages, times with two leaders, and the writes of old leaders.

n1 leads from the start. Times are in ms, and metrics in seconds.
"""

import pytest

from chaosctl.node.event import LEADER_SILENT
from tests.analysis.metrics.leaders import CRASH_MS, SECOND_LEADER, Election, with_crash, with_leaders
from tests.analysis.metrics.run_builder import END_MS, RunBuilder
from tests.analysis.metrics.values import AtLeast, claim, claim_of, claims_by_phase


def test_two_leaders_overlap_until_the_old_one_steps_down():
    run = with_leaders(Election(3000, "n2", term=2)).event(4000, "n1", "stepped_down", term=1)
    run.event(6000, "n2", "stepped_down", term=2).event(8000, "n3", "became_leader", term=3)
    assert run.value("dual-leader-time") == 1.0


def test_crash_ends_a_term_and_late_events_start_none():
    run = with_crash(with_leaders()).event(CRASH_MS, "n1", "became_leader", term=5)
    assert run.value("leader-changes") == 0


def test_elections_are_counted_per_phase():
    run = with_leaders(Election(1500, "n2", term=2)).fault(1000, 2000, targets=["n3"])
    values = run.metrics()["leader-changes"].values
    assert {metric.phase: metric.value for metric in values} == {"all": 1, "before": 0, "faults": 1, "after": 0}


@pytest.mark.parametrize(("winners", "failovers"), [("n1 n1", 0), ("n1 n2", 1), ("n2 n2", 1), ("n2 n1", 2)])
def test_only_another_leader_is_a_failover(winners, failovers):
    run = with_leaders(*(Election(1000 * term, node, term) for term, node in enumerate(winners.split(), 2)))
    assert (run.value("leader-changes"), run.value("failovers")) == (2, failovers)


def test_a_pattern_without_a_leader_has_no_metrics_of_leaders():
    metrics = with_leaders(leader_event=None).metrics()
    assert not {"leader-changes", "failovers", "dual-leader-time", "failover-time"} & set(metrics)


def test_messages_per_election_counts_the_declared_types():
    run = with_leaders(Election(1200, "n2", term=2), election_messages=("vote", "request_vote"))
    run.event(9000, "n3", "voted", term=3)
    for kind in ("vote", "vote", "request_vote", "heartbeat"):
        run.message(1100, "n1", "n2", type=kind)
    run.message(1100, "n1", "n2", "delivered")
    metric = run.metric("messages-per-election")
    assert (metric.value, metric.samples) == (1.5, 2)


@pytest.mark.parametrize("types", [(), ("vote",)])
def test_messages_per_election_needs_message_types_and_a_winner(types):
    run = RunBuilder(election_messages=types).message(5, "n1", "n2", type="vote")
    assert run.metric("messages-per-election") is None


ISOLATE_N1 = {"groups": [["n1"], ["n2", "n3"]], "cuts": [["n1", "n2"], ["n2", "n1"]]}


@pytest.mark.parametrize(
    ("events", "expected"),
    [
        ([(2200, "n1", "stepped_down")], 0.2),  # Two leaders until then.
        ([(1500, "n1", "stepped_down")], 0),  # Converged before the partition healed.
        ([(2200, "n1", "stepped_down"), (2300, "n2", "stepped_down"), (2400, "n3", "became_leader")], 0.4),
        ([], AtLeast(8)),  # Two leaders until the end.
    ],
)
def test_leader_convergence_lasts_from_the_heal_to_one_stable_leader(events, expected):
    run = with_leaders(Election(1300, "n2", term=2)).fault(1000, 2000, "partition", **ISOLATE_N1)
    for at_ms, node, event in events:
        run.event(at_ms, node, event, term=3)
    assert claim_of(run.metric("leader-convergence-time")) == expected


@pytest.mark.parametrize("second_start_ms", [1500, 2000], ids=["overlapping", "back to back"])
def test_leader_convergence_starts_when_the_last_partition_heals(second_start_ms):
    run = with_leaders(Election(1300, "n2", term=2)).event(4100, "n1", "stepped_down", term=1)
    run.fault(1000, 2000, "partition", **ISOLATE_N1).fault(second_start_ms, 4000, "partition", **ISOLATE_N1)
    assert run.value("leader-convergence-time") == pytest.approx(0.1)


def test_partitions_that_heal_together_count_as_one():
    run = with_leaders(Election(1300, "n2", term=2)).event(2100, "n1", "stepped_down", term=1)
    run.fault(1000, 2000, "partition", **ISOLATE_N1).fault(1500, 2000, "partition", **ISOLATE_N1)
    assert run.metric("leader-convergence-time").samples == 1


def test_leader_convergence_needs_a_partition():
    assert with_crash(with_leaders(SECOND_LEADER)).metric("leader-convergence-time") is None


def test_stale_writes_count_as_damaging_or_fenced():
    run = RunBuilder().event(5, "n3", "fenced", token=1)
    for position, token in enumerate([1, 2, 1, 1, 2]):
        run.event(10 + position, "n3", "written", position=position, token=token)
    assert [run.value(name) for name in ("unfenced-writes", "fenced-writes")] == [2, 1]


def test_the_order_of_the_resource_decides_which_write_is_damaging():
    run = RunBuilder().event(10, "n2", "written", position=1, token=1).event(11, "n1", "written", position=0, token=0)
    assert claim(run, "unfenced-writes") == 0


@pytest.mark.parametrize(("at_ms", "count"), [(-1, 0), (0, 1), (END_MS - 1, 1), (END_MS, 0)])
def test_elections_count_from_time_0_until_the_grace_period_ends(at_ms, count):
    measured = with_leaders(Election(at_ms, "n2", term=2)).metric("leader-changes")
    assert (measured.value, measured.samples) == (count, 1)


def test_two_leaders_at_the_end_give_a_lower_bound_in_the_phases_that_reach_the_end():
    run = with_leaders(Election(-10, "n2", term=2))
    assert claims_by_phase(run, "dual-leader-time") == [AtLeast(10), AtLeast(10), None, None]
    run.fault(1000, 3000, "loss")
    assert claims_by_phase(run, "dual-leader-time") == [AtLeast(10), 1, 2, AtLeast(7)]
    assert run.metric("dual-leader-time").samples == 1


@pytest.mark.parametrize(
    ("elected_ms", "stepped_down_ms", "expected"),
    [
        (1500, 2000, [0.5, 0, 0.5, 0]),
        (1500, 2100, [AtLeast(0.6), 0, AtLeast(0.5), 0.1]),
        (2000, 2100, [0.1, 0, 0, 0.1]),
    ],
)
def test_two_leaders_give_a_lower_bound_if_chaosctl_chose_to_end_their_fault(elected_ms, stepped_down_ms, expected):
    run = with_leaders(Election(elected_ms, "n2", term=2)).event(stepped_down_ms, "n1", "stepped_down")
    run.fault(1000, 2000, "pause", targets=["n1"], keys={"until": "failover"})
    assert claims_by_phase(run, "dual-leader-time") == expected


def test_a_leader_that_stops_responding_may_still_lead():
    run = with_leaders(Election(1000, "n2", term=2)).event(1200, "n1", LEADER_SILENT).event(3000, "n1", "stepped_down")
    assert claim(run, "dual-leader-time") == AtLeast(0.2)


@pytest.mark.parametrize(("healed_ms", "expected"), [(END_MS - 1, 0), (END_MS, None)])
def test_leader_convergence_needs_time_after_the_heal(healed_ms, expected):
    run = with_leaders().fault(1000, healed_ms, "partition", **ISOLATE_N1)
    assert claim(run, "leader-convergence-time") == expected


@pytest.mark.rows(quick=2)
@pytest.mark.parametrize(
    ("start_ms", "fault", "expected"),
    [
        pytest.param(2100, {"kind": "partition", **ISOLATE_N1}, AtLeast(0.1), id="a partition"),
        pytest.param(2100, {"kind": "loss"}, 3, id="two leaders"),
        pytest.param(2200, {"kind": "loss"}, 3, id="as the stale leader steps down"),
        pytest.param(2201, {"kind": "loss"}, 0.2, id="one leader"),
        pytest.param(4000, {"kind": "loss"}, 0.2, id="as the only leader steps down"),
        pytest.param(4500, {"kind": "loss"}, 3, id="no leader"),
    ],
)
def test_leader_convergence_is_observed_until_a_partition_or_a_fault_under_one_leader(start_ms, fault, expected):
    run = with_leaders(Election(1300, "n2", term=2)).event(2200, "n1", "stepped_down")
    run.event(4000, "n2", "stepped_down").event(5000, "n3", "became_leader", term=3)
    run.fault(1000, 2000, "partition", **ISOLATE_N1).fault(start_ms, None, **fault)
    measured = run.metric("leader-convergence-time")
    assert claim_of(measured) == expected
