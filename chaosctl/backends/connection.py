"""Cancellable, pooled connections over blocking drivers, and the `Dialect` that each database implements.

Every call runs in a worker thread, because the drivers do not support trio. Cancelling a call shuts down its socket,
which wakes the thread. The connection is then in an unknown state and is never reused.
"""

import socket
from collections.abc import Callable, Mapping
from typing import Any, ClassVar, Protocol, TypeVar
from weakref import WeakSet

import trio

from chaosctl.registry import load

T = TypeVar("T")

DIALECTS = {
    "postgresql": "chaosctl.backends.postgresql:PostgreSql",
    "mariadb": "chaosctl.backends.mariadb:MariaDb",
}
"""Dialects by the scheme of `Settings.database`. They are loaded lazily, since their drivers are optional."""


RETRY_S = 0.05
"""Pause between attempts to reach a server that is down."""


class ConnectionLost(Exception):
    """The connection broke. The statement in progress may or may not have taken effect."""


class Refused(Exception):
    """The database rejected a statement, which had no effect."""


class Peer(Protocol):
    """A database or message broker. `raw` always stands for the driver's own connection object."""

    def connect(self) -> Any:
        """Return a new connection, whose `close` never raises. Raises ConnectionLost."""

    def descriptor(self, raw: Any) -> int:
        """Return the file descriptor of the socket. Raises OSError if it is closed."""


class Dialect(Peer, Protocol):
    """A transactional key-value table in one kind of SQL database.

    Every method blocks. It may raise ConnectionLost, or LockTimeout if a row stays locked or the transaction loses a
    deadlock. A `gid` is the global id of a transaction in two-phase commit.
    """

    ties_prepared_to_connection: ClassVar[bool]
    """Whether the connection that prepared a transaction must close before another one can finish it."""

    def __init__(self, address: str, name: str) -> None:
        """`address` is the server's Unix socket. `name` identifies this role's connections on the server."""

    def open(self, raw: Any) -> None:
        """Kill the role's other connections, whose statements may still be running, and create the table if needed."""

    def begin(self, raw: Any, gid: str | None, lock_timeout: float) -> None:
        """Begin a transaction. Only one with a `gid` can be prepared. `lock_timeout` is in seconds."""

    def get(self, raw: Any, key: str) -> bytes | None:
        """Lock a key until the transaction ends, even a missing one, and return its value."""

    def put(self, raw: Any, rows: Mapping[str, bytes | None]) -> None:
        """Write rows that this transaction has locked; None deletes."""

    def scan(self, raw: Any, prefix: str) -> dict[str, bytes]:
        """Return the committed rows whose key starts with `prefix`."""

    def commit(self, raw: Any) -> None:
        """Commit the transaction durably."""

    def rollback(self, raw: Any) -> None:
        """Discard the transaction and release its locks."""

    def prepare(self, raw: Any, gid: str) -> None:
        """Make the transaction durable but undecided. Raises Refused if the server has no room for it."""

    def finish(self, raw: Any, gid: str, *, commits: bool) -> bool:
        """Commit or roll back a prepared transaction. Return False if `gid` is unknown."""

    def in_doubt(self, raw: Any) -> list[str]:
        """Return the gids that are prepared here, the oldest first."""

    def check(self, raw: Any) -> None:
        """Raise ConnectionLost unless the server answers."""


def load_dialect(kind: str) -> type[Dialect]:
    """Import a dialect and its driver."""
    dialect: type[Dialect] = load(DIALECTS[kind])
    return dialect


class ServerLink:
    """The link between a node and its server, which a fault can cut."""

    def __init__(self) -> None:
        self.is_cut = False
        self._connections: WeakSet[Connection] = WeakSet()

    def cut(self, *, heal: bool) -> None:
        """Break all connections and refuse new ones or, with `heal`, allow new ones again."""
        self.is_cut = not heal
        if self.is_cut:
            for connection in tuple(self._connections):
                connection.abandon()

    def add(self, connection: "Connection") -> None:
        self._connections.add(connection)


class Connection:
    """An async wrapper around a driver's connection. It connects on the first call."""

    def __init__(self, peer: Peer, limiter: trio.CapacityLimiter, link: ServerLink | None = None) -> None:
        self._peer = peer
        self._limiter = limiter
        self._link = link
        self._raw: Any = None
        self.is_abandoned = False
        if link is not None:
            link.add(self)

    async def call(self, function: Callable[..., T], *arguments: Any) -> T:
        """Run `function(raw, *arguments)` in a thread. Cancellation abandons the connection."""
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
        if self._raw is not None:
            try:
                with socket.socket(fileno=self._peer.descriptor(self._raw)) as borrowed:
                    borrowed.shutdown(socket.SHUT_RDWR)
                    borrowed.detach()  # The driver owns the descriptor, and closes it.
            except OSError:
                return  # It is closed already.

    def close(self) -> None:
        """Close the connection. No thread may be using it."""
        if self._raw is not None:
            self._raw.close()

    def _call_in_thread(self, function: Callable[..., T], arguments: tuple[Any, ...]) -> T:
        try:
            if self._raw is None:
                self._raw = self._peer.connect()
            if self.is_abandoned:  # Cancelled while connecting.
                raise ConnectionLost("the connection is cut")
            return function(self._raw, *arguments)
        finally:
            if self.is_abandoned:
                self.close()


class Pool:
    """Up to `size` reusable connections."""

    def __init__(self, dialect: Dialect, size: int, link: ServerLink) -> None:
        self._dialect = dialect
        self._link = link
        self._free = trio.Semaphore(size)
        self._limiter = trio.CapacityLimiter(size)
        self._idle: list[Connection] = []

    async def acquire(self, function: Callable[..., None], *arguments: Any) -> Connection:
        """Return a connection on which `function` has succeeded.

        Idle connections may have broken in a server crash, and are skipped. Raises ConnectionLost if a new one fails
        too.
        """
        await self._free.acquire()
        is_taken = False
        try:
            while not is_taken:
                is_new = not self._idle
                connection = Connection(self._dialect, self._limiter, self._link) if is_new else self._idle.pop()
                try:
                    await connection.call(function, *arguments)
                    is_taken = True
                except ConnectionLost:
                    connection.close()
                    if is_new:
                        raise
        finally:
            if not is_taken:
                self._free.release()
        return connection

    def release(self, connection: Connection, *, is_usable: bool) -> None:
        if is_usable:
            self._idle.append(connection)
        else:
            connection.abandon()
        self._free.release()

    async def call_until_answered(self, function: Callable[..., T], *arguments: Any) -> tuple[T, bool]:
        """Retry a call without limit. Return its result, and whether an earlier attempt may have taken effect."""
        was_lost = False
        while True:
            try:
                connection = await self.acquire(self._dialect.check)
            except ConnectionLost:
                await trio.sleep(RETRY_S)
                continue
            is_usable = False
            try:
                answer = await connection.call(function, *arguments)
                is_usable = True
                return answer, was_lost
            except ConnectionLost:
                was_lost = True
            finally:
                self.release(connection, is_usable=is_usable)
