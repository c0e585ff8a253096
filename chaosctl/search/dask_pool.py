"""Run jobs on a Dask cluster, with the same interface as `Pool`.

The scheduler repeats the jobs of a lost worker. All workers need the same version of chaosctl. A process runs only one
simulation at a time, so give each worker one thread: `dask worker ADDRESS --nworkers 8 --nthreads 1`.
"""

from collections.abc import Callable, Generator, Iterable
from itertools import islice
from pathlib import Path
from threading import Lock
from typing import Any, Generic, TypeVar

from chaosctl.errors import BadInput, explained
from chaosctl.registry import files_read, using_files
from chaosctl.runner.source import source_digest
from chaosctl.search.pool import Died, Pool, cores

J = TypeVar("J")
R = TypeVar("R")

MAX_JOBS_PER_THREAD = 4
"""Jobs are submitted ahead, so that no worker waits for the network."""

CONNECT_TIMEOUT_S = 10.0

WORKER_TIMEOUT_S = 60.0
"""How long to wait for the first worker, which may start at the same time as chaosctl."""

_SIMULATION_LOCK = Lock()


def simulation_pool(
    work: Callable[[J], R], address: str | None, workers: int | None = None
) -> "Pool[J, R] | DaskPool[J, R]":
    """Return the cluster at `address`, or else `workers` processes on this machine: by default, one per core."""
    return Pool(work, workers=workers or cores()) if address is None else DaskPool(work, address)


class DaskPool(Generic[J, R]):
    """Runs `work` on jobs through the scheduler at `address`. The workers must be able to import `work`."""

    def __init__(self, work: Callable[[J], R], address: str) -> None:
        self._work, self._address = work, address

    def run(self, jobs: Iterable[J], seconds: float | None = None) -> Generator[tuple[J, R | Died]]:
        """Yield each job with its result in order of completion, for at most `seconds`.

        Closing the generator cancels unfinished jobs. Raises BadInput if the cluster cannot be used.
        """
        waiting = iter(jobs)
        with self._connect() as client:
            from distributed import as_completed  # noqa: PLC0415 - `_connect` has checked for it.

            completed = as_completed(loop=client.loop, timeout=seconds)
            in_flight: dict[str, J] = {}  # By the key of the job's future.
            while True:
                threads = max(1, sum(client.nthreads().values()))
                free_slots = MAX_JOBS_PER_THREAD * threads - len(in_flight)
                for job in islice(waiting, max(0, free_slots)):  # There may be fewer threads than a moment ago.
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
                    yield in_flight.pop(future.key), _result(future)

    def _connect(self) -> Any:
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


def _problem_with_workers(client: Any) -> str:
    """Return why the workers cannot run our jobs, or "" if they can."""
    try:
        client.wait_for_workers(1, timeout=WORKER_TIMEOUT_S)
    except TimeoutError:
        return "the scheduler has no workers. Start some with `dask worker`."
    for worker, digest in client.run(source_digest, on_error="return").items():
        if digest != source_digest():
            return f"{worker} lacks this version of chaosctl. Install the same one."
    return ""


def _run_exclusively(work: Callable[[J], R], job: J, files: dict[Path, bytes]) -> R:
    """Run a job with the user's Python files. Each job brings them, because a worker may join at any time."""
    with _SIMULATION_LOCK, using_files(files), explained():
        return work(job)


def _result(future: Any) -> Any:
    """Return a job's result, or `Died` if it raised or the scheduler gave up on it."""
    failure = future.exception()
    return future.result() if failure is None else Died(f"{type(failure).__name__}: {failure}")
