"""A Dask cluster gives the same results as a local pool, even if a worker is killed.

`pool.run(jobs)` yields (job, result) pairs. The result is `JobFailure` if the job raised. Small jobs are in jobs.py.
"""

import json
import os
import re
import signal
import subprocess
import sys
from contextlib import ExitStack

import psutil
import pytest
from typer.testing import CliRunner

from chaosctl.cli.app import app
from chaosctl.experiment.load import load_file
from chaosctl.experiment.toml.dump import dump
from chaosctl.runner.catalogue import catalogue
from chaosctl.search.pool.dask import DaskPool
from chaosctl.search.pool.local import JobFailure, Pool
from chaosctl.search.seed_job import SeedJob, run_seed
from chaosctl.support.errors import BadInput
from tests.conftest import HANG_TIMEOUT_S, text_of
from tests.search.pool import jobs
from tests.waiting import wait_until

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
    for number, child in DaskPool(jobs.slow_worker_pid, address).run(range(100)):
        finished.append(number)
        if len(finished) == 20:
            os.kill(psutil.Process(child).ppid(), signal.SIGKILL)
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
    ],
)
def test_explore_and_compare_use_the_cluster(address, command, key, tmp_path, monkeypatch):
    arguments = [*command.split(), "--json", "--results", str(tmp_path)]
    local = CliRunner().invoke(app, arguments)
    monkeypatch.delattr(Pool, "run")
    remote = CliRunner().invoke(app, [*arguments, "--dask", address, "--results", str(tmp_path / "not resumed")])
    assert remote.exit_code == local.exit_code
    assert json.loads(remote.stdout)[key] == json.loads(local.stdout)[key]


SPINNING_PATTERN = """
from chaosctl import Message, Pattern, Role

class Generate(Message):
    pass

class Spinner(Role):
    async def on_generate(self, generate: Generate) -> None:
        while True:
            pass

SPIN = Pattern(name="spin", summary="Spins.", roles={"a": Spinner}, workloads=("unique-ids",), checks=("unique-ids",))
"""


@pytest.mark.conformance
@pytest.mark.timeout(HANG_TIMEOUT_S)
def test_a_busy_loop_ends_only_its_run(address, tmp_path):
    (tmp_path / "spin.py").write_text(SPINNING_PATTERN)
    (tmp_path / "spin.toml").write_text('name = "spin"\nduration = "1s"\nsystem = { pattern = "spin.py", nodes = 1 }')
    text = dump(load_file(tmp_path / "spin.toml", catalogue()))
    seed_jobs = [SeedJob(text, seed) for seed in range(3)]  # More than there are workers.
    results = dict(DaskPool(jobs.run_seed_impatiently, address).run(seed_jobs))
    assert all("without yielding" in results[job].why for job in seed_jobs)


@pytest.mark.conformance
def test_a_crash_is_named_as_on_this_machine(address):
    results = dict(DaskPool(jobs.square_or_crash, address).run([12, 13]))
    assert results == {12: 144, 13: JobFailure("its worker exited with status 3")}


@pytest.mark.conformance
def test_a_hanging_job_ends_with_its_search(address, distributed, tmp_path):
    def one_started_job():
        yield tmp_path / "started"
        wait_until((tmp_path / "started").exists)

    assert not list(DaskPool(jobs.hang_after_touching, address).run(one_started_job(), seconds=0.1))
    with distributed.Client(address) as client:
        wait_until(lambda: not any(client.run(lambda dask_worker: dask_worker.state.executing_count).values()))


@pytest.mark.conformance
def test_a_sweep_resumes_after_its_scheduler_is_lost(address, tmp_path, monkeypatch):
    sweep = ["sweep", "paxos/no-accept-quorum", "--seeds=100", "--json", "--dask"]
    scheduler_file = tmp_path / "scheduler.json"
    options = [
        "--host=127.0.0.1",
        "--no-dashboard",
        "--dashboard-address=127.0.0.1:0",
        f"--scheduler-file={scheduler_file}",
    ]
    with ExitStack() as stack:

        def start(*arguments, **streams):
            process = stack.enter_context(subprocess.Popen([sys.executable, "-m", *arguments], text=True, **streams))
            stack.callback(process.kill)
            return process

        scheduler = start("dask", "scheduler", "--port=0", *options)
        start("dask", "worker", "--nthreads=1", "--no-nanny", f"--local-directory={tmp_path}", *options)
        lost_address = json.loads(wait_until(lambda: scheduler_file.exists() and scheduler_file.read_text()))["address"]
        command = start("chaosctl", *sweep, lost_address, stderr=subprocess.PIPE)
        wait_until(lambda: list(tmp_path.glob("results/*/sweep/*.jsonl")))
        scheduler.kill()
        _, stderr = command.communicate(timeout=HANG_TIMEOUT_S)

    assert command.returncode == 3
    assert re.fullmatch(r"(sweep.*\n)*.*lost the scheduler.*\n", stderr), stderr
    with monkeypatch.context() as patch:  # An attempt that comes too early loses nothing.
        patch.setattr("chaosctl.search.pool.dask.CONNECT_TIMEOUT_S", 0.2)
        assert isinstance(CliRunner().invoke(app, [*sweep, lost_address]).exception, BadInput)
    resumed = json.loads(CliRunner().invoke(app, [*sweep, address]).stdout)
    assert 0 < resumed["earlier"] < resumed["seeds"] == 100


@pytest.mark.conformance
def test_scheduler_without_workers_is_bad_input(distributed, monkeypatch):
    monkeypatch.setattr("chaosctl.search.pool.dask.WORKER_TIMEOUT_S", 0.2)
    with (
        distributed.LocalCluster(n_workers=0, dashboard_address=None) as empty,
        pytest.raises(BadInput, match="no workers"),
    ):
        list(DaskPool(jobs.square, empty.scheduler_address).run([1]))


@pytest.mark.conformance
def test_a_job_that_raises_on_a_cluster_is_named(address):
    ((_job, failure),) = DaskPool(jobs.fail, address).run([1])
    assert isinstance(failure, JobFailure)
    assert re.search(r"ValueError: no 1 \(\S*tests/search/pool/jobs\.py, line \d+\)", failure.reason)


@pytest.mark.conformance
def test_missing_scheduler_is_bad_input(monkeypatch):
    monkeypatch.setattr("chaosctl.search.pool.dask.CONNECT_TIMEOUT_S", 0.2)
    with pytest.raises(BadInput, match="cannot reach the scheduler"):
        list(DaskPool(jobs.square, "tcp://127.0.0.1:9").run([1]))
