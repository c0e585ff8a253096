"""The runtime `processes`: every node an operating-system process, time real, a crash a SIGKILL.

    with Supervisor() as supervisor:            # the main thread, before trio.run
        trio.run(run_something, supervisor)
    ...
    async with Processes(supervisor, seed) as runtime:

The supervisor starts and reaps; lines and signals go between runner and nodes directly. A node's data directory is
`settings.directory` and where its process runs; stderr goes to `stderr.log` beside that directory. When the block is
left all nodes get SIGKILL; that none is left is known when the supervisor has been left too.
"""

import array
import contextlib
import errno
import fcntl
import heapq
import itertools
import math
import os
import shutil
import signal
import socket
import termios
import time
from collections import deque
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from types import TracebackType

import msgspec
import trio

from chaosctl.errors import RunError
from chaosctl.linux.process_tree import descendants, is_waiting, signal_tree
from chaosctl.masking import LogMask
from chaosctl.node.host import run_time_ns
from chaosctl.node.messages import RUNNER
from chaosctl.runtimes.delays import MANY_NODES, Delays, waited_ns
from chaosctl.runtimes.runtime import Launch, Timer, edges_of_log
from chaosctl.runtimes.supervisor import Exited, Forget, Lines, Order, Report, Start, Started, Supervisor

# The runner's ends of a node's pipes: one writer with a bounded queue, readers that take turns.
#
# A pipe that is not read makes its writer wait: that is how a flood of lines is held back, in the node and not in the
# runner's memory. Each turn of a reader takes a bounded bite and lets everybody else run before the next.


BITE = 1 << 14
"""Bytes a reader takes at a turn: some hundred lines, a few milliseconds of the runner's work."""

PIPE_BYTES = 1 << 16
"""What a pipe holds on Linux; what may be unread in it is remembered to be counted."""

QUEUE_BYTES = 64 << 20
"""A queue of long lines is full at this size, however few they are: a node that is paused must not fill our memory."""

STDERR_LIMIT = 10 << 20
"""A node's stderr log grows to this size, over all its incarnations; what follows is dropped and said so."""


class Outbox:
    """Lines on their way into a pipe or socket: a bounded queue, which one writer task empties."""

    def __init__(self, limit: int) -> None:
        self._limit = limit
        self._queue: deque[bytes] = deque()
        self._queue_bytes = 0
        self._unwritten = b""
        self._written: deque[bytes] = deque()
        self._written_bytes = 0
        self._filled = trio.Event()

    def put(self, line: bytes) -> bool:
        """Queue a line; False where the queue is full."""
        if len(self._queue) >= self._limit or self._queue_bytes >= QUEUE_BYTES:
            return False
        self._queue.append(line)
        self._queue_bytes += len(line)
        self._filled.set()
        return True

    async def write_to(self, descriptor: int) -> None:
        """Write what comes into the queue until cancelled; return where nobody reads any more."""
        while True:
            if not self._queue:
                self._filled = trio.Event()
                await self._filled.wait()
            else:
                await trio.lowlevel.checkpoint()
            self._unwritten = self._take()
            try:
                await self._write_all(descriptor)
            except (BrokenPipeError, ConnectionResetError):
                return

    def lines_left(self, descriptor: int) -> int:
        """Return how many lines the reader, now dead, left unread: in the queue, half written, and in the pipe."""
        size = array.array("i", [0])
        with contextlib.suppress(OSError):
            fcntl.ioctl(descriptor, termios.FIONREAD, size)
        in_pipe = b"".join(self._written)[-size[0] :] if size[0] else b""
        return len(self._queue) + self._unwritten.count(b"\n") + in_pipe.count(b"\n")

    def _take(self) -> bytes:
        lines, size = [], 0
        while self._queue and size < PIPE_BYTES:
            line = self._queue.popleft()
            lines.append(line)
            size += len(line)
        self._queue_bytes -= size
        return b"\n".join(lines) + b"\n"

    async def _write_all(self, descriptor: int) -> None:
        while self._unwritten:
            try:
                count = os.write(descriptor, self._unwritten)
            except BlockingIOError:
                await trio.lowlevel.wait_writable(descriptor)
            else:
                self._remember(self._unwritten[:count])
                self._unwritten = self._unwritten[count:]

    def _remember(self, data: bytes) -> None:
        self._written.append(data)
        self._written_bytes += len(data)
        while self._written_bytes - len(self._written[0]) >= PIPE_BYTES:
            self._written_bytes -= len(self._written.popleft())


