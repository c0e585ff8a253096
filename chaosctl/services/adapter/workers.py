"""The threads that send operations to a real service. They are needed because most client libraries block.

Unlike ThreadPoolExecutor, this pool tells whether a job has to wait for a thread. The caller counts that wait as part
of the operation's latency. The pool is also cheaper, because it needs no Future and no semaphore per job.
"""

import threading
import traceback
from collections.abc import Callable
from queue import SimpleQueue

Job = Callable[[], object]


class WorkerPool:
    """Runs jobs in at most `max_threads` threads, which start on demand. Only one thread may call the methods."""

    def __init__(self, max_threads: int) -> None:
        self._max_threads = max_threads
        self._threads: list[threading.Thread] = []
        self._jobs: SimpleQueue[Job | None] = SimpleQueue()  # None ends a thread.
        self._lock = threading.Lock()
        self._unfinished_jobs = 0

    @property
    def are_all_busy(self) -> bool:
        """Whether the next job has to wait for the end of another one."""
        return self._unfinished_jobs >= self._max_threads

    def submit(self, job: Job) -> None:
        """Run a job as soon as a thread is free."""
        with self._lock:
            self._unfinished_jobs += 1
        self._jobs.put(job)
        # Each unfinished job gets a thread of its own, up to the limit. Threads stay, so later jobs reuse them.
        if len(self._threads) < min(self._unfinished_jobs, self._max_threads):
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
            except (Exception, SystemExit):  # A job runs the user's code, which must not end the thread.
                traceback.print_exc()
            with self._lock:
                self._unfinished_jobs -= 1
