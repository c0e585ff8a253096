"""Finds and signals a process with all its descendants.

A crash or a pause must reach every process of a node. A signal to the process group would miss those that have left it,
as daemons and the children of PostgreSQL do. So this module follows the parent-child links.

An *orphan* has lost its parent. Linux can keep it in the tree. macOS gives it to process 1, so there we know it by its
process group or by a variable that it has inherited. A daemon that drops both is not found.
"""

import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from pathlib import Path

import psutil

from chaosctl.support.capabilities import PR_SET_PDEATHSIG, access_to_process
from chaosctl.support.libc import call_libc, libc
from chaosctl.support.thread_files import read_thread_files

PR_SET_CHILD_SUBREAPER = 36
"""An option of prctl(2)."""

WAIT_NO_THREAD = 0x20000000
"""`__WNOTHREAD` of waitpid(2): only the children of the calling thread count."""

REAP_POLL_S = 0.05

BUSY_STATES = ("R", "D", "U")
"""The states of a thread that runs or wants to run, and of one that waits for a disk on Linux and macOS. See ps(1)."""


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


def signal_group(leader: int, signal_number: int) -> None:
    """Signal a process group, if it still has members."""
    with suppress(ProcessLookupError, PermissionError):  # macOS gives EPERM for a group of zombies.
        os.killpg(leader, signal_number)


def signal_when_orphaned(signal_number: int) -> None:
    """Have this process signalled when its parent ends. macOS cannot do that."""
    if sys.platform == "linux":
        call_libc("prctl", PR_SET_PDEATHSIG, signal_number, 0, 0, 0)


def die_with_parent() -> None:
    """Have this process killed when its parent ends. Only Linux can, and Windows does not even have SIGKILL."""
    if sys.platform == "linux":
        signal_when_orphaned(signal.SIGKILL)


def adopt_orphans() -> None:
    """Keep the daemons that our children start among our `descendants`. The caller must reap them."""
    os.environ.update(ancestor_variables(os.getpid()))
    if sys.platform == "linux":
        with suppress(OSError):  # QEMU refuses, when it runs an image for another processor.
            call_libc("prctl", PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)


def run_as_init(work: Callable[[], object]) -> None:
    """Call `work` in another thread. Until that ends, adopt orphans, and reap those that end, as init does.

    Otherwise a daemon would stay a zombie, and a program that has stopped it would wait for ever for it to go.
    Linux gives orphans to the main thread, so that thread must be the caller. It starts no process, and waits only for
    its own children, so it never takes an exit status that `work` is waiting for.
    """
    adopt_orphans()
    worker = threading.Thread(target=work, daemon=True)
    worker.start()
    while worker.is_alive():
        with suppress(ChildProcessError):  # There is no orphan.
            while sys.platform == "linux" and os.waitpid(-1, os.WNOHANG | WAIT_NO_THREAD)[0]:
                pass
        worker.join(REAP_POLL_S)


def ancestor_variables(ancestor: int) -> dict[str, str]:
    """Return the environment by which `orphans_of` knows the descendants of a process."""
    return {f"CHAOSCTL_ANCESTOR_{ancestor}": "1"}


def orphans_of(ancestor: int, *, with_group: bool = False) -> Iterator[int]:
    """Yield the orphans that have the variables of a process, or are in its group. None is older than the caller."""
    own_start_s = psutil.Process().create_time()
    variables = ancestor_variables(ancestor).items()
    for process in psutil.process_iter():
        with suppress(psutil.Error, OSError):
            if process.pid == ancestor or process.create_time() < own_start_s or process.ppid() != 1:
                continue
            is_related = (with_group and os.getpgid(process.pid) == ancestor) or variables <= process.environ().items()
            if is_related and process.status() != psutil.STATUS_ZOMBIE:
                yield process.pid


def descendants(root: int) -> list[int]:
    """Return the ids of all children of a process, of their children, and so on."""
    pids = [root]
    if Path(f"/proc/{os.getpid()}/task/{os.getpid()}/children").exists():  # 40 times as fast as psutil's scan.
        for pid in pids:  # Breadth first: the list grows during the loop.
            for children in read_thread_files(pid, "children").values():
                pids += map(int, children.split())
    else:
        pids += orphans_of(root, with_group=True)
        for pid in tuple(pids):
            with suppress(psutil.Error):
                pids += [child.pid for child in psutil.Process(pid).children(recursive=True)]
    return pids[1:]


def is_waiting(root: int) -> bool:
    """Return whether no thread of a process or its descendants runs, wants to run, or waits for a disk.

    The runner takes this as a sign that a program has finished starting and waits for its input.
    """
    pids = [root, *descendants(root)]
    # psutil does not help: on Linux it sees only the first thread, and on macOS it calls every process running.
    if sys.platform == "linux":
        stats = [stat for pid in pids for stat in read_thread_files(pid, "stat").values()]
        states = [stat.rpartition(b") ")[2].decode() for stat in stats]
    else:
        command = ["/bin/ps", "-o", "state=", "-p", ",".join(map(str, pids))]
        states = subprocess.run(command, capture_output=True, text=True, check=False).stdout.split()
    return not any(state.startswith(BUSY_STATES) for state in states)


def parent_of(pid: int) -> int:
    """Return the parent's pid, or 0 if the process has no parent or has exited."""
    with suppress(psutil.Error):
        return psutil.Process(pid).ppid()
    return 0


def open_files(pids: Iterable[int]) -> Iterator[tuple[str, str | None]]:
    """Yield the path and the mode, such as "r", of each regular file that is open. macOS does not tell the mode."""
    for pid in pids:
        with suppress(psutil.Error, OSError):  # It has ended, or belongs to another user.
            with access_to_process(pid):
                files = psutil.Process(pid).open_files()
            yield from ((file.path, getattr(file, "mode", None)) for file in files)


def _stop_tree(root: int) -> None:
    """Stop a process and its descendants. They can fork until they are stopped, so search until none is new."""
    _send_signal(root, signal.SIGSTOP)
    stopped: set[int] = set()
    while running := set(descendants(root)) - stopped:
        for pid in running:
            _stop_threads(pid)
        stopped |= running


def _stop_threads(pid: int) -> None:
    """Stop a process. Linux gives its signal to one thread, and while that waits for a disk, the others would run."""
    _send_signal(pid, signal.SIGSTOP)
    if sys.platform == "linux" and hasattr(libc(), "tgkill"):
        with suppress(OSError):
            for thread in os.listdir(f"/proc/{pid}/task"):
                libc().tgkill(pid, int(thread), signal.SIGSTOP)


def _send_signal(pid: int, signal_number: int) -> None:
    with suppress(ProcessLookupError):
        os.kill(pid, signal_number)


def finish_command(process: "subprocess.Popen[bytes]", timeout_s: float) -> str:
    """Wait for a command that leads its process group, and kill what it leaves behind.

    Return how it has failed, such as "exited with status 3", or "" if it has succeeded.
    """
    try:
        status = process.wait(timeout_s)
        problem = f"exited with status {status}" if status else ""
    except subprocess.TimeoutExpired:
        problem = f"did not exit within {timeout_s:g} s"
    signal_group(process.pid, signal.SIGKILL)
    process.wait()
    return problem
