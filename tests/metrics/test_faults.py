"""Metrics of failover, elections, consensus and transaction outcomes.

A takeover lasts from the fault that stops a leader until the next leader is elected. An interval that is still open
at the end of the run gives a lower bound.

`Written`, in `tests/metrics/written.py`, builds the recordings. Its times are in ms.
"""

import pytest

from chaosctl.metrics import METRICS, dimensions, load, measure_all
from tests.metrics.written import END_MS, Written

CRASH_MS = 1000


def measured(run, name):
    """Return the metric's value for the whole run, or None."""
    rows = measure_all(run.recording).values_of(name)
    rows = [row for row in rows if row.phase == "all" and not row.node and not row.type]
    assert len(rows) <= 1
    return rows[0] if rows else None


def with_leaders(*terms, **declared):
    """n1 leads term 1 from before time 0. Later leaders are given as (time, node, term)."""
    run = Written(**declared).event(-50, "n1", "became_leader", term=1)
    for at_ms, node, term in terms:
        run.event(at_ms, node, "became_leader", term=term)
    return run


def with_crash(run, at_ms=CRASH_MS, node="n1", until_ms=3000):
    """Add a crash to `run`: both the fault and the runner's report that it killed the node."""
    run.event(at_ms, node, "killed", role="runner", incarnation=0)
    run.recording.events[-1].fields = {"incarnation": 0}
    run.recording.events.sort(key=lambda event: event.time)
    return run.fault(at_ms, until_ms, targets=[node])


def test_takeover_lasts_from_the_leaders_crash_to_the_next_leader():
    assert measured(with_crash(with_leaders((CRASH_MS + 700, "n2", 2))), "takeover-time").value == pytest.approx(0.7)


def test_a_crash_of_a_follower_is_no_takeover():
    assert measured(with_crash(with_leaders((CRASH_MS + 700, "n2", 2)), node="n3"), "takeover-time") is None


def test_unfinished_takeover_is_a_lower_bound():
    row = measured(with_crash(with_leaders()), "takeover-time")
    assert (row.value, row.is_lower_bound) == (pytest.approx((END_MS - CRASH_MS) / 1000), True)


def test_no_takeover_if_the_leader_outlasts_its_pause():
    assert measured(with_leaders().fault(1000, 1050, "pause", targets=["n1"]), "takeover-time") is None


def test_longest_takeover_counts_and_all_are_listed():
    run = with_leaders((1200, "n2", 2), (5900, "n3", 3))
    run = with_crash(run, at_ms=1000, node="n1", until_ms=1500)
    run = with_crash(run, at_ms=5000, node="n2", until_ms=6000)
    row = measured(run, "takeover-time")
    assert (row.value, row.samples) == (pytest.approx(0.9), 2)
    assert [each["seconds"] for each in row.extra["each"]] == [pytest.approx(0.2), pytest.approx(0.9)]


@pytest.mark.parametrize(
    ("fault", "is_takeover"),
    [
        ({"groups": [["n1"], ["n2", "n3"]]}, True),
        ({"groups": [["n1", "n2"], ["n3"]]}, False),
        ({"cuts": [["n1", "n2"], ["n3", "n1"]]}, True),
        ({"cuts": [["n1", "n2"], ["n2", "n1"]]}, False),
        ({"groups": [["n1", "c1"], ["n2", "n3"]], "cuts": [["n1", "n2"], ["n1", "n3"], ["c1", "n2"]]}, True),
    ],
)
def test_partition_starts_a_takeover_only_if_the_leader_loses_its_majority(fault, is_takeover):
    run = with_leaders((1500, "n2", 2)).fault(1000, 3000, "partition", **fault)
    assert (measured(run, "takeover-time") is not None) == is_takeover


def test_detection_lasts_to_the_first_election_begun_after_the_fault():
    run = (
        with_leaders((CRASH_MS + 700, "n2", 2))
        .event(CRASH_MS - 100, "n3", "became_candidate")
        .event(CRASH_MS + 400, "n2", "became_candidate")
    )
    assert measured(with_crash(run), "detect-time").value == pytest.approx(0.4)


def test_only_suspecting_the_leader_counts_as_detection():
    run = (
        with_leaders((CRASH_MS + 700, "n2", 2))
        .event(CRASH_MS + 200, "n2", "suspected", of="n3")
        .event(CRASH_MS + 300, "n3", "suspected", of="n1")
    )
    assert measured(with_crash(run), "detect-time").value == pytest.approx(0.3)


