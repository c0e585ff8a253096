"""Main program of the supervisor process: a fork server for nodes. `supervisor.py` describes the protocol.

The process has one thread and imports all modules of a pattern or an adapter once, so starting a node takes only
milliseconds. A forked child returns from `SupervisorLoop.serve` and runs the node from `main`, so it exits like any
Python program.

A process that has exited keeps its ID until its parent *reaps* it with `waitpid`. The supervisor first only reports the
exit of a node, and reaps it when the runner sends `Forget`. So the runner never signals an ID that was given away.

No process outlives the run:

- When a node exits, its process group is killed.
- A process that left its group is adopted by the supervisor (PR_SET_CHILD_SUBREAPER) and killed at the end.
- If the supervisor is killed, the nodes get SIGKILL (PR_SET_PDEATHSIG), and the runner kills their groups.

macOS has neither option. There, `process_tree.py` searches for orphans, and built-in nodes exit when stdin closes.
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

from chaosctl.node.host import SETTINGS_VARIABLE, Settings
from chaosctl.patterns import load_pattern
from chaosctl.runner.runtimes.command import OwnProgram
from chaosctl.runner.runtimes.cpu_probe import MANY_NODES
from chaosctl.runner.runtimes.lines import LineSplitter
from chaosctl.runner.runtimes.supervisor import (
    CannotContinue,
    ChildExited,
    ChildStarted,
    Forget,
    Order,
    Report,
    Start,
    remove_data,
)
from chaosctl.support.error_messages import converting_errors
from chaosctl.support.errors import BadInput, ChaosctlError
from chaosctl.support.extensions import BACKENDS
from chaosctl.support.libc import libc
from chaosctl.support.process_tree import (
    adopt_orphans,
    descendants,
    die_with_parent,
    orphans_of,
    signal_group,
    signal_tree,
    signal_when_orphaned,
)
from chaosctl.support.registry import load

READ_BYTES = 1 << 16

PRELOADED_MODULES = ("trio", "chaosctl.runner.runtimes.node_process")
"""What every node of a pattern needs. A run of other programs saves the time to import them."""

MADV_POPULATE_WRITE = 23
MAX_COPIED_BYTES = 16 << 20
"""The largest region of memory that `_copy_shared_memory` copies.

