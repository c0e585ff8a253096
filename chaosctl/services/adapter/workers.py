"""The threads that send operations to a real service. They are needed because most client libraries block.

Unlike ThreadPoolExecutor, this pool tells whether a job has to wait for a thread. The caller counts that wait as part
of the operation's latency. The pool is also cheaper, because it needs no Future and no semaphore per job.
"""

import os
import sys
import threading
import time
import traceback
from collections.abc import Callable
from contextlib import suppress
from queue import SimpleQueue

Job = Callable[[], object]


HIGH_LOAD_PER_S = 1000
"""From this many operations per second on, `PinningUnderLoad` pins all threads to one CPU."""

SAMPLE_OPERATIONS = 200
"""The rate is measured over this many operations, so that a short burst does not count."""


class ThreadPool:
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


class PinningUnderLoad:
    """Watches the rate of operations. Once it is high, pins the threads of this process for the rest of its life.

    An adapter sends each operation from a thread, and only one thread at a time may run Python code. A thread hands the
    global interpreter lock (GIL) on at every system call.

    If Linux spreads the threads over several CPUs, each handover has to wake another CPU, and that costs as much as the
    request itself. Against a fast HTTP server on 2 cores, we measured 2,300 requests per second without pinning, and
    6,000 with it.

    On one CPU, a thread that is woken would interrupt the thread that holds the GIL, only to wait for it. Linux's
    policy SCHED_BATCH prevents that, which raises the rate by another tenth.

    Pinning has a price: the adapter can no longer move away from a CPU that another process occupies, and that wait
    would count as the service's latency. So it begins only under a load at which the handovers cost more.
    """

    def __init__(self) -> None:
        self._is_pinned = False
        self._sample_count = 0
        self._sample_start_s = time.monotonic()

    def count_operation(self) -> None:
        self._sample_count += 1
        if self._is_pinned or self._sample_count < SAMPLE_OPERATIONS:
            return

        now_s = time.monotonic()
        if now_s - self._sample_start_s < SAMPLE_OPERATIONS / HIGH_LOAD_PER_S:
            _pin_all_threads()
            self._is_pinned = True
        self._sample_count = 0
        self._sample_start_s = now_s


def _pin_all_threads() -> None:
    """Bind all threads of this process to one CPU.

    Threads that start later inherit the binding. The service does not, because it has already started.
    """
    if sys.platform != "linux":
        return
    cpus = sorted(os.sched_getaffinity(0))
    cpu = cpus[os.getpid() % len(cpus)]  # This spreads the adapters of several nodes over the CPUs.
    for thread in threading.enumerate():
        if thread.native_id is not None:
            with suppress(OSError):  # The thread may have ended, or a sandbox may forbid the call.
                os.sched_setaffinity(thread.native_id, {cpu})
                os.sched_setscheduler(thread.native_id, os.SCHED_BATCH, os.sched_param(0))
