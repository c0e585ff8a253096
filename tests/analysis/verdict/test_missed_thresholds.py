"""Timeouts and errors never flatter a latency, and a missed threshold names the operations that missed it.

The runs that are built by hand have 100 operations and a timeout of 1 s. Times are in ms.
"""

import pytest

from chaosctl.analysis.verdict.thresholds import judge_thresholds
from chaosctl.experiment.model import Threshold
from chaosctl.reports.sequence.of_run import diagram_of
from tests.analysis.metrics.run_builder import MS, RunBuilder

TIMEOUT = (1000, "info:net-timeout")
SLOW_ERROR = (400, "fail:temporarily-unavailable")
QUICK_ERROR = (1, "info:connection-broken")
UNSENT = (0, "fail:not-sent")


def run_with(count, failure):
    """Return a run in which n2 is down from 1 s, and its `count` operations from then on fail. Others take 20 ms."""
    run = RunBuilder().fault(1000, 7000, targets=["n2"])
    for number in range(100 - count):
        run.call(50 * number, 20, node="n1")
    for number in range(count):
        run.call(1000 + 50 * number, *failure, node="n2")
    return run


def judge(run, metric, **keys):
    [result] = judge_thresholds([Threshold(metric=metric, **keys)], run.metrics(), run.recording)
    return result


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize(
    ("count", "failure", "metric", "bounds", "expected", "value"),
    [
        (25, TIMEOUT, "latency-p99", {"max": 200}, "fail", 1000),
        (25, TIMEOUT, "latency-p99", {"max": 1000}, "fail", 1000),  # It took longer than the timeout.
        (25, TIMEOUT, "latency-p99", {"max": 1001}, "unknown", 1000),
        (25, TIMEOUT, "latency-p99", {"min": 500}, "pass", 1000),
        (25, TIMEOUT, "latency-p99", {"min": 1500}, "unknown", 1000),
        (25, TIMEOUT, "latency-p50", {"max": 200}, "pass", 20),
        (25, TIMEOUT, "latency-p50", {"max": 200, "side": "n2"}, "fail", 1000),  # It has no answer at all.
        (25, TIMEOUT, "latency-max", {"max": 200, "phase": "before"}, "pass", 20),
        (1, TIMEOUT, "latency-p99", {"max": 200}, "pass", 20),
        (2, TIMEOUT, "latency-p99", {"max": 200}, "fail", 1000),
        (1, TIMEOUT, "latency-max", {"max": 200}, "fail", 1000),
        (25, SLOW_ERROR, "latency-p95", {"max": 200}, "fail", 400),
        (25, SLOW_ERROR, "latency-p95", {"max": 500}, "pass", 400),
        (25, (30, "fail:temporarily-unavailable"), "latency-p95", {"max": 25}, "fail", 30),
        (25, (30, "fail:temporarily-unavailable"), "latency-p95", {"max": 35}, "pass", 30),
        (25, (30, "info:timeout"), "latency-p95", {"max": 35}, "unknown", 30),
        (75, QUICK_ERROR, "latency-p50", {"max": 10}, "fail", 20),
        (75, QUICK_ERROR, "latency-p99", {"max": 200}, "pass", 20),
        (25, UNSENT, "latency-p50", {"max": 200}, "pass", 20),
        (25, UNSENT, "latency-p95", {"max": 200}, "unknown", 20),
    ],
)
def test_a_latency_counts_operations_without_an_answer(count, failure, metric, bounds, expected, value):
    result = judge(run_with(count, failure), metric, **bounds)
    assert (result.result, result.value) == (expected, pytest.approx(value))


