"""Keeps the threads of a busy adapter on one CPU, which doubles the number of requests that it can send.

An adapter sends each operation from a thread, and only one thread at a time may run Python code. A thread hands the
global interpreter lock (GIL) on at every system call.

If Linux spreads the threads over several CPUs, each handover has to wake another CPU, and that costs as much as the
request itself. Against a fast HTTP server on 2 cores, we measured 2,300 requests per second without pinning, and 6,000
with it.

On one CPU, a thread that is woken would interrupt the thread that holds the GIL, only to wait for it. Linux's policy
SCHED_BATCH prevents that, which gives another tenth.

Pinning has a price: the adapter can no longer move away from a CPU that another process occupies, and that wait would
count as the service's latency. So it begins only under a load at which the handovers cost more.
"""

import os
import threading
import time
from contextlib import suppress

HIGH_LOAD_PER_S = 1000
"""From this many operations per second on, the threads are pinned."""

SAMPLE_OPERATIONS = 200
"""The rate is measured over this many operations, so that a short burst does not count."""


class PinningUnderLoad:
    """Watches the rate of operations. Once it is high, pins the threads of this process for the rest of its life."""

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
    """Bind the threads to one CPU. Later threads inherit that. The service has already started, and keeps all CPUs."""
    cpus = sorted(os.sched_getaffinity(0))
    cpu = cpus[os.getpid() % len(cpus)]  # This spreads the adapters of several nodes over the CPUs.
    for thread in threading.enumerate():
        if thread.native_id is not None:
            with suppress(OSError):  # The thread may have ended, or a sandbox may forbid the call.
                os.sched_setaffinity(thread.native_id, {cpu})
                os.sched_setscheduler(thread.native_id, os.SCHED_BATCH, os.sched_param(0))
