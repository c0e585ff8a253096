"""The disk of a node process: one SQLite file, with one transaction per sync.

A node keeps its writes in memory until it *syncs* them. Only then do they reach SQLite, so SIGKILL loses exactly what
a power cut would.

Syncs are numbered from 1. The `undo` table holds the values that the latest syncs replaced, with NULL for a key that
was new. The `lose-tail` fault uses it to imitate a disk that loses confirmed writes.
"""

import errno
import sqlite3
from collections.abc import Mapping
from pathlib import Path

import trio

from chaosctl.node.host import MAX_LOST_SYNCS

_SCHEMA = """
    BEGIN;
    CREATE TABLE IF NOT EXISTS store (key TEXT PRIMARY KEY, value BLOB NOT NULL) WITHOUT ROWID;
    CREATE TABLE IF NOT EXISTS undo (sync INTEGER, key TEXT, value BLOB, PRIMARY KEY (sync, key)) WITHOUT ROWID;
    COMMIT;
"""


class SqliteDisk:
    """Implements `node.host.Disk` with `store.sqlite` in `directory`. The first commit creates the file."""

    def __init__(self, directory: Path, slowdown: float = 1.0) -> None:
        self._slowdown = slowdown
        self._path = directory / "store.sqlite"
        self._db = _open(self._path) if self._path.exists() else None
        self._sync_number = _last_sync_number(self._db) if self._db else 0

    def load(self, lost: int) -> dict[str, bytes]:
        """Permanently undo the last `lost` syncs, and return the contents sorted by key."""
        if self._db is None:
            return {}
        with self._db:
            self._db.execute("BEGIN IMMEDIATE")
            for _ in range(min(lost, MAX_LOST_SYNCS)):
                self._undo_last_sync(self._db)
        return dict(self._db.execute("SELECT key, value FROM store ORDER BY key"))

    async def commit(self, writes: Mapping[str, bytes | None], seconds: float) -> None:
        """Wait for `seconds`, the latency of the imitated disk, then commit in a thread. Raises OSError on failure."""
        await trio.sleep(seconds * self._slowdown)
        await trio.to_thread.run_sync(self._commit, writes)

    def _commit(self, writes: Mapping[str, bytes | None]) -> None:
        save_old_value = "INSERT INTO undo VALUES (?1, ?2, (SELECT value FROM store WHERE key = ?2))"
        try:
            if self._db is None:
                self._db = _open(self._path)
            db = self._db
            if self._sync_number == 0:
                # `_open` did not sync the new database file, so a power cut could leave it empty. SQLite would then
                # discard the write-ahead log, and this commit with it. A checkpoint syncs the file.
                db.execute("PRAGMA wal_checkpoint")
            self._sync_number += 1
            with db:
                db.execute("BEGIN IMMEDIATE")
                db.executemany(save_old_value, [(self._sync_number, key) for key in writes])
                _apply(db, writes)
                db.execute("DELETE FROM undo WHERE sync <= ?", (self._sync_number - MAX_LOST_SYNCS,))
        except sqlite3.Error as failure:
            raise OSError(errno.EIO, str(failure)) from failure

    def _undo_last_sync(self, db: sqlite3.Connection) -> None:
        replaced = db.execute("SELECT key, value FROM undo WHERE sync = ?", (self._sync_number,)).fetchall()
        if replaced:
            _apply(db, dict(replaced))
            db.execute("DELETE FROM undo WHERE sync = ?", (self._sync_number,))
            self._sync_number -= 1


def _open(path: Path) -> sqlite3.Connection:
    """Open the database, and create it if necessary."""
    # Commits never overlap, but trio may run each in a different thread.
    db = sqlite3.connect(path, isolation_level=None, check_same_thread=False)
    # Creating the tables durably would take eight fsyncs. Losing empty tables is harmless,
    # and the first commit syncs the file before it writes.
    db.execute("PRAGMA synchronous = OFF")
    db.execute("PRAGMA journal_mode = WAL")
    db.executescript(_SCHEMA)
    db.execute("PRAGMA synchronous = FULL")
    return db


def _last_sync_number(db: sqlite3.Connection) -> int:
    (number,) = db.execute("SELECT coalesce(max(sync), 0) FROM undo").fetchone()
    return int(number)


def _apply(db: sqlite3.Connection, writes: Mapping[str, bytes | None]) -> None:
    db.executemany("DELETE FROM store WHERE key = ?", [(key,) for key, value in writes.items() if value is None])
    upserts = [(key, value) for key, value in writes.items() if value is not None]
    db.executemany("INSERT INTO store VALUES (?, ?) ON CONFLICT DO UPDATE SET value = excluded.value", upserts)
