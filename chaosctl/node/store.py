"""A node's key-value store: writes go to memory, and `sync` makes them durable.

One background task performs all commits, one at a time. Writes that are made during a commit collect in the next
*batch*, and reach the disk together (a group commit). Cancelling a caller of `sync` never interrupts a commit.

`sync` waits for every earlier write, including those of other tasks. Suppose that a handler has written a key, and its
commit is in progress. A duplicate of the same request finds the key in memory, writes nothing, and calls `sync`. It
must wait for that commit too, or it would confirm a write that a crash can still lose.

`NodeStore` holds the keys of the whole node, and applies the disk faults. `RoleStore` is one role's view of it.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Awaitable, Callable
from contextvars import ContextVar
from typing import Any, Protocol

from chaosctl.node.host import Host
from chaosctl.node.messages import ImpairDisk
from chaosctl.node.points import Point, PointTracker
from chaosctl.node.scheduler import WaitQueue
from chaosctl.node.wire import encode, value_decoder
from chaosctl.support.units import to_ns

DATABASE_PREFIX = "db/"
"""Keys under `<role>/db/` belong to the role's embedded database, and are hidden from its store."""


_batch_of_last_write: ContextVar[_Batch | None] = ContextVar("written", default=None)
"""Set by `track_write`. Each handler runs in its own context, so this is the last write of the current handler."""


class CommitObserver(Protocol):
    """Is told of each commit. `late_ns` is how much longer it took than configured."""

    def __call__(self, write_count: int, duration_ns: int, late_ns: int) -> None: ...


class NodeStore:
    """The keys of all roles of a node. `commit_forever` must run in the background.

    It starts with what the disk has, without the last `lost_syncs` commits. A sync is configured to take `sync_s`.
    """

    def __init__(self, host: Host, sync_s: float, lost_syncs: int) -> None:
        self._host = host
        self.memory = host.disk.load(lost_syncs)
        self._next_writes: dict[str, bytes | None] = {}  # None deletes the key.
        self._next_batch = _Batch(host.scheduler.wait_queue())
        self._committing_batch: _Batch | None = None  # None while the disk is idle.
        self._is_commit_requested = False
        self._idle_committer = host.scheduler.wait_queue()  # `commit_forever` sleeps here between commits.

        self._sync_s = sync_s
        self._fault_delay_s = 0.0
        self._fault_errno: int | None = None

        self.before_commit: Callable[[], None] = lambda: None
        """Runs just before each commit, which then includes what this callback writes."""
        self.after_commit: CommitObserver | None = None

    def write(self, key: str, value: bytes | None) -> None:
        """Set a key in memory, or delete it with None; the next sync makes it durable."""
        self._next_writes[key] = value
        if value is None:
            self.memory.pop(key, None)
        else:
            self.memory[key] = value

    def track_write(self) -> None:
        """Attribute the latest write to the current handler, for `has_unsynced_write`."""
        _batch_of_last_write.set(self._next_batch)

    def has_unsynced_write(self) -> bool:
        """Return whether a crash now could lose a write of the current handler. The node asks this at each reply."""
        batch = _batch_of_last_write.get()
        return batch is not None and (batch is self._next_batch or batch is self._committing_batch)

    def is_ahead_of_disk(self) -> bool:
        """Return whether a crash now could lose any write."""
        return bool(self._next_writes) or self._committing_batch is not None

    def unsynced_keys(self) -> list[str]:
        """Return the roles' keys that a crash is sure to lose now: no commit has begun to save their writes."""
        return [key for key in self._next_writes if not key.startswith("/")]

    def when_durable(self, callback: Callable[[], None]) -> None:
        """Call `callback` once all writes so far are durable, before the waiting `sync` calls return."""
        batch = self._next_batch if self._next_writes else self._committing_batch
        if batch is None:
            callback()
        else:
            batch.callbacks.append(callback)

    async def sync(self) -> None:
        """Wait until all writes so far are durable."""
        if self._next_writes:
            self._is_commit_requested = True  # If the committer is busy, it sees this after its current commit.
            self._idle_committer.unpark()
            await self._next_batch.waiters.park()
        elif self._committing_batch is not None:
            await self._committing_batch.waiters.park()

    def set_fault(self, disk: ImpairDisk) -> None:
        """Start or end a disk fault."""
        self._fault_delay_s = disk.slow
        if disk.fsync_error:
            self._fault_errno = errno.EIO
        elif disk.full:
            self._fault_errno = errno.ENOSPC
        else:
            self._fault_errno = None

    async def commit_forever(self, crash: Callable[[str], Awaitable[None]]) -> None:
        """Commit on request. After an error the state of the disk is unknown, so the node must `crash`."""
        while True:
            if not self._is_commit_requested:
                await self._idle_committer.park()
            self._is_commit_requested = False

            self.before_commit()
            batch, self._next_batch = self._next_batch, _Batch(self._host.scheduler.wait_queue())
            writes, self._next_writes = self._next_writes, {}
            self._committing_batch = batch
            try:
                await self._commit(writes)
            except OSError as failure:
                await crash(f"fsync failed: {failure}")
            self._committing_batch = None

            batch.finish()
            del batch, writes  # To `verify`, two nodes would otherwise differ by their last commit.

    async def _commit(self, writes: dict[str, bytes | None]) -> None:
        if self._fault_errno is not None:
            raise OSError(self._fault_errno, os.strerror(self._fault_errno))
        start_ns = self._host.now_ns()
        expected_s = self._sync_s + self._fault_delay_s
        await self._host.disk.commit(writes, expected_s)
        duration_ns = self._host.now_ns() - start_ns
        if self.after_commit is not None:
            self.after_commit(len(writes), duration_ns, late_ns=duration_ns - to_ns(expected_s))