def test_two_leaders_overlap_until_the_old_one_steps_down():
    run = with_leaders((3000, "n2", 2)).event(4000, "n1", "stepped_down", term=1)
    run.event(6000, "n2", "stepped_down", term=2).event(8000, "n3", "became_leader", term=3)
    metrics = measure_all(run.recording)
    [dual] = [row.value for row in metrics["dual-leader-time"].values if row.phase == "all"]
    assert dual == 1.0


def test_crash_ends_a_term_and_late_events_start_none():
    run = with_crash(with_leaders()).event(CRASH_MS, "n1", "became_leader", term=5)
    assert measured(run, "elections").value == 0


def test_a_node_restarted_may_lead_again():
    run = with_crash(with_leaders()).event(CRASH_MS + 1000, "n1", "became_leader", incarnation=1, term=5)
    assert measured(run, "takeover-time").value == 1.0


def test_elections_are_counted_per_phase():
    run = with_leaders((1500, "n2", 2)).fault(1000, 2000, targets=["n3"])
    rows = measure_all(run.recording)["elections"].values
    assert {row.phase: row.value for row in rows} == {"all": 1, "before": 0, "faults": 1, "after": 0}


def test_a_pattern_without_a_leader_has_no_metrics_of_leaders():
    metrics = measure_all(with_leaders(leader_event=None).recording)
    assert not {"elections", "dual-leader-time", "takeover-time"} & set(metrics)


def paxos(*events, **declared):
    """Return a run of Paxos for one value. Events are (time in ms, node, name, ballot)."""
    run = Written(leader_event=None, **declared)
    for at_ms, node, event, ballot in events:
        run.event(at_ms, node, event, role="acceptor", slot=0, ballot=ballot, value="a")
    return run


DUEL = (
    (10, "n1", "promised", [1, "n1"]),
    (20, "n2", "promised", [2, "n2"]),
    (30, "n2", "refused", [1, "n1"]),
    (40, "n1", "accepted", [2, "n2"]),
    (50, "n2", "accepted", [2, "n2"]),
    (60, "n2", "chosen_seen", [2, "n2"]),
)
"""Ballot 2 displaces ballot 1. Its second acceptance, at 50 ms, completes the quorum."""


def test_a_belief_is_premature_before_a_quorum_has_accepted():
    assert measured(paxos(*DUEL), "premature-beliefs").value == 0
    assert measured(paxos(*DUEL[:4], DUEL[5]), "premature-beliefs").value == 1
    assert measured(paxos(*DUEL[:4], DUEL[5], quorum=None), "premature-beliefs") is None


def test_a_ballot_without_a_decision_is_wasted():
    assert measured(paxos(*DUEL), "ballots-wasted").value == 1
    assert measured(paxos(*DUEL[:5]), "ballots-wasted") is None


def participants(*events):
    """Return a run of transactions. Events are (time in ms, node, name, transaction ID)."""
    run = Written()
    for at_ms, node, event, gid in events:
        run.event(at_ms, node, event, role="resource-manager", gid=gid, effects={})
    return run


def test_a_participant_is_in_doubt_from_prepared_to_its_end():
    run = participants((10, "n1", "prepared", "a"), (20, "n2", "prepared", "a"), (40, "n1", "committed", "a"))
    run.event(520, "n2", "committed", gid="a").event(600, "n2", "committed", gid="a")
    row = measured(run, "in-doubt-time")
    assert (row.value, row.samples, row.extra) == (0.5, 2, {"total": 0.53})


def test_unresolved_doubt_lasts_at_least_to_the_end():
    row = measured(participants((END_MS - 9000, "n1", "prepared", "a")), "in-doubt-time")
    assert (row.value, row.is_lower_bound) == (9.0, True)


def test_abort_rate_counts_each_transaction_once():
    run = Written()
    for at_ms, gid, decision in ((10, "a", "commit"), (20, "b", "abort"), (30, "a", "commit"), (40, "c", "commit")):
        run.event(at_ms, "n1", "decided", gid=gid, decision=decision)
    assert measured(run, "abort-rate").value == pytest.approx(1 / 3)


def causes(run):
    """Return the share of each cause over the whole run."""
    rows = measure_all(run.recording)["abort-rate"].values
    return {row.type: row.value for row in rows if row.phase == "all" and row.extra}


