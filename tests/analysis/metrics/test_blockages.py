"""A fault that stops or separates the roles which every write needs is downtime for its whole length."""

import pytest

from chaosctl.recording.calls import workload_calls
from tests.patterns.runs import with_faults

FILE = 'duration = "2s"\nworkload.rate = 40\nexpect.thresholds = ["downtime < 500ms"]\n'
WINDOW = {"at": "1s", "duration": "500ms"}
PAUSE = {"kind": "pause"} | WINDOW
ISOLATION = {"kind": "partition", "shape": "isolate"} | WINDOW


@pytest.mark.rows(ci=2)
@pytest.mark.thorough
@pytest.mark.parametrize(
    ("pattern", "fault", "target"),
    [
        ("lease", PAUSE, "resource"),
        ("lease", ISOLATION, "resource"),
        ("two-phase-commit", ISOLATION, "coordinator"),
        ("two-phase-commit", PAUSE, "resource-manager"),
        ("leader-workers", ISOLATION, "worker"),
        ("leader-workers", PAUSE, "supervisor"),
        ("single", PAUSE, "all"),
    ],
)
def test_nothing_succeeds_without_a_needed_role_so_a_limit_of_the_same_length_fails(simulate, pattern, fault, target):
    run = simulate(f'{FILE}system.pattern = "{pattern}"', 1, [with_faults(fault | {"target": target})])
    successes = [call for call in workload_calls(run.finished.recording) if call.has_result]
    assert not any(call.sent_ns >= 1e9 and call.ended_ns < 1.5e9 for call in successes)
    [threshold] = run.finished.verdict.thresholds
    low, high = threshold.bounds
    assert threshold.result == "fail"
    assert 0.5 <= low <= threshold.value <= high


@pytest.mark.rows(ci=1)
@pytest.mark.thorough
@pytest.mark.parametrize("pattern", ["two-phase-commit", "tcc", "saga"])
def test_reads_that_need_no_coordinator_do_not_hide_that_it_was_stopped(simulate, pattern):
    overrides = [with_faults(PAUSE | {"target": "coordinator"}), "workload.options.audits=0.5"]
    [threshold] = simulate(f'{FILE}system.pattern = "{pattern}"', 1, overrides).finished.verdict.thresholds
    assert (threshold.result, threshold.bound_f) == ("fail", "transfer")


@pytest.mark.thorough
def test_a_fault_that_leaves_one_node_of_each_needed_role_proves_nothing(simulate):
    run = simulate(
        f'{FILE}system.pattern = "leader-workers"\nsystem.nodes = 4', 1, [with_faults(PAUSE | {"target": "n4"})]
    )
    assert run.verdict == "pass", run.why