async def bites(descriptor: int) -> AsyncIterator[bytes]:
    """Yield what comes out of a pipe, a bite at a turn, until it ends."""
    while True:
        await trio.lowlevel.wait_readable(descriptor)
        data = os.read(descriptor, BITE)
        if not data:
            return
        yield data


async def copy_to_log(descriptor: int, path: Path) -> None:
    """Append what comes out of a pipe to a file until the pipe ends, and drop what would make the file too large.

    A disk that takes no more is no reason to end a run here: the recording of the run is on the same one, and says so.
    """
    with path.open("ab", buffering=0) as log:
        room = STDERR_LIMIT - log.tell()

        def write(data: bytes) -> None:
            nonlocal room
            if room > 0:
                room -= len(data)
                last = (
                    b"\nchaosctl: the log is full: what this node wrote after this was dropped\n" if room <= 0 else b""
                )
                try:
                    log.write(data[: len(data) + min(0, room)] + last)
                except OSError:
                    room = 0

        masked = LogMask()
        try:
            async for data in bites(descriptor):
                write(masked.feed(data))
        finally:
            write(masked.flush())


# Experiment time on a real clock: one heap of what is due, and one task that wakes for the first of it.
#
# Experiment time runs slower than real time by the factor `slowdown`, so that a busy machine keeps its deadlines.
#
# epoll counts whole milliseconds and rounds up, so an action runs up to 1 ms late; the router logs when it really ran.


class DueAction:
    """An action on the heap; cancelled ones stay there until they would have been due."""

    __slots__ = ("action",)

    def __init__(self, action: Callable[[], object]) -> None:
        self.action: Callable[[], object] | None = action

    def cancel(self) -> None:
        """Forget it; nothing happens where it has already run."""
        self.action = None


class Timers:
    """Counts experiment nanoseconds from its making (`origin_ns` on CLOCK_MONOTONIC); runs actions in order of time."""

    def __init__(self, slowdown: float = 1.0) -> None:
        self.origin_ns = time.monotonic_ns()
        self._slowdown = slowdown
        self.delays = Delays(slowdown, self.now_ns)
        self._heap: list[tuple[int, int, DueAction]] = []
        self._number = itertools.count()
        self._asleep: trio.CancelScope | None = None

    def now_ns(self) -> int:
        """Return nanoseconds since the making."""
        return run_time_ns(self.origin_ns, self._slowdown)

    def call_at(self, time_ns: int, action: Callable[[], object]) -> DueAction:
        """Have `run` call the action at that time; those of one instant in the order they were asked for."""
        due = DueAction(action)
        heapq.heappush(self._heap, (time_ns, next(self._number), due))
        if self._asleep is not None and self._heap[0][2] is due:
            self._asleep.deadline = self._next_deadline()
        return due

    async def sleep_until(self, time_ns: int) -> None:
        """Wait for a time; a time that has passed is a checkpoint."""
        await trio.lowlevel.checkpoint()
        while (left_ns := time_ns - self.now_ns()) > 0:  # noqa: ASYNC110 - trio's float may wake us a bit early.
            await trio.sleep(left_ns / 1e9 * self._slowdown)

    async def run(self) -> None:
        """Run what is due when it is due, until cancelled."""
        while True:
            with trio.CancelScope(deadline=self._next_deadline()) as self._asleep:
                await trio.sleep_forever()
            self._asleep = None
            self._run_due()

    def _run_due(self) -> None:
        """Run all that is due now, not what becomes due meanwhile: pipes have their turn, but never get ahead of us."""
        now_ns = self.now_ns()
        if self._heap:
            self.delays.saw(RUNNER, now_ns - self._heap[0][0])
        for _ in range(len(self._heap)):
            if not self._heap or self._heap[0][0] > now_ns:
                return
            due_ns, _number, due = heapq.heappop(self._heap)
            if due.action is not None:
                self.delays.ran_late(now_ns - due_ns)
                due.action()

    def _next_deadline(self) -> float:
        if not self._heap:
            return math.inf
        return trio.current_time() + (self._heap[0][0] - self.now_ns()) / 1e9 * self._slowdown


