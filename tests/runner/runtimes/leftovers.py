"""Finds every process that a test started, even an orphan, by a mark in its environment.

A test sets the variable MARK to a random value, and all processes that it starts inherit it.
"""

import os
import time
from pathlib import Path

from tests.conftest import HANG_TIMEOUT_S

MARK_VARIABLE = "CHAOSCTL_TEST_MARK"
POLL_INTERVAL_S = 0.005
ACCESS_MODES = {os.O_RDONLY: "r", os.O_WRONLY: "w", os.O_RDWR: "rw"}


def marked_processes(mark: str) -> list[str]:
    """Return "PID: command line" for each living process that carries the mark. Zombies have no environment."""
    marked_entry = f"{MARK_VARIABLE}={mark}".encode()
    processes = []
    for folder in Path("/proc").glob("[0-9]*"):
        try:
            if marked_entry in (folder / "environ").read_bytes().split(b"\0"):
                processes.append(f"{folder.name}: " + (folder / "cmdline").read_text().replace("\0", " "))
        except OSError:
            continue
    return processes


def wait_for_leftovers(mark: str, timeout_s: float = HANG_TIMEOUT_S) -> list[str]:
    """Wait for the marked processes to end, and return those that outlast the timeout."""
    deadline = time.monotonic() + timeout_s
    while (leftovers := marked_processes(mark)) and time.monotonic() < deadline:
        time.sleep(POLL_INTERVAL_S)
    return leftovers


def children_of(parent: int) -> list[int]:
    """Return the ids of a process's children."""
    children = []
    for path in Path("/proc").glob("[0-9]*/stat"):
        try:
            _, _, fields = path.read_text().rpartition(")")
        except OSError:
            continue
        # The format is "PID (command) state PPID ...", and the command may contain parentheses.
        _state, parent_pid, *_ = fields.split()
        if int(parent_pid) == parent:
            children.append(int(path.parent.name))
    return children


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
