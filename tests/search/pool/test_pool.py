"""A pool reports every job exactly once, and identifies jobs that crash their worker.

`Pool(function).run(jobs)` yields (job, result) pairs in any order. The result is `JobFailure` if the function raised
or its worker exited. The functions are in jobs.py, where workers can import them.
"""

import os
import re
import signal
import subprocess
import sys
from itertools import count
from tempfile import TemporaryDirectory

import pytest

from chaosctl.search.pool.local import JobFailure, Pool
from tests.conftest import HANG_TIMEOUT_S
from tests.search.pool import jobs


@pytest.mark.thorough
def test_each_job_has_one_result():
    results = list(Pool(jobs.square, workers=2).run(range(500)))
    assert sorted(results) == [(job, job * job) for job in range(500)]


@pytest.mark.thorough
def test_crashing_jobs_are_identified():
    results = list(Pool(jobs.square_or_crash, workers=2).run(range(200)))
    assert len(results) == 200
    reasons = {job: result.reason for job, result in results if isinstance(result, JobFailure)}
    assert reasons == dict.fromkeys(jobs.CRASHING_JOBS, "its worker exited with status 3")
    assert all(result == job * job for job, result in results if not isinstance(result, JobFailure))


@pytest.mark.thorough
def test_pool_ends_if_every_job_crashes():
    results = list(Pool(jobs.kill_worker, workers=2).run(range(5)))
    assert sorted((job, result.reason) for job, result in results) == [
        (job, "its worker was killed by SIGKILL") for job in range(5)
    ]


def test_exception_is_reported_with_its_line():
    ((_job, failure),) = Pool(jobs.fail, workers=1).run([1])
    assert isinstance(failure, JobFailure)
    assert re.search(r"ValueError: no 1 \(\S*tests/search/pool/jobs\.py, line \d+\)", failure.reason)


@pytest.mark.thorough
def test_external_kill_blames_no_job():
    job_count = 200
    kill_after = (20, 60)  # Results.
    pid_by_job = []
    killed = set()

    for job, pid in Pool(jobs.slow_worker_pid, workers=2).run(range(job_count)):
        pid_by_job.append((job, pid))
        if len(pid_by_job) in kill_after and pid not in killed:
            killed.add(pid)
            os.kill(pid, signal.SIGKILL)

    assert killed
    assert sorted(job for job, _pid in pid_by_job) == list(range(job_count))
    assert not any(isinstance(result, JobFailure) for _job, result in pid_by_job)


def test_jobs_are_taken_lazily_and_close_ends_workers():
    numbers = count()
    finished_jobs = Pool(jobs.worker_pid, workers=2).run(numbers)
    workers = {next(finished_jobs)[1] for _ in range(20)}
    finished_jobs.close()
    assert next(numbers) < 500
    assert not [worker for worker in workers if is_alive(worker)]


@pytest.mark.thorough
@pytest.mark.timeout(HANG_TIMEOUT_S)
def test_close_does_not_wait_for_running_jobs():
    finished_jobs = Pool(jobs.square_or_hang, workers=2).run([0, jobs.HANGING_JOB, jobs.HANGING_JOB])
    assert next(finished_jobs) == (0, 0)
    finished_jobs.close()


@pytest.mark.thorough
def test_environment_sets_the_hash_seed():
    hashes = set()
    for seed in ("1", "2"):
        pool = Pool(jobs.hash_of, workers=1, environment={"PYTHONHASHSEED": seed})
        _job, hash_of_x = next(pool.run(["x"]))
        hashes.add(hash_of_x)
    assert len(hashes) == 2


@pytest.mark.linux
@pytest.mark.parametrize("can_fork", [True, pytest.param(False, marks=pytest.mark.thorough)])
def test_workers_are_preloaded(can_fork):
    """Preloading is faster, and an edit of the source cannot take effect between two seeds."""
    modules = [
        "chaosctl.runner.runtimes.simulation",
        "chaosctl.patterns.consensus.raft",
        "chaosctl.analysis.checks.consensus.paxos",
    ]
    assert all(result is True for _, result in Pool(jobs.is_loaded, workers=1, can_fork=can_fork).run(modules))


@pytest.mark.thorough
@pytest.mark.timeout(HANG_TIMEOUT_S)
def test_time_limit_stops_a_hanging_job():
    results = dict(Pool(jobs.square_or_hang, workers=2).run(range(1000), seconds=5))
    assert results
    assert jobs.HANGING_JOB not in results


KILLED_PARENT = """
import itertools, os, time
from chaosctl.search.pool.local import Pool
for _ in Pool(time.sleep, workers=2, {option}).run(itertools.cycle([0.01, 0.3])):
    os.kill(os.getpid(), 9)
"""


@pytest.mark.linux
@pytest.mark.processes
@pytest.mark.conformance
@pytest.mark.parametrize("option", ["can_fork=True", "can_fork=False", "environment={}"])
def test_workers_of_a_killed_parent_end_without_a_trace(option):
    with TemporaryDirectory() as folder:  # `tmp_path` may be too long for a socket.
        parent = run_python("-c", KILLED_PARENT.format(option=option), TMPDIR=folder)
        assert (parent.returncode, parent.stderr, os.listdir(folder)) == (-signal.SIGKILL, "", [])


@pytest.mark.linux
@pytest.mark.processes
@pytest.mark.conformance
def test_a_search_imports_chaosctl_once():
    sweep = run_python("-m", "chaosctl", "sweep", "paxos/no-accept-quorum", "--seeds=1", PYTHONPROFILEIMPORTTIME="1")
    assert sweep.returncode == 0
    assert sweep.stderr.count(" chaosctl.support.errors\n") == 1


def run_python(*arguments, **variables):
    """Return when the process and all its workers have ended, because they share its stderr."""
    command = [sys.executable, *arguments]
    return subprocess.run(
        command, env=os.environ | variables, capture_output=True, text=True, timeout=HANG_TIMEOUT_S, check=False
    )


def is_alive(process: int) -> bool:
    try:
        os.kill(process, 0)
    except ProcessLookupError:
        return False
    return True