INBOX_LINES = 10_000
"""What waits unread for a node, besides what its pipe holds; then the newest is dropped."""

LOOK_S = 0.02
CROWD_S = 0.5
"""Per node: a program that never waits for its first line holds the others up for so long."""

ORDERS = 100_000
"""More orders than this do not wait for the supervisor in any sane run."""

LAST_WORDS_S = 0.2
"""So long we wait, after a node's end, for its streams to end too; only what escaped its group can keep them open."""


@dataclass
class Incarnation:
    """One process of a node, from `start` until `on_exit`. `pid` is 0 until it exists and again when it is gone.

    `begun_ns` is when it got its first line, or could have.
    """

    launch: Launch
    ordered_ns: int
    begun_ns: int = 0
    inbox: Outbox = field(default_factory=lambda: Outbox(INBOX_LINES))
    pid: int = 0
    is_killed: bool = False
    is_paused: bool = False
    status: int = 0
    ended: trio.Event = field(default_factory=trio.Event)
    last_words: trio.CancelScope = field(default_factory=trio.CancelScope)

    def signal_group(self, number: int) -> None:
        """Signal the whole group; nothing before it exists, nor after its end."""
        if self.pid and self.launch.leaves_group:
            signal_tree(self.pid, number)
        elif self.pid:
            with suppress(ProcessLookupError):
                os.killpg(self.pid, number)


