"""Metrics of transactions: fractured and dirty reads, redeliveries, and aborts.

The transfer g commits in steps, and `g/back` compensates it. An audit reads balances. It is fractured if it sees only
a part of g, and also dirty if that part is compensated later. Times are in ms.
"""

from collections import defaultdict
from itertools import repeat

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
    run = run_with_commits(commits).audit(audit_ms).audit(5000)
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


@pytest.mark.parametrize("name", ["redeliveries", "reordered-messages", "dead-letters"])
def test_message_metrics_need_messages(name):
    assert run_with_commits(TWO_STEPS).value(name) is None


# The order of messages.


@pytest.mark.parametrize(
    ("processed", "share"),
    [
        ("n2:a n2:b n2:c n2:d", 0),
        ("n2:c n2:a n2:b n2:d", 2 / 4),
        ("n2:b n2:c n2:d n2:a", 1 / 4),
        pytest.param("n2:a n2:b n2:a", 0, id="a duplicate"),
        pytest.param("n2:b n2:a/again1", 1 / 2, id="sent again by reconciliation"),
        pytest.param("n2:c n2:d n3:a n3:b", 0, id="two consumers"),
        pytest.param("n2:b n3:a", None, id="no order to keep"),
    ],
)
def test_a_message_is_reordered_if_its_consumer_got_a_later_one_first(processed, share):
    run = RunBuilder()
    for at_ms, gid in enumerate("abcd"):
        run.event(at_ms, "n1", "message_stored", message=gid).event(at_ms, "n1", "committed", gid=gid)
    for at_ms, step in enumerate(processed.split(), 100):
        consumer, gid = step.split(":")
        run.event(at_ms, consumer, "committed", gid=gid)
    assert run.value("reordered-messages") == share


@pytest.mark.conformance
@pytest.mark.parametrize("pattern", ["outbox", "transactional-message"])
@pytest.mark.parametrize(("workload", "options"), [("bank", ""), ("order", "items = 4, units = 60, customers = 12")])
def test_reordered_messages_can_be_recounted_from_the_commits(simulate, pattern, workload, options):
    run = simulate(f"""
        duration = "2s"
        seed = 1
        system = {{ pattern = "{pattern}", nodes = 4, options = {{ {options} }} }}
        workload = {{ kind = "{workload}", rate = 40 }}
        network.loss = 0.1
    """)
    commits_by_gid = defaultdict(list)
    for position, row in enumerate(run.finished.recording.events):
        if row.event in ("committed", "refused"):
            commits_by_gid[row.fields["gid"]].append((row.node, position))
    messages = []
    for commits in commits_by_gid.values():
        # An outbox passes an order from node to node, and a broker sends each consumer its part.
        sources = commits if pattern == "outbox" else repeat(commits[0])
        for (producer, sent), (consumer, received) in zip(sources, commits[1:], strict=False):
            messages.append(((producer, consumer), sent, received))

    overtaken = sum(
        any(other[0] == pair and other[1] > sent and other[2] < received for other in messages)
        for pair, sent, received in messages
    )
    assert overtaken > 0
    assert run.metric("reordered-messages") == overtaken / len(messages)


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
        ([("decided", "abort", "lock-timeout"), ("presumed", "abort", None)], "lock-timeout"),
        ([("presumed", "abort", None), ("decided", "commit", "")], None),  # The decision counts.
        ([("heuristic_decision", "abort", "heuristic-decision"), ("decided", "commit", "")], None),
        ([("heuristic_decision", "abort", "heuristic-decision"), ("presumed", "abort", "x")], "heuristic-decision"),
        ([("decided", "commit", ""), ("refused", "", "business-rejection")], "business-rejection"),  # Compensated.
        ([("presumed", "abort", None)], "coordinator-recovery"),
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
