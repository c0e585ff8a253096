"""A pool reports every job exactly once, and identifies jobs that crash their worker."""

import os
import re
import signal
import time
from itertools import count

from chaosctl.search.pool import Died, Pool
from tests.search import jobs


def test_each_job_has_one_result():
    results = list(Pool(jobs.square, workers=2).run(range(500)))
    assert sorted(results) == [(job, job * job) for job in range(500)]


def test_crashing_jobs_are_identified():
    results = list(Pool(jobs.square_or_die, workers=2).run(range(200)))
    assert len(results) == 200
    assert {job: result.how for job, result in results if isinstance(result, Died)} == dict.fromkeys(
        jobs.KILLERS, "its worker ended with status 3"
    )
    assert all(result == job * job for job, result in results if not isinstance(result, Died))


def test_pool_ends_if_every_job_crashes():
    results = list(Pool(jobs.die, workers=2).run(range(5)))
    assert sorted((job, result.how) for job, result in results) == [
        (job, "its worker was ended by SIGKILL") for job in range(5)
    ]


def test_exception_is_reported_with_its_line():
    ((_job, died),) = Pool(jobs.fail, workers=1).run([1])
    assert isinstance(died, Died)
    assert re.search(r"ValueError: no 1 \(\S*tests/search/jobs\.py, line \d+\)", died.how)


def test_external_kill_blames_no_job(tmp_path):
    seen, killed = [], set()
    for (_, number), worker in Pool(jobs.who, workers=2).run([(str(tmp_path), number) for number in range(200)]):
        seen.append((number, worker))
        if len(seen) in (20, 60) and worker not in killed:
            killed.add(worker)
            os.kill(worker, signal.SIGKILL)
    assert sorted(number for number, _ in seen) == list(range(200))
    assert not [worker for _, worker in seen if isinstance(worker, Died)]
    assert killed


def test_jobs_are_taken_lazily_and_close_ends_workers():
    taken = []
    outcomes = Pool(jobs.who_am_i, workers=2).run(taken.append(job) or job for job in count())
    workers = {next(outcomes)[1] for _ in range(20)}
    outcomes.close()
    assert len(taken) < 500
    assert not [worker for worker in workers if is_alive(worker)]


def test_close_does_not_wait():
    outcomes = Pool(jobs.sleep, workers=2).run([0.0, 60.0, 60.0])
    next(outcomes)
    begun = time.monotonic()
    outcomes.close()
    assert time.monotonic() - begun < 60


def test_environment_sets_the_hash_seed():
    hashes = {
        next(Pool(jobs.hash_of, workers=1, environment={"PYTHONHASHSEED": seed}).run(["x"]))[1] for seed in ("1", "2")
    }
    assert len(hashes) == 2


def test_workers_are_preloaded():
    """So that it is quick, and that no edit of the code comes between two seeds."""
    modules = ["chaosctl.runtimes.simulation", "chaosctl.patterns.raft", "chaosctl.checkers.consensus"]
    assert all(result is True for _, result in Pool(jobs.is_loaded, workers=1).run(modules))


def is_alive(process: int) -> bool:
    try:
        os.kill(process, 0)
    except ProcessLookupError:
        return False
    return True


def test_time_limit_stops_a_hanging_job():
    begun = time.monotonic()
    done = dict(Pool(jobs.square_or_hang, workers=2).run(count(), seconds=5))
    assert done
    assert jobs.HANGS not in done
    assert time.monotonic() - begun < 60  # It would wait for an hour.
