"""The PostgreSQL dialect: two-phase commit with PREPARE TRANSACTION, through psycopg 3.

A prepared transaction is detached from its session, survives crashes and keeps its locks (PostgreSQL manual, "Two-Phase
Transactions"). Two transactions can wait for each other's locks on two servers, and neither server sees this deadlock.
So every transaction sets `lock_timeout`.

A gid is the global id of a distributed transaction, under which the server keeps it once it is prepared.
"""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import ClassVar

import psycopg
from psycopg import errors

from chaosctl.node.role import LockTimeout
from chaosctl.services.backends.connection import ConnectionLost
from chaosctl.services.backends.dialect import Deadlock, StatementRejected

CREATE_TABLE = "CREATE TABLE IF NOT EXISTS rows (key text PRIMARY KEY, value bytea)"
LOCK_ROW = "SELECT value FROM rows WHERE key = %s FOR UPDATE"
UPSERT_ROW = "INSERT INTO rows VALUES (%s, %s) ON CONFLICT (key) DO UPDATE SET value = excluded.value"
SCAN_ROWS = "SELECT key, value FROM rows WHERE starts_with(key, %s) AND value IS NOT NULL"
TERMINATE_OTHER_CONNECTIONS = """SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity
WHERE application_name = %s AND pid <> pg_backend_pid()"""
"""Ends the other connections with this client name, and waits up to 5000 ms for each to be gone."""

REJECTIONS = (errors.DiskFull, errors.DuplicateObject, errors.OutOfMemory)
"""The last one is how PostgreSQL reports that it has too many prepared transactions."""


@contextmanager
def _translate_errors() -> Iterator[None]:
    """Convert psycopg's exceptions to those that `Dialect` documents."""
    try:
        yield
    except errors.LockNotAvailable as error:
        raise LockTimeout(str(error)) from error
    except errors.DeadlockDetected as error:
        raise Deadlock(str(error)) from error
    except REJECTIONS as error:
        first_line, _, _hints = str(error).partition("\n")
        raise StatementRejected(first_line) from error
    except psycopg.ProgrammingError:
        raise  # A bug in our SQL.
    except (psycopg.Error, OSError) as error:
        raise ConnectionLost(str(error)) from error


class PostgreSqlDialect:
    """Implements `Dialect`, which documents the methods."""

    ties_prepared_to_connection: ClassVar[bool] = False
    lock_timeout_step_s: ClassVar[float] = 0.001

    def __init__(self, address: str, client_name: str) -> None:
        self._address = address
        self._client_name = client_name

    @_translate_errors()
    def connect(self) -> psycopg.Connection:
        return psycopg.connect(
            host=self._address,
            user="postgres",
            dbname="postgres",
            application_name=self._client_name,
            connect_timeout=5,
            autocommit=True,  # The driver must not begin transactions: we send BEGIN and COMMIT ourselves.
            prepare_threshold=None,  # No prepared statements. They have nothing to do with prepared transactions.
        )

    def fileno(self, connection: psycopg.Connection) -> int:
        try:
            return int(connection.fileno())
        except psycopg.Error as error:
            raise OSError(str(error)) from error

    @_translate_errors()
    def take_over(self, connection: psycopg.Connection) -> None:
        connection.execute(TERMINATE_OTHER_CONNECTIONS, (self._client_name,))
        connection.execute(CREATE_TABLE)

    @_translate_errors()
    def begin(self, connection: psycopg.Connection, gid: str | None, lock_timeout_s: float) -> None:  # noqa: ARG002 - only `prepare` needs the gid.
        connection.execute(f"BEGIN; SET LOCAL lock_timeout = {round(lock_timeout_s * 1000)}")

    @_translate_errors()
    def lock_and_get(self, connection: psycopg.Connection, key: str) -> bytes | None:
        """Lock and read a row. A missing key is locked by inserting a NULL placeholder.

        FOR UPDATE locks only rows that exist. If another transaction inserts the same key at the same time, our INSERT
        waits for it. So the second query may find that transaction's value.
        """
        row = connection.execute(LOCK_ROW, (key,)).fetchone()
        if row is None:
            connection.execute("INSERT INTO rows VALUES (%s, NULL) ON CONFLICT DO NOTHING", (key,))
            row = connection.execute(LOCK_ROW, (key,)).fetchone()
        return None if row is None or row[0] is None else bytes(row[0])

    @_translate_errors()
    def put(self, connection: psycopg.Connection, rows: Mapping[str, bytes | None]) -> None:
        for key, value in rows.items():
            if value is None:
                connection.execute("DELETE FROM rows WHERE key = %s", (key,))
            else:
                connection.execute(UPSERT_ROW, (key, value))

    @_translate_errors()
    def scan(self, connection: psycopg.Connection, prefix: str) -> dict[str, bytes]:
        rows = connection.execute(SCAN_ROWS, (prefix,)).fetchall()
        return {key: bytes(value) for key, value in rows}

    @_translate_errors()
    def commit(self, connection: psycopg.Connection) -> None:
        connection.execute("COMMIT")

    @_translate_errors()
    def rollback(self, connection: psycopg.Connection) -> None:
        connection.execute("ROLLBACK")

    @_translate_errors()
    def prepare(self, connection: psycopg.Connection, gid: str) -> None:
        connection.execute(f"PREPARE TRANSACTION {_quoted(connection, gid)}")

    @_translate_errors()
    def finish(self, connection: psycopg.Connection, gid: str, *, commits: bool) -> bool:
        verb = "COMMIT" if commits else "ROLLBACK"
        try:
            connection.execute(f"{verb} PREPARED {_quoted(connection, gid)}")
        except errors.UndefinedObject:
            return False
        return True

    @_translate_errors()
    def in_doubt(self, connection: psycopg.Connection) -> list[str]:
        rows = connection.execute("SELECT gid FROM pg_prepared_xacts ORDER BY prepared, gid").fetchall()
        return [gid for (gid,) in rows]

    @_translate_errors()
    def ping(self, connection: psycopg.Connection) -> None:
        connection.execute("SELECT 1")


def _quoted(connection: psycopg.Connection, text: str) -> str:
    """Return an SQL literal. The statements of two-phase commit accept no bound parameters."""
    return psycopg.sql.Literal(text).as_string(connection)
