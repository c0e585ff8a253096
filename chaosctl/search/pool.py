"""A process pool that survives worker crashes and identifies the job that caused them.

Workers take jobs in batches. If a worker crashes, each job of its batch is retried alone, and is reported as `Died`
only after MAX_CRASHES_PER_JOB crashes. So a worker that was killed from outside costs no result, and every job is
reported exactly once. `concurrent.futures` would fail all pending jobs instead.
"""

import math
import multiprocessing
import os
import signal
import sys
import time
from collections import deque
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from itertools import islice
from multiprocessing.connection import Connection, wait
from multiprocessing.process import BaseProcess
from typing import Any, Generic, TypeVar

from chaosctl.errors import ChaosctlError, RunError, explained

J = TypeVar("J")

R = TypeVar("R")

TARGET_BATCH_S = 0.1
"""Batches grow until they take this long, which keeps the overhead of short jobs low."""

MAX_BATCH_JOBS = 64

MAX_CRASHES_PER_JOB = 3

EXIT_TIMEOUT_S = 5.0
"""How long a worker may take to exit after it has closed its pipe."""

PRELOADED = ["chaosctl.search.preload"]
"""Modules that the fork server imports before it forks workers."""


@dataclass(frozen=True)
class Died:
    """Takes the place of a result if the job raised an exception or kept crashing its worker."""

    how: str

    @classmethod
    def of_status(cls, status: int | None) -> "Died":
        """Describe a worker's exit status. A negative status is a signal number."""
        if status is not None and status < 0:
            return cls(f"its worker was ended by {signal.Signals(-status).name}")
        return cls(f"its worker ended with status {status}")


class Pool(Generic[J, R]):
    """Runs `work` on jobs in `workers` processes. `work` must be importable, and jobs and results picklable.

    With `environment`, workers are spawned instead of forked, so that variables such as PYTHONHASHSEED take effect.
    """

    def __init__(self, work: Callable[[J], R], *, workers: int, environment: Mapping[str, str] | None = None) -> None:
        assert workers >= 1, "a pool needs at least one worker"
        self._work = work
        self._worker_count = workers
        self._environment = environment or {}
        self._workers: list[_Worker[J]] = []
        self._batch_size = 1

    def run(self, jobs: Iterable[J], seconds: float | None = None) -> Generator[tuple[J, R | Died]]:
        """Yield each job with its result in order of completion, for at most `seconds`.

        When the time is up or the generator is closed, the workers are killed and unfinished jobs are dropped.
        """
        deadline = math.inf if seconds is None else time.monotonic() + seconds
        waiting = iter(jobs)
        retries: deque[tuple[J, int]] = deque()  # Each job with the number of workers that it has crashed.
        try:
            while self._dispatch(waiting, retries):
                remaining_s = None if seconds is None else max(0.0, deadline - time.monotonic())
                ready = wait([worker.connection for worker in self._workers if worker.batch], remaining_s)
                if not ready:
                    return
                for worker in [worker for worker in self._workers if worker.connection in ready]:
                    yield from self._collect(worker, retries)
        finally:
            for worker in self._workers:
                worker.kill()
            self._workers.clear()

    def _dispatch(self, waiting: Iterator[J], retries: deque[tuple[J, int]]) -> bool:
        """Give each idle worker a single retry or a new batch. Return whether any worker is busy."""
        for _ in range(self._worker_count - len(self._workers)):
            self._workers.append(self._start())
        for worker in self._workers:
            if worker.batch:
                continue
            if retries:
                job, worker.crashes = retries.popleft()
                worker.batch = [job]
            else:
                worker.batch = list(islice(waiting, self._batch_size))
                worker.crashes = 0
            if worker.batch:
                worker.send_batch()
        return any(worker.batch for worker in self._workers)

    def _collect(self, worker: "_Worker[J]", retries: deque[tuple[J, int]]) -> Iterator[tuple[J, R | Died]]:
        """Yield the results of a worker's batch. If it crashed, queue the jobs with their crash count for a retry."""
        batch, worker.batch = worker.batch, []
        try:
            results, elapsed_s = worker.connection.recv()
        except (EOFError, OSError):
            self._workers.remove(worker)
            status = worker.reap()
            if worker.crashes + 1 < MAX_CRASHES_PER_JOB:
                retries.extend((job, worker.crashes + 1) for job in batch)
            else:
                yield batch[0], Died.of_status(status)
        else:
            ideal_size = int(TARGET_BATCH_S * len(batch) / (elapsed_s + 1e-9))
            self._batch_size = max(1, min(ideal_size, 2 * self._batch_size, MAX_BATCH_JOBS))
            yield from zip(batch, results, strict=True)

    def _start(self) -> "_Worker[J]":
        can_fork = sys.platform == "linux" and not self._environment
        context = multiprocessing.get_context("forkserver" if can_fork else "spawn")
        if can_fork:
            context.set_forkserver_preload(PRELOADED)
        parent_end, child_end = context.Pipe()
        process = context.Process(target=_serve, args=(self._work, child_end), daemon=True)  # type: ignore[attr-defined]
        try:
            with explained(), _environment(self._environment):
                process.start()
        except RunError as error:
            if isinstance(error.__cause__, EOFError | ConnectionError):  # The fork server has exited.
                raise RunError("No worker could be started. Raise the limits (`ulimit -a`), or free memory.") from error
            raise
        child_end.close()  # Otherwise we would not see EOF when the worker exits.
        return _Worker(process, parent_end)


def cores() -> int:
    """Return how many cores this process may use."""
    return len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1


@dataclass
class _Worker(Generic[J]):
    """A worker process and its current batch. `crashes` counts the workers that this batch has already crashed."""

    process: BaseProcess
    connection: "Connection[Any, Any]"
    batch: list[J] = field(default_factory=list)
    crashes: int = 0

    def send_batch(self) -> None:
        """Send the batch. If the worker has exited, the pool notices when it reads the results."""
        try:
            self.connection.send(self.batch)
        except OSError:
            return

    def reap(self) -> int | None:
        """Wait for a worker that has closed its pipe, and return its exit status."""
        self.process.join(EXIT_TIMEOUT_S)
        self.kill()
        return self.process.exitcode

    def kill(self) -> None:
        self.process.kill()
        self.process.join()
        self.connection.close()


def _serve(work: Callable[[Any], Any], connection: "Connection[Any, Any]") -> None:
    """Run batches until the pipe closes. The parent handles Ctrl-C and kills its workers."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    while True:
        try:
            batch = connection.recv()
        except EOFError:
            return
        started = time.perf_counter()
        results = [_result(work, job) for job in batch]
        connection.send((results, time.perf_counter() - started))


def _result(work: Callable[[J], R], job: J) -> R | Died:
    """Run a job, and turn an exception into `Died`."""
    try:
        with explained():
            return work(job)
    except ChaosctlError as error:
        return Died(str(error))


@contextmanager
def _environment(variables: Mapping[str, str]) -> Iterator[None]:
    before = {name: os.environ.get(name) for name in variables}
    os.environ.update(variables)
    try:
        yield
    finally:
        for name, value in before.items():
            if value is None:
                del os.environ[name]
            else:
                os.environ[name] = value
