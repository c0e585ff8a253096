"""The MariaDB dialect: two-phase commit with XA statements, through PyMySQL.

XA calls the global ID of a transaction, our `gid`, its XID. MariaDB calls the ID of a connection its thread id.

A prepared transaction keeps its locks across disconnects and crashes (MariaDB manual, "XA Transactions", since 10.5).
Other connections get the error XAER_NOTA, "unknown XID", for it until the one that prepared it has closed.

The isolation level is READ COMMITTED. Higher levels protect a missing row with a lock on the gap where it would be, and
two transactions can hold that lock at once. `lock_and_get` needs an exclusive lock, so it inserts a placeholder row.

MariaDB 10.11.19 can lose a commit while the preparing connection closes: the XID is already free, but InnoDB still
holds the transaction. XA COMMIT then reports success and commits nothing. So `finish` also waits for InnoDB.
examples/mariadb/lost_commit.py reproduces the bug.
"""

import re
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import Any, ClassVar

import pymysql

from chaosctl.node.role import LockTimeout
from chaosctl.services.backends.connection import ConnectionLost
from chaosctl.services.backends.dialect import Deadlock, StatementRejected
from chaosctl.services.process.users import current_user
from chaosctl.services.servers.mariadb import DEADLOCK, LOCK_WAIT_TIMEOUT

SETUP_STATEMENTS = (
    "CREATE DATABASE IF NOT EXISTS chaosctl",
    "USE chaosctl",
    "CREATE TABLE IF NOT EXISTS `rows` (`key` varbinary(500) PRIMARY KEY, `value` longblob) ENGINE=InnoDB",
)

LIST_CONNECTIONS = "SELECT id FROM information_schema.processlist"

# MariaDB's error codes.
NO_DATABASE = 1049
UNKNOWN_XID = 1397  # XAER_NOTA.
ROLLED_BACK_CODES = (1402, 1613, 1614)  # XA_RBROLLBACK, XA_RBTIMEOUT and XA_RBDEADLOCK.
DISK_FULL_CODES = (1021, 1114)

MAX_XID_PART_BYTES = 64

POLL_S = 0.005

MAX_DETACH_S = 5.0
"""Timeout for the server to clean up a closed connection, which normally takes milliseconds."""


@contextmanager
def _translate_errors() -> Iterator[None]:
    """Convert PyMySQL's exceptions to those that `Dialect` documents."""
    try:
        yield
    except pymysql.err.MySQLError as error:
        code = error.args[0] if error.args else 0
        text = str(error)
        if code == LOCK_WAIT_TIMEOUT:
            raise LockTimeout(text) from error
        if code in (DEADLOCK, *ROLLED_BACK_CODES):
            raise Deadlock(text) from error
        if code in DISK_FULL_CODES:
            raise StatementRejected(text) from error
        if isinstance(error, pymysql.err.ProgrammingError):
            raise  # A bug in our SQL.
        raise ConnectionLost(text) from error
    except OSError as error:
        raise ConnectionLost(str(error)) from error


class Session:
    """A PyMySQL connection and the gid of its current XA transaction."""

    def __init__(self, connection: Any) -> None:
        self.connection = connection
        self.gid: str | None = None

    def run(self, statement: str, *parameters: Any) -> list[Any]:
        """Return the rows of a statement."""
        with self.connection.cursor() as cursor:
            cursor.execute(statement, parameters or None)
            return list(cursor.fetchall())

    def close(self) -> None:
        with suppress(pymysql.err.MySQLError, OSError):
            self.connection.close()


