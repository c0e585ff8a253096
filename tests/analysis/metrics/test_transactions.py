"""Metrics of transactions: fractured and dirty reads, redeliveries, and aborts.

The transfer g commits in steps, and `g/back` compensates it. An audit reads balances. It is fractured if it sees only
a part of g, and also dirty if that part is compensated later. Times are in ms.
"""

import pytest

from tests.analysis.metrics.run_builder import RunBuilder
from tests.analysis.metrics.values import AtLeast, claim, claims_by_phase

TWO_STEPS = [(1000, "n1", "g"), (1400, "n2", "g")]
COMPENSATED = [(1000, "n1", "g"), (1400, "n1", "g/back")]


def run_with_commits(commits: list[tuple[int, str, str]]) -> RunBuilder:
    """Return a run with these commits, each given as (time in ms, node, transaction ID)."""
    run = RunBuilder()
    for at_ms, node, gid in commits:
        run.event(at_ms, node, "committed", gid=gid)
    return run


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("commits", "audit_ms", "fractured", "dirty"),
    [
        (TWO_STEPS, 1100, 1, 0),
        (TWO_STEPS, 1500, 0, 0),  # After both commits.
        (TWO_STEPS, 900, 0, 0),  # Before both commits.
        (COMPENSATED, 1100, 1, 1),
        (COMPENSATED, 1500, 0, 0),
    ],
)
def test_a_partial_read_is_fractured_and_dirty_if_compensated(commits, audit_ms, fractured, dirty):
    run = run_with_commits(commits).call(audit_ms, 10, f="audit", node="n1").call(5000, 10, f="audit")
    assert (run.value("fractured-reads"), run.value("dirty-reads")) == (fractured / 2, dirty / 2)


@pytest.mark.parametrize(("disk", "expected_s"), [({}, 0.4), ({"wiped": True}, 1.5), ({"lost_syncs": 1}, 1.5)])
def test_a_second_commit_delays_convergence_only_if_the_disk_had_lost_the_first(disk, expected_s):
    run = run_with_commits(TWO_STEPS).event(2000, "n2", "killed", "runner")
    run.event(3000, "n2", "started", "runner", **disk).event(3500, "n2", "committed", gid="g")
    assert run.value("convergence-time") == pytest.approx(expected_s)


def test_redeliveries_duplicates_and_dead_letters_are_counted():
    run = RunBuilder().event(100, "n1", "message_stored", message="g").event(110, "n1", "checked", gid="g")
    run.event(120, "n1", "redelivered", message="g", nth=1).event(130, "n2", "absorbed", gid="g")
    run.event(140, "n1", "redelivered", message="g", nth=2).event(150, "n1", "dead_lettered", message="g")
    run.event(160, "n1", "message_stored", message="h").event(170, "n1", "message_done", message="h")
    names = ("redeliveries", "deduplicated-messages", "dead-letters")
    assert [run.value(name) for name in names] == [2, 1, 1]


@pytest.mark.parametrize("name", ["redeliveries", "dead-letters"])
def test_message_metrics_need_messages(name):
    assert run_with_commits(TWO_STEPS).value(name) is None


# Aborts.


def test_abort_rate_counts_each_transaction_once():
    run = RunBuilder()
    for at_ms, gid, decision in ((10, "a", "commit"), (20, "b", "abort"), (30, "a", "commit"), (40, "c", "commit")):
        run.event(at_ms, "n1", "decided", gid=gid, decision=decision)
    assert run.value("abort-rate") == pytest.approx(1 / 3)


def shares_by_cause(run):
    """Return the share of each cause over the whole run."""
    values = run.metrics()["abort-rate"].values
    return {metric.type: metric.value for metric in values if metric.phase == "all" and metric.extra}


@pytest.mark.parametrize(
    ("events", "cause"),
    [
        ([("decided", "abort", "lock-timeout"), ("presumed", "abort", "coordinator-recovery")], "lock-timeout"),
        ([("presumed", "abort", "coordinator-recovery"), ("decided", "commit", "")], None),  # The decision counts.
        ([("heuristic_decision", "abort", "heuristic-decision"), ("decided", "commit", "")], None),
        ([("heuristic_decision", "abort", "heuristic-decision"), ("presumed", "abort", "x")], "heuristic-decision"),
        ([("decided", "commit", ""), ("refused", "", "business-rejection")], "business-rejection"),  # Compensated.
        ([("decided", "abort", None)], "untold"),
    ],
)
def test_abort_cause_comes_from_the_decision_or_else_the_first_abort(events, cause):
    """Each event is (name, decision, cause). One other transaction commits, so an abort has the share 0.5."""
    run = RunBuilder().event(5, "n1", "decided", gid="other", decision="commit")
    for event, decision, reported_cause in events:
        fields = {} if reported_cause is None else {"cause": reported_cause}
        run.event(10, "n1", event, gid="g", decision=decision, **fields)
    assert shares_by_cause(run) == ({cause: 0.5} if cause else {})


def test_abort_rate_ignores_consensus_decisions():
    run = RunBuilder().event(5, "n1", "decided", slot=0, value=7)
    assert "abort-rate" not in run.metrics()


def test_aborts_count_in_their_phase_and_keep_their_first_cause():
    run = RunBuilder().fault(1000, 2000).event(500, "n1", "decided", gid="a", decision="commit")
    run.event(2500, "n1", "decided", gid="b", decision="abort", cause="lock-timeout")
    run.event(2600, "n1", "decided", gid="c", decision="commit")
    run.event(2700, "n1", "decided", gid="d", decision="commit")
    for gid in ("b", "c", "undecided"):
        run.event(2800, "n2", "refused", gid=gid)
    assert claims_by_phase(run, "abort-rate") == [2 / 4, 0, None, 2 / 3]
    assert shares_by_cause(run) == {"lock-timeout": 1 / 4, "untold": 1 / 4}


# Time in doubt.


def test_time_in_doubt_is_split_by_phase_and_by_node():
    run = RunBuilder().fault(1000, 2000)
    run.event(700, "n1", "prepared", gid="g", effects={}).event(800, "n2", "prepared", gid="g", effects={})
    run.event(900, "n2", "committed", gid="g")
    assert claims_by_phase(run, "in-doubt-time") == [AtLeast(9.3), 0.3, 1, AtLeast(8)]

    run.event(2500, "n1", "committed", gid="g")
    assert claims_by_phase(run, "in-doubt-time") == [1.8, 0.3, 1, 0.5]
    assert [claim(run, "in-doubt-time", node=node) for node in ("n1", "n2", "n3")] == [1.8, 0.1, None]
    assert run.metric("in-doubt-time").extra["total"] == 1.9
