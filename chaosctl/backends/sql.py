"""A role's `Database` on a real SQL server, for any `Dialect`.

The hard part is durable events. Checks must see such an event exactly if the server made its change durable, even if
the node crashes in between:

- A plain transaction stores its events as rows of the same commit, like an outbox. They are sent afterwards,
  by the next incarnation if necessary.
- The steps of two-phase commit cannot do that. Their events first go to an intent log in the node's own store.

Until it is sent, such an event is *held*. A `gid` is the global ID of a transaction in two-phase commit, which is
*in doubt* from PREPARE until its commit or rollback. A `point` names a step, so that a fault can crash the node just
before or after it. `then` is the role's callback that emits the events of the step.
"""

from collections.abc import AsyncIterator, Callable, Container, Iterator
from contextlib import asynccontextmanager, contextmanager
from functools import partial
from typing import Any, Literal, TypeVar

import trio

from chaosctl.backends.connection import Connection, ConnectionLost, Dialect, Pool, Refused, ServerLink, load_dialect
from chaosctl.node.calls import Incarnation
from chaosctl.node.database import LocalTransaction
from chaosctl.node.events import EVENT_PREFIX, EventBuffer, Events, HeldEvent
from chaosctl.node.messages import ErrorCode, RpcError
from chaosctl.node.points import Point
from chaosctl.node.role import Then
from chaosctl.node.store import NodeStore
from chaosctl.node.wire import encode, value_decoder

Step = Literal["prepared", "committed", "aborted"]


T = TypeVar("T")

MAX_TRANSACTIONS = 16
"""Concurrent transactions; further ones wait. PostgreSQL accepts 100 connections by default."""

MAX_FINISHERS = 4
"""A separate pool, so that a prepared transaction can finish while all other connections wait for its locks."""


