"""A connection to a real database: one thread a call, bounded, cancellable; and what a kind of database must offer.

Drivers block (psycopg's async mode needs asyncio), so every call runs in a worker thread. A call that is cancelled has
its socket shut down: the thread ends with an error, and the connection is never used again, for nobody knows what it
did.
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
"""The scheme of `settings.database` to what speaks it; loaded where it is needed, for each takes an extra."""


class Lost(Exception):
    """The connection broke: what it was doing may have been done or not."""


class Refused(Exception):
    """The database refuses, and says why; what it was asked is not done."""


class Peer(Protocol):
    """What a connection is to: a database or a message broker, spoken to from worker threads."""

    def connect(self) -> Any:
        """Return a new connection, whose `close` never raises; raises Lost."""

    def descriptor(self, raw: Any) -> int:
        """Return the descriptor of its socket; raises OSError where it has none any more."""


class Dialect(Peer, Protocol):
    """One kind of database, spoken to from worker threads: every call blocks.

    All raise Lost; and LockTimeout (role.py) where a row stayed locked, or a deadlock chose this transaction.
    """

    prepared_stays: ClassVar[bool]
    """Whether a prepared transaction stays with its connection, which must end before another can decide it."""

    def __init__(self, address: str, name: str) -> None:
        """Take the server's address, and the name under which this role's connections are known to it."""

    def open(self, raw: Any) -> None:
        """End what earlier incarnations left connected, and make the table of rows where there is none."""

    def begin(self, raw: Any, gid: str | None, lock_timeout: float) -> None:
        """Begin a transaction; with a gid one that can be prepared under it."""

    def get(self, raw: Any, key: str) -> bytes | None:
        """Return a row, locked until the transaction ends; one that is not there is locked as well."""

    def put(self, raw: Any, rows: Mapping[str, bytes | None]) -> None:
        """Write rows that this transaction has locked; None deletes."""

    def scan(self, raw: Any, prefix: str) -> dict[str, bytes]:
        """Return the rows that begin with the prefix, as they are committed."""

    def commit(self, raw: Any) -> None:
        """Commit, durably."""

    def rollback(self, raw: Any) -> None:
        """Roll back."""

    def prepare(self, raw: Any, gid: str) -> None:
        """Make the transaction durable and undecided; raises Refused where the database has no room for it."""

    def finish(self, raw: Any, gid: str, *, commits: bool) -> bool:
        """Commit a prepared transaction or roll it back, durably; False where there is none of this gid."""

    def in_doubt(self, raw: Any) -> list[str]:
        """Return the gids that are prepared here, the oldest first."""

    def check(self, raw: Any) -> None:
        """Find out whether the connection works."""


def dialect_of(kind: str) -> type[Dialect]:
    """Return what speaks to a kind of server; imports its driver."""
    dialect: type[Dialect] = load(DIALECTS[kind])
    return dialect


class ServerLink:
    """The link from a node to its server: where it is cut all connections break, and no new one is made."""

    def __init__(self) -> None:
        self.is_cut = False
        self._connections: WeakSet[Connection] = WeakSet()

    def cut(self, *, heal: bool) -> None:
        """Cut it, or heal it; what was lost stays lost."""
        self.is_cut = not heal
        for connection in tuple(self._connections) if self.is_cut else ():
            connection.abandon()

    def add(self, connection: "Connection") -> None:
        """Have a connection break with this link."""
        self._connections.add(connection)


class Connection:
    """A connection with the thread that serves it at the moment, if one does."""

    def __init__(self, peer: Peer, limiter: trio.CapacityLimiter, link: ServerLink | None = None) -> None:
        self._peer, self._limiter, self._link = peer, limiter, link
        self._raw: Any = None
        self.is_abandoned = False
        if link is not None:
            link.add(self)

    async def call(self, work: Callable[..., T], *arguments: Any) -> T:
        """Return what a call of the dialect returns, made in a thread; cancelled, it ends the connection."""
        if self.is_abandoned or (self._link is not None and self._link.is_cut):
            raise Lost("the connection is cut")
        try:
            return await trio.to_thread.run_sync(
                self._serve, work, arguments, abandon_on_cancel=True, limiter=self._limiter
            )
        except trio.Cancelled:
            self.abandon()
            raise

    def abandon(self) -> None:
        """Never use it again; a thread that waits for the server is woken by the end of its socket."""
        self.is_abandoned = True
        if self._raw is not None:
            try:
                with socket.socket(fileno=self._peer.descriptor(self._raw)) as twin:
                    twin.shutdown(socket.SHUT_RDWR)
                    twin.detach()  # The driver owns the descriptor, and closes it.
            except OSError:
                return  # It is closed already.

    def close(self) -> None:
        """Close it, where no thread uses it."""
        if self._raw is not None:
            self._raw.close()

    def _serve(self, work: Callable[..., T], arguments: tuple[Any, ...]) -> T:
        try:
            if self._raw is None:
                self._raw = self._peer.connect()
            if self.is_abandoned:  # While it was being made.
                raise Lost("the connection is cut")
            return work(self._raw, *arguments)
        finally:
            if self.is_abandoned:
                self.close()


RETRY_S = 0.05
"""How often a server that is down is tried again."""


class Pool:
    """Connections that are used again; no more than `size` at once, each with a thread while it is called.

    A connection that broke is never used again. One that breaks when it is taken may have been idle while the server
    was killed: a new one is tried then.
    """

    def __init__(self, dialect: Dialect, size: int, link: ServerLink) -> None:
        self._dialect, self._link = dialect, link
        self._free = trio.Semaphore(size)
        self._limiter = trio.CapacityLimiter(size)
        self._idle: list[Connection] = []

    async def take(self, work: Callable[..., None], *arguments: Any) -> Connection:
        """Return a connection on which the work is done; raises Lost where a new one fails, too."""
        await self._free.acquire()
        is_taken = False
        try:
            while not is_taken:
                is_new = not self._idle
                connection = Connection(self._dialect, self._limiter, self._link) if is_new else self._idle.pop()
                try:
                    await connection.call(work, *arguments)
                    is_taken = True
                except Lost:
                    connection.close()
                    if is_new:
                        raise
        finally:
            if not is_taken:
                self._free.release()
        return connection

    def give(self, connection: Connection, *, is_usable: bool) -> None:
        """Take a connection back, to be used again or not."""
        if is_usable:
            self._idle.append(connection)
        else:
            connection.abandon()
        self._free.release()

    async def persistently(self, work: Callable[..., T], *arguments: Any) -> tuple[T, bool]:
        """Return the server's answer, however long it is gone; and whether an answer was lost on the way."""
        was_lost = False
        while True:
            try:
                connection = await self.take(self._dialect.check)
            except Lost:
                await trio.sleep(RETRY_S)
                continue
            is_usable = False
            try:
                answer = await connection.call(work, *arguments)
                is_usable = True
                return answer, was_lost
            except Lost:
                was_lost = True
            finally:
                self.give(connection, is_usable=is_usable)
