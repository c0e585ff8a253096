"""Tells whether this machine has room for one more instance of an application."""

import os
import sys
import time

import psutil

from chaosctl.support.machine import available_bytes, core_count

INSTANCES_PER_CORE = 2
"""More than one, because an instance spends most of its time waiting."""

MAX_INSTANCES = 16

WINDOW_S = 1.5
"""The load is measured for this long before each new instance."""

MIN_IDLE_CORES = 0.5

MIN_INSTANCE_BYTES = 256 << 20


class Capacity:
    """Measures the free CPU and memory. Create it before the first instance starts, to learn what each one needs."""

    def __init__(self) -> None:
        self.max_instances = min(MAX_INSTANCES, INSTANCES_PER_CORE * core_count())
        self._bytes_at_start = available_bytes()
        self._since_s, self._idle_s = time.monotonic(), _idle_s()

    def claim_idle_cpu(self) -> bool:
        """Return whether CPU was free in a new window. At most one call per window returns True."""
        elapsed_s = time.monotonic() - self._since_s
        if elapsed_s < WINDOW_S:
            return False
        earlier_idle_s = self._idle_s
        self._since_s, self._idle_s = time.monotonic(), _idle_s()
        return (self._idle_s - earlier_idle_s) / elapsed_s >= MIN_IDLE_CORES

    def has_memory(self, instance_count: int) -> bool:
        bytes_per_instance = max(MIN_INSTANCE_BYTES, (self._bytes_at_start - available_bytes()) / instance_count)
        return available_bytes() >= 2 * bytes_per_instance


def _idle_s() -> float:
    """Return how long the cores that we may use have been idle, in sum."""
    cores = psutil.cpu_times(percpu=True)
    if sys.platform == "linux":
        ours = os.sched_getaffinity(0)
        return sum(core.idle + core.iowait for number, core in enumerate(cores) if number in ours)
    return sum(core.idle for core in cores)
