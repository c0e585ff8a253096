"""Metrics of failover, elections, consensus and transaction outcomes."""

import pytest

from chaosctl.metrics import METRICS, dimensions, load, measure_all
from tests.metrics.written import Written


def only(written, name):
    """Return the one value of a metric without slices, None where it has none."""
    rows = measure_all(written.recording).values_of(name)
    rows = [row for row in rows if row.phase == "all" and not row.node and not row.type]
    assert len(rows) <= 1
    return rows[0] if rows else None


def led(*terms, **declared):
    """n1 leads term 1 from before time 0. Later leaders are given as (time, node, term)."""
    written = Written(**declared).event(-50, "n1", "became_leader", term=1)
    for at_ms, node, term in terms:
        written.event(at_ms, node, "became_leader", term=term)
    return written


def in_order(written):
    written.recording.events.sort(key=lambda event: event.time)
    return written


def killed(written, at_ms, node="n1", until_ms=3000):
    written.event(at_ms, node, "killed", role="runner", incarnation=0)
    written.recording.events[-1].fields = {"incarnation": 0}
    return in_order(written.fault(at_ms, until_ms, targets=[node]))


def test_takeover_lasts_from_the_leaders_crash_to_the_next_leader():
    assert only(killed(led((1700, "n2", 2)), 1000), "takeover-time").value == pytest.approx(0.7)


def test_a_crash_of_a_follower_is_no_takeover():
    assert only(killed(led((1700, "n2", 2)), 1000, "n3"), "takeover-time") is None


def test_a_takeover_that_never_came_lasts_at_least_to_the_end():
    row = only(killed(led(), 1000), "takeover-time")
    assert (row.value, row.is_lower_bound) == (pytest.approx(9.0), True)


def test_no_takeover_if_the_leader_outlasts_its_pause():
    assert only(led().fault(1000, 1050, "pause", targets=["n1"]), "takeover-time") is None


def test_longest_takeover_counts_and_all_are_listed():
    written = killed(killed(led((1200, "n2", 2), (5900, "n3", 3)), 1000, until_ms=1500), 5000, "n2", 6000)
    row = only(written, "takeover-time")
    assert (row.value, row.samples) == (pytest.approx(0.9), 2)
    assert [each["seconds"] for each in row.extra["each"]] == [pytest.approx(0.2), pytest.approx(0.9)]


@pytest.mark.parametrize(
    ("fault", "is_hit"),
    [
        ({"groups": [["n1"], ["n2", "n3"]]}, True),
        ({"groups": [["n1", "n2"], ["n3"]]}, False),
        ({"cuts": [["n1", "n2"], ["n3", "n1"]]}, True),
        ({"cuts": [["n1", "n2"], ["n2", "n1"]]}, False),
        ({"groups": [["n1", "c1"], ["n2", "n3"]], "cuts": [["n1", "n2"], ["n1", "n3"], ["c1", "n2"]]}, True),
    ],
)
def test_a_partition_hits_the_leader_where_it_leaves_it_no_majority(fault, is_hit):
    written = led((1500, "n2", 2)).fault(1000, 3000, "partition", **fault)
    assert (only(written, "takeover-time") is not None) == is_hit


def test_detection_lasts_to_the_first_election_begun_after_the_fault():
    written = led((1700, "n2", 2)).event(900, "n3", "became_candidate").event(1400, "n2", "became_candidate")
    assert only(killed(written, 1000), "detect-time").value == pytest.approx(0.4)


def test_a_suspicion_of_the_leader_is_a_detection_and_one_of_another_is_not():
    written = led((1700, "n2", 2)).event(1200, "n2", "suspected", of="n3").event(1300, "n3", "suspected", of="n1")
    assert only(killed(written, 1000), "detect-time").value == pytest.approx(0.3)


def test_two_leaders_overlap_until_the_old_one_steps_down():
    written = led((3000, "n2", 2)).event(4000, "n1", "stepped_down", term=1)
    written.event(6000, "n2", "stepped_down", term=2).event(8000, "n3", "became_leader", term=3)
    found = measure_all(written.recording)
    [dual] = [row.value for row in found["dual-leader-time"].values if row.phase == "all"]
    assert dual == 1.0


def test_crash_ends_a_term_and_late_events_start_none():
    written = killed(led(), 1000).event(1000, "n1", "became_leader", term=5)
    assert only(written, "elections").value == 0


