"""Finds and signals a process with all its descendants, even those that have left its process group."""

import os
import signal
from collections import defaultdict
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path


def signal_tree(root: int, number: int) -> None:
    """Signal a process and its descendants. All are stopped first, so that none can fork during the search."""
    if number != signal.SIGCONT:
        _stop_tree(root)
    for pid in descendants(root):
        _signal(pid, number)
    _signal(root, number)


def descendants(root: int) -> list[int]:
    """Return the ids of all children of a process, of their children, and so on."""
    kernel_lists_children = Path(f"/proc/{os.getpid()}/task/{os.getpid()}/children").exists()
    children = _children if kernel_lists_children else _all_children().get
    pids = [root]
    for pid in pids:  # Breadth first: the list grows during the loop.
        pids += children(pid) or ()
    return pids[1:]


def is_waiting(root: int) -> bool:
    """Return whether no thread of a process or its descendants runs, wants to run, or waits for a disk."""
    for pid in (root, *descendants(root)):
        for stat in _read_thread_files(pid, "stat"):
            _name, _, fields = stat.rpartition(") ")  # "pid (name) state ...", see proc_pid_stat(5).
            if fields.startswith(("R", "D")):
                return False
    return True


def parent_of(pid: int) -> int:
    """Return the parent's pid, or 0 if the process has no parent or has exited."""
    with suppress(OSError):
        _name, _, fields = Path(f"/proc/{pid}/stat").read_text(errors="replace").rpartition(")")
        return int(fields.split()[1])
    return 0


def _stop_tree(root: int) -> None:
    """Stop a process and its descendants. They can fork until they are stopped, so search until none is new."""
    _signal(root, signal.SIGSTOP)
    stopped: set[int] = set()
    while running := set(descendants(root)) - stopped:
        for pid in running:
            _signal(pid, signal.SIGSTOP)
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


def _all_children() -> dict[int, list[int]]:
    """Return the children of every process of this machine."""
    children: dict[int, list[int]] = defaultdict(list)
    for path in Path("/proc").glob("[0-9]*"):
        children[parent_of(int(path.name))].append(int(path.name))
    return children


def _signal(pid: int, number: int) -> None:
    with suppress(ProcessLookupError):
        os.kill(pid, number)
