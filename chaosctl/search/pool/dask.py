"""Run jobs on a Dask cluster (`--dask ADDRESS`), with the same interface as the local `Pool`.

Dask's *scheduler* hands each job to a *worker*, and repeats the jobs of a worker that is lost. A search may have
endless jobs, so we keep only a few per worker submitted, and add more as results come back.

Dask runs a task in a thread, where no signal can end a busy loop, and a crash would take the worker along. So each
worker passes its jobs to a local `Pool` of one process.

All workers need the same version of chaosctl. A worker runs only one simulation at a time, so give each worker one
thread: `dask worker ADDRESS --nworkers 8 --nthreads 1`.
"""

import logging
import multiprocessing
from collections.abc import Callable, Generator, Iterable, Iterator
from concurrent.futures import CancelledError
from contextlib import closing, contextmanager
from functools import cache, partial
from itertools import islice
from operator import call
from pathlib import Path
from threading import Lock
from typing import Any, Generic

from chaosctl.search.pool.local import JobFailure, JobT, Pool, ResultT
from chaosctl.support.errors import BadInput, SchedulerLost, UnusableCluster, pip_install_command
from chaosctl.support.source import source_digest
from chaosctl.support.user_code import files_read, using_files

MAX_JOBS_PER_THREAD = 4
"""How many jobs are submitted ahead. A thread then finds its next job without waiting for the network."""

CONNECT_TIMEOUT_S = 10.0

WORKER_TIMEOUT_S = 60.0
"""How long to wait for the first worker, which may start at the same time as chaosctl."""

CANCEL_POLL_S = 0.5
"""How often a worker checks whether its running job is still wanted."""

_SIMULATION_LOCK = Lock()
"""Keeps the threads of a worker from running two simulations at once."""


class DaskPool(Generic[JobT, ResultT]):
    """Runs `work` on jobs through the scheduler at `address`. The workers must be able to import `work`."""

    def __init__(self, work: Callable[[JobT], ResultT], address: str) -> None:
        self._work = work
        self._address = address

    def run(self, jobs: Iterable[JobT], seconds: float | None = None) -> Generator[tuple[JobT, ResultT | JobFailure]]:
        """Yield each job with its result in order of completion, for at most `seconds`.

        Closing the generator cancels unfinished jobs. Raises BadInput if the cluster cannot be used, or SchedulerLost.
        """
        pending_jobs = iter(jobs)
        with closing(_Cluster(self._work, self._address, seconds)) as cluster:
            cluster.top_up(pending_jobs)
            while finished := cluster.wait():
                yield from finished
                cluster.top_up(pending_jobs)


class _Cluster(Generic[JobT, ResultT]):
    """A connection to the scheduler, with the jobs that it has not finished."""

    def __init__(self, work: Callable[[JobT], ResultT], address: str, seconds: float | None) -> None:
        self._client = connect(address)
        from distributed import as_completed  # noqa: PLC0415 - an optional dependency.

        self._work = work
        self._address = address
        self._futures = as_completed(loop=self._client.loop, timeout=seconds)
        self._unfinished: dict[str, JobT] = {}  # By the key of the job's future.

    def top_up(self, jobs: Iterator[JobT]) -> None:
        """Submit jobs until each thread has enough. Workers may join or leave, so this asks the scheduler each time."""
        with _needing_scheduler(self._client, self._address):
            threads = max(1, sum(self._client.nthreads().values()))  # Without workers, a few jobs wait for one to join.
        missing = max(0, MAX_JOBS_PER_THREAD * threads - len(self._unfinished))
        for job in islice(jobs, missing):
            task = partial(_run_with_files, self._work, job, dict(files_read))
            with _needing_scheduler(self._client, self._address):
                # With `pure=False`, equal jobs get different keys, so Dask does not merge them.
                future = self._client.submit(_run_in_child, task, pure=False)
                self._futures.add(future)
            self._unfinished[future.key] = job

    def wait(self) -> list[tuple[JobT, ResultT | JobFailure]]:
        """Return at least one job with its result, or none if all have finished or the time is up."""
        try:
            futures = self._futures.next_batch() if self._unfinished else []
        except TimeoutError:
            return []
        finished = []
        for future in futures:
            with _needing_scheduler(self._client, self._address):
                error = future.exception()  # No process could be started, or the scheduler has given up on the job.
                result = future.result() if error is None else JobFailure(f"{type(error).__name__}: {error}")
            finished.append((self._unfinished.pop(future.key), result))
        return finished

    def close(self) -> None:
        self._client.close()