def test_a_node_restarted_may_lead_again():
    written = killed(led(), 1000).event(2000, "n1", "became_leader", incarnation=1, term=5)
    assert only(written, "takeover-time").value == 1.0


def test_elections_are_counted_by_phase_and_none_is_a_count():
    written = led((1500, "n2", 2)).fault(1000, 2000, targets=["n3"])
    rows = measure_all(written.recording)["elections"].values
    assert {row.phase: row.value for row in rows} == {"all": 1, "before": 0, "faults": 1, "after": 0}


def test_a_pattern_without_a_leader_has_no_metrics_of_leaders():
    found = measure_all(led(leader_event=None).recording)
    assert not {"elections", "dual-leader-time", "takeover-time"} & set(found)


def paxos(*events, **declared):
    written = Written(leader_event=None, **declared)
    for at_ms, node, event, ballot in events:
        written.event(at_ms, node, event, role="acceptor", slot=0, ballot=ballot, value="a")
    return written


DUEL = (
    (10, "n1", "promised", [1, "n1"]),
    (20, "n2", "promised", [2, "n2"]),
    (30, "n2", "refused", [1, "n1"]),
    (40, "n1", "accepted", [2, "n2"]),
    (50, "n2", "accepted", [2, "n2"]),
    (60, "n2", "chosen_seen", [2, "n2"]),
)


def test_a_belief_is_premature_before_a_quorum_has_accepted():
    assert only(paxos(*DUEL), "premature-beliefs").value == 0
    assert only(paxos(*DUEL[:4], DUEL[5]), "premature-beliefs").value == 1
    assert only(paxos(*DUEL[:4], DUEL[5], quorum=None), "premature-beliefs") is None


def test_a_ballot_is_wasted_that_began_and_decided_nothing():
    assert only(paxos(*DUEL), "ballots-wasted").value == 1
    assert only(paxos(*DUEL[:5]), "ballots-wasted") is None


def doubt(*events):
    written = Written()
    for at_ms, node, event, gid in events:
        written.event(at_ms, node, event, role="resource-manager", gid=gid, effects={})
    return written


def test_a_participant_is_in_doubt_from_prepared_to_its_end():
    written = doubt((10, "n1", "prepared", "a"), (20, "n2", "prepared", "a"), (40, "n1", "committed", "a"))
    written.event(520, "n2", "committed", gid="a").event(600, "n2", "committed", gid="a")
    row = only(written, "in-doubt-time")
    assert (row.value, row.samples, row.extra) == (0.5, 2, {"total": 0.53})


def test_unresolved_doubt_lasts_at_least_to_the_end():
    row = only(doubt((1000, "n1", "prepared", "a")), "in-doubt-time")
    assert (row.value, row.is_lower_bound) == (9.0, True)


def test_the_abort_rate_is_of_decisions_each_counted_once():
    written = Written()
    for at_ms, gid, decision in ((10, "a", "commit"), (20, "b", "abort"), (30, "a", "commit"), (40, "c", "commit")):
        written.event(at_ms, "n1", "decided", gid=gid, decision=decision)
    assert only(written, "abort-rate").value == pytest.approx(1 / 3)


def causes(written):
    """Return the share of each cause over the whole run."""
    rows = measure_all(written.recording)["abort-rate"].values
    return {row.type: row.value for row in rows if row.phase == "all" and row.extra}


@pytest.mark.parametrize(
    ("told", "cause"),
    [
        ([("decided", "abort", "lock-timeout"), ("presumed", "abort", "coordinator-recovery")], "lock-timeout"),
        ([("presumed", "abort", "coordinator-recovery"), ("decided", "commit", "")], None),  # who decided knows better
        ([("heuristic_decision", "abort", "heuristic-decision"), ("decided", "commit", "")], None),
        ([("heuristic_decision", "abort", "heuristic-decision"), ("presumed", "abort", "x")], "heuristic-decision"),
        ([("decided", "commit", ""), ("refused", "", "business-refusal")], "business-refusal"),  # and so undone
        ([("decided", "abort", None)], "untold"),
    ],
)
def test_abort_cause_comes_from_the_decision_or_else_the_first_abort(told, cause):
    written = Written().event(5, "n1", "decided", gid="other", decision="commit")
    for event, decision, why in told:
        written.event(10, "n1", event, gid="g", decision=decision, **({} if why is None else {"cause": why}))
    assert causes(written) == ({cause: 0.5} if cause else {})


def test_a_decision_on_a_value_is_no_transactions():
    written = Written().event(5, "n1", "decided", slot=0, value=7)
    assert "abort-rate" not in measure_all(written.recording)


