"""Finds every process that a test started, even an orphan, by a mark in its environment.

A test sets the variable MARK to a random value, and all processes that it starts inherit it.
"""

import os
import time
from contextlib import suppress
from pathlib import Path

import psutil

from tests.conftest import HANG_TIMEOUT_S

MARK_VARIABLE = "CHAOSCTL_TEST_MARK"
POLL_INTERVAL_S = 0.005
ACCESS_MODES = {os.O_RDONLY: "r", os.O_WRONLY: "w", os.O_RDWR: "rw"}


def marked_processes(mark: str) -> list[str]:
    """Return "PID: command line" for each living process that carries the mark. Zombies have no environment."""
    processes = []
    for pid in psutil.pids():
        with suppress(psutil.Error, OSError):
            process = psutil.Process(pid)
            if process.environ().get(MARK_VARIABLE) == mark:
                processes.append(f"{pid}: {' '.join(process.cmdline())}")
    return processes


def wait_for_leftovers(mark: str, timeout_s: float = HANG_TIMEOUT_S) -> list[str]:
    """Wait for the marked processes to end, and return those that outlast the timeout."""
    deadline = time.monotonic() + timeout_s
    while (leftovers := marked_processes(mark)) and time.monotonic() < deadline:
        time.sleep(POLL_INTERVAL_S)
    return leftovers


def children_of(parent: int) -> list[int]:
    """Return the ids of a process's children."""
    return [child.pid for child in psutil.Process(parent).children()]


def open_pipes_and_sockets(pid: int) -> dict[str, set[str]]:
    """Map each open pipe and socket of a process, except stderr, to its access modes: "r", "w" or "rw"."""
    modes_by_name: dict[str, set[str]] = {}
    for path in Path("/proc", str(pid), "fd").iterdir():
        name = os.readlink(path)
        if path.name != "2" and name.startswith(("pipe:", "socket:")):
            info = Path("/proc", str(pid), "fdinfo", path.name).read_text()
            octal_flags = info.split("flags:")[1].split()[0]
            mode = ACCESS_MODES[int(octal_flags, 8) & os.O_ACCMODE]
            modes_by_name.setdefault(name, set()).add(mode)
    return modes_by_name
