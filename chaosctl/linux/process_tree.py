"""Processes with all that descend from them, for programs whose children leave their group (Linux: /proc)."""

import os
import signal
from collections import defaultdict
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path


def signal_tree(root: int, number: int) -> None:
    """Signal a process and its descendants. All are stopped first: none starts another one while we look."""
    if number != signal.SIGCONT:
        _signal(root, signal.SIGSTOP)
        stopped: set[int] = set()
        while found := set(descendants(root)) - stopped:
            for pid in found:
                _signal(pid, signal.SIGSTOP)
            stopped |= found
    for pid in descendants(root):
        _signal(pid, number)
    _signal(root, number)


def descendants(root: int) -> list[int]:
    """Return the ids of all children of a process, of their children, and so on."""
    children = _children if Path(f"/proc/{os.getpid()}/task/{os.getpid()}/children").exists() else _all_children().get
    found = [root]
    for pid in found:
        found += children(pid) or ()
    return found[1:]


def is_waiting(root: int) -> bool:
    """Return whether no thread of a process or its descendants runs, wants to run, or waits for a disk."""
    stats = (text for pid in (root, *descendants(root)) for text in _of_threads(pid, "stat"))
    return not any(text.rpartition(") ")[2][:1] in ("R", "D") for text in stats)


def _children(pid: int) -> list[int]:
    """Return the children of all threads of a process. This takes microseconds, but not every kernel has it."""
    return [int(word) for text in _of_threads(pid, "children") for word in text.split()]


def _of_threads(pid: int, file: str) -> Iterator[str]:
    """Yield what a file in /proc says of each thread of a process, whichever of them ends meanwhile."""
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


def parent_of(pid: int) -> int:
    """Return the id of a process's parent; 0 where there is none, or the process has ended."""
    with suppress(OSError):
        _name, _, fields = Path(f"/proc/{pid}/stat").read_text(errors="replace").rpartition(")")
        return int(fields.split()[1])
    return 0


def _signal(pid: int, number: int) -> None:
    with suppress(ProcessLookupError):
        os.kill(pid, number)
