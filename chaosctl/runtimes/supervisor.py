"""The supervisor, seen from the runner: a process that starts nodes, and ends them all when the runner is gone.

It is started from the main thread before `trio.run`: what a worker thread forks gets its parent-death signal when
that thread ends, and what has run trio or threads must not fork. `_supervising.py` is what it does.
"""

import os
import shutil
import socket
import subprocess
import sys
import threading
from collections.abc import Collection
from contextlib import ExitStack, suppress
from pathlib import Path
from types import TracebackType

import msgspec

from chaosctl.linux import small_disk
from chaosctl.linux.power_cut import remove_disk
from chaosctl.linux.shared_memory import remove_shared_memory
from chaosctl.node.host import Settings

PROGRAM = "import sys; sys.path[:] = sys.argv[5:]; from chaosctl.runtimes._supervising import main; main()"
"""It imports what the runner would: `-m` would look in the user's folder first, where a `random.py` may lie."""

END_TIMEOUT_S = 10.0
"""Killing and reaping takes milliseconds; a supervisor that needs longer is killed (its nodes then die by signal)."""


class Supervisor:
    """Entered in the main thread before `trio.run`; left after it, when every node and what nodes left behind is gone.

    `socket` is where orders go and reports come from; it belongs to whoever runs the nodes. In the folder `run`, the
    supervisor removes the data of servers at its end, among them `nodes`.
    """

    def __init__(self, run: Path | None = None, nodes: Collection[str] = ()) -> None:
        assert threading.current_thread() is threading.main_thread(), "a thread's end would end the supervisor"
        self.socket, theirs = socket.socketpair()
        data = [str(run.absolute()) if run else "", ",".join(nodes)]
        arguments = [str(theirs.fileno()), str(os.getpid()), *data, *sys.path]
        with theirs, ExitStack() as after_failure:
            after_failure.callback(self.socket.close)
            self.process = subprocess.Popen(
                [sys.executable, "-P", "-c", PROGRAM, *arguments],
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                pass_fds=[theirs.fileno()],
                start_new_session=True,  # A terminal's Ctrl-C is for the runner, which then cleans up.
            )
            after_failure.pop_all()

    def __enter__(self) -> "Supervisor":
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.socket.close()
        try:
            self.process.wait(END_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()


def remove_data(run: Path, nodes: Collection[str]) -> None:
    """Remove the data of servers from a run's folder, when nothing runs any more; the logs stay.

    `nodes` are servers themselves. One of etcd's reserves 120 MB. Runner and supervisor both do this at their end:
    either may be killed.
    """
    for folder in (*run.glob("servers/*/data"), *(run / "nodes" / node / "data" for node in nodes)):
        remove_shared_memory(folder)
        if folder.is_mount():
            with suppress(PermissionError):  # The disks of other users end with the process that serves them.
                small_disk.remove(folder)
        shutil.rmtree(folder, ignore_errors=True)
        remove_disk(folder)


# What runner and supervisor say to each other, one JSON object a line; and how any stream is cut into lines.
#
# The runner starts nodes and allows their process ids to be forgotten; the supervisor says what began and what ended.
# A dead process is reaped only when the runner says so: until then its id cannot become another's, so the runner may
# signal the group of any node that it believes alive. `Started` comes with three descriptors (SCM_RIGHTS): the
# runner's ends of the node's stdin, stdout and stderr, in this order.


LINE_LIMIT = 1 << 20
"""A longer line is no message: the rest of it is skipped."""

HEAD = 1024
"""So much of a line that is too long is shown."""


class Start(msgspec.Struct, frozen=True, tag="start"):
    """Start an incarnation: `command` (argv), or else our own pattern that the settings name."""

    node: str
    incarnation: int
    command: tuple[str, ...] | None
    settings: Settings


class Forget(msgspec.Struct, frozen=True, tag="forget"):
    """Reap a process whose end was reported: nobody will signal it any more."""

    pid: int


class Refused(msgspec.Struct, frozen=True, tag="refused"):
    """The supervisor can't go on: the machine gives it no more processes, files or memory."""

    why: str


class Started(msgspec.Struct, frozen=True, tag="started"):
    """A process exists and leads its own group; whether it gets as far as `init_ok` is seen on its stdout."""

    node: str
    incarnation: int
    pid: int


class Exited(msgspec.Struct, frozen=True, tag="exited"):
    """A process ended and its group was killed; a negative status is the signal that ended it."""

    node: str
    incarnation: int
    pid: int
    status: int


Order = Start | Forget
Report = Started | Exited | Refused


class Lines:
    """Cuts a stream into lines, holding at most LINE_LIMIT bytes and one read of an unfinished one."""

    def __init__(self) -> None:
        self._rest = bytearray()
        self._is_skipping = False
        self._too_long: list[bytes] = []

    def feed(self, data: bytes) -> list[bytes]:
        """Return the lines that this data completes, without their newlines."""
        *lines, rest = data.split(b"\n")
        if lines:
            lines[0] = bytes(self._rest) + lines[0]
            self._rest.clear()
            if self._is_skipping:
                self._is_skipping = False
                del lines[0]
        if not self._is_skipping:
            self._rest += rest
            if len(self._rest) > LINE_LIMIT:
                self._too_long.append(bytes(self._rest[:HEAD]))
                self._rest.clear()
                self._is_skipping = True
        return lines

    def take_too_long(self) -> list[bytes]:
        """Return the beginnings of lines that were too long, each once."""
        heads, self._too_long = self._too_long, []
        return heads

    def rest(self) -> bytes:
        """Return what has come of a line that is not complete."""
        return bytes(self._rest)