def test_a_latency_says_how_many_operations_timed_out_or_are_left_out():
    run = run_with(25, QUICK_ERROR).call(2000, *TIMEOUT, node="n2")
    timed_out, left_out = judge(run, "latency-p50", max=200).unanswered.split("; ")
    assert timed_out.startswith("1 operation timed out")
    assert left_out.startswith("25 operations failed faster")


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("metric", "keys"),
    [
        ("availability", {"min": 0.99}),
        ("availability", {"min": 0.99, "phase": "faults"}),
        ("latency-p95", {"max": 200}),
        ("throughput", {"min": 1000}),
        ("throughput", {"min": 1000, "max": 2000}),
        ("operations", {"type": "info", "max": 0}),
        ("operations", {"type": "ok", "min": 100}),
    ],
)
def test_a_missed_threshold_names_its_operations(metric, keys):
    summary, group = judge(run_with(25, TIMEOUT), metric, **keys).evidence
    assert summary.text.startswith("25 of ")
    assert summary.text.endswith(", only at clients of n2.")
    assert group.text == "25 timed out: clients of n2 called n2, which was down, from 1.000 s to 2.200 s."


def test_a_client_that_has_moved_is_named_with_the_node_that_it_asked():
    run = run_with(2, TIMEOUT).call(3000, *SLOW_ERROR, node="n3", home="n2")
    texts = [evidence.text for evidence in judge(run, "availability", min=1).evidence]
    assert texts[2] == '1 failed with "temporarily-unavailable": clients of n2 called n3 at 3.000 s.'


def test_an_outage_and_a_recovery_name_only_their_own_operations():
    run = run_with(3, TIMEOUT).call(7600, 20)
    for at_ms in range(7000, 7600, 100):
        run.call(at_ms, *QUICK_ERROR)
    expected = '6 failed with "connection-broken": clients of n1 called n1 from 7.000 s to 7.500 s.'
    assert [evidence.text for evidence in judge(run, "recovery-after-fault", max=0.1).evidence[1:]] == [expected]
    assert [evidence.text for evidence in judge(run, "downtime", max=0.1).evidence[1:]] == [expected]


def test_no_operation_is_blamed_if_the_system_did_better_than_demanded():
    assert judge(run_with(25, TIMEOUT), "availability", max=0.5).evidence == []


def test_no_operation_is_blamed_if_all_succeeded():
    assert judge(run_with(0, TIMEOUT), "throughput", min=1000).evidence == []


def sentences(run, metric, **keys):
    return [evidence.text for evidence in judge(run, metric, **keys).evidence]


@pytest.mark.parametrize(
    ("ending", "description"),
    [
        (UNSENT, "never left the client (): clients of n1 would have called n1"),
        ((1200, "ok"), "got a response after the timeout, in up to 1200 ms: clients of n1 called n1"),
        (QUICK_ERROR, 'failed with "connection-broken": clients of n1 called n1'),
        ((1, "fail"), "failed: clients of n1 called n1"),
    ],
)
def test_a_missed_operation_is_described_by_how_it_ended(ending, description):
    run = RunBuilder().call(0, 20).call(1000, *ending)
    expected = ["1 of 2 operations did not succeed in time.", f"1 {description} at 1.000 s."]
    assert sentences(run, "availability", min=1) == expected


@pytest.mark.parametrize("is_closed_loop", [False, True])
def test_only_operations_beyond_the_limit_are_slow_and_the_middle_one_is_cited(is_closed_loop):
    run = RunBuilder(is_closed_loop=is_closed_loop).call(0, 20)
    for number in range(1, 6):
        run.call(100 * number, 20 + number)
    summary, group = judge(run, "latency-max", max=20).evidence
    assert summary.text.endswith("5 of 6 operations took longer than 20 ms.")
    assert summary.text.startswith("Without a rate") == is_closed_loop
    assert group.text.startswith("5 got a response, in up to 25 ms")
    assert [run.recording.operations[index].time for index in group.operations] == [300 * MS]