class SqlDatabase:
    """Implements `role.Database`. `server` has the form "dialect:address"."""

    def __init__(self, incarnation: Incarnation, role: str, lock_timeout: float, server: str, link: ServerLink) -> None:
        kind, _, address = server.partition(":")
        self.dialect: Dialect = load_dialect(kind)(address, f"chaosctl {role}")
        self._store = incarnation.store
        self._events = incarnation.events
        self._points = incarnation.points
        self._clock = incarnation.clock
        self._role = role
        self._lock_timeout = lock_timeout
        self._intents = _IntentLog(incarnation.store, incarnation.events, f"{role}/db/held/")
        self._prepared: dict[str, None] = {}  # An ordered set of gids.
        self._maybe_prepared: set[str] = set()  # The subset whose PREPARE got no answer.
        self._busy: dict[str, trio.Event] = {}  # Gids with a statement in progress.
        self._sent_event_keys: list[str] = []  # The next commit deletes these rows.
        self._transaction_pool = Pool(self.dialect, MAX_TRANSACTIONS, link)
        self._finisher_pool = Pool(self.dialect, MAX_FINISHERS, link)

    async def open(self) -> None:
        """Wait for the server, load the in-doubt transactions, and send the events that a crash held back."""
        await self._kill_other_connections()  # The first call also creates the table.
        in_doubt, _ = await self._finisher_pool.call_until_answered(self.dialect.in_doubt)
        self._prepared = dict.fromkeys(in_doubt)

        event_rows = await self._read_event_rows()
        self._events.send_held(sorted(event_rows.items()))
        await self._intents.recover(self._prepared)
        self._sent_event_keys.extend(event_rows)

    @asynccontextmanager
    async def transaction(self, point: str = "transaction", gid: str | None = None) -> AsyncIterator["SqlTransaction"]:
        """Yield a transaction that commits when the block ends, and rolls back if it raises."""
        crash_point = Point.of(self._role, point)
        await self._points.reach(crash_point.pre)
        transaction = SqlTransaction(self, await self._begin(gid), gid)
        try:
            with self._events.holding(transaction.held):
                yield transaction
            if not transaction.is_over:
                await self._commit(transaction)
        finally:
            if not transaction.is_over:
                await self._roll_back(transaction)
        await self._points.reach(crash_point.post)

    async def commit_prepared(self, gid: str, point: str = "commit-prepared", then: Then | None = None) -> bool:
        return await self._finish(gid, Point.of(self._role, point), then, commits=True)

    async def rollback_prepared(self, gid: str, point: str = "rollback-prepared", then: Then | None = None) -> bool:
        return await self._finish(gid, Point.of(self._role, point), then, commits=False)

    def prepared(self) -> list[str]:
        """Return the gids in doubt here, oldest first."""
        return [gid for gid in self._prepared if gid not in self._busy]

    async def prepare(self, transaction: "SqlTransaction", point: str, then: Then | None) -> None:
        """Make a transaction durable but undecided. Raises RpcError if that fails or the outcome is unknown."""
        gid = transaction.gid
        crash_point = Point.of(self._role, point)
        assert gid is not None, "a transaction that is to be prepared begins with its gid"
        await self._points.reach(crash_point.pre)
        if gid in self._prepared or gid in self._busy:
            raise RpcError(ErrorCode.TXN_CONFLICT, f"{gid} is already prepared here")

        with self._marked_busy(gid):
            held = await self._intents.record("prepared", gid, then)
            await self.call(transaction, self.dialect.put, transaction.writes)
            await self._send_prepare(transaction, gid, held)
            transaction.is_over = True
            is_usable = not self.dialect.ties_prepared_to_connection
            self._transaction_pool.release(transaction.connection, is_usable=is_usable)
            await self._store.sync()
        await self._points.reach(crash_point.post)

    async def call(self, transaction: "SqlTransaction", function: Callable[..., T], *arguments: Any) -> T:
        """Call a dialect method within a transaction. Raises RpcError if the server refuses or is unreachable."""
        try:
            return await transaction.connection.call(function, *arguments)
        except Refused as refusal:
            raise RpcError(ErrorCode.TEMPORARILY_UNAVAILABLE, str(refusal)) from refusal
        except ConnectionLost as lost:
            transaction.connection.abandon()
            raise RpcError(ErrorCode.TEMPORARILY_UNAVAILABLE, f"the database is gone: {lost}") from lost

    @contextmanager
    def _marked_busy(self, gid: str) -> Iterator[None]:
        """Make a commit or rollback of this gid wait until the block ends."""
        done = self._busy[gid] = trio.Event()
        try:
            yield
        finally:
            del self._busy[gid]
            done.set()

    async def _send_prepare(self, transaction: "SqlTransaction", gid: str, held: list[HeldEvent]) -> None:
        """Run PREPARE and send its events. Without an answer the gid counts as in doubt, so it is resolved later."""
        is_outcome_known = False
        try:
            await self.call(transaction, self.dialect.prepare, gid)
            self._prepared[gid] = None
            self._events.send_held(held)
            is_outcome_known = True
        except RpcError as refusal:
            is_outcome_known = isinstance(refusal.__cause__, Refused)
            raise
        finally:
            if not is_outcome_known:
                self._prepared[gid] = None
                self._maybe_prepared.add(gid)
            self._intents.forget("prepared", gid)

    async def _begin(self, gid: str | None) -> Connection:
        lock_timeout_s = self._clock.true_seconds(self._lock_timeout)
        try:
            return await self._transaction_pool.acquire(self.dialect.begin, gid, lock_timeout_s)
        except ConnectionLost as lost:
            raise RpcError(ErrorCode.TEMPORARILY_UNAVAILABLE, f"the database is gone: {lost}") from lost

    async def _commit(self, transaction: "SqlTransaction") -> None:
        """Commit the writes and events. A read-only transaction rolls back instead, which removes its placeholders."""
        held = list(transaction.held.lines)
        if not transaction.writes and not held:
            return

        event_rows = dict(held)
        deletions = dict.fromkeys(self._sent_event_keys)  # Writing None deletes a row.
        self._sent_event_keys = []
        await self.call(transaction, self.dialect.put, {**transaction.writes, **event_rows, **deletions})
        await self._send_commit(transaction, event_keys=list(event_rows))

        if held:
            self._events.send_held(held)
            await self._store.sync()
            self._sent_event_keys.extend(event_rows)

    async def _send_commit(self, transaction: "SqlTransaction", event_keys: list[str]) -> None:
        """Run COMMIT and release the connection. Raises RpcError unless the transaction is known to be committed."""
        transaction.is_over = True
        is_usable = False
        try:
            await transaction.connection.call(self.dialect.commit)
            is_usable = True
        except ConnectionLost as lost:
            why = f"the database was gone before it had committed: {lost}"
            if not event_keys:  # No row can show whether it committed, so the outcome is indeterminate.
                raise RpcError(ErrorCode.CRASH, why) from lost
            if not await self._has_committed(event_keys[0]):
                raise RpcError(ErrorCode.TEMPORARILY_UNAVAILABLE, why) from lost
        finally:
            self._transaction_pool.release(transaction.connection, is_usable=is_usable)

    async def _has_committed(self, event_key: str) -> bool:
        """Resolve a commit whose answer was lost: kill its connection, then look for one of its event rows."""
        await self._kill_other_connections()
        return event_key in await self._read_event_rows()

    async def _kill_other_connections(self) -> None:
        """End this role's other connections on the server, so that none of their statements takes effect later."""
        await self._finisher_pool.call_until_answered(self.dialect.open)

    async def _read_event_rows(self) -> dict[str, bytes]:
        rows, _ = await self._finisher_pool.call_until_answered(self.dialect.scan, EVENT_PREFIX)
        return rows

    async def _roll_back(self, transaction: "SqlTransaction") -> None:
        transaction.is_over = True
        connection = transaction.connection
        was_lost = False
        try:
            if not connection.is_abandoned:
                await connection.call(self.dialect.rollback)
        except ConnectionLost:  # The server rolls back by itself when a connection ends.
            was_lost = True
        finally:
            self._transaction_pool.release(connection, is_usable=not was_lost and not connection.is_abandoned)

    async def _finish(self, gid: str, crash_point: Point, then: Then | None, *, commits: bool) -> bool:
        """Commit or roll back a prepared transaction. Return False if `gid` is not in doubt here."""
        await self._points.reach(crash_point.pre)
        while gid in self._busy:
            await self._busy[gid].wait()
        is_known = gid in self._prepared
        if is_known:
            with self._marked_busy(gid):
                await self._apply_decision(gid, then, commits=commits)
        await self._points.reach(crash_point.post)
        return is_known

    async def _apply_decision(self, gid: str, then: Then | None, *, commits: bool) -> None:
        """Finish a prepared transaction and send its events, unless another client has already finished it."""
        step: Step = "committed" if commits else "aborted"
        held = await self._intents.record(step, gid, then)

        may_be_unprepared = gid in self._maybe_prepared
        if may_be_unprepared:
            await self._kill_other_connections()  # Its PREPARE may still be running.
        finish = partial(self.dialect.finish, commits=commits)
        was_prepared, was_lost = await self._finisher_pool.call_until_answered(finish, gid)
        self._prepared.pop(gid, None)
        self._maybe_prepared.discard(gid)

        # After a lost connection, our own earlier attempt may have finished it, if it was ever prepared.
        if was_prepared or (was_lost and not may_be_unprepared):
            self._events.send_held(held)
        self._intents.forget(step, gid)
        await self._store.sync()


