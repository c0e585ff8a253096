"""The threads of an adapter.

Unlike ThreadPoolExecutor, this pool tells whether a job has to wait, which counts as latency. It also needs no Future
and no semaphore per job.
"""

import threading
import traceback
from collections.abc import Callable
from queue import SimpleQueue

Job = Callable[[], object]


class Workers:
    """Runs jobs in at most `limit` threads, which start on demand. Only one thread may call the methods."""

    def __init__(self, limit: int) -> None:
        self._limit = limit
        self._threads: list[threading.Thread] = []
        self._jobs: SimpleQueue[Job | None] = SimpleQueue()  # None ends a thread.
        self._lock = threading.Lock()
        self._unfinished = 0

    @property
    def are_all_busy(self) -> bool:
        """Whether the next job has to wait for the end of another one."""
        return self._unfinished >= self._limit

    def submit(self, job: Job) -> None:
        """Run a job as soon as a thread is free."""
        with self._lock:
            self._unfinished += 1
        self._jobs.put(job)
        if len(self._threads) < min(self._unfinished, self._limit):
            thread = threading.Thread(target=self._work, daemon=True)
            thread.start()
            self._threads.append(thread)

    def finish(self) -> None:
        """Wait for all jobs, and end the threads."""
        for _ in self._threads:
            self._jobs.put(None)
        for thread in self._threads:
            thread.join()

    def _work(self) -> None:
        while job := self._jobs.get():
            try:
                job()
            except (Exception, SystemExit):
                traceback.print_exc()
            with self._lock:
                self._unfinished -= 1
