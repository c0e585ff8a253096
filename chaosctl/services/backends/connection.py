"""Async, cancellable and pooled connections over the blocking drivers of databases and brokers.

Nodes run on trio, which the drivers do not support, so every call runs in a worker thread. A thread cannot be
cancelled. Instead, cancelling a call shuts down its socket, which wakes the thread. The connection is then *abandoned*:
its state is unknown, and it is never used again.

`BackendConnection` does this for one connection, and `ConnectionPool` reuses several. A fault can cut a node's
`ServerLink`, which abandons all its connections at once.
"""

import socket
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Generic, NamedTuple, Protocol, TypeVar
from weakref import WeakSet

import trio

T = TypeVar("T")

DriverConnection = Any
"""The connection object of a driver, such as a `psycopg.Connection`."""

RETRY_S = 0.05
"""Pause between attempts to reach a server that is down."""


class ConnectionLost(Exception):
    """The connection broke. The statement in progress may or may not have taken effect."""


class Connector(Protocol):
    """Opens connections to one database or message broker."""

    def connect(self) -> DriverConnection:
        """Return a new connection, whose `close` never raises. Raises ConnectionLost."""

    def fileno(self, connection: DriverConnection, /) -> int:
        """Return the file descriptor of the socket. Raises OSError if it is closed."""


class ServerLink:
    """The link between a node and its server, which a fault can cut."""

    def __init__(self) -> None:
        self.is_cut = False
        self._connections: WeakSet[BackendConnection] = WeakSet()

    def cut(self) -> None:
        """Break all connections, and refuse new ones."""
        self.is_cut = True
        for connection in tuple(self._connections):
            connection.abandon()

    def heal(self) -> None:
        self.is_cut = False

    def add(self, connection: "BackendConnection") -> None:
        self._connections.add(connection)


class BackendConnection:
    """An async wrapper around a driver's connection. It connects on the first call."""

    def __init__(self, connector: Connector, limiter: trio.CapacityLimiter, link: ServerLink | None = None) -> None:
        self._connector = connector
        self._limiter = limiter
        self._link = link
        self._driver_connection: DriverConnection | None = None
        self.is_abandoned = False
        if link is not None:
            link.add(self)

    async def open(self) -> None:
        """Connect now, unless that is done. If this raises ConnectionLost, no statement was sent."""
        if self._driver_connection is None:
            await self.call(lambda _connection: None)

    async def call(self, function: Callable[..., T], *arguments: Any) -> T:
        """Run `function(driver_connection, *arguments)` in a thread. Cancellation abandons the connection."""
        if self.is_abandoned or (self._link is not None and self._link.is_cut):
            raise ConnectionLost("the connection is cut")
        try:
            return await trio.to_thread.run_sync(
                self._call_in_thread, function, arguments, abandon_on_cancel=True, limiter=self._limiter
            )
        except trio.Cancelled:
            self.abandon()
            raise

    def abandon(self) -> None:
        """Make the connection unusable, and wake any thread that is blocked on it."""
        self.is_abandoned = True
        if self._driver_connection is None:
            return
        with suppress(OSError):  # It is closed already.
            descriptor = self._connector.fileno(self._driver_connection)
            sock = socket.socket(fileno=descriptor)
            try:
                sock.shutdown(socket.SHUT_RDWR)
            finally:
                sock.detach()  # The driver owns the descriptor, and closes it.

    def close(self) -> None:
        """Close the connection. No thread may be using it."""
        if self._driver_connection is not None:
            self._driver_connection.close()

    def _call_in_thread(self, function: Callable[..., T], arguments: tuple[Any, ...]) -> T:
        try:
            if self._driver_connection is None:
                self._driver_connection = self._connector.connect()
            if self.is_abandoned:  # Cancelled while connecting.
                raise ConnectionLost("the connection is cut")
            return function(self._driver_connection, *arguments)
        finally:
            # The caller may have stopped waiting for this thread, so only the thread knows when closing is safe.
            if self.is_abandoned:
                self.close()


class RetriedResult(NamedTuple, Generic[T]):
    """The result of a call that was repeated until the server answered."""

    value: T
    was_repeated: bool
    """Whether an earlier attempt lost its connection, and so may have taken effect too."""


class ConnectionPool:
    """Up to `size` reusable connections. `ping` raises ConnectionLost unless a connection works."""

    def __init__(self, connector: Connector, ping: Callable[..., None], size: int, link: ServerLink) -> None:
        self._connector = connector
        self._ping = ping
        self._link = link
        self._free_slots = trio.Semaphore(size)
        self._limiter = trio.CapacityLimiter(size)
        self._idle: list[BackendConnection] = []

    async def acquire(self, first_call: Callable[..., None], *arguments: Any) -> BackendConnection:
        """Return a connection on which `first_call` has succeeded.

        An idle connection may have broken in a server crash. If the call loses its connection, we therefore try the
        next idle connection, and at last a new one. Raises ConnectionLost if the new connection fails too.
        """
        await self._free_slots.acquire()
        is_acquired = False
        try:
            while not is_acquired:
                is_new = not self._idle
                if is_new:
                    connection = BackendConnection(self._connector, self._limiter, self._link)
                else:
                    connection = self._idle.pop()
                try:
                    await connection.call(first_call, *arguments)
                    is_acquired = True
                except ConnectionLost:
                    connection.close()
                    if is_new:
                        raise
        finally:
            if not is_acquired:
                self._free_slots.release()
        return connection

    def release(self, connection: BackendConnection, *, is_usable: bool) -> None:
        """Give back a connection. One that is not usable is abandoned."""
        if is_usable:
            self._idle.append(connection)
        else:
            connection.abandon()
        self._free_slots.release()

    async def call_until_answered(self, function: Callable[..., T], *arguments: Any) -> RetriedResult[T]:
        """Repeat a call until the server answers, however long that takes."""
        was_repeated = False
        while True:
            try:
                connection = await self.acquire(self._ping)
            except ConnectionLost:
                await trio.sleep(RETRY_S)
                continue

            is_usable = False
            try:
                value = await connection.call(function, *arguments)
                is_usable = True
                return RetriedResult(value, was_repeated)
            except ConnectionLost:
                was_repeated = True
            finally:
                self.release(connection, is_usable=is_usable)
