"""A paused node notices a disk fault only if that outlasts the pause. It must then be restarted."""

import pytest

EXPERIMENT = """
name = "paused-disk"
duration = "1s"
grace = "600ms"
[system]
pattern = "quorum-register"
nodes = 3
[workload]
rate = 100
clients = 3
timeout = "200ms"
[expect]
verdict = "pass"
[[faults]]
name = "failing"
kind = "disk"
target = "n2"
mode = "fsync-error"
at = "300ms"
duration = "450ms"
[[faults]]
name = "frozen"
kind = "pause"
target = "n2"
at = "300ms"
duration = "300ms"
"""


def events_of_n2(run, *names):
    return [row for row in run.finished.recording.events if row.node == "n2" and row.event in names]


def starts_and_exits_of_n2(run):
    return [row.event for row in events_of_n2(run, "started", "exited")]


@pytest.mark.thorough
def test_a_node_that_exits_as_it_resumes_restarts(simulate):
    run = simulate(EXPERIMENT, seed=1)
    assert starts_and_exits_of_n2(run) == ["started", "exited", "started"]
    assert run.verdict == "pass"


SLOW_SYNC_NS = 30_000_000
SLOW_DISK_FAULT = """
[[faults]]
name = "crawling"
kind = "disk"
target = "n2"
mode = "slow"
sync = "30ms"
at = "250ms"
"""


@pytest.mark.thorough
def test_a_slow_disk_stays_slow_after_that_restart(simulate):
    run = simulate(EXPERIMENT + SLOW_DISK_FAULT, seed=1)

    restart_ns = events_of_n2(run, "started")[-1].time
    faults_end_ns = run.finished.plan.faults_end_ns
    syncs = [row for row in events_of_n2(run, "synced") if restart_ns < row.time < faults_end_ns]
    assert syncs
    assert min(row.fields["duration_ns"] for row in syncs) >= SLOW_SYNC_NS


@pytest.mark.thorough
@pytest.mark.parametrize("at", ["300ms", "350ms"])  # The pause lasts from 300 to 600 ms.
def test_a_disk_fault_entirely_within_a_pause_has_no_effect(simulate, at):
    run = simulate(EXPERIMENT, seed=1, overrides=[f'faults[0].at="{at}"', 'faults[0].duration="100ms"'])
    assert starts_and_exits_of_n2(run) == ["started"]
    assert run.verdict == "unknown"
    assert "failing" in run.why


@pytest.mark.conformance
@pytest.mark.processes
def test_the_node_also_restarts_on_processes(on_processes):
    run = on_processes(EXPERIMENT, seed=1)
    assert starts_and_exits_of_n2(run)[-1] == "started"
    assert run.as_expected, run.why
