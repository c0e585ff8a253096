"""The runner's end of the socket to the supervisor: orders go out, and reports come back with the pipes of new nodes.

Both are lines of JSON. `supervisor.py` describes the protocol.
"""

import errno
import os
import socket
from collections import deque
from collections.abc import Callable
from typing import NamedTuple

import msgspec
import trio

from chaosctl.runner.runtimes.lines import LineSplitter
from chaosctl.runner.runtimes.pipes import PIPE_BYTES, Outbox
from chaosctl.runner.runtimes.supervisor import Exited, Order, Report, Started
from chaosctl.support.errors import RunError

MAX_PENDING_ORDERS = 100_000
"""Bounds the queue to the supervisor. Only a bug can fill it."""

MAX_DESCRIPTORS_PER_READ = 64


class NodePipes(NamedTuple):
    """The runner's file descriptors for the standard streams of a node."""

    stdin: int
    stdout: int
    stderr: int


class SupervisorChannel:
    """Talks to the supervisor without blocking. `write_orders` and `read_reports` must run as background tasks."""

    def __init__(self, supervisor_socket: socket.socket) -> None:
        self._socket = supervisor_socket
        self._orders = Outbox(MAX_PENDING_ORDERS)

    def send(self, order: Order) -> None:
        """Queue an order for `write_orders`."""
        is_queued = self._orders.put(msgspec.json.encode(order))
        assert is_queued, "the supervisor does not take its orders"

    async def write_orders(self) -> None:
        """Write the queued orders to the socket, until cancelled."""
        await self._orders.write_to(self._socket.fileno())

    async def read_reports(
        self, on_started: Callable[[Started, NodePipes], None], on_exited: Callable[[Exited], None]
    ) -> None:
        """Pass on the supervisor's reports until cancelled. Raises RunError if the supervisor exits."""
        decoder = msgspec.json.Decoder(Report)
        lines = LineSplitter()
        # Descriptors arrive beside the bytes, in the same order. Each `Started` report takes the oldest three.
        descriptors: deque[int] = deque()
        while True:
            data, new_descriptors = await self._receive()
            descriptors.extend(new_descriptors)
            for line in lines.feed(data):
                report = decoder.decode(line)
                if isinstance(report, Started):
                    pipes = NodePipes(descriptors.popleft(), descriptors.popleft(), descriptors.popleft())
                    on_started(report, pipes)
                elif isinstance(report, Exited):
                    on_exited(report)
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