class RoleStore:
    """Implements `role.Store` with the keys under `<role>/` of the node's store."""

    def __init__(self, store: NodeStore, points: PointTracker, role: str) -> None:
        self._store = store
        self._points = points
        self._role = role
        self._prefix = f"{role}/"
        self.held = None  # Only a store on a server holds events back. See `incarnation.BackendStore.held`.

    async def open(self) -> None:
        """Do nothing: the node has already loaded the disk."""

    def put(self, key: str, value: object) -> None:
        self._store.write(self._full_key(key), encode(value))
        self._store.track_write()

    def get(self, key: str, kind: Any, default: Any = None) -> Any:
        value = self._store.memory.get(self._full_key(key))
        return default if value is None else value_decoder(kind)(value)

    def delete(self, key: str) -> None:
        self._store.write(self._full_key(key), None)
        self._store.track_write()

    def scan(self, prefix: str, kind: Any) -> dict[str, Any]:
        memory = self._store.memory
        keys = sorted(key.removeprefix(self._prefix) for key in memory if key.startswith(self._prefix + prefix))
        decode = value_decoder(kind)
        return {key: decode(memory[self._prefix + key]) for key in keys if not key.startswith(DATABASE_PREFIX)}

    async def sync(self, point: str = "sync") -> None:
        crash_point = Point.of(self._role, point)
        await self._points.reach(crash_point.pre)
        await self._store.sync()
        await self._points.reach(crash_point.post)

    def _full_key(self, key: str) -> str:
        if key.startswith(DATABASE_PREFIX):
            raise ValueError(f'the key "{key}" is reserved for the database: other keys must not begin with "db/"')
        return self._prefix + key


class _Batch:
    """The tasks and callbacks that wait for one commit."""

    def __init__(self, waiters: WaitQueue) -> None:
        self.waiters = waiters
        self.callbacks: list[Callable[[], None]] = []

    def finish(self) -> None:
        for callback in self.callbacks:
            callback()
        self.callbacks.clear()
        self.waiters.unpark_all()
