"""Main program of the supervisor process: a fork server for nodes. `supervisor.py` describes the protocol.

The process has one thread and imports all modules of a node in advance, so starting a node takes only milliseconds. A
forked child returns from `SupervisorLoop.serve` and runs the node from `main`, so it exits like any Python program.

No process outlives the run:

- When a node exits, its process group is killed.
- A process that left its group is adopted by the supervisor (PR_SET_CHILD_SUBREAPER) and killed at the end.
- If the supervisor is killed, the nodes get SIGKILL (PR_SET_PDEATHSIG), and the runner kills their groups.

macOS has neither option. There, built-in nodes exit when stdin closes, and a process that left its group survives.
"""

import contextlib
import ctypes
import gc
import importlib
import os
import select
import signal
import socket
import sys
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

import msgspec

from chaosctl.errors import BadInput, ChaosctlError, explained
from chaosctl.node.host import SETTINGS_VARIABLE, Settings
from chaosctl.node.pattern import load_pattern
from chaosctl.runtimes.lines import LineSplitter
from chaosctl.runtimes.supervisor import Exited, Forget, Order, Refused, Report, Start, Started, remove_data

PR_SET_PDEATHSIG = 1
PR_SET_CHILD_SUBREAPER = 36
PRELOADED = ("trio", "chaosctl.runtimes.node_process", "chaosctl.patterns")
KILL_TIMEOUT_S = 5.0
"""A process that survives SIGKILL for this long is stuck in the kernel, and the supervisor gives up on it."""

IGNORED_SIGNALS = (signal.SIGINT, signal.SIGHUP)
CANNOT_EXECUTE = 127
"""Exit status of a command that cannot be executed, as in a shell."""


def main() -> None:
    """Serve the runner whose socket and process ID are on the command line. In a forked child, run the node."""
    descriptor, runner_pid = (int(word) for word in sys.argv[1:3])
    runner_socket = socket.socket(fileno=descriptor)
    try:
        with explained():
            for name in PRELOADED:
                importlib.import_module(name)
            child_main = SupervisorLoop(runner_socket, runner_pid).serve()
    except ChaosctlError as error:
        with contextlib.suppress(OSError):  # The runner may have exited.
            runner_socket.sendall(msgspec.json.encode(Refused(str(error))) + b"\n")
        return  # The nodes end with us: PR_SET_PDEATHSIG, and the runner kills their groups.
    run, nodes = sys.argv[3:5]
    if child_main is not None:
        child_main()
    elif run:
        remove_data(Path(run), nodes.split(",") if nodes else ())