Python keeps its objects in smaller regions. A larger region may be one that a library reserves and never uses.
"""

KILL_POLL_S = 0.001
KILL_TIMEOUT_S = 5.0
"""A process that survives SIGKILL for this long is stuck in the kernel, and the supervisor gives up on it."""

IGNORED_SIGNALS = (signal.SIGINT, signal.SIGHUP)
"""The runner handles these, and then closes the socket."""

CANNOT_EXECUTE_STATUS = 127
"""Exit status of a command that cannot be executed, as in a shell."""

NodeMain = Callable[[], None]
"""Runs a node. Methods that may fork return this in the child, and None in the supervisor."""


def main() -> None:
    """Serve the runner whose socket and process ID are on the command line. In a forked child, run the node."""
    descriptor, runner_pid, run_folder, service_nodes = sys.argv[1:5]  # See `Supervisor.__init__`.
    runner_socket = socket.socket(fileno=int(descriptor))
    try:
        with converting_errors():
            node_main = SupervisorLoop(runner_socket, int(runner_pid)).serve()
    except ChaosctlError as error:
        with contextlib.suppress(OSError):  # The runner may have exited.
            runner_socket.sendall(msgspec.json.encode(CannotContinue(str(error))) + b"\n")
        return  # The nodes end with us: PR_SET_PDEATHSIG, and the runner kills their groups.

    if node_main is not None:
        node_main()
        return
    if os.getppid() != int(runner_pid):  # The runner was killed, and could not end its scenarios.
        for pid in orphans_of(int(runner_pid)):
            signal_tree(pid, signal.SIGKILL)
    if run_folder:
        remove_data(Path(run_folder), service_nodes.split(",") if service_nodes else ())


class SupervisorLoop:
    """Carries out the runner's orders and reports exits, until the socket closes or SIGTERM arrives."""

    def __init__(self, runner_socket: socket.socket, runner_pid: int) -> None:
        self._socket = runner_socket
        self._unreaped_nodes: dict[int, Start] = {}  # By process ID.
        # The unreaped nodes whose exit we have already reported.
        self._reported_pids: set[int] = set()
        self._lines = LineSplitter()
        self._order_decoder = msgspec.json.Decoder(Order)
        self._is_ending = False

        # A signal writes to this pipe, which wakes `serve` from its poll.
        self._wakeup_read, self._wakeup_write = os.pipe()
        os.set_blocking(self._wakeup_write, False)  # Required by set_wakeup_fd; a full pipe wakes as well as one byte.
        signal.set_wakeup_fd(self._wakeup_write, warn_on_full_buffer=False)
        signal.signal(signal.SIGCHLD, _on_sigchld)
        for number in IGNORED_SIGNALS:
            signal.signal(number, signal.SIG_IGN)
        signal.signal(signal.SIGTERM, self._on_sigterm)

        adopt_orphans()
        # End of file is not enough: a fork of the runner may keep the other end of the socket open.
        signal_when_orphaned(signal.SIGTERM)
        if os.getppid() != runner_pid:  # The runner exited before that took effect.
            self._is_ending = True

    def serve(self) -> NodeMain | None:
        """Run the loop. Returns None in the supervisor, and the node's main function in a forked child."""
        poll = select.poll()
        poll.register(self._socket, select.POLLIN)
        poll.register(self._wakeup_read, select.POLLIN)
        with contextlib.suppress(ConnectionError):  # Like end of file, this means that the runner has exited.
            while not self._is_ending:
                ready = [descriptor for descriptor, _ in poll.poll()]
                if self._wakeup_read in ready:
                    os.read(self._wakeup_read, READ_BYTES)
                    self._report_exits()
                if self._socket.fileno() in ready:
                    node_main = self._handle_orders()
                    if node_main is not None:
                        return node_main
        self._kill_all()
        return None

    def _handle_orders(self) -> NodeMain | None:
        """Carry out the orders that have arrived. Like `serve`, it returns a function only in a forked child."""
        data = self._socket.recv(READ_BYTES)
        if not data:
            self._is_ending = True
        for line in self._lines.feed(data):
            order = self._order_decoder.decode(line)
            if isinstance(order, Forget):
                self._reap(order.pid)
            elif node_main := self._start(order):
                return node_main
        return None

    def _reap(self, pid: int) -> None:
        with contextlib.suppress(ChildProcessError):  # Without waitid, `_exit_status` has reaped it.
            os.waitpid(pid, 0)
        del self._unreaped_nodes[pid]
        self._reported_pids.remove(pid)
        self._report_exits()  # Adopted children are not reaped while a node waits for `Forget`, so catch up now.

    def _start(self, start: Start) -> NodeMain | None:
        if start.command is None:
            _preload_pattern(start.settings)  # In the parent, once, so that no child has to.
        elif isinstance(start.command, OwnProgram):
            _preload_program(start.command)
        stdin_read, stdin_write = os.pipe()
        stdout_read, stdout_write = os.pipe()
        stderr_read, stderr_write = os.pipe()
        child_ends = [stdin_read, stdout_write, stderr_write]
        runner_ends = [stdin_write, stdout_read, stderr_read]

        supervisor_pid = os.getpid()
        pid = os.fork()
        if pid == 0:
            self._reset_after_fork()
            for descriptor in runner_ends:
                os.close(descriptor)  # Otherwise the node would never see end of file on its stdin.
            _set_up_child(child_ends, supervisor_pid)
            # We warm up a pattern's node only at its first start, because at a restart the copying would add to the
            # downtime. We also stop after `MANY_NODES`: so large a cluster runs in slow motion anyway, and the copies
            # would take much memory.
            if start.command is None and start.incarnation == 0 and len(self._unreaped_nodes) < MANY_NODES:
                _copy_shared_memory()
            return partial(_run_node, start)

        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.setpgid(pid, pid)  # Parent and child both do this, so the group exists before it is reported.
        self._unreaped_nodes[pid] = start
        self._send(ChildStarted(start.node, start.incarnation, pid), runner_ends)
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
        """Report each node that has exited since the last call, and reap adopted children if that is possible."""
        for pid in [pid for pid in self._unreaped_nodes if pid not in self._reported_pids]:
            status = _exit_status(pid)
            if status is not None:
                self._reported_pids.add(pid)
                signal_group(pid, signal.SIGKILL)  # Safe: the unreaped leader still reserves the group's ID.
                start = self._unreaped_nodes[pid]
                self._send(ChildExited(start.node, start.incarnation, pid, status), [])
        if not self._reported_pids:
            _reap_adopted(set(self._unreaped_nodes))

    def _send(self, report: Report, descriptors: list[int]) -> None:
        line = msgspec.json.encode(report) + b"\n"
        sent = socket.send_fds(self._socket, [line], descriptors) if descriptors else 0
        self._socket.sendall(line[sent:])

    def _on_sigterm(self, _number: int, _frame: object) -> None:
        self._is_ending = True

    def _kill_all(self) -> None:
        """Kill all nodes and their descendants. We repeat that, because they may fork meanwhile."""
        deadline = time.monotonic() + KILL_TIMEOUT_S
        while True:
            pids = descendants(os.getpid())
            for pid in pids:
                with contextlib.suppress(ProcessLookupError, PermissionError):
                    os.kill(pid, signal.SIGKILL)
            while self._unreaped_nodes:
                node_pid, _ = self._unreaped_nodes.popitem()
                signal_group(node_pid, signal.SIGKILL)
            has_children = _reap_all()
            are_all_gone = not has_children and not pids
            if are_all_gone or time.monotonic() >= deadline:
                return
            time.sleep(KILL_POLL_S)