class Processes:
    """Implements Runtime with real processes. `origin_ns` is where run time begins on CLOCK_MONOTONIC.

    Run time passes slower than that clock by `slowdown`.
    """

    name = "processes"

    def __init__(self, supervisor: Supervisor, seed: int, slowdown: float = 1.0) -> None:
        self.on_line: Callable[[str, bytes], None] = _ignore
        self.on_exit: Callable[[str, int, int], None] = _ignore
        self.on_problem: Callable[[str, str, bytes], None] = _ignore
        self._socket = supervisor.socket
        self._seed = seed
        self.slowdown = slowdown
        self._timers = Timers(slowdown)
        self.origin_ns = self._timers.origin_ns
        self.now_ns = self._timers.now_ns
        self.take_delay = self._timers.delays.take
        self.sleep_until = self._timers.sleep_until
        self._living: dict[str, Incarnation] = {}
        self._left: dict[str, int] = {}
        self._logs: dict[str, tuple[Path, int]] = {}
        self._orders = Outbox(ORDERS)
        self._may_begin = trio.Event()
        self._may_begin.set()
        self._nursery_context: AbstractAsyncContextManager[trio.Nursery] = trio.open_nursery()

    async def __aenter__(self) -> "Processes":
        self._socket.setblocking(False)  # noqa: FBT003 - the standard library's own signature.
        self._nursery = await self._nursery_context.__aenter__()
        self._nursery.start_soon(self._timers.run)
        self._nursery.start_soon(self._timers.delays.watch, self._pids)
        self._nursery.start_soon(self._orders.write_to, self._socket.fileno())
        self._nursery.start_soon(self._take_reports)
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> bool | None:
        for incarnation in self._living.values():
            incarnation.signal_group(signal.SIGKILL)
        self._nursery.cancel_scope.cancel()
        try:
            return await self._nursery_context.__aexit__(kind, error, trace)
        except BaseExceptionGroup as group:
            if len(group.exceptions) > 1:
                raise
            if group.exceptions[0] is error:
                return False
            raise group.exceptions[0] from None  # A RunError is for a person: it comes without our nursery's wrapping.

    def call_at(self, time_ns: int, action: Callable[[], object], rank: int = 0) -> Timer:  # noqa: ARG002
        """Run an action at that time, up to 1 ms late, in the order they were asked for: no two share an instant."""
        return self._timers.call_at(time_ns, action)

    def start(self, launch: Launch) -> None:
        """Begin to start an incarnation. Raises RunError where there is no such program or no place for its data."""
        assert launch.node not in self._living, f"{launch.node} is started while its last incarnation is not gone"
        directory = Path(launch.settings.directory).absolute()  # The node will run in it, and look for it again.
        try:
            if launch.wipe:
                shutil.rmtree(directory, ignore_errors=True)
            directory.mkdir(parents=True, exist_ok=True)
        except OSError as error:
            raise RunError(f"cannot create the data folder of {launch.node}: {error}") from error
        command = None if launch.command is None else _program(launch.command)
        self._living[launch.node] = Incarnation(launch, ordered_ns=self.now_ns())
        if self._may_begin.is_set() and len(self._beginning()) > MANY_NODES:
            self._may_begin = trio.Event()
            self._nursery.start_soon(self._hold_crowd)
        settings = msgspec.structs.replace(launch.settings, directory=str(directory))
        self._order(Start(launch.node, launch.incarnation, command, settings))

    def kill(self, node: str) -> None:
        """SIGKILL the node's whole group now; one that is still being started dies as soon as it exists."""
        if node in self._living:
            self._living[node].is_killed = True
            self._living[node].signal_group(signal.SIGKILL)

    def pause(self, node: str) -> None:
        """SIGSTOP the node's whole group, except the adapter of a service that runs.

        The adapter is the service's client. If it stopped too, it would later flood the service with old requests.
        """
        if (paused := self._living.get(node)) is None:
            return
        paused.is_paused = True
        paused.signal_group(signal.SIGSTOP)
        if paused.pid and paused.launch.leaves_group and descendants(paused.pid):
            with suppress(ProcessLookupError):
                os.kill(paused.pid, signal.SIGCONT)

    def resume(self, node: str) -> None:
        """SIGCONT the node's whole group."""
        if node in self._living:
            self._living[node].is_paused = False
            self._living[node].signal_group(signal.SIGCONT)

    def deliver(self, node: str, line: bytes) -> bool:
        """Put a line into the node's inbox; False where 10,000 wait in it behind a full pipe, or no node is."""
        incarnation = self._living.get(node)
        return incarnation is not None and incarnation.inbox.put(line)

    def kept_waiting_ns(self, node: str) -> int:
        """Return for how much run time the node got no line yet, or was ready to run and could not."""
        one = self._living.get(node)
        if one is None:
            return 0
        return (one.begun_ns or self.now_ns()) - one.ordered_ns + round(waited_ns(one.pid) / self.slowdown)

    def inbox_left(self, node: str) -> int:
        """Return how many delivered lines the node's last incarnation left unread when it died."""
        return self._left.get(node, 0)

    def stderr_edges(self, node: str) -> list[str]:
        """Return the `edge_lines` of what the node's last incarnation wrote to stderr."""
        return edges_of_log(*self._logs[node]) if node in self._logs else []

    def random_seed(self) -> int:
        """Return the run's seed."""
        return self._seed

    def roots(self) -> dict[str, int]:
        """Return the process that each living node started with."""
        return {node: one.pid for node, one in tuple(self._living.items()) if one.pid}

    def _pids(self) -> dict[str, int]:
        return self.roots() | {RUNNER: os.getpid()}

    def _order(self, order: Order) -> None:
        taken = self._orders.put(msgspec.json.encode(order))
        assert taken, "the supervisor does not take its orders"

    async def _take_reports(self) -> None:
        """Follow what the supervisor reports; its end is the run's end, since nodes have no keeper then."""
        reports, lines = msgspec.json.Decoder(Report), Lines()
        descriptors: deque[int] = deque()
        while True:
            await trio.lowlevel.wait_readable(self._socket)
            try:
                data, received, flags, _ = socket.recv_fds(self._socket, 1 << 16, 64)
            except ConnectionResetError:
                data = b""
            if not data:
                raise RunError("the process that starts the nodes ended unexpectedly. See stderr for its error.")
            if flags & socket.MSG_CTRUNC:  # The kernel drops the descriptors that we may not have.
                raise OSError(errno.EMFILE, os.strerror(errno.EMFILE))
            for descriptor in received:
                os.set_inheritable(descriptor, False)  # noqa: FBT003
                os.set_blocking(descriptor, False)
                descriptors.append(descriptor)
            for line in lines.feed(data):
                report = reports.decode(line)
                if isinstance(report, Started):
                    self._take_start(report, [descriptors.popleft() for _ in range(3)])
                elif isinstance(report, Exited):
                    self._take_end(report)
                else:
                    raise RunError(report.why)

    def _take_start(self, report: Started, descriptors: list[int]) -> None:
        incarnation = self._living[report.node]
        incarnation.pid = report.pid
        if incarnation.is_killed:
            incarnation.signal_group(signal.SIGKILL)
        elif incarnation.is_paused:
            incarnation.signal_group(signal.SIGSTOP)
        self._nursery.start_soon(self._attend, incarnation, descriptors)

    def _take_end(self, report: Exited) -> None:
        incarnation = self._living[report.node]
        incarnation.pid = 0
        incarnation.status = report.status
        self._order(Forget(report.pid))
        incarnation.last_words.deadline = trio.current_time() + LAST_WORDS_S
        incarnation.ended.set()

    async def _attend(self, incarnation: Incarnation, descriptors: list[int]) -> None:
        """Move a node's lines until its process is gone and its streams are empty; then say so."""
        launch = incarnation.launch
        stdin, stdout, stderr = descriptors
        log = Path(launch.settings.directory).parent / "stderr.log"
        self._logs[launch.node] = log, log.stat().st_size if log.exists() else 0
        lines = Lines()
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._feed, incarnation, stdin)
                with incarnation.last_words:
                    async with trio.open_nursery() as streams:
                        streams.start_soon(copy_to_log, stderr, log)
                        async for data in bites(stdout):
                            self._pass_on(launch.node, lines, data)
                await incarnation.ended.wait()
                nursery.cancel_scope.cancel()
            if incarnation.last_words.cancelled_caught:
                with suppress(BlockingIOError):
                    self._pass_on(launch.node, lines, os.read(stdout, PIPE_BYTES))
            if lines.rest() and not incarnation.is_killed:
                self.on_problem(launch.node, "unfinished-line", lines.rest())
            self._left[launch.node] = incarnation.inbox.lines_left(stdin)
        finally:
            for descriptor in descriptors:
                os.close(descriptor)
        del self._living[launch.node]
        self.on_exit(launch.node, launch.incarnation, incarnation.status)

    async def _feed(self, incarnation: Incarnation, stdin: int) -> None:
        """Write a node's lines to it, from when it may begin."""
        await self._may_begin.wait()
        incarnation.begun_ns = self.now_ns()
        await incarnation.inbox.write_to(stdin)

    async def _hold_crowd(self) -> None:
        """Let many nodes begin when all exist and wait for their first line.

        Else those that are up first hold elections among themselves, and keep the others from starting.
        """
        with trio.move_on_after(CROWD_S * len(self._beginning())):
            looks = 0
            while looks < 2:  # A program that starts may wait for a moment, too.
                await trio.sleep(LOOK_S)
                looks = looks + 1 if all(one.pid and is_waiting(one.pid) for one in self._beginning()) else 0
        self._may_begin.set()

    def _beginning(self) -> list[Incarnation]:
        return [one for one in self._living.values() if not one.begun_ns]

    def _pass_on(self, node: str, lines: Lines, data: bytes) -> None:
        for line in lines.feed(data):
            self.on_line(node, line)
        for head in lines.take_too_long():
            self.on_problem(node, "line-too-long", head)


def _ignore(*_heard: object) -> None:
    """Listen to nothing, until the conductor does."""


def _program(command: tuple[str, ...]) -> tuple[str, ...]:
    """Return the command with its files as absolute paths, since a node runs in a folder of its own.

    Raises RunError where there is no such program.
    """
    program = shutil.which(command[0])
    if program is None:
        raise RunError(f"system.command: no such program: {command[0]}. Install it, or correct the file.")
    files = (str(Path(word).absolute()) if os.path.isfile(word) else word for word in command[1:])
    return (str(Path(program).absolute()), *files)
