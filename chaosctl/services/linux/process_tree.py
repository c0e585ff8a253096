"""Finds and signals a process with all its descendants.

A crash or a pause must reach every process of a node. A signal to the process group would miss those that have left it,
as daemons and the children of PostgreSQL do. So this module follows the parent-child links in /proc.
"""

import os
import signal
import sys
import time
from collections import defaultdict
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from chaosctl.services.linux.libc import call_libc

PR_SET_PDEATHSIG = 1
"""An option of prctl(2)."""

BUSY_STATES = ("R", "D")
"""The states of a thread that runs or wants to run, and of one that waits for a disk. See proc_pid_stat(5)."""


def signal_tree(root: int, signal_number: int) -> None:
    """Signal a process and its descendants.

    All are stopped first, because a child that is forked during the search would miss the signal. They stay stopped, so
    this is meant for SIGKILL, SIGSTOP and SIGCONT.
    """
    if signal_number != signal.SIGCONT:
        _stop_tree(root)
    for pid in descendants(root):
        _send_signal(pid, signal_number)
    _send_signal(root, signal_number)


def kill_and_clear(root: int, timeout_s: float) -> None:
    """Kill a process. Its descendants get some time to clean up, even if they are stopped, and are then killed too."""
    _send_signal(root, signal.SIGSTOP)
    left = descendants(root)
    _send_signal(root, signal.SIGKILL)
    for pid in left:
        _send_signal(pid, signal.SIGCONT)
    deadline_s = time.monotonic() + timeout_s
    while (left := list(filter(parent_of, left))) and time.monotonic() < deadline_s:
        time.sleep(0.05)
    for pid in left:
        signal_tree(pid, signal.SIGKILL)


def wake_when_orphaned() -> None:
    """Have this process continued when its parent ends. If it is stopped then, it would stay for ever."""
    if sys.platform == "linux":
        call_libc("prctl", PR_SET_PDEATHSIG, signal.SIGCONT, 0, 0, 0)


def descendants(root: int) -> list[int]:
    """Return the ids of all children of a process, of their children, and so on."""
    kernel_lists_children = Path(f"/proc/{os.getpid()}/task/{os.getpid()}/children").exists()
    children_by_parent = None if kernel_lists_children else _scan_all_processes()

    pids = [root]
    for pid in pids:  # Breadth first: the list grows during the loop.
        pids += _children(pid) if children_by_parent is None else children_by_parent[pid]
    return pids[1:]


def is_waiting(root: int) -> bool:
    """Return whether no thread of a process or its descendants runs, wants to run, or waits for a disk.

    The runner takes this as a sign that a program has finished starting and waits for its input.
    """
    for pid in (root, *descendants(root)):
        for stat in _read_thread_files(pid, "stat"):
            if _text_after_name(stat).startswith(BUSY_STATES):
                return False
    return True


def parent_of(pid: int) -> int:
    """Return the parent's pid, or 0 if the process has no parent or has exited."""
    with suppress(OSError):
        stat = Path(f"/proc/{pid}/stat").read_text(errors="replace")
        _state, parent, *_ = _text_after_name(stat).split()
        return int(parent)
    return 0


def open_files(pid: int) -> Iterator[str]:
    """Yield the names of a process's open files, the highest descriptors first: they are usually the newest."""
    with suppress(OSError):  # It has ended, or belongs to another user.
        for descriptor in reversed(os.listdir(f"/proc/{pid}/fd")):
            with suppress(OSError):
                yield os.readlink(f"/proc/{pid}/fd/{descriptor}")


def _stop_tree(root: int) -> None:
    """Stop a process and its descendants. They can fork until they are stopped, so search until none is new."""
    _send_signal(root, signal.SIGSTOP)
    stopped: set[int] = set()
    while running := set(descendants(root)) - stopped:
        for pid in running:
            _send_signal(pid, signal.SIGSTOP)
        stopped |= running


def _children(pid: int) -> list[int]:
    """Return the children of all threads of a process. This takes microseconds, but not every kernel has it."""
    return [int(word) for text in _read_thread_files(pid, "children") for word in text.split()]


def _read_thread_files(pid: int, file: str) -> Iterator[str]:
    """Yield the content of a /proc file for each thread of a process. Threads that exit meanwhile are skipped."""
    with suppress(OSError):
        for thread in os.listdir(f"/proc/{pid}/task"):
            with suppress(OSError):
                yield Path(f"/proc/{pid}/task/{thread}/{file}").read_text(errors="replace")


def _scan_all_processes() -> defaultdict[int, list[int]]:
    """Return the children of every process of this machine, by parent."""
    children = defaultdict(list)
    for path in Path("/proc").glob("[0-9]*"):
        pid = int(path.name)
        children[parent_of(pid)].append(pid)
    return children


def _text_after_name(stat: str) -> str:
    """Return the end of a line "pid (name) state parent ...". The name may itself contain spaces and brackets."""
    _pid_and_name, _, rest = stat.rpartition(") ")
    return rest


def _send_signal(pid: int, signal_number: int) -> None:
    with suppress(ProcessLookupError):
        os.kill(pid, signal_number)
