"""Run jobs on a Dask cluster (`--dask ADDRESS`), with the same interface as the local `Pool`.

The scheduler repeats the jobs of a lost worker. All workers need the same version of chaosctl. A process runs only one
simulation at a time, so give each worker one thread: `dask worker ADDRESS --nworkers 8 --nthreads 1`.
"""

from collections.abc import Callable, Generator, Iterable
from itertools import islice
from pathlib import Path
from threading import Lock
from typing import Any, Generic, TypeVar

from chaosctl.runner.recording.run_folder import source_digest
from chaosctl.search.pool.local import JobFailure
from chaosctl.support.error_messages import converting_errors
from chaosctl.support.errors import BadInput
from chaosctl.support.user_code import files_read, using_files

JobT = TypeVar("JobT")
ResultT = TypeVar("ResultT")

MAX_JOBS_PER_THREAD = 4
"""How many jobs are submitted ahead. A thread then finds its next job without waiting for the network."""

CONNECT_TIMEOUT_S = 10.0

WORKER_TIMEOUT_S = 60.0
"""How long to wait for the first worker, which may start at the same time as chaosctl."""

_SIMULATION_LOCK = Lock()
"""Keeps the threads of a worker from running two simulations at once."""


class DaskPool(Generic[JobT, ResultT]):
    """Runs `work` on jobs through the scheduler at `address`. The workers must be able to import `work`."""

    def __init__(self, work: Callable[[JobT], ResultT], address: str) -> None:
        self._work = work
        self._address = address

    def run(self, jobs: Iterable[JobT], seconds: float | None = None) -> Generator[tuple[JobT, ResultT | JobFailure]]:
        """Yield each job with its result in order of completion, for at most `seconds`.

        Closing the generator cancels unfinished jobs. Raises BadInput if the cluster cannot be used.
        """
        pending_jobs = iter(jobs)
        with self._connect() as client:
            from distributed import as_completed  # noqa: PLC0415 - `_connect` has checked for it.

            completed = as_completed(loop=client.loop, timeout=seconds)
            in_flight: dict[str, JobT] = {}  # By the key of the job's future.
            while True:
                for job in islice(pending_jobs, _free_slots(client, len(in_flight))):
                    # `files_read` holds the user's Python files that this process has loaded, such as own checks.
                    # With `pure=False`, equal jobs get different keys, so Dask does not merge them.
                    future = client.submit(_run_exclusively, self._work, job, dict(files_read), pure=False)
                    in_flight[future.key] = job
                    completed.add(future)
                if not in_flight:
                    return
                try:
                    batch = completed.next_batch()
                except TimeoutError:
                    return
                for future in batch:
                    yield in_flight.pop(future.key), _result_of(future)

    def _connect(self) -> Any:
        """Return a `distributed.Client` whose workers can run our jobs, or raise BadInput."""
        try:
            from distributed import Client  # noqa: PLC0415 - an optional dependency.
        except ImportError:
            raise BadInput("--dask: needs Dask: pip install distributed") from None
        try:
            client = Client(self._address, timeout=CONNECT_TIMEOUT_S, set_as_default=False)
        except (OSError, ValueError) as error:
            raise BadInput(f"--dask {self._address}: no scheduler answers: {error}") from error
        if problem := _problem_with_workers(client):
            client.close()
            raise BadInput(f"--dask {self._address}: {problem}")
        return client


def _free_slots(client: Any, jobs_in_flight: int) -> int:
    """Return how many more jobs to submit. Workers may join or leave at any time, so this asks the scheduler."""
    threads: int = max(1, sum(client.nthreads().values()))  # Without workers, a few jobs wait for one to join.
    return max(0, MAX_JOBS_PER_THREAD * threads - jobs_in_flight)


def _problem_with_workers(client: Any) -> str | None:
    """Return why the workers cannot run our jobs, or None if they can."""
    try:
        client.wait_for_workers(1, timeout=WORKER_TIMEOUT_S)
    except TimeoutError:
        return "the scheduler has no workers. Start some with `dask worker`."
    # A worker without chaosctl returns an exception in place of the digest, which differs too.
    for worker, digest in client.run(source_digest, on_error="return").items():
        if digest != source_digest():
            return f"{worker} lacks this version of chaosctl. Install the same one."
    return None


def _run_exclusively(work: Callable[[JobT], ResultT], job: JobT, files: dict[Path, bytes]) -> ResultT:
    """Run a job with the user's Python files. Each job brings them, because a worker may join at any time."""
    with _SIMULATION_LOCK, using_files(files), converting_errors():
        return work(job)


def _result_of(future: Any) -> Any:
    """Return a job's result, or `JobFailure` if it raised or the scheduler gave up on it."""
    failure = future.exception()
    return future.result() if failure is None else JobFailure(f"{type(failure).__name__}: {failure}")