# Starting a node.


def _set_up_child(descriptors: list[int], supervisor_pid: int) -> None:
    """Create a process group, connect stdin, stdout and stderr, and arrange to be killed with the supervisor."""
    os.setpgid(0, 0)
    for number, descriptor in enumerate(descriptors):
        os.dup2(descriptor, number)
        os.close(descriptor)
    die_with_parent()
    if os.getppid() != supervisor_pid:  # The supervisor exited before that took effect.
        os.kill(os.getpid(), signal.SIGKILL)


def _run_node(start: Start) -> None:
    os.chdir(start.settings.directory or ".")
    os.environ[SETTINGS_VARIABLE] = msgspec.json.encode(start.settings).decode()
    if start.command is None:
        node_process = importlib.import_module("chaosctl.runner.runtimes.node_process")
        node_process.main(load_pattern(start.settings.pattern), start.settings)
        return
    if isinstance(start.command, OwnProgram):
        importlib.import_module(start.command.module).main()
        return
    signal.signal(signal.SIGPIPE, signal.SIG_DFL)  # Python ignores it; a program in another language expects it.
    try:
        os.execvp(start.command[0], start.command)  # noqa: S606 - no shell on purpose.
    except OSError as error:
        sys.stderr.write(f"chaosctl: cannot execute {start.command[0]!r}: {error.strerror}\n")
        sys.exit(CANNOT_EXECUTE_STATUS)


def _copy_shared_memory() -> None:
    """Warm up a forked node by copying the memory that it shares with the supervisor.

    Linux normally copies each page at the first write to it, which would delay the node's first messages.
    """
    with contextlib.suppress(OSError):  # Only Linux has this file. Before version 5.14, it refuses the advice.
        for line in Path("/proc/self/maps").read_bytes().splitlines():
            addresses, permissions = line.split()[:2]
            start, end = (int(address, 16) for address in addresses.split(b"-"))
            if permissions == b"rw-p" and end - start <= MAX_COPIED_BYTES:
                libc().madvise(ctypes.c_void_p(start), ctypes.c_size_t(end - start), MADV_POPULATE_WRITE)


def _preload_pattern(settings: Settings) -> None:
    """Import the pattern and build its handler table, so that forked children find both cached."""
    for name in PRELOADED_MODULES:
        importlib.import_module(name)
    if settings.database or settings.broker:
        load(BACKENDS["clients"])
    dispatch = importlib.import_module("chaosctl.node.dispatch")
    with contextlib.suppress(BadInput):  # The node reports this error on its own stderr.
        roles = load_pattern(settings.pattern).role_classes(settings.broken)
        dispatch.handler_table(tuple(roles.values()))
    gc.freeze()  # A collection in a child would otherwise copy every page of what we imported.


def _preload_program(program: OwnProgram) -> None:
    for name in (program.module, *program.later_imports):
        with contextlib.suppress(ImportError):  # The node reports this error on its own stderr.
            importlib.import_module(name)
    gc.freeze()


# Waiting for processes, and killing them.


def _exit_status(pid: int) -> int | None:
    """Return a child's exit status without reaping it: negative for a signal, None if it is still running."""
    if sys.platform != "linux":  # macOS has `waitid` only since Python 3.13.
        ended, status = os.waitpid(pid, os.WNOHANG)
        return os.waitstatus_to_exitcode(status) if ended else None
    result = os.waitid(os.P_PID, pid, os.WEXITED | os.WNOHANG | os.WNOWAIT)
    if result is None:
        return None
    return result.si_status if result.si_code == os.CLD_EXITED else -result.si_status


def _reap_adopted(node_pids: set[int]) -> None:
    """Reap the adopted children that have ended, but none of `node_pids`, which only `Forget` may reap.

    `waitid` shows one ended child at a time, and shows the same one until it is reaped. So we cannot look past a node
    that has ended. The remaining children wait for the call after its `Forget`.
    """
    if sys.platform != "linux":
        return
    with contextlib.suppress(ChildProcessError):
        while result := os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT):
            if result.si_pid in node_pids:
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


def _on_sigchld(_number: int, _frame: object) -> None:
    """Do nothing. Python writes to the wakeup descriptor only for signals that have a handler."""