class SupervisorLoop:
    """Carries out the runner's orders and reports exits, until the socket closes or SIGTERM arrives."""

    def __init__(self, runner_socket: socket.socket, runner_pid: int) -> None:
        self._socket = runner_socket
        self._nodes: dict[int, Start] = {}  # Processes that are not reaped yet, by ID.
        self._reported: set[int] = set()  # Those of them whose exit was reported.
        self._lines = LineSplitter()
        self._orders = msgspec.json.Decoder(Order)
        self._wakeup_read, self._wakeup_write = os.pipe()
        os.set_blocking(self._wakeup_write, False)  # Required by set_wakeup_fd; a full pipe wakes as well as one byte.
        signal.set_wakeup_fd(self._wakeup_write, warn_on_full_buffer=False)
        signal.signal(signal.SIGCHLD, _on_sigchld)
        for number in IGNORED_SIGNALS:
            signal.signal(number, signal.SIG_IGN)
        signal.signal(signal.SIGTERM, self._on_sigterm)
        self._is_ending = False
        _prctl(PR_SET_CHILD_SUBREAPER, 1)
        # End of file is not enough: a fork of the runner may keep the other end of the socket open.
        _prctl(PR_SET_PDEATHSIG, signal.SIGTERM)
        if os.getppid() != runner_pid:
            self._is_ending = True

    def serve(self) -> Callable[[], None] | None:
        """Run the loop. Returns None in the supervisor, and the node's main function in a forked child."""
        gc.collect()
        gc.freeze()  # A collection in a child would otherwise copy every page of what we imported.
        poll = select.poll()
        poll.register(self._socket, select.POLLIN)
        poll.register(self._wakeup_read, select.POLLIN)
        with contextlib.suppress(ConnectionError):  # Like end of file, this means that the runner has exited.
            while not self._is_ending:
                ready = [descriptor for descriptor, _ in poll.poll()]
                if self._wakeup_read in ready:
                    os.read(self._wakeup_read, 4096)
                    self._report_exits()
                if self._socket.fileno() in ready:
                    child_main = self._handle_orders()
                    if child_main is not None:
                        return child_main
        self._kill_all()
        return None

    def _handle_orders(self) -> Callable[[], None] | None:
        """Carry out the orders that have arrived. Like `serve`, it returns a function only in a forked child."""
        data = self._socket.recv(1 << 16)
        if not data:
            self._is_ending = True
        for line in self._lines.feed(data):
            order = self._orders.decode(line)
            if isinstance(order, Forget):
                self._reap(order.pid)
            elif child_main := self._start(order):
                return child_main
        return None

    def _reap(self, pid: int) -> None:
        with contextlib.suppress(ChildProcessError):  # Without waitid, `_exit_status` has reaped it.
            os.waitpid(pid, 0)
        del self._nodes[pid]
        self._reported.remove(pid)
        self._report_exits()  # It may have hidden adopted children that have ended meanwhile.

    def _start(self, start: Start) -> Callable[[], None] | None:
        if start.command is None:
            _preload_pattern(start.settings)  # In the parent, once, so that no child has to.
        stdin_read, stdin_write = os.pipe()
        stdout_read, stdout_write = os.pipe()
        stderr_read, stderr_write = os.pipe()
        child_ends = [stdin_read, stdout_write, stderr_write]
        runner_ends = [stdin_write, stdout_read, stderr_read]

        supervisor = os.getpid()
        pid = os.fork()
        if pid == 0:
            self._reset_after_fork()
            for descriptor in runner_ends:
                os.close(descriptor)  # Otherwise the node would never see end of file on its stdin.
            _set_up_child(child_ends, supervisor)
            return partial(_run_node, start)

        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.setpgid(pid, pid)  # Parent and child both do this, so the group exists before it is reported.
        self._nodes[pid] = start
        self._send(Started(start.node, start.incarnation, pid), runner_ends)
        for descriptor in child_ends + runner_ends:
            os.close(descriptor)
        return None

    def _reset_after_fork(self) -> None:
        """Drop the inherited signal handlers and descriptors. An open copy of the socket would prevent end of file."""
        signal.set_wakeup_fd(-1)
        for number in (signal.SIGCHLD, signal.SIGTERM, *IGNORED_SIGNALS):
            signal.signal(number, signal.SIG_DFL)
        os.close(self._wakeup_read)
        os.close(self._wakeup_write)
        self._socket.close()

    def _report_exits(self) -> None:
        for pid in [pid for pid in self._nodes if pid not in self._reported]:
            status = _exit_status(pid)
            if status is not None:
                self._reported.add(pid)
                _kill_group(pid)  # Safe: the unreaped leader still reserves the group's ID.
                start = self._nodes[pid]
                self._send(Exited(start.node, start.incarnation, pid, status), [])
        if not self._reported:
            _reap_adopted(set(self._nodes))

    def _send(self, report: Report, descriptors: list[int]) -> None:
        line = msgspec.json.encode(report) + b"\n"
        sent = socket.send_fds(self._socket, [line], descriptors) if descriptors else 0
        self._socket.sendall(line[sent:])

    def _on_sigterm(self, _number: int, _frame: object) -> None:
        self._is_ending = True

    def _kill_all(self) -> None:
        for pid in self._nodes:
            _kill_group(pid)
        deadline = time.monotonic() + KILL_TIMEOUT_S
        while _reap_all() and time.monotonic() < deadline:
            for pid in _children():
                with contextlib.suppress(ProcessLookupError, PermissionError):
                    os.kill(pid, signal.SIGKILL)
            time.sleep(0.001)


