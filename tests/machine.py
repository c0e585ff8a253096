"""Asks the kernel whether the machine was busy during a test.

chaosctl may give a busy machine as the reason for an unknown verdict. A test accepts that only if `was_busy` agrees,
because a bug that always gave this reason would otherwise turn failures into skips.
"""

import os
import re
import time
from pathlib import Path

BUSY_SHARE = 0.02
"""For this share of a test, processes must have waited. It is low, because one wait of 0.1 s can spoil a run of 5 s."""

RECENT_S = 0.05
"""A measurement may begin this long before its test. That is a choice: far less than a run in real time takes."""

_start = {"clock_s": 0.0, "waited_s": 0.0}


def start_measuring() -> None:
    """Forget the waits so far."""
    _start.update(clock_s=time.monotonic(), waited_s=waited_s() or 0.0)


def start_measuring_unless_recent() -> None:
    """conftest.py calls this before each test and its fixtures. Asking the kernel takes as long as a small test."""
    if time.monotonic() - _start["clock_s"] > RECENT_S:
        start_measuring()


def was_busy() -> bool:
    """Return whether processes have waited for the machine since the test began."""
    total_s = waited_s()
    if total_s is None:
        return os.getloadavg()[0] >= (os.cpu_count() or 1) / 2
    return total_s - _start["waited_s"] > BUSY_SHARE * (time.monotonic() - _start["clock_s"])


def waited_s() -> float | None:
    """Return how long processes have waited for a core, the disk or the hypervisor. None if the kernel does not say."""
    try:
        pressures = [Path("/proc/pressure", resource).read_text() for resource in ("cpu", "io")]
        stolen_ticks = int(Path("/proc/stat").read_text().split()[8])
    except OSError:
        return None
    stalled_us = sum(int(re.search(r"some .* total=(\d+)", text)[1]) for text in pressures)
    return stalled_us / 1e6 + stolen_ticks / os.sysconf("SC_CLK_TCK")
