"""Reads how long threads have run, and how long they have waited for a CPU. Only Linux counts that, in `schedstat`."""

from typing import NamedTuple

from chaosctl.support.thread_files import read_thread_files

MAX_WATCHED_THREADS = 4
"""How many threads of a process we read by default. Reading the counters of hundreds would delay a frequent caller."""


class CpuTime(NamedTuple):
    """How long a thread has run, and how long it has waited for a CPU, in real time."""

    ran_ns: int
    waited_ns: int


def cpu_times(pid: int, max_threads: int = MAX_WATCHED_THREADS) -> dict[str, CpuTime]:
    """Return the times of each thread of a process since it started, by the thread's ID."""
    times = {}
    for thread, content in read_thread_files(pid, "schedstat", max_threads).items():
        match content.split():
            case ran_ns, waited_ns, _turns:
                times[thread] = CpuTime(int(ran_ns), int(waited_ns))
    return times