class SqlTransaction(LocalTransaction):
    """A transaction that takes its locks on the server and buffers its writes until the end."""

    def __init__(self, database: SqlDatabase, connection: Connection, gid: str | None) -> None:
        super().__init__(database, gid)
        self.connection = connection
        self.held = EventBuffer()
        self._call = partial(database.call, self)
        self._dialect = database.dialect
        self._locked_rows: dict[str, bytes | None] = {}

    async def lock(self, key: str) -> None:
        """Lock a row until the transaction ends; raises LockTimeout after the database's lock timeout."""
        if key not in self._locked_rows:
            self._locked_rows[key] = await self._call(self._dialect.get, key)

    def locked_row(self, key: str) -> bytes | None:
        return self._locked_rows[key]

    async def committed_rows(self, prefix: str) -> dict[str, bytes]:
        return await self._call(self._dialect.scan, prefix)


class _IntentLog:
    """Keeps the events of a two-phase commit step until the server has taken that step.

    Without it, a crash between the step and its event would make a correct pattern fail its checks.
    """

    def __init__(self, store: NodeStore, events: Events, prefix: str) -> None:
        self._store = store
        self._events = events
        self._prefix = prefix

    async def record(self, step: Step, gid: str, then: Then | None) -> list[HeldEvent]:
        """Call `then`, store the events that it emits durably, and return them unsent."""
        held = EventBuffer()
        if then is not None:
            with self._events.holding(held):
                then()
        if held.lines:
            self._store.write(self._key(step, gid), encode(held.lines))
            await self._store.sync()
        return held.lines

    def forget(self, step: Step, gid: str) -> None:
        """Delete an entry at the next sync."""
        self._store.write(self._key(step, gid), None)

    async def recover(self, prepared: Container[str]) -> None:
        """After a restart, send the events of the steps that the server took, and discard the others."""
        for key in sorted(key for key in self._store.memory if key.startswith(self._prefix)):
            step, _, gid = key.removeprefix(self._prefix).partition("/")
            # PREPARE adds a gid to the server's list, and a commit or rollback removes it.
            was_taken = gid in prepared if step == "prepared" else gid not in prepared
            if was_taken:
                decode = value_decoder(list[HeldEvent])
                self._events.send_held(decode(self._store.memory[key]))
            self._store.write(key, None)
        await self._store.sync()

    def _key(self, step: Step, gid: str) -> str:
        return f"{self._prefix}{step}/{gid}"
