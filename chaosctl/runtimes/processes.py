"""The runtime in which each node is an operating system process, time is real, and a crash is a SIGKILL.

    async def main(supervisor):
        async with Processes(supervisor) as runtime:
            runtime.start(launch)

The `Supervisor` starts and reaps the processes. Lines and signals go directly from the runner to the nodes. A node runs
in `settings.directory`, and its stderr goes to `stderr.log` next to that directory. Leaving the block kills all nodes.
Each start of a node is a new process, and its *incarnation* is the number of that start.

The *runner* is the process that runs this code. Times are *run time*, the clock of the experiment. On a busy machine it
passes slower than real time: see `delays.py`.
"""

from __future__ import annotations

import errno
import os
import shutil
import signal
import socket
from collections import deque
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from types import TracebackType

import msgspec
import trio

from chaosctl.errors import RunError
from chaosctl.linux.process_tree import descendants, is_waiting, signal_tree
from chaosctl.node.messages import RUNNER
from chaosctl.runtimes.delays import MANY_NODES, Stall, cpu_wait_ns
from chaosctl.runtimes.lines import LineSplitter
from chaosctl.runtimes.pipes import PIPE_BYTES, Outbox, copy_to_log, read_chunks
from chaosctl.runtimes.runtime import MAX_INBOX_LINES, Launch, OutputProblem, Timer
from chaosctl.runtimes.stderr_log import StderrExcerpt, read_excerpt
from chaosctl.runtimes.supervisor import Exited, Forget, Order, Report, Start, Started, Supervisor
from chaosctl.runtimes.timers import Timers

STARTUP_POLL_S = 0.02
STARTUP_S_PER_NODE = 0.5
"""Bounds the wait for a large cluster to start, in case a program never blocks on its input."""

MAX_PENDING_ORDERS = 100_000
"""Bounds the queue to the supervisor. Only a bug can fill it."""

STREAMS_PER_NODE = 3
"""stdin, stdout and stderr."""

MAX_DESCRIPTORS_PER_READ = 64

DRAIN_TIMEOUT_S = 0.2
"""Time for a node's streams to close after its exit. A child that left the process group may keep them open."""


