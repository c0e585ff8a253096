"""A hand-written failed run, shared by the tests of all report formats."""

import json

import msgspec

from chaosctl.support.units import NS_PER_MS
from tests.analysis.metrics.run_builder import RunBuilder

HOSTILE_TEXT = "\x1b[2J[red]*n3* <script>|`x`"
"""Has a meaning in every format: a terminal escape, Rich markup, Markdown and HTML."""

DURATION_MS = 10_000
PARTITION_START_MS = 4000
PARTITION_END_MS = 6000
SECOND_LEADER_MS = 4500


def failed_run():
    """Return a `RunBuilder` and its verdict: a partition isolates n1, and two nodes lead the same term."""
    builder = RunBuilder()
    builder.event(0, "n1", "became_leader", term=1)
    builder.event(SECOND_LEADER_MS, "n2", "became_leader", term=1)

    for at_ms in range(0, DURATION_MS, 50):
        outcome = "fail:temporarily-unavailable" if PARTITION_START_MS <= at_ms < PARTITION_END_MS else "ok"
        builder.call(at_ms, took_ms=5, outcome=outcome, value={"key": HOSTILE_TEXT})
    builder.fault(PARTITION_START_MS, PARTITION_END_MS, "partition", name="split", groups=[["n1"], ["n2", "n3"]])

    # Shortly before n2 becomes leader, the partition drops a message to it.
    builder.message(4400, "n1", "n2", body=msgspec.Raw(json.dumps({"type": "vote", "x": HOSTILE_TEXT}).encode()))
    builder.message(4401, "n1", "n2", "dropped", id=0, why="cut")
    return builder, _failed_verdict()


def _failed_verdict():
    """Return a verdict.json with a check of each result, a missed threshold, and one that was not measured."""
    finding = {
        "text": f"n1 and n2 led term 1 {HOSTILE_TEXT}",
        "operations": [0, 1],
        "events": ["n1/0/0", "n2/0/1"],
        "messages": [0],
        "faults": [0],
        "time_ns": SECOND_LEADER_MS * NS_PER_MS,
    }
    return {
        "verdict": "fail",
        "expected": "pass",
        "as_expected": False,
        "exit_code": 1,
        "why": "election-safety failed",
        "reasons": ["availability was below its limit"],
        "checks": {
            "monotonic-terms": {"result": "pass", "why": "2 terms"},
            "progress": {"result": "unknown", "why": "nobody asked"},
            "election-safety": {
                "result": "fail",
                "why": "two leaders in term 1",
                "damage": [{"amount": 2, "unit": "leader", "effect": "elected in term 1"}],
                "evidence": [finding],
            },
        },
        "thresholds": [
            {
                "metric": "availability",
                "phase": "faults",
                "min": 0.95,
                "value": 0.94996,
                "samples": 40,
                "result": "fail",
            },
            {"metric": "failover-time", "max": 1, "value": None, "samples": 0, "result": "unknown", "why": "no crash"},
        ],
    }