@pytest.mark.parametrize("name", METRICS)
def test_every_metric_declares_what_it_is(name):
    metric = load(name)
    assert metric.__doc__
    assert metric.unit
    assert metric.better in {"higher", "lower", ""}
    assert set(dimensions()[name]) <= {"phase", "side", "f", "node"}


@pytest.mark.parametrize("name", METRICS)
def test_no_metric_has_values_in_dimensions_it_does_not_declare(name):
    written = led((1500, "n2", 2)).fault(1000, 2000, "partition", groups=[["n1"], ["n2", "n3"]])
    written.call(100, 5).call(1100, 5, "info:net-timeout").call(1200, 5, node="n2").message(5, "n1", "n2")
    written.event(50, "n1", "prepared", gid="a", effects={}).event(60, "n1", "decided", gid="a", decision="abort")
    for row in measure_all(written.recording).values_of(name):
        used = {key for key in ("side", "f", "node") if getattr(row, key)} | (
            {"phase"} if row.phase != "all" else set()
        )
        assert used <= set(load(name).dimensions)


def test_messages_per_election_counts_the_declared_types():
    written = led((1200, "n2", 2), election_messages=("vote", "request_vote"))
    written.event(9000, "n3", "voted", term=3)
    for kind in ("vote", "vote", "request_vote", "heartbeat"):
        written.message(1100, "n1", "n2", type=kind)
    written.message(1100, "n1", "n2", "delivered")
    row = only(written, "messages-per-election")
    assert (row.value, row.samples) == (1.5, 2)
    assert row.extra["sent"] == {"vote": 2, "request_vote": 1}


@pytest.mark.parametrize("types", [(), ("vote",)])
def test_messages_per_election_needs_message_types_and_a_winner(types):
    written = Written(election_messages=types).message(5, "n1", "n2", type="vote")
    assert only(written, "messages-per-election") is None


CUT = {"groups": [["n1"], ["n2", "n3"]], "cuts": [["n1", "n2"], ["n2", "n1"]]}


@pytest.mark.parametrize(
    ("events", "seconds", "leader", "stepped_down"),
    [
        ([(2200, "n1", "stepped_down")], 0.2, "n2", ["n1"]),  # two led until then
        ([(1500, "n1", "stepped_down")], 0, "n2", []),  # at the heal all was over
        (
            [(2200, "n1", "stepped_down"), (2300, "n2", "stepped_down"), (2400, "n3", "became_leader")],
            0.4,
            "n3",
            ["n1", "n2"],
        ),
        ([], 8, None, []),  # two to the end
    ],
)
def test_leader_convergence_lasts_from_the_heal_to_one_stable_leader(events, seconds, leader, stepped_down):
    written = led((1300, "n2", 2)).fault(1000, 2000, "partition", **CUT)
    for at_ms, node, event in events:
        written.event(at_ms, node, event, term=3)
    row = only(written, "leader-convergence-time")
    [each] = row.extra["each"]
    assert (row.value, each.get("leader"), each["stepped_down"]) == (pytest.approx(seconds), leader, stepped_down)
    assert ("at_least" in row.extra) == (leader is None)


def test_leader_convergence_needs_a_partition():
    assert only(killed(led((1700, "n2", 2)), 1000), "leader-convergence-time") is None


def test_an_election_is_not_charged_to_a_fault_that_the_leader_survived():
    written = led((5300, "n2", 2)).event(5200, "n2", "became_candidate").fault(1000, 1050, "pause", targets=["n1"])
    written.fault(5000, 6000, "loss")
    assert only(written, "takeover-time") is only(written, "detect-time") is None


@pytest.mark.parametrize(("first", "seconds"), [("delay", 0.3), ("pause", 0.5)])
def test_of_two_faults_the_one_that_silenced_the_leader_is_charged(first, seconds):
    written = killed(led((1500, "n2", 2)).fault(1000, 3000, first, targets=["n1"]), 1200)
    assert only(written, "takeover-time").value == pytest.approx(seconds)


def test_writes_of_an_old_leader_are_damaging_if_accepted_and_fenced_if_not():
    written = Written().event(5, "n3", "fenced", token=1)
    for position, token in enumerate([1, 2, 1, 1, 2]):
        written.event(10 + position, "n3", "written", position=position, token=token)
    assert [only(written, name).value for name in ("damaging-writes", "fenced-writes")] == [2, 1]
