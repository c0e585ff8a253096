"""A Dask cluster gives the same results as a local pool, even if a worker is killed.

`pool.run(jobs)` yields (job, result) pairs. The result is `JobFailure` if the job raised. Small jobs are in jobs.py.
"""

import json
import os
import re
import signal

import pytest
from typer.testing import CliRunner

from chaosctl.cli.app import app
from chaosctl.search.pool.dask import DaskPool
from chaosctl.search.pool.local import JobFailure, Pool
from chaosctl.search.seed_job import SeedJob, run_seed
from chaosctl.support.errors import BadInput
from tests.conftest import text_of
from tests.search.pool import jobs

pytestmark = [pytest.mark.processes, pytest.mark.thorough, pytest.mark.usefixtures("distributed")]


@pytest.fixture(scope="module")
def address(distributed):
    """Start a cluster of two worker processes, and yield the address of its scheduler."""
    with distributed.LocalCluster(
        n_workers=2, threads_per_worker=1, processes=True, dashboard_address=None, silence_logs=50
    ) as cluster:
        yield cluster.scheduler_address


@pytest.mark.conformance
def test_killed_worker_loses_no_job(address):
    finished = []
    for number, worker in DaskPool(jobs.slow_worker_pid, address).run(range(100)):
        finished.append(number)
        if len(finished) == 20:
            os.kill(worker, signal.SIGKILL)
    assert sorted(finished) == list(range(100))


@pytest.mark.conformance
def test_a_cluster_gives_the_same_results_as_this_machine(address):
    seed_jobs = [SeedJob(text_of("paxos/own-value"), seed) for seed in range(6)]

    def results_of(pool):
        return {job.seed: (result.verdict, result.why, result.metrics) for job, result in pool.run(seed_jobs)}

    remote = results_of(DaskPool(run_seed, address))
    local = results_of(Pool(run_seed, workers=1))
    assert remote == local


@pytest.mark.conformance
@pytest.mark.parametrize(
    ("command", "key"),
    [
        ("explore two-phase-commit/explore --seeds 4", "runs"),
        ("compare paxos/no-fault --vary workload.clients=2,3 --seeds 1", "metrics"),
        ("compare paxos/no-fault --vary workload.clients=2..3 --seeds 1", "range"),
    ],
)
def test_explore_and_compare_use_the_cluster(address, command, key, tmp_path, monkeypatch):
    arguments = [*command.split(), "--json", "--results", str(tmp_path)]
    local = CliRunner().invoke(app, arguments)
    monkeypatch.delattr(Pool, "run")
    remote = CliRunner().invoke(app, [*arguments, "--dask", address, "--results", str(tmp_path / "not resumed")])
    assert remote.exit_code == local.exit_code
    assert json.loads(remote.stdout)[key] == json.loads(local.stdout)[key]


def test_scheduler_without_workers_is_bad_input(distributed, monkeypatch):
    monkeypatch.setattr("chaosctl.search.pool.dask.WORKER_TIMEOUT_S", 0.2)
    with (
        distributed.LocalCluster(n_workers=0, dashboard_address=None) as empty,
        pytest.raises(BadInput, match="no workers"),
    ):
        list(DaskPool(jobs.square, empty.scheduler_address).run([1]))


def test_a_job_that_raises_on_a_cluster_is_named(address):
    ((_job, failure),) = DaskPool(jobs.fail, address).run([1])
    assert isinstance(failure, JobFailure)
    assert re.search(r"ValueError: no 1 \(\S*tests/search/pool/jobs\.py, line \d+\)", failure.reason)


def test_missing_scheduler_is_bad_input(monkeypatch):
    monkeypatch.setattr("chaosctl.search.pool.dask.CONNECT_TIMEOUT_S", 0.2)
    with pytest.raises(BadInput, match="cannot reach the scheduler"):
        list(DaskPool(jobs.square, "tcp://127.0.0.1:9").run([1]))
