"""What `SqlDatabase` needs from one kind of SQL server: a transactional key-value table with two-phase commit.

A *gid* is the global ID of a transaction that spans several nodes. Such a transaction is first *prepared*: the server
makes it durable but keeps its locks. It is then *in doubt* until any connection commits it or rolls it back.
"""

from collections.abc import Mapping
from typing import ClassVar, Protocol

from chaosctl.node.role import LockTimeout
from chaosctl.services.backends.connection import Connector, DriverConnection
from chaosctl.support.registry import load

DIALECTS = {
    "postgresql": "chaosctl.services.backends.postgresql:PostgreSqlDialect",
    "mariadb": "chaosctl.services.backends.mariadb:MariaDbDialect",
}
"""Dialects by the scheme of `Settings.database`. They are loaded lazily, since their drivers are optional."""


class StatementRejected(Exception):
    """The database rejected a statement, which had no effect unless it was a COMMIT."""


class Deadlock(LockTimeout):
    """The server has rolled back a transaction to end a deadlock, without waiting for the lock timeout."""


class Dialect(Connector, Protocol):
    """The statements of one kind of server.

    Every method blocks. It may raise ConnectionLost, LockTimeout if a row stays locked, or Deadlock.
    """

    ties_prepared_to_connection: ClassVar[bool]
    """Whether the connection that prepared a transaction must close before another one can finish it."""

    lock_timeout_step_s: ClassVar[float]
    """The server's lock timeout must be a multiple of this."""

    def __init__(self, address: str, client_name: str) -> None:
        """`address` is the server's Unix socket. `client_name` identifies this role's connections on the server."""

    def take_over(self, connection: DriverConnection) -> None:
        """Kill the role's other connections, and create the table if needed.

        The server may still be running a statement from before a crash of the node, or from a broken connection. Once
        this method returns, no such statement can take effect any more.
        """

    def ping(self, connection: DriverConnection) -> None:
        """Raise ConnectionLost unless the server answers."""

    # Transactions

    def begin(self, connection: DriverConnection, gid: str | None, lock_timeout_s: float) -> None:
        """Begin a transaction. Only one with a `gid` can be prepared."""

    def lock_and_get(self, connection: DriverConnection, key: str) -> bytes | None:
        """Lock a key until the transaction ends, even a missing one, and return its value."""

    def put(self, connection: DriverConnection, rows: Mapping[str, bytes | None]) -> None:
        """Write rows that this transaction has locked; None deletes."""

    def scan(self, connection: DriverConnection, prefix: str) -> dict[str, bytes]:
        """Return the committed rows whose key starts with `prefix`."""

    def commit(self, connection: DriverConnection) -> None:
        """Commit the transaction durably."""

    def rollback(self, connection: DriverConnection) -> None:
        """Discard the transaction and release its locks."""

    # Two-phase commit

    def prepare(self, connection: DriverConnection, gid: str) -> None:
        """Make the transaction durable but undecided. Raises StatementRejected if the server has no room for it."""

    def finish(self, connection: DriverConnection, gid: str, *, commits: bool) -> bool:
        """Commit or roll back a prepared transaction. Return False if `gid` is unknown."""

    def in_doubt(self, connection: DriverConnection) -> list[str]:
        """Return the gids that are prepared here, the oldest first."""


def load_dialect(kind: str) -> type[Dialect]:
    """Import a dialect and its driver."""
    dialect: type[Dialect] = load(DIALECTS[kind])
    return dialect