class MariaDbDialect:
    """Implements `Dialect`, which documents the methods. Lock timeouts are rounded up to whole seconds."""

    ties_prepared_to_connection: ClassVar[bool] = True
    lock_timeout_step_s: ClassVar[float] = 1.0

    def __init__(self, address: str, client_name: str) -> None:  # noqa: ARG002 - `take_over` finds connections by database.
        self._address = address
        self._prepared_by: dict[str, int] = {}  # The id of the connection that prepared each gid.

    @_translate_errors()
    def connect(self) -> Session:
        connection = pymysql.connect(
            # Python writes the leading "@" of an abstract socket as a null byte.
            unix_socket=re.sub("^@", "\0", self._address),
            user=current_user(),
            ssl_disabled=True,  # Each connection would first read the system's certificates: 80 ms.
            connect_timeout=5,
            autocommit=True,
            init_command="SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED",
        )
        session = Session(connection)
        try:
            session.run("USE chaosctl")
        except pymysql.err.OperationalError as error:
            if error.args[0] != NO_DATABASE:  # `take_over` creates it.
                raise
        return session

    def fileno(self, session: Session) -> int:
        sock = session.connection._sock  # The driver has no public way to its socket.
        if sock is None:
            raise OSError("closed")
        return int(sock.fileno())

    @_translate_errors()
    def take_over(self, session: Session) -> None:
        deadline = time.monotonic() + MAX_DETACH_S
        _kill_other_connections(session, deadline)
        _wait_until_detached(session, deadline)
        for statement in SETUP_STATEMENTS:
            session.run(statement)

    @_translate_errors()
    def begin(self, session: Session, gid: str | None, lock_timeout_s: float) -> None:
        session.run(f"SET innodb_lock_wait_timeout = {round(lock_timeout_s)}")
        session.run("BEGIN" if gid is None else f"XA START {_xid(session, gid)}")
        session.gid = gid

    @_translate_errors()
    def lock_and_get(self, session: Session, key: str) -> bytes | None:
        """Lock and read a row. A missing key is locked by inserting a NULL placeholder."""
        query = "SELECT `value` FROM `rows` WHERE `key` = %s FOR UPDATE"
        rows = session.run(query, key.encode())
        if not rows:
            session.run("INSERT IGNORE INTO `rows` VALUES (%s, NULL)", key.encode())
            rows = session.run(query, key.encode())
        return rows[0][0] if rows else None

    @_translate_errors()
    def put(self, session: Session, rows: Mapping[str, bytes | None]) -> None:
        for key, value in rows.items():
            if value is None:
                session.run("DELETE FROM `rows` WHERE `key` = %s", key.encode())
            else:
                session.run("REPLACE INTO `rows` VALUES (%s, %s)", key.encode(), value)

    @_translate_errors()
    def scan(self, session: Session, prefix: str) -> dict[str, bytes]:
        start = prefix.encode()
        query = "SELECT `key`, `value` FROM `rows` WHERE LEFT(`key`, %s) = %s AND `value` IS NOT NULL"
        return {key.decode(): value for key, value in session.run(query, len(start), start)}

    @_translate_errors()
    def commit(self, session: Session) -> None:
        if session.gid is None:
            session.run("COMMIT")
        else:
            session.run(f"XA END {_xid(session, session.gid)}")
            session.run(f"XA COMMIT {_xid(session, session.gid)} ONE PHASE")

    @_translate_errors()
    def rollback(self, session: Session) -> None:
        if session.gid is None:
            session.run("ROLLBACK")
            return
        with suppress(pymysql.err.MySQLError):  # A deadlock has already ended the transaction.
            session.run(f"XA END {_xid(session, session.gid)}")
        session.run(f"XA ROLLBACK {_xid(session, session.gid)}")

    @_translate_errors()
    def prepare(self, session: Session, gid: str) -> None:
        self._prepared_by[gid] = session.connection.thread_id()
        session.run(f"XA END {_xid(session, gid)}")
        session.run(f"XA PREPARE {_xid(session, gid)}")

    @_translate_errors()
    def finish(self, session: Session, gid: str, *, commits: bool) -> bool:
        """End a prepared transaction once its connection has released it. Return False if there is no such gid.

        "Unknown XID" can mean that the transaction does not exist, or that its connection is still closing. The list of
        prepared transactions tells these apart: while it has the gid, we wait and try again.
        """
        deadline = time.monotonic() + MAX_DETACH_S
        while True:
            is_released = self._prepared_by.get(gid) not in _threads_with_prepared(session)
            if is_released:
                if _try_to_finish(session, gid, commits=commits):
                    return True
                if gid not in self.in_doubt(session):
                    return False
            if time.monotonic() > deadline:
                raise ConnectionLost(f"the connection that prepared {gid} does not close")
            time.sleep(POLL_S)

    @_translate_errors()
    def in_doubt(self, session: Session) -> list[str]:
        rows = session.run("XA RECOVER")
        xids = [xid for _format, _first_length, _second_length, xid in rows]
        return [xid.decode() if isinstance(xid, bytes) else str(xid) for xid in xids]

    @_translate_errors()
    def ping(self, session: Session) -> None:
        session.connection.ping(reconnect=False)


def _try_to_finish(session: Session, gid: str, *, commits: bool) -> bool:
    """Commit or roll back. Return False if the transaction does not exist, or another connection still holds it."""
    verb = "COMMIT" if commits else "ROLLBACK"
    try:
        session.run(f"XA {verb} {_xid(session, gid)}")
    except pymysql.err.MySQLError as error:
        if error.args[0] != UNKNOWN_XID:
            raise
        return False
    return True


def _kill_other_connections(session: Session, deadline: float) -> None:
    """End the connections that the node had before it crashed, which may still hold locks."""
    while others := session.run(f"{LIST_CONNECTIONS} WHERE db = 'chaosctl' AND id <> connection_id()"):
        for (thread_id,) in others:
            with suppress(pymysql.err.OperationalError):  # It has ended by itself.
                session.run(f"KILL {int(thread_id)}")
        if time.monotonic() > deadline:
            raise ConnectionLost(f"{len(others)} connections of earlier incarnations do not close")
        time.sleep(POLL_S)


def _wait_until_detached(session: Session, deadline: float) -> None:
    """Wait until InnoDB ties no prepared transaction to a connection that has closed."""
    while True:
        holder_ids = _threads_with_prepared(session)
        connected_ids = {int(thread_id) for (thread_id,) in session.run(LIST_CONNECTIONS)}
        closed_holder_ids = holder_ids - connected_ids
        if not closed_holder_ids:
            return
        if time.monotonic() > deadline:
            raise ConnectionLost(
                f"InnoDB does not release the transactions of {len(closed_holder_ids)} closed connections"
            )
        time.sleep(POLL_S)


def _threads_with_prepared(session: Session) -> set[int]:
    """Return the ids of the connections that hold a prepared transaction in InnoDB.

    This parses the status text, because the table `innodb_trx` can be 100 ms out of date.
    """
    ((_engine, _name, status),) = session.run("SHOW ENGINE INNODB STATUS")
    thread_ids: set[int] = set()
    for section in status.split("---TRANSACTION "):
        if "(PREPARED)" in section:
            thread_ids.update(map(int, re.findall(r"\bthread id (\d+),", section)))
    return thread_ids


def _xid(session: Session, gid: str) -> str:
    """Quote a gid as an XID. A long one is split over the XID's two parts, which XA RECOVER joins again."""
    head, tail = gid[:MAX_XID_PART_BYTES], gid[MAX_XID_PART_BYTES:]
    parts = [head, tail] if tail else [head]
    return ", ".join(session.connection.escape(part) for part in parts)