@pytest.mark.parametrize(
    ("events", "cause"),
    [
        ([("decided", "abort", "lock-timeout"), ("presumed", "abort", "coordinator-recovery")], "lock-timeout"),
        ([("presumed", "abort", "coordinator-recovery"), ("decided", "commit", "")], None),  # The decision counts.
        ([("heuristic_decision", "abort", "heuristic-decision"), ("decided", "commit", "")], None),
        ([("heuristic_decision", "abort", "heuristic-decision"), ("presumed", "abort", "x")], "heuristic-decision"),
        ([("decided", "commit", ""), ("refused", "", "business-refusal")], "business-refusal"),  # Compensated.
        ([("decided", "abort", None)], "untold"),
    ],
)
def test_abort_cause_comes_from_the_decision_or_else_the_first_abort(events, cause):
    run = Written().event(5, "n1", "decided", gid="other", decision="commit")
    for event, decision, why in events:
        fields = {} if why is None else {"cause": why}
        run.event(10, "n1", event, gid="g", decision=decision, **fields)
    assert causes(run) == ({cause: 0.5} if cause else {})


def test_abort_rate_ignores_consensus_decisions():
    run = Written().event(5, "n1", "decided", slot=0, value=7)
    assert "abort-rate" not in measure_all(run.recording)


@pytest.mark.parametrize("name", METRICS)
def test_every_metric_has_a_description_and_a_unit(name):
    metric = load(name)
    assert metric.__doc__
    assert metric.unit
    assert metric.better in {"higher", "lower", ""}
    assert set(dimensions()[name]) <= {"phase", "side", "f", "node"}


@pytest.mark.parametrize("name", METRICS)
def test_metrics_use_only_their_declared_dimensions(name):
    run = with_leaders((1500, "n2", 2)).fault(1000, 2000, "partition", groups=[["n1"], ["n2", "n3"]])
    run.call(100, 5).call(1100, 5, "info:net-timeout").call(1200, 5, node="n2").message(5, "n1", "n2")
    run.event(50, "n1", "prepared", gid="a", effects={}).event(60, "n1", "decided", gid="a", decision="abort")
    for row in measure_all(run.recording).values_of(name):
        used = {key for key in ("side", "f", "node") if getattr(row, key)}
        if row.phase != "all":
            used.add("phase")
        assert used <= set(load(name).dimensions)


def test_messages_per_election_counts_the_declared_types():
    run = with_leaders((1200, "n2", 2), election_messages=("vote", "request_vote"))
    run.event(9000, "n3", "voted", term=3)
    for kind in ("vote", "vote", "request_vote", "heartbeat"):
        run.message(1100, "n1", "n2", type=kind)
    run.message(1100, "n1", "n2", "delivered")
    row = measured(run, "messages-per-election")
    assert (row.value, row.samples) == (1.5, 2)
    assert row.extra["sent"] == {"vote": 2, "request_vote": 1}


@pytest.mark.parametrize("types", [(), ("vote",)])
def test_messages_per_election_needs_message_types_and_a_winner(types):
    run = Written(election_messages=types).message(5, "n1", "n2", type="vote")
    assert measured(run, "messages-per-election") is None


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
    run = with_leaders((1300, "n2", 2)).fault(1000, 2000, "partition", **ISOLATE_N1)
    for at_ms, node, event in events:
        run.event(at_ms, node, event, term=3)
    row = measured(run, "leader-convergence-time")
    [each] = row.extra["each"]
    assert (row.value, each.get("leader"), each["stepped_down"]) == (pytest.approx(seconds), leader, stepped_down)
    assert ("at_least" in row.extra) == (leader is None)


def test_leader_convergence_needs_a_partition():
    assert measured(with_crash(with_leaders((CRASH_MS + 700, "n2", 2))), "leader-convergence-time") is None


def test_an_election_is_not_charged_to_a_fault_that_the_leader_survived():
    run = with_leaders((5300, "n2", 2)).event(5200, "n2", "became_candidate").fault(1000, 1050, "pause", targets=["n1"])
    run.fault(5000, 6000, "loss")
    assert measured(run, "takeover-time") is measured(run, "detect-time") is None


@pytest.mark.parametrize(("first", "seconds"), [("delay", 0.3), ("pause", 0.5)])
def test_takeover_starts_at_the_fault_that_stopped_the_leader(first, seconds):
    run = with_crash(with_leaders((1500, "n2", 2)).fault(1000, 3000, first, targets=["n1"]), 1200)
    assert measured(run, "takeover-time").value == pytest.approx(seconds)


def test_stale_writes_count_as_damaging_or_fenced():
    run = Written().event(5, "n3", "fenced", token=1)
    for position, token in enumerate([1, 2, 1, 1, 2]):
        run.event(10 + position, "n3", "written", position=position, token=token)
    assert [measured(run, name).value for name in ("damaging-writes", "fenced-writes")] == [2, 1]
