"""Metrics of leadership: elections and their messages, times with two leaders, and the writes of old leaders.

n1 leads from the start. Times are in ms, and metrics in seconds.
"""

import pytest

from tests.analysis.metrics.leaders import CRASH_MS, SECOND_LEADER, Election, with_crash, with_leaders
from tests.analysis.metrics.run_builder import RunBuilder


def test_two_leaders_overlap_until_the_old_one_steps_down():
    run = with_leaders(Election(3000, "n2", term=2)).event(4000, "n1", "stepped_down", term=1)
    run.event(6000, "n2", "stepped_down", term=2).event(8000, "n3", "became_leader", term=3)
    assert run.value("dual-leader-time") == 1.0


def test_crash_ends_a_term_and_late_events_start_none():
    run = with_crash(with_leaders()).event(CRASH_MS, "n1", "became_leader", term=5)
    assert run.value("elections") == 0


def test_elections_are_counted_per_phase():
    run = with_leaders(Election(1500, "n2", term=2)).fault(1000, 2000, targets=["n3"])
    values = run.metrics()["elections"].values
    assert {metric.phase: metric.value for metric in values} == {"all": 1, "before": 0, "faults": 1, "after": 0}


def test_a_pattern_without_a_leader_has_no_metrics_of_leaders():
    metrics = with_leaders(leader_event=None).metrics()
    assert not {"elections", "dual-leader-time", "takeover-time"} & set(metrics)


def test_messages_per_election_counts_the_declared_types():
    run = with_leaders(Election(1200, "n2", term=2), election_messages=("vote", "request_vote"))
    run.event(9000, "n3", "voted", term=3)
    for kind in ("vote", "vote", "request_vote", "heartbeat"):
        run.message(1100, "n1", "n2", type=kind)
    run.message(1100, "n1", "n2", "delivered")
    metric = run.metric("messages-per-election")
    assert (metric.value, metric.samples) == (1.5, 2)
    assert metric.extra["sent"] == {"vote": 2, "request_vote": 1}


@pytest.mark.parametrize("types", [(), ("vote",)])
def test_messages_per_election_needs_message_types_and_a_winner(types):
    run = RunBuilder(election_messages=types).message(5, "n1", "n2", type="vote")
    assert run.metric("messages-per-election") is None


ISOLATE_N1 = {"groups": [["n1"], ["n2", "n3"]], "cuts": [["n1", "n2"], ["n2", "n1"]]}


@pytest.mark.parametrize(
    ("events", "seconds", "leader", "stepped_down"),
    [
        ([(2200, "n1", "stepped_down")], 0.2, "n2", ["n1"]),  # Two leaders until then.
        ([(1500, "n1", "stepped_down")], 0, "n2", []),  # Converged before the partition healed.
        (
            [(2200, "n1", "stepped_down"), (2300, "n2", "stepped_down"), (2400, "n3", "became_leader")],
            0.4,
            "n3",
            ["n1", "n2"],
        ),
        ([], 8, None, []),  # Two leaders until the end.
    ],
)
def test_leader_convergence_lasts_from_the_heal_to_one_stable_leader(events, seconds, leader, stepped_down):
    run = with_leaders(Election(1300, "n2", term=2)).fault(1000, 2000, "partition", **ISOLATE_N1)
    for at_ms, node, event in events:
        run.event(at_ms, node, event, term=3)
    metric = run.metric("leader-convergence-time")
    [entry] = metric.extra["each"]
    assert (metric.value, entry.get("leader"), entry["stepped_down"]) == (pytest.approx(seconds), leader, stepped_down)
    assert ("at_least" in metric.extra) == (leader is None)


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
    assert [run.value(name) for name in ("damaging-writes", "fenced-writes")] == [2, 1]
