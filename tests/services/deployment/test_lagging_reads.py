"""A write that the reads of a service have not shown yet is not lost, and one that they never show is."""

import sys
from pathlib import Path

import pytest

from chaosctl.analysis.metrics.consistency import lost_writes
from chaosctl.cli.running import run_one
from chaosctl.runner.planning import load_plan

pytestmark = [pytest.mark.processes, pytest.mark.conformance]

PROGRAM = Path(__file__).with_name("lagging_service.py")
OPERATIONS = {
    "g-counter": '{ add.post = "/write/k/{delta}", read.get = "/sum/k" }',
    "g-set": '{ add.post = "/write/k/{element}", read = { get = "/all/k", next = false } }',
    "queue": '{ enqueue.post = "/write/k/{value}", dequeue.post = "/take/k" }',
    "key-value": '{ write.post = "/write/{key}/{value}", read.get = "/last/{key}" }',
}
STALE_READ_CHECKS = {"g-counter": "counter-no-stale-reads", "g-set": "set-no-stale-reads", "key-value": "linearizable"}


def run_service(folder, workload, lag, bug, *overrides):
    """Run without any idle time before the final reads, so that these always lag."""
    file = folder / "lagging.toml"
    file.write_text(f"""
        name = "lagging"
        duration = "4s"
        grace = "0s"
        settle = "0s"
        faults = []
        workload = {{ kind = "{workload}", timeout = "10s" }}
        system.nodes = 1
        [system.service]
        start = ['{sys.executable}', '{PROGRAM}', "{{listen:80}}", "{{data}}", "{lag}", "{bug}"]
        ready = "http://{{listen:80}}/sum/k"
        operations = {OPERATIONS[workload]}
    """)
    return run_one(load_plan(file, seed=1, overrides=overrides, simulate=False), folder, simulate=False)


def failed_checks(run):
    return {name for name, check in run.verdict.checks.items() if check.result == "fail"}


@pytest.mark.parametrize("lag", ["steady", "batches"])
@pytest.mark.parametrize("workload", OPERATIONS)
def test_reads_that_only_lag_are_stale_and_lose_nothing(tmp_path, workload, lag):
    run = run_service(tmp_path, workload, lag, "none")
    assert failed_checks(run) == {STALE_READ_CHECKS.get(workload)} - {None}
    assert run.verdict.checks["durability"].result == "pass"
    assert lost_writes(run.recording).lost_count == 0


@pytest.mark.parametrize("workload", ["g-counter", "g-set", "queue"])
def test_a_lag_that_outlasts_the_load_loses_nothing(tmp_path, workload):
    assert run_service(tmp_path, workload, "frozen", "none").verdict.checks["durability"].result == "pass"


@pytest.mark.parametrize("workload", ["g-counter", "g-set", "queue"])
def test_a_loss_counts_exactly_although_reads_lag(tmp_path, workload):
    run = run_service(tmp_path, workload, "steady", "drops")
    assert "durability" in failed_checks(run)
    assert lost_writes(run.recording).lost_count == 1


@pytest.mark.parametrize("workload", STALE_READ_CHECKS)
def test_the_promise_eventual_allows_the_lag(tmp_path, workload):
    assert run_service(tmp_path, workload, "steady", "none", "expect.promise=eventual").verdict.verdict == "pass"
