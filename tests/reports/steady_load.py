"""A steady workload and a passing verdict, for recordings that are built by hand."""

from tests.analysis.metrics.run_builder import END_MS, GRACE_MS

PASS = {"verdict": "pass", "expected": "pass", "as_expected": True, "exit_code": 0}
LOAD_END_MS = END_MS - GRACE_MS
OPERATION_TIMES_MS = range(0, LOAD_END_MS, 10)
REFUSED = "fail:temporarily-unavailable"


def add_workload(builder, outage_ms=range(0)):
    """Add an operation every 10 ms. Those that begin during the outage fail, and the others succeed."""
    for at_ms in OPERATION_TIMES_MS:
        builder.call(at_ms, took_ms=2, outcome=REFUSED if at_ms in outage_ms else "ok")
    return builder
