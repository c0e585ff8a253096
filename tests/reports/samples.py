"""A hand-written failed run, shared by the tests of all report formats.

Recordings are built by hand with `Written` (tests/metrics/written.py), whose times are in milliseconds.
"""

import json

import msgspec

from tests.metrics.written import Written

HOSTILE_TEXT = "\x1b[2J[red]*n3* <script>|`x`"
"""Has a meaning in every format: a terminal escape, Rich markup, Markdown and HTML."""


def failed_run():
    """Return a recording and its verdict: a partition isolates n1, and two nodes lead the same term."""
    written = Written().event(0, "n1", "became_leader", term=1).event(4500, "n2", "became_leader", term=1)
    for at_ms in range(0, 10_000, 50):
        is_partitioned = 4000 <= at_ms < 6000
        written.call(at_ms, 5, "fail:temporarily-unavailable" if is_partitioned else "ok", value={"key": HOSTILE_TEXT})
    written.fault(4000, 6000, "partition", name="split", groups=[["n1"], ["n2", "n3"]])
    written.message(4400, "n1", "n2", body=msgspec.Raw(json.dumps({"type": "vote", "x": HOSTILE_TEXT}).encode()))
    written.message(4401, "n1", "n2", "dropped", id=0, why="cut")
    finding = {"text": f"n1 and n2 led term 1 {HOSTILE_TEXT}", "operations": [0, 1], "events": ["n1/0/0", "n2/0/1"]}
    verdict = {
        "verdict": "fail",
        "expected": "pass",
        "as_expected": False,
        "exit_code": 1,
        "why": "election-safety failed",
        "reasons": ["availability was below its limit"],
        "checks": {
            "terms-grow": {"valid": "pass", "why": "2 terms"},
            "progress": {"valid": "unknown", "why": "nobody asked"},
            "election-safety": {
                "valid": "fail",
                "why": "two leaders in term 1",
                "evidence": [finding | {"messages": [0], "faults": [0], "time_ns": 4_500_000_000}],
            },
        },
        "thresholds": [
            {
                "metric": "availability",
                "phase": "faults",
                "min": 0.95,
                "value": 0.94996,
                "samples": 40,
                "valid": "fail",
            },
            {"metric": "takeover-time", "max": 1, "value": None, "samples": 0, "valid": "unknown", "why": "no crash"},
        ],
    }
    return written, verdict
