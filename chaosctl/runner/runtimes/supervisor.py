"""The runner's handle on the supervisor, a helper process that starts nodes and kills them when the runner exits.

The runner cannot fork nodes itself: forking is unsafe once trio or threads are running. The
supervisor's own code is in `_supervising.py`. The two talk over a Unix socket, one JSON object per line:

    runner       Start                                 Forget
    supervisor          ChildStarted ... ChildExited

The supervisor reaps a process only after `Forget`. Until then the kernel cannot reuse its ID, so the runner can safely
signal any node that it believes to be running.
"""

import os
import shutil
import socket
import subprocess
import sys
from collections.abc import Collection
from contextlib import ExitStack, suppress
from pathlib import Path
from types import TracebackType

import msgspec

from chaosctl.node.host import Settings
from chaosctl.runner.data_folders import remove_disk, small_disk
from chaosctl.runner.data_folders.private_folder import remove_private_folder
from chaosctl.runner.data_folders.shared_memory import remove_shared_memory
from chaosctl.runner.data_folders.short_paths import remove_short_path
from chaosctl.runner.runtimes.command import Command

SUPERVISOR_PROGRAM = (
    "import sys; sys.path[:] = sys.argv[5:]; from chaosctl.runner.runtimes._supervising import main; main()"
)
"""The code that starts the supervisor with the runner's import path.

We avoid `python -m`, because it would search the user's folder first, which may contain a `random.py`.
"""

REQUEST_FILE_PREFIX = "request-"
"""The prefix of the files that hold a scenario's request and its response while the request is under way.

These files may contain secrets, so `remove_data` deletes any that are left.
"""

EXIT_TIMEOUT_S = 10.0
"""Cleaning up normally takes milliseconds. A supervisor that needs longer than this is killed."""


class Supervisor:
    """Starts the supervisor process. Leaving the `with` block waits until all nodes and their children are gone.

    Create it in the thread that then calls `trio.run`, never in one of trio's worker threads: Linux sends the
    parent-death signal as soon as the creating thread ends.

    If `run` is given, the supervisor calls `remove_data(run, nodes)` before it exits.
    """

    def __init__(self, run: Path | None = None, nodes: Collection[str] = ()) -> None:
        self.socket, child_socket = socket.socketpair()
        run_folder = str(run.absolute()) if run else ""
        import_path = map(os.path.abspath, sys.path)  # A forked node changes its working directory.
        arguments = [str(child_socket.fileno()), str(os.getpid()), run_folder, ",".join(nodes), *import_path]
        with child_socket, ExitStack() as after_failure:
            after_failure.callback(self.socket.close)
            self.process = subprocess.Popen(
                [sys.executable, "-P", "-c", SUPERVISOR_PROGRAM, *arguments],
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                pass_fds=[child_socket.fileno()],
                start_new_session=True,  # A terminal's Ctrl-C is for the runner, which then cleans up.
            )
            after_failure.pop_all()  # The process has started, so our end of the socket stays open.

    def __enter__(self) -> "Supervisor":
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.socket.close()
        try:
            self.process.wait(EXIT_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()


def remove_data(run: Path, nodes: Collection[str]) -> None:
    """Delete the data of stopped servers and unfinished requests from a run's folder, and keep the logs.

    `nodes` names the nodes that are servers themselves, such as etcd, which reserves 120 MB per node. Both the runner
    and the supervisor call this, because either of them may be killed.
    """
    remove_private_folder(run)
    for file in list(run.glob(f"nodes/*/{REQUEST_FILE_PREFIX}*")):
        file.unlink(missing_ok=True)
    folders = list(run.glob("servers/*/data"))
    folders += [run / "nodes" / node / "data" for node in nodes]
    for folder in folders:
        remove_shared_memory(folder)
        remove_short_path(folder)
        if folder.is_mount():
            with suppress(PermissionError):  # The disks of other users end with the process that serves them.
                small_disk.unmount(folder)
        shutil.rmtree(folder, ignore_errors=True)
        remove_disk(folder)


# The protocol: the runner sends orders, and the supervisor sends reports.


class Start(msgspec.Struct, frozen=True, tag="start"):
    """Order: start a process that executes `command`, or the built-in pattern in `settings` if that is None."""

    node: str
    incarnation: int
    """How often the node was started before."""
    command: Command | None
    settings: Settings


class Forget(msgspec.Struct, frozen=True, tag="forget"):
    """Order: reap a process that has exited. The runner will not signal it again."""

    pid: int


class CannotContinue(msgspec.Struct, frozen=True, tag="refused"):
    """Report: the supervisor cannot continue, for example because it is out of processes, files or memory."""

    why: str


class ChildStarted(msgspec.Struct, frozen=True, tag="started"):
    """Report: the process exists and leads its own process group.

    Three descriptors are attached (SCM_RIGHTS): the runner's ends of stdin, stdout and stderr, in this order.
    """

    node: str
    incarnation: int
    pid: int


class ChildExited(msgspec.Struct, frozen=True, tag="exited"):
    """Report: the process has exited and its group was killed. A negative status is a signal number."""

    node: str
    incarnation: int
    pid: int
    status: int


Order = Start | Forget
Report = ChildStarted | ChildExited | CannotContinue