class Processes:
    """Implements `Runtime` with real processes.

    Run time starts at `origin_ns` on CLOCK_MONOTONIC, and passes `slowdown` times slower than that clock.
    """

    name = "processes"

    def __init__(self, supervisor: Supervisor, *, slowdown: float = 1.0) -> None:
        self.on_line: Callable[[str, bytes], None] = _ignore
        self.on_exit: Callable[[str, int, int], None] = _ignore
        self.on_problem: Callable[[str, OutputProblem, bytes], None] = _ignore
        self._socket = supervisor.socket
        self.slowdown = slowdown
        self._timers = Timers(slowdown)
        self.origin_ns = self._timers.origin_ns
        self.now_ns = self._timers.now_ns
        self.take_delay = self._timers.delays.take
        self.sleep_until = self._timers.sleep_until
        self._running: dict[str, _Process] = {}
        self._unread_lines: dict[str, int] = {}
        self._logs: dict[str, tuple[Path, int]] = {}  # Each stderr log, and where its last incarnation begins.
        self._orders = Outbox(MAX_PENDING_ORDERS)
        self._input_allowed = trio.Event()
        self._input_allowed.set()
        # Background tasks must live as long as the caller's `async with` block, and synchronous methods add to them.
        # So `__aenter__` enters this nursery, and `__aexit__` leaves it.
        self._nursery_context: AbstractAsyncContextManager[trio.Nursery] = trio.open_nursery()

    async def __aenter__(self) -> Processes:
        self._socket.setblocking(False)  # noqa: FBT003 - the standard library's own signature.
        self._nursery = await self._nursery_context.__aenter__()
        self._nursery.start_soon(self._timers.run)
        self._nursery.start_soon(self._timers.delays.watch, self._watched_pids)
        self._nursery.start_soon(self._orders.write_to, self._socket.fileno())
        self._nursery.start_soon(self._read_reports)
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> bool | None:
        for process in self._running.values():
            process.signal_group(signal.SIGKILL)
        self._nursery.cancel_scope.cancel()
        try:
            return await self._nursery_context.__aexit__(kind, error, trace)
        except BaseExceptionGroup as group:
            if len(group.exceptions) > 1:
                raise
            if group.exceptions[0] is error:  # The nursery only wrapped the error of the block: let that propagate.
                return False
            raise group.exceptions[0] from None  # Callers expect a bare RunError, not a group.

    # The methods of `Runtime`.

    def call_at(self, time_ns: int, action: Callable[[], object], rank: int = 0) -> Timer:  # noqa: ARG002
        """Schedule an action, which may run up to 1 ms late. `rank` matters only in simulation."""
        return self._timers.call_at(time_ns, action)

    def start(self, launch: Launch) -> None:
        """Request a process. Raises RunError if the program is missing or the data folder cannot be created."""
        assert launch.node not in self._running, f"{launch.node} is started while its last incarnation is not gone"
        directory = Path(launch.settings.directory).absolute()  # The node changes its working directory.
        try:
            if launch.wipe:
                shutil.rmtree(directory, ignore_errors=True)
            directory.mkdir(parents=True, exist_ok=True)
        except OSError as error:
            raise RunError(f"cannot create the data folder of {launch.node}: {error}") from error
        command = None if launch.command is None else _resolve_command(launch.command)

        self._running[launch.node] = _Process(launch, requested_ns=self.now_ns())
        if self._input_allowed.is_set() and len(self._starting_processes()) > MANY_NODES:
            self._input_allowed = trio.Event()  # No starting node gets input until `_await_startup` sets this.
            self._nursery.start_soon(self._await_startup)
        settings = msgspec.structs.replace(launch.settings, directory=str(directory))
        self._send_order(Start(launch.node, launch.incarnation, command, settings))

    def kill(self, node: str) -> None:
        """SIGKILL the node's process group, now or as soon as it exists."""
        if node in self._running:
            self._running[node].is_killed = True
            self._running[node].signal_group(signal.SIGKILL)

    def pause(self, node: str) -> None:
        """SIGSTOP the node and its children, now or as soon as it exists.

        For a service such as PostgreSQL, the top process is our adapter, which starts the server and forwards requests
        to it. We stop the whole tree, and then let the adapter continue. If it stayed stopped, requests would pile up
        in its stdin, and it would flood the server with them after the pause.
        """
        process = self._running.get(node)
        if process is None:
            return
        process.is_paused = True
        process.signal_group(signal.SIGSTOP)

        is_running_adapter = process.pid != 0 and process.launch.leaves_group
        if is_running_adapter and descendants(process.pid):  # Without descendants, there is no server to stop instead.
            with suppress(ProcessLookupError):
                os.kill(process.pid, signal.SIGCONT)

    def resume(self, node: str) -> None:
        if node in self._running:
            self._running[node].is_paused = False
            self._running[node].signal_group(signal.SIGCONT)

    def deliver(self, node: str, line: bytes) -> bool:
        process = self._running.get(node)
        return process is not None and process.inbox.put(line)

    def peek_stalls(self) -> tuple[Stall, ...]:
        return self._timers.delays.peek_stalls()

    def kept_waiting_ns(self, node: str) -> int:
        """Return the run time that the node has spent waiting for its start and for a CPU."""
        process = self._running.get(node)
        if process is None:
            return 0
        startup_ns = (process.input_since_ns or self.now_ns()) - process.requested_ns
        return startup_ns + round(cpu_wait_ns(process.pid) / self.slowdown)

    def unread_line_count(self, node: str) -> int:
        return self._unread_lines.get(node, 0)

    def stderr_excerpt(self, node: str) -> StderrExcerpt:
        return read_excerpt(*self._logs[node]) if node in self._logs else StderrExcerpt()

    def roots(self) -> dict[str, int]:
        """Return the ID of each running node's top process, which is the root of its process tree."""
        return {node: process.pid for node, process in tuple(self._running.items()) if process.pid}

    def _watched_pids(self) -> dict[str, int]:
        return self.roots() | {RUNNER: os.getpid()}

    # Talking to the supervisor.

    def _send_order(self, order: Order) -> None:
        is_queued = self._orders.put(msgspec.json.encode(order))
        assert is_queued, "the supervisor does not take its orders"

    async def _read_reports(self) -> None:
        """Handle the supervisor's reports until cancelled. Raises RunError if the supervisor exits."""
        reports = msgspec.json.Decoder(Report)
        lines = LineSplitter()
        # Descriptors arrive beside the bytes, in the same order. Each `Started` report takes the oldest three.
        descriptors: deque[int] = deque()
        while True:
            data, received = await self._receive()
            descriptors.extend(received)
            for line in lines.feed(data):
                report = reports.decode(line)
                if isinstance(report, Started):
                    self._on_started(report, [descriptors.popleft() for _ in range(STREAMS_PER_NODE)])
                elif isinstance(report, Exited):
                    self._on_exited(report)
                else:
                    raise RunError(report.why)

    async def _receive(self) -> tuple[bytes, list[int]]:
        """Return the next bytes from the supervisor, and the attached descriptors in non-blocking mode."""
        await trio.lowlevel.wait_readable(self._socket)
        try:
            data, descriptors, flags, _ = socket.recv_fds(self._socket, PIPE_BYTES, MAX_DESCRIPTORS_PER_READ)
        except ConnectionResetError:
            data = b""
        if not data:
            raise RunError("the process that starts the nodes ended unexpectedly. See stderr for its error.")
        if flags & socket.MSG_CTRUNC:  # The kernel dropped descriptors that exceed our limit of open files.
            raise OSError(errno.EMFILE, os.strerror(errno.EMFILE))
        for descriptor in descriptors:
            os.set_inheritable(descriptor, False)  # noqa: FBT003
            os.set_blocking(descriptor, False)
        return data, descriptors

    def _on_started(self, report: Started, descriptors: list[int]) -> None:
        """Note the new process ID, and send the signal that `kill` or `pause` could not send without it."""
        process = self._running[report.node]
        process.pid = report.pid
        if process.is_killed:
            process.signal_group(signal.SIGKILL)
        elif process.is_paused:
            process.signal_group(signal.SIGSTOP)
        self._nursery.start_soon(self._serve_streams, process, descriptors)

    def _on_exited(self, report: Exited) -> None:
        process = self._running[report.node]
        process.pid = 0
        process.status = report.status
        self._send_order(Forget(report.pid))
        process.drain_scope.deadline = trio.current_time() + DRAIN_TIMEOUT_S
        process.has_exited.set()

    # The streams of a node.

    async def _serve_streams(self, process: _Process, descriptors: list[int]) -> None:
        """Serve a node's three streams until it has exited and its output is read, then call `on_exit`."""
        launch = process.launch
        stdin, stdout, stderr = descriptors
        log = Path(launch.settings.directory).parent / "stderr.log"
        log_offset = log.stat().st_size if log.exists() else 0
        self._logs[launch.node] = (log, log_offset)

        lines = LineSplitter()
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._write_input, process, stdin)
                await self._read_output(process, stdout, stderr, lines, log)
                await process.has_exited.wait()
                nursery.cancel_scope.cancel()

            self._report_last_output(process, stdout, lines)
            self._unread_lines[launch.node] = process.inbox.count_unread_lines(stdin)
        finally:
            for descriptor in descriptors:
                os.close(descriptor)
        del self._running[launch.node]
        self.on_exit(launch.node, launch.incarnation, process.status)

    async def _read_output(self, process: _Process, stdout: int, stderr: int, lines: LineSplitter, log: Path) -> None:
        """Report stdout and copy stderr to `log`, until both close or DRAIN_TIMEOUT_S after the process exits."""
        with process.drain_scope:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(copy_to_log, stderr, log)
                async for data in read_chunks(stdout):
                    self._report_lines(process.launch.node, lines, data)

    def _report_last_output(self, process: _Process, stdout: int, lines: LineSplitter) -> None:
        """Report what an exited process left in stdout, including a line that it did not finish."""
        node = process.launch.node
        if process.drain_scope.cancelled_caught:  # There was no end of file, so the pipe may still hold output.
            with suppress(BlockingIOError):
                self._report_lines(node, lines, os.read(stdout, PIPE_BYTES))
        # Our own SIGKILL can cut a line short, and that is not the node's mistake.
        if lines.unfinished_line() and not process.is_killed:
            self.on_problem(node, "unfinished-line", lines.unfinished_line())

    async def _write_input(self, process: _Process, stdin: int) -> None:
        await self._input_allowed.wait()
        process.input_since_ns = self.now_ns()
        await process.inbox.write_to(stdin)

    async def _await_startup(self) -> None:
        """Withhold all input from a large cluster until every node has started and is idle.

        Otherwise the first nodes hold elections among themselves and take the CPU from those that are still starting.
        """
        with trio.move_on_after(STARTUP_S_PER_NODE * len(self._starting_processes())):
            idle_polls = 0
            while idle_polls < 2:  # Twice in a row, because a program may also block briefly during startup.
                await trio.sleep(STARTUP_POLL_S)
                are_idle = all(process.pid and is_waiting(process.pid) for process in self._starting_processes())
                idle_polls = idle_polls + 1 if are_idle else 0
        self._input_allowed.set()

    def _starting_processes(self) -> list[_Process]:
        """Return the processes that have not been given any input yet."""
        return [process for process in self._running.values() if not process.input_since_ns]

    def _report_lines(self, node: str, lines: LineSplitter, data: bytes) -> None:
        for line in lines.feed(data):
            self.on_line(node, line)
        for excerpt in lines.take_too_long():
            self.on_problem(node, "line-too-long", excerpt)


