"""Timeouts and errors never flatter a latency, and a missed threshold names the operations that missed it.

The runs that are built by hand have 100 operations and a timeout of 1 s. Times are in ms.
"""

from pathlib import Path

import pytest
from typer.testing import CliRunner

from chaosctl.analysis.verdict.thresholds import judge_thresholds
from chaosctl.cli.app import app
from chaosctl.experiment.model import Threshold
from tests.analysis.metrics.run_builder import RunBuilder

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
        (25, SLOW_ERROR, "latency-p95", {"max": 500}, "unknown", 400),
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
    assert left_out.startswith("25 operations failed sooner")


@pytest.mark.parametrize(
    ("metric", "keys"),
    [
        ("availability", {"min": 0.99}),
        ("availability", {"min": 0.99, "phase": "faults"}),
        ("latency-p95", {"max": 200}),
        ("throughput", {"min": 1000}),
        ("operations", {"type": "info", "max": 0}),
        ("operations", {"type": "ok", "min": 100}),
    ],
)
def test_a_missed_threshold_names_its_operations(metric, keys):
    summary, group = judge(run_with(25, TIMEOUT), metric, **keys).evidence
    assert summary.text.startswith("25 of ")
    assert summary.text.endswith(", only at clients of n2.")
    assert group.text == "25 timed out: clients of n2 asked n2, which was down, from 1.000 s to 2.200 s."


def test_a_client_that_has_moved_is_named_with_the_node_that_it_asked():
    run = run_with(2, TIMEOUT).call(3000, *SLOW_ERROR, node="n3", home="n2")
    texts = [evidence.text for evidence in judge(run, "availability", min=1).evidence]
    assert texts[2] == '1 failed with "temporarily-unavailable": clients of n2 asked n3 at 3.000 s.'


def test_an_outage_and_a_recovery_name_only_their_own_operations():
    run = run_with(3, TIMEOUT).call(7600, 20)
    for at_ms in range(7000, 7600, 100):
        run.call(at_ms, *QUICK_ERROR)
    expected = '6 failed with "connection-broken": clients of n1 asked n1 from 7.000 s to 7.500 s.'
    assert [evidence.text for evidence in judge(run, "recovery-time", max=0.1).evidence[1:]] == [expected]
    assert [evidence.text for evidence in judge(run, "downtime", max=0.1).evidence[1:]] == [expected]


def test_no_operation_is_blamed_if_the_system_did_better_than_demanded():
    assert judge(run_with(25, TIMEOUT), "availability", max=0.5).evidence == []


LEADER_CRASH = """
duration = "3s"
seed = 1
system = { pattern = "raft", nodes = 3 }
workload = { rate = 15, pinned = true }
faults = [{ kind = "crash", target = "leader", at = "1s", duration = "1s" }]
expect.thresholds = [{ metric = "availability", min = "99%" }]
"""


@pytest.mark.thorough
def test_reports_draw_an_operation_that_missed_it_and_not_the_election():
    Path("crash.toml").write_text(LEADER_CRASH)
    screen = CliRunner().invoke(app, ["run", "--simulate", "crash.toml"]).stdout
    diagram = screen.split("\n\n")[-2]
    assert "which was down" in " ".join(screen.split())
    assert "net-timeout" in diagram
    assert "vote" not in diagram.replace("voter", "")

    CliRunner().invoke(app, ["report", "--html"])
    header = Path("results/crash/latest/report.html").read_text(encoding="utf-8").partition("<figure")[0]
    assert "which was down" in header
