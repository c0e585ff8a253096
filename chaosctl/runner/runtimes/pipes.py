"""The runner's ends of a node's pipes, with bounded memory and fair turns.

The runner writes to each node's stdin through a `LineQueue`, and reads its stdout and stderr with `read_chunks`.

Readers take one chunk and then yield to other tasks. A node that floods its stdout therefore blocks on the full pipe;
it cannot fill the runner's memory or starve other nodes. All descriptors must be non-blocking.
"""

import array
import contextlib
import fcntl
import os
import termios
from collections import deque
from collections.abc import AsyncIterator

import trio

CHUNK_BYTES = 1 << 14
"""Size of one read: a few hundred lines, which the runner handles in a few milliseconds."""

PIPE_BYTES = 1 << 16
"""Capacity of a pipe on Linux."""

MAX_QUEUE_BYTES = 64 << 20
"""Bounds a LineQueue with few but long lines, for example while its node is paused."""


class LineQueue:
    """A queue of at most `limit` lines, which one task writes to a pipe or socket.

    A line goes from `_queue` into the batch `_unwritten`, and from there into the pipe. While the task of `write_to`
    is idle, `put` takes these steps itself, because waking the task costs several times as much as the write. If the
    pipe is full, `put` leaves the rest in `_unwritten` and wakes the task, which writes until the queue is empty again.
    """

    def __init__(self, limit: int) -> None:
        self._limit = limit
        self._queue: deque[bytes] = deque()
        self._queue_bytes = 0
        self._unwritten = b""  # The rest of the batch that is being written.
        self._recent_writes: deque[bytes] = deque()  # A copy of all that can still be in the pipe.
        self._recent_write_bytes = 0
        self._has_unwritten = trio.Event()
        self._idle_descriptor: int | None = None  # Set while the task of `write_to` has nothing to do.

    def put(self, line: bytes, *, may_exceed_limit: bool = False) -> bool:
        """Queue a line; False if the queue is full."""
        is_full = len(self._queue) >= self._limit or self._queue_bytes >= MAX_QUEUE_BYTES
        if is_full and not may_exceed_limit:
            return False
        self._queue.append(line)
        self._queue_bytes += len(line)
        if self._idle_descriptor is not None:
            self._unwritten = self._take_batch()
            with contextlib.suppress(OSError):  # The task will meet the same error, and handle it.
                self._write_some(self._idle_descriptor)
            if self._unwritten:
                self._idle_descriptor = None
                self._has_unwritten.set()
        return True

    async def write_to(self, descriptor: int) -> None:
        """Write queued lines until cancelled, or until the reader closes its end."""
        while True:
            if not self._queue:
                self._has_unwritten = trio.Event()  # A trio event cannot be cleared, so we replace it.
                self._idle_descriptor = descriptor
                try:
                    await self._has_unwritten.wait()
                finally:
                    self._idle_descriptor = None
            else:
                await trio.lowlevel.checkpoint()
                self._unwritten = self._take_batch()
            try:
                await self._write_all(descriptor)
            except (BrokenPipeError, ConnectionResetError):
                return

    def count_unread_lines(self, descriptor: int) -> int:
        """Return how many lines an exited reader left unread: queued, partly written, or still in the pipe."""
        unread_bytes = _unread_bytes(descriptor)
        in_pipe = b"".join(self._recent_writes)[-unread_bytes:] if unread_bytes else b""
        return len(self._queue) + self._unwritten.count(b"\n") + in_pipe.count(b"\n")

    def _take_batch(self) -> bytes:
        """Remove about one pipe's capacity of lines from the queue, and return them joined."""
        lines = []
        size = 0
        while self._queue and size < PIPE_BYTES:
            line = self._queue.popleft()
            lines.append(line)
            size += len(line)
        self._queue_bytes -= size
        return b"\n".join(lines) + b"\n"

    async def _write_all(self, descriptor: int) -> None:
        while self._unwritten:
            try:
                self._write_some(descriptor)
            except BlockingIOError:
                await trio.lowlevel.wait_writable(descriptor)

    def _write_some(self, descriptor: int) -> None:
        count = os.write(descriptor, self._unwritten)
        self._remember_written(self._unwritten[:count])
        self._unwritten = self._unwritten[count:]

    def _remember_written(self, data: bytes) -> None:
        """Keep at least the last `PIPE_BYTES` that were written, for `count_unread_lines`.

        The kernel tells us only how many bytes are left in a pipe. They are the last ones that we wrote, so we can
        count the newlines in our copy.
        """
        self._recent_writes.append(data)
        self._recent_write_bytes += len(data)
        while self._recent_write_bytes - len(self._recent_writes[0]) >= PIPE_BYTES:
            self._recent_write_bytes -= len(self._recent_writes.popleft())


async def read_chunks(descriptor: int) -> AsyncIterator[bytes]:
    """Yield the data of a pipe or a file until end of file."""
    while True:
        await wait_for_data(descriptor)
        data = os.read(descriptor, CHUNK_BYTES)
        if not data:
            return
        yield data


async def wait_for_data(descriptor: int) -> None:
    """Wait until a pipe or a file can be read, or has ended."""
    try:
        await trio.lowlevel.wait_readable(descriptor)
    except PermissionError:  # epoll refuses a regular file, which is always readable.
        await trio.lowlevel.checkpoint()


def _unread_bytes(descriptor: int) -> int:
    """Return the number of bytes in a pipe, or 0 if the kernel does not tell."""
    result = array.array("i", [0])
    with contextlib.suppress(OSError):
        fcntl.ioctl(descriptor, termios.FIONREAD, result)
    return result[0]