@pytest.mark.parametrize(
    ("keys", "counted"), [({"max": 2, "strict": True}, "2 of 3"), ({"max": 0, "phase": "faults"}, "1 of 1")]
)
def test_a_count_for_the_whole_run_includes_the_grace_period(keys, counted):
    run = RunBuilder().fault(1000, 8000).call(0, 20).call(2000, *QUICK_ERROR).call(9000, *QUICK_ERROR)
    assert sentences(run, "operations", type="info", **keys)[0].startswith(counted)


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("routes", "at_ms", "description"),
    [
        (["11"], 998, "n1 called n1 at"),
        (["11"], 999, "n1 called n1, which was paused, at"),
        (["11"], 2000, "n1 called n1 at"),
        (["11", "22"], 1500, "n1, n2 called their own nodes, which were paused, at"),
        (["11", "23"], 1500, "n1, n2 called n1, n3 at"),
        (["11", "21", "31", "41", "51"], 500, "n1, n2, n3, n4, n5 called n1 at"),
        (["11", "21", "31", "41", "51", "61"], 500, "6 nodes called n1 at"),
    ],
)
def test_nodes_are_named_with_the_state_in_which_all_requests_found_them(routes, at_ms, description):
    """A route is the number of the client's own node, and that of the node which got its request."""
    run = RunBuilder(nodes=6).fault(1000, 2000, "pause", targets=["n1", "n2"])
    for home, node in routes:
        run.call(0, 1, node=f"n{home}").call(at_ms, *QUICK_ERROR, home=f"n{home}", node=f"n{node}")
    assert f"clients of {description}" in sentences(run, "availability", min=1)[1]


@pytest.mark.parametrize(("keys", "count"), [({}, 20), ({"fault": "short"}, 10)])
def test_downtime_cites_the_longest_outage_of_its_selection(keys, count):
    run = RunBuilder().fault(1000, 2000, name="short").fault(4000, 6000, name="long")
    for at_ms in range(50, 8000, 100):
        is_down = 1000 < at_ms < 2000 or 4000 < at_ms < 6000
        run.call(at_ms, 1, "info:connection-broken" if is_down else "ok")
    assert f"longest outage, {count} operations" in sentences(run, "downtime", max=0.1, **keys)[0]


@pytest.mark.rows(quick=4)
@pytest.mark.parametrize(("phase", "count"), [("all", 3), ("before", 1), ("faults", 2)])
@pytest.mark.parametrize(("metric", "final_value"), [("stale-reads", 7), ("lost-writes", None)])
def test_anomalies_are_cited_only_from_the_selected_phase(metric, final_value, phase, count):
    run = RunBuilder(workload="key-value").fault(1000, 2000)
    for key, at_ms in enumerate([500, 1200, 1500]):
        run.call(at_ms, 5, f="write", value=[key, 7]).call(at_ms + 10, 5, value=[key, 7])
        run.call(at_ms + 20, 5, value=[key, None])
    for key in range(3):
        run.call(11_000 + 10 * key, 5, value=[key, final_value], final=True)
    assert sentences(run, metric, max=0, phase=phase)[1].startswith(f"{count} got a response")


LEADER_CRASH = """
duration = "3s"
seed = 1
system = { pattern = "raft", nodes = 3 }
workload = { rate = 15, sticky = true }
faults = [{ kind = "crash", target = "leader", at = "1s", duration = "1s" }]
expect.thresholds = [{ metric = "availability", min = "99%" }]
"""


@pytest.mark.thorough
def test_reports_draw_an_operation_that_missed_it_and_not_the_election(simulated):
    drawn = " ".join(row.step.text for row in diagram_of(simulated(LEADER_CRASH)).rows())
    assert "net-timeout" in drawn
    assert "vote" not in drawn


@pytest.mark.parametrize(
    ("timeouts", "claim"),
    [(0, "1 of 1 operation had to wait"), (1, "2 of 2 operations failed, or had to wait")],
)
def test_an_operation_that_outlasts_its_fault_is_not_said_to_have_missed_its_timeout(timeouts, claim):
    run = RunBuilder().fault(1000, 1500, "pause", targets=["n1"]).call(0, 20).call(1100, 420)
    for _ in range(timeouts):
        run.call(1200, *TIMEOUT)
    assert sentences(run, "availability", min=1, phase="faults")[0] == f"{claim} for the end of a fault."
