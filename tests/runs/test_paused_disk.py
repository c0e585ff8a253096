"""A paused node notices a disk fault late, perhaps after the fault has ended. It must still be restarted."""

import pytest

PAUSED = """
name = "paused-disk"
duration = "700ms"
grace = "600ms"
[system]
pattern = "quorum-register"
nodes = 3
[workload]
rate = 100
clients = 3
timeout = "200ms"
[[faults]]
name = "failing"
kind = "disk"
target = "n2"
mode = "fsync-error"
at = "300ms"
duration = "100ms"
[[faults]]
name = "frozen"
kind = "pause"
target = "n2"
at = "300ms"
duration = "300ms"
[expect]
verdict = "pass"
"""
WITHIN = 'faults[0].at="350ms"'
"""The disk's fault then begins and ends while the node is paused."""


def life_cycle(run):
    return [
        row.event for row in run.finished.recording.events if row.node == "n2" and row.event in ("started", "exited")
    ]


@pytest.mark.thorough
def test_a_node_that_exits_after_its_disk_fault_has_ended_restarts(simulate):
    run = simulate(PAUSED, seed=1)
    assert life_cycle(run) == ["started", "exited", "started"]
    assert run.verdict == "pass"


SLOW_SYNC_NS = 30_000_000
SLOW = """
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
    run = simulate(PAUSED.replace("[expect]", SLOW + "[expect]"), seed=1)
    rows = [row for row in run.finished.recording.events if row.node == "n2"]
    restarted, load_end = [row.time for row in rows if row.event == "started"][-1], run.finished.plan.faults_end_ns
    syncs = [row for row in rows if row.event == "synced" and restarted < row.time < load_end]
    assert syncs
    assert min(row.fields["duration_ns"] for row in syncs) >= SLOW_SYNC_NS


@pytest.mark.thorough
def test_a_disk_fault_entirely_within_a_pause_has_no_effect(simulate):
    run = simulate(PAUSED, seed=1, overrides=[WITHIN])
    assert life_cycle(run) == ["started"]
    assert run.verdict == "unknown"
    assert "failing" in run.why


@pytest.mark.thorough
@pytest.mark.processes
def test_the_node_also_restarts_on_processes(on_processes):
    run = on_processes(PAUSED, seed=1)
    assert life_cycle(run)[-1] == "started"
    assert run.verdict == "pass"
