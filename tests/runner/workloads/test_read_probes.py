"""Probes of rare reads narrow the upper bound of downtime, and leave the load as it is."""

import pytest

from chaosctl.recording.calls import calls_of, workload_calls

pytestmark = pytest.mark.thorough

RARE_READS = """
duration = "3s"
system = { pattern = "quorum-register" }
workload = { rate = 50, sticky = true, options = { reads = 0.05 } }
faults = [{ kind = "crash", target = "n2", at = "1s", restart_after = "1500ms" }]
"""


def test_rare_reads_are_probed_if_a_limit_needs_them(simulate):
    plain = simulate(RARE_READS, seed=1).finished
    limited = simulate(RARE_READS, seed=1, overrides=['expect.thresholds=["downtime < 500ms"]']).finished

    assert plain.metrics.find("downtime", f="read").upper_bound > 0.5
    assert limited.metrics.find("downtime", f="read").upper_bound < 0.5
    assert limited.verdict.verdict == "pass"
    assert {call.invoked.f for call in calls_of(limited.recording) if call.invoked.steady} == {"read"}
    due_ns = [[call.due_ns for call in workload_calls(run.recording)] for run in (plain, limited)]
    assert due_ns[0] == due_ns[1]
