"""MariaDB under a role's database: XA START, END, PREPARE, COMMIT, and XA RECOVER (PyMySQL).

MariaDB manual, "XA Transactions": what is prepared survives its connection's end (since 10.5) and any crash of the
server, its rows locked; until its connection has ended no other may decide it, and is told XAER_NOTA as if it did not
exist. READ COMMITTED, for a row that is not there would else be locked as a gap, which others may hold as well.

While that connection ends, MariaDB loses commits (seen with 10.11.19): it has released the XID, but InnoDB has not yet
released the transaction. XA COMMIT then answers OK and commits nothing; the rows stay locked, and XA RECOVER lists the
transaction again only after a restart. So `finish` waits until InnoDB has released it, too.
"""

import getpass
import math
import re
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import wraps
from typing import Any, ClassVar, ParamSpec, TypeVar

import pymysql

from chaosctl.backends.connection import Lost, Refused
from chaosctl.node.role import LockTimeout

P = ParamSpec("P")
T = TypeVar("T")

SET_UP = (
    "CREATE DATABASE IF NOT EXISTS chaosctl",
    "USE chaosctl",
    "CREATE TABLE IF NOT EXISTS `rows` (`key` varbinary(500) PRIMARY KEY, `value` longblob) ENGINE=InnoDB",
)

PROCESSES = "SELECT id FROM information_schema.processlist"

LOCK_WAIT_TIMEOUT, DEADLOCK, ROLLED_BACK = 1205, 1213, (1402, 1613, 1614)
UNKNOWN_XID, NO_DATABASE = 1397, 1049
DISK_FULL = (1021, 1114)
PAUSE_S = 0.005
DETACH_S = 5.0
"""So long a connection that prepared something is waited for to end; it takes milliseconds."""


def _translated(call: Callable[P, T]) -> Callable[P, T]:
    """Let a call raise the errors that connection.py declares."""

    @wraps(call)
    def translated(*arguments: P.args, **named: P.kwargs) -> T:
        try:
            return call(*arguments, **named)
        except pymysql.err.MySQLError as error:
            code, text = error.args[0] if error.args else 0, str(error)
            if code in (LOCK_WAIT_TIMEOUT, DEADLOCK, *ROLLED_BACK):
                raise LockTimeout(text) from error
            if code in DISK_FULL:
                raise Refused(text) from error
            if isinstance(error, pymysql.err.ProgrammingError):
                raise  # A statement of ours is wrong.
            raise Lost(text) from error
        except OSError as broken:
            raise Lost(str(broken)) from broken

    return translated


class Session:
    """A connection, and the gid of the XA transaction that it is in."""

    def __init__(self, raw: Any) -> None:
        self.raw = raw
        self.gid: str | None = None

    def run(self, statement: str, *parameters: Any) -> list[Any]:
        """Return the rows of a statement."""
        with self.raw.cursor() as cursor:
            cursor.execute(statement, parameters or None)
            return list(cursor.fetchall())

    def close(self) -> None:
        """Close it; never raises."""
        with suppress(pymysql.err.MySQLError, OSError):
            self.raw.close()


