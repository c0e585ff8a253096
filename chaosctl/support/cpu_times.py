"""Reads how long threads have run, and how long they have waited for a CPU. Only Linux counts that, in `schedstat`."""

import os
from contextlib import suppress
from typing import NamedTuple

MAX_WATCHED_THREADS = 4
"""How many threads of a process we read by default. Reading the counters of hundreds would delay a frequent caller."""

MAX_SCHEDSTAT_BYTES = 128


class CpuTime(NamedTuple):
    """How long a thread has run, and how long it has waited for a CPU, in real time."""

    ran_ns: int
    waited_ns: int


def cpu_times(pid: int, max_threads: int = MAX_WATCHED_THREADS) -> dict[str, CpuTime]:
    """Return the times of each thread of a process since it started, by the thread's ID."""
    threads_folder = f"/proc/{pid}/task"
    times = {}
    with suppress(OSError):  # The process has exited, or this system has no such folder.
        for thread in os.listdir(threads_folder)[:max_threads]:
            # The thread may have exited too, or this kernel has no `schedstat`.
            with suppress(OSError, ValueError), open(f"{threads_folder}/{thread}/schedstat", "rb", buffering=0) as file:
                ran_ns, waited_ns, _turns = file.read(MAX_SCHEDSTAT_BYTES).split()
                times[thread] = CpuTime(int(ran_ns), int(waited_ns))
    return times