def _set_up_child(descriptors: list[int], supervisor: int) -> None:
    """Create a process group, connect stdin, stdout and stderr, and arrange to be killed with the supervisor."""
    os.setpgid(0, 0)
    for number, descriptor in enumerate(descriptors):
        os.dup2(descriptor, number)
        os.close(descriptor)
    _prctl(PR_SET_PDEATHSIG, signal.SIGKILL)
    if os.getppid() != supervisor:
        os.kill(os.getpid(), signal.SIGKILL)


def _run_node(start: Start) -> None:
    os.chdir(start.settings.directory or ".")
    os.environ[SETTINGS_VARIABLE] = msgspec.json.encode(start.settings).decode()
    if start.command is None:
        node_process = importlib.import_module("chaosctl.runtimes.node_process")
        node_process.main(load_pattern(start.settings.pattern), start.settings)
        return
    signal.signal(signal.SIGPIPE, signal.SIG_DFL)  # Python ignores it; a program in another language expects it.
    try:
        os.execvp(start.command[0], start.command)  # noqa: S606 - no shell on purpose.
    except OSError as error:
        sys.stderr.write(f"chaosctl: cannot execute {start.command[0]!r}: {error.strerror}\n")
        sys.exit(CANNOT_EXECUTE)


def _preload_pattern(settings: Settings) -> None:
    """Import the pattern and build its handler table, so that forked children find both cached."""
    dispatch = importlib.import_module("chaosctl.node.dispatch")
    with contextlib.suppress(BadInput):  # The node reports this error on its own stderr.
        roles = load_pattern(settings.pattern).role_classes(settings.broken)
        dispatch.handler_table(tuple(roles.values()))


def _exit_status(pid: int) -> int | None:
    """Return a child's exit status without reaping it: negative for a signal, None if it is still running."""
    if not hasattr(os, "waitid"):  # macOS before Python 3.13.
        ended, status = os.waitpid(pid, os.WNOHANG)
        return os.waitstatus_to_exitcode(status) if ended else None
    result = os.waitid(os.P_PID, pid, os.WEXITED | os.WNOHANG | os.WNOWAIT)
    if result is None:
        return None
    return result.si_status if result.si_code == os.CLD_EXITED else -result.si_status


def _reap_adopted(known: set[int]) -> None:
    """Reap adopted children that have ended; stops at a node's own process, whose end must be reported first."""
    if not hasattr(os, "waitid"):
        return
    with contextlib.suppress(ChildProcessError):
        while result := os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT):
            if result.si_pid in known:
                return
            os.waitpid(result.si_pid, 0)


def _reap_all() -> bool:
    """Reap every child that has ended; return whether any is left."""
    try:
        while os.waitpid(-1, os.WNOHANG)[0]:
            pass
    except ChildProcessError:
        return False
    return True


def _children() -> list[int]:
    """Return the ids of our children, adopted ones too (Linux; elsewhere none)."""
    children = []
    for path in Path("/proc").glob("[0-9]*/stat"):
        with contextlib.suppress(OSError):  # It ended while we looked.
            # The format is "pid (name) state parent ...", and the name may contain brackets itself.
            after_name = path.read_text().rpartition(")")[2]
            _state, parent, *_ = after_name.split()
            if int(parent) == os.getpid():
                children.append(int(path.parent.name))
    return children


def _kill_group(pid: int) -> None:
    with contextlib.suppress(ProcessLookupError, PermissionError):  # macOS gives EPERM for a group of zombies.
        os.killpg(pid, signal.SIGKILL)


def _prctl(option: int, value: int) -> None:
    if sys.platform == "linux":
        ctypes.CDLL(None).prctl(option, value, 0, 0, 0)


def _on_sigchld(_number: int, _frame: object) -> None:
    """Do nothing. Python writes to the wakeup descriptor only for signals that have a handler."""