class MariaDb:
    """Speaks to one server; `address` is the name of its Unix socket. It waits for a row in whole seconds."""

    prepared_stays: ClassVar[bool] = True

    def __init__(self, address: str, name: str) -> None:  # noqa: ARG002 (its connections are known by their database)
        self._address = address
        self._prepared_by: dict[str, int] = {}  # From gid to the number of its connection.

    @_translated
    def connect(self) -> Any:
        """Return a new connection; one that a server lets wait is given up."""
        raw = pymysql.connect(
            unix_socket="\0" + self._address.removeprefix("@"),
            user=getpass.getuser(),
            ssl_disabled=True,  # Each connection would first read the system's certificates: 80 ms.
            connect_timeout=5,
            autocommit=True,
            init_command="SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED",
        )
        session = Session(raw)
        try:
            session.run("USE chaosctl")
        except pymysql.err.OperationalError as error:
            if error.args[0] != NO_DATABASE:
                raise
        return session

    def descriptor(self, raw: Any) -> int:
        """Return the descriptor of its socket."""
        link = raw.raw._sock
        if link is None:
            raise OSError("closed")
        return int(link.fileno())

    @_translated
    def open(self, raw: Any) -> None:
        """End what earlier incarnations left: a statement of theirs may be running yet. Make the table."""
        deadline = time.monotonic() + DETACH_S
        while others := raw.run(f"{PROCESSES} WHERE db = 'chaosctl' AND id <> connection_id()"):
            for (number,) in others:
                with suppress(pymysql.err.OperationalError):  # It has ended by itself.
                    raw.run(f"KILL {int(number)}")
            if time.monotonic() > deadline:
                raise Lost(f"{len(others)} connections of earlier incarnations do not end")
            time.sleep(PAUSE_S)
        while ending := _still_holding(raw) - {int(number) for (number,) in raw.run(PROCESSES)}:
            if time.monotonic() > deadline:
                raise Lost(f"InnoDB does not release the transactions of {len(ending)} connections that ended")
            time.sleep(PAUSE_S)
        for statement in SET_UP:
            raw.run(statement)

    @_translated
    def begin(self, raw: Any, gid: str | None, lock_timeout: float) -> None:
        """Begin a transaction."""
        raw.run(f"SET innodb_lock_wait_timeout = {max(1, math.ceil(lock_timeout))}")
        raw.run("BEGIN" if gid is None else f"XA START {_xid(raw, gid)}")
        raw.gid = gid

    @_translated
    def get(self, raw: Any, key: str) -> bytes | None:
        """Return a row, locked. One that is not there is locked by a row without a value, ours until we end."""
        query = "SELECT `value` FROM `rows` WHERE `key` = %s FOR UPDATE"
        found = raw.run(query, key.encode())
        if not found:
            raw.run("INSERT IGNORE INTO `rows` VALUES (%s, NULL)", key.encode())
            found = raw.run(query, key.encode())
        return found[0][0] if found else None

    @_translated
    def put(self, raw: Any, rows: Mapping[str, bytes | None]) -> None:
        """Write rows."""
        for key, value in rows.items():
            if value is None:
                raw.run("DELETE FROM `rows` WHERE `key` = %s", key.encode())
            else:
                raw.run("REPLACE INTO `rows` VALUES (%s, %s)", key.encode(), value)

    @_translated
    def scan(self, raw: Any, prefix: str) -> dict[str, bytes]:
        """Return the rows that begin with the prefix."""
        start = prefix.encode()
        query = "SELECT `key`, `value` FROM `rows` WHERE LEFT(`key`, %s) = %s AND `value` IS NOT NULL"
        return {key.decode(): value for key, value in raw.run(query, len(start), start)}

    @_translated
    def commit(self, raw: Any) -> None:
        """Commit; an XA transaction that was not prepared, in one phase."""
        if raw.gid is None:
            raw.run("COMMIT")
        else:
            raw.run(f"XA END {_xid(raw, raw.gid)}")
            raw.run(f"XA COMMIT {_xid(raw, raw.gid)} ONE PHASE")

    @_translated
    def rollback(self, raw: Any) -> None:
        """Roll back."""
        if raw.gid is None:
            raw.run("ROLLBACK")
            return
        with suppress(pymysql.err.MySQLError):  # After a deadlock it has ended already, and says so.
            raw.run(f"XA END {_xid(raw, raw.gid)}")
        raw.run(f"XA ROLLBACK {_xid(raw, raw.gid)}")

    @_translated
    def prepare(self, raw: Any, gid: str) -> None:
        """Make the transaction durable and undecided; it stays with the connection until that ends."""
        self._prepared_by[gid] = raw.raw.thread_id()
        raw.run(f"XA END {_xid(raw, gid)}")
        raw.run(f"XA PREPARE {_xid(raw, gid)}")

    @_translated
    def finish(self, raw: Any, gid: str, *, commits: bool) -> bool:
        """Commit a prepared transaction or roll it back; waits for the connection that prepared it to end."""
        deadline = time.monotonic() + DETACH_S
        while True:
            if self._prepared_by.get(gid) not in _still_holding(raw):
                try:
                    raw.run(f"XA {'COMMIT' if commits else 'ROLLBACK'} {_xid(raw, gid)}")
                    return True
                except pymysql.err.MySQLError as error:
                    if error.args[0] != UNKNOWN_XID:
                        raise
                    if gid not in self.in_doubt(raw):
                        return False
            if time.monotonic() > deadline:
                raise Lost(f"the connection that prepared {gid} does not end")
            time.sleep(PAUSE_S)

    @_translated
    def in_doubt(self, raw: Any) -> list[str]:
        """Return what is prepared."""
        found = raw.run("XA RECOVER")
        return [data.decode() if isinstance(data, bytes) else str(data) for *_, data in found]

    @_translated
    def check(self, raw: Any) -> None:
        """Find out whether the connection works."""
        raw.raw.ping(reconnect=False)


def _still_holding(raw: Any) -> set[int]:
    """Return the numbers of the connections that InnoDB says hold a prepared transaction, at this moment.

    Its table `innodb_trx` may be 100 ms old.
    """
    ((_, _, status),) = raw.run("SHOW ENGINE INNODB STATUS")
    prepared = [each for each in status.split("---TRANSACTION ") if "(PREPARED)" in each]
    return {int(number) for each in prepared for number in re.findall(r"\bthread id (\d+),", each)}


def _xid(raw: Any, gid: str) -> str:
    """Return a gid as XA's two parts, of 64 bytes at most each; XA RECOVER shows them as one."""
    parts = [gid[:64], gid[64:]] if len(gid) > 64 else [gid]
    return ", ".join(raw.raw.escape(part) for part in parts)