@dataclass
class _Process:
    """The process of a node, from `start` until `on_exit`."""

    launch: Launch
    requested_ns: int
    input_since_ns: int = 0
    """When the runner began to write to its stdin, or 0 before that."""
    inbox: Outbox = field(default_factory=lambda: Outbox(MAX_INBOX_LINES))
    pid: int = 0
    """0 before the process exists and after it has exited."""
    is_killed: bool = False
    is_paused: bool = False
    status: int = 0
    """The exit status, once `has_exited` is set."""
    has_exited: trio.Event = field(default_factory=trio.Event)
    drain_scope: trio.CancelScope = field(default_factory=trio.CancelScope)
    """Encloses the readers of stdout and stderr. It gets a deadline when the process exits."""

    def signal_group(self, number: int) -> None:
        """Signal the process and its children, if it is running."""
        if self.pid and self.launch.leaves_group:
            signal_tree(self.pid, number)
        elif self.pid:
            with suppress(ProcessLookupError):
                os.killpg(self.pid, number)


def _ignore(*_args: object) -> None:
    """Default for callbacks that are not set yet."""


def _resolve_command(command: tuple[str, ...]) -> tuple[str, ...]:
    """Return the command with its files as absolute paths, since a node runs in a folder of its own.

    Raises RunError if there is no such program.
    """
    program = shutil.which(command[0])
    if program is None:
        raise RunError(f"system.command: no such program: {command[0]}. Install it, or correct the file.")
    files = (str(Path(word).absolute()) if os.path.isfile(word) else word for word in command[1:])
    return (str(Path(program).absolute()), *files)