def connect(address: str) -> Any:
    """Return a `distributed.Client` whose workers can run our jobs. Raises BadInput or SchedulerLost."""
    try:
        from distributed import Client  # noqa: PLC0415 - an optional dependency.
    except ImportError:
        raise BadInput(f"--dask: needs Dask: {pip_install_command('distributed')}") from None
    for name in ("distributed.client", "distributed.batched"):  # They log tracebacks when the scheduler is lost.
        logging.getLogger(name).setLevel(logging.CRITICAL)
    try:
        client = Client(address, timeout=CONNECT_TIMEOUT_S, set_as_default=False)
    except (OSError, ValueError) as error:
        raise UnusableCluster(f"--dask {address}: cannot reach the scheduler: {error}") from error
    with _needing_scheduler(client, address):
        problem = _problem_with_workers(client)
    if problem:
        client.close()
        raise UnusableCluster(f"--dask {address}: {problem}")
    return client


def _problem_with_workers(client: Any) -> str | None:
    try:
        client.wait_for_workers(1, timeout=WORKER_TIMEOUT_S)
    except TimeoutError:
        return "the scheduler has no workers. Start some with `dask worker`."
    # A worker without chaosctl returns an exception in place of the digest, which differs too.
    for worker, digest in client.run(source_digest, on_error="return").items():
        if digest != source_digest():
            return f"{worker} lacks this version of chaosctl. Install the same one."
    return None


@contextmanager
def _needing_scheduler(client: Any, address: str) -> Iterator[None]:
    """Close the client and raise SchedulerLost if a call fails because the scheduler is gone."""
    try:
        yield
    except Exception as error:
        # A client that has noticed the loss cancels its futures, and its other calls raise errors of many types.
        if client.status == "running" and not isinstance(error, OSError | CancelledError):
            raise
        client.close()
        raise SchedulerLost(f"--dask {address}: lost the scheduler, so repeat the command when it is back.") from error


# What runs on a worker.


def _run_in_child(task: Callable[[], object]) -> object:
    """Return the result of a task, or a `JobFailure`. If the search ends first, kill the process that runs it."""
    from distributed import Reschedule, get_worker  # noqa: PLC0415 - an optional dependency.

    worker = get_worker()
    dask_task = worker.state.tasks[worker.get_current_task()]
    pending_tasks = iter([task])
    with _SIMULATION_LOCK:
        pool = _child_pool()
        while dask_task.state != "cancelled":
            pool.dispatch(pending_tasks)  # After a crash, this starts the retry.
            for _task, result in pool.collect(CANCEL_POLL_S):
                return result
        pool.close()
    raise Reschedule  # Gives no result, in case the scheduler wants the task again.


@cache
def _child_pool() -> Pool[Callable[[], object], object]:
    # Dask makes its workers daemonic, which forbids children lest they be orphaned. Ours ends with its parent.
    multiprocessing.current_process().daemon = False
    return Pool(call, workers=1, environment={})  # A new interpreter: one process is not worth a fork server.


def _run_with_files(work: Callable[[JobT], ResultT], job: JobT, files: dict[Path, bytes]) -> ResultT:
    """Run a job. It brings the user's Python `files` along, because a worker may join at any time."""
    with using_files(files):
        return work(job)
