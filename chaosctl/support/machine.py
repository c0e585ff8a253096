"""How much CPU and memory chaosctl may use, and how fast the disk is.

A container sees all cores and all memory of its host. Its limits, as from `docker run --cpus 2 --memory 4g`, are in the
files of its cgroup. Versions 2 and 1 of cgroups name them differently.
"""

import math
import os
import tempfile
import time
from contextlib import suppress
from pathlib import Path

CGROUP = Path("/sys/fs/cgroup")

FSYNC_PROBES = 9


def core_count() -> int:
    """Return how many cores this process can keep busy. A part of a core counts as one."""
    cores = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1
    match _words("cpu.max") or _words("cpu/cpu.cfs_quota_us", "cpu/cpu.cfs_period_us"):
        case [quota_us, period_us] if quota_us.isdigit():  # Without a limit, it is "max" or "-1".
            return min(cores, math.ceil(int(quota_us) / int(period_us)))
    return cores


def available_bytes() -> int:
    """Return the free memory of the machine, or of our container if that has less."""
    import psutil  # noqa: PLC0415 - slow to import, and most callers only count cores.

    available: int = psutil.virtual_memory().available
    version_2 = _words("memory.max", "memory.current", "memory.stat")
    match version_2 or _words("memory/memory.limit_in_bytes", "memory/memory.usage_in_bytes", "memory/memory.stat"):
        case [limit, used, *stat] if limit.isdigit():
            counters = dict(zip(stat[::2], stat[1::2], strict=False))
            cached = counters.get("inactive_file", 0)  # Cached files count as used, but give way.
            return min(available, int(limit) - int(used) + int(cached))
    return available


def measure_fsync_s(folder: Path) -> float:
    """Return the median time of a small durable write in a folder."""
    times_s = []
    with tempfile.TemporaryFile(dir=folder, buffering=0) as file:
        for _ in range(FSYNC_PROBES):
            start_s = time.monotonic()
            file.write(b"probe")
            os.fsync(file.fileno())
            times_s.append(time.monotonic() - start_s)
    return sorted(times_s)[FSYNC_PROBES // 2]


def _words(*file_names: str) -> list[str]:
    """Return the words in these files of the cgroup, or none if one cannot be read."""
    with suppress(OSError):
        return [word for name in file_names for word in (CGROUP / name).read_text(encoding="utf-8").split()]
    return []
