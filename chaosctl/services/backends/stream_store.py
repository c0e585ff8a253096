"""A role's `Store` in Redis, so that Redis acts as the disk of a transactional message broker.

Each table, the part of a key before its first slash, is a stream, and each key is an entry. The role works on a
cache in memory, and a sync writes all its changes in one Redis transaction. A broken connection may mean that Redis has
crashed. The cache is then loaded again, so that the role loses whatever Redis has lost.

A *durable event* is a role's report to the runner that must arrive only if the writes before it are stored:

    1. It waits in `held`. A crash loses it, together with those writes.
    2. A sync stores both in Redis, the event in `EVENT_TABLE`. After a crash, `open` finds it there, and does step 3.
    3. It moves to the *outbox* on the node's own disk, which sends it to the runner (node/reporter.py).
    4. The next sync deletes it from Redis.
"""

from collections.abc import Iterable
from typing import Any, NamedTuple

import trio

from chaosctl.node.incarnation import Incarnation
from chaosctl.node.points import Point
from chaosctl.node.reporter import HeldEvent
from chaosctl.node.wire import encode, value_decoder
from chaosctl.services.backends.connection import RETRY_S, BackendConnection, ConnectionLost
from chaosctl.services.backends.redis import Client, RedisConnector, translate_errors

EVENT_TABLE = "told"
"""The table of durable events that the runner may not have yet. "/event/..." is stored as "told/event/..."."""


class StreamStore:
    """Implements `role.Store`. Reads and writes use a cache in memory until `sync`."""

    def __init__(self, folder: str, incarnation: Incarnation, role: str) -> None:
        self._connector = RedisConnector(folder)
        self._incarnation = incarnation
        self._role = role
        self._connection = self._new_connection()
        # The IDs of the stream entries that Redis has for each key. A retried write can leave several for one key.
        self._entry_ids: dict[str, list[bytes]] = {}
        self._cache: dict[str, bytes] = {}  # What the role sees.
        self._dirty: dict[str, bytes | None] = {}  # What the next sync writes. None deletes a key.
        self._sync_lock = trio.Lock()
        self.held: list[HeldEvent] = []
        """Durable events since the last sync. The node's event reporter appends to this list."""

    async def open(self) -> None:
        """Wait for Redis, load its data, and send the events that a crash held back."""
        await self._load()
        event_keys = sorted(key for key in self._cache if key.startswith(f"{EVENT_TABLE}/"))
        events = [HeldEvent(key.removeprefix(EVENT_TABLE), self._cache[key]) for key in event_keys]
        await self._send_events(events)

    def put(self, key: str, value: object) -> None:
        self._cache[key] = self._dirty[key] = encode(value)

    def get(self, key: str, kind: Any, default: Any = None) -> Any:
        value = self._cache.get(key)
        return default if value is None else value_decoder(kind)(value)

    def delete(self, key: str) -> None:
        self._cache.pop(key, None)
        self._dirty[key] = None

    def scan(self, prefix: str, kind: Any) -> dict[str, Any]:
        decode = value_decoder(kind)
        return {key: decode(value) for key, value in sorted(self._cache.items()) if key.startswith(prefix)}

    async def sync(self, point: str = "sync") -> None:
        """Wait until Redis has acknowledged all earlier writes. Retries for as long as Redis is down."""
        crash_point = Point.of(self._role, point)
        await self._incarnation.points.reach(crash_point.pre)
        async with self._sync_lock:
            await self._flush()
        await self._incarnation.points.reach(crash_point.post)

    # Writing to Redis

    async def _flush(self) -> None:
        """Store the dirty keys and the held events together, and then send the events."""
        # Take both before the first await: other handlers write while we wait for Redis.
        held, self.held = self.held, []
        changes, self._dirty = self._dirty, {}
        changes |= {EVENT_TABLE + key: line for key, line in held}
        if not changes:
            return

        is_written = False
        try:
            await self._write_until_answered(changes)
            is_written = True
        finally:
            if not is_written:  # We were cancelled, so put the changes and events back for the next sync.
                self.held = held + self.held
                self._dirty = changes | self._dirty
                # Redis may have added entries whose IDs we lack. So the next write must reconnect, and reload them.
                self._connection.abandon()

        if held:
            await self._send_events(held)

    async def _send_events(self, events: list[HeldEvent]) -> None:
        """Send stored events to the runner, and let the next sync delete them from Redis."""
        self._incarnation.events.move_to_outbox(events)
        await self._incarnation.store.sync()  # The events leave once the node's own store has synced them.
        for key, _line in events:
            self._dirty[EVENT_TABLE + key] = None

    async def _write_until_answered(self, changes: dict[str, bytes | None]) -> None:
        while True:
            try:
                return await self._write(changes)
            except ConnectionLost:
                await self._reconnect()
                await self._reload(changes)

    async def _write(self, changes: dict[str, bytes | None]) -> None:
        replacements = [
            KeyChange(self._stream_of(key), key, self._entry_ids.get(key, []), value) for key, value in changes.items()
        ]
        new_ids = await self._connection.call(_replace, replacements)
        for change, new_id in zip(replacements, new_ids, strict=True):
            if change.value is None:
                self._entry_ids.pop(change.key, None)
            else:
                self._entry_ids[change.key] = [new_id]

    def _stream_of(self, key: str) -> str:
        table, _, _rest = key.partition("/")
        return f"{self._role}.{table}"

    # Reading from Redis

    async def _load(self) -> None:
        """Load the cache, and retry until Redis answers."""
        entries = None
        while entries is None:
            try:
                entries = await self._connection.call(_read_all, f"{self._role}.")
            except ConnectionLost:
                await self._reconnect()
        self._cache = {entry.key: entry.value for entry in entries}  # The last entry of a key wins.
        self._entry_ids = {}
        for entry in entries:
            self._entry_ids.setdefault(entry.key, []).append(entry.id)

    async def _reload(self, changes: dict[str, bytes | None]) -> None:
        """Load the cache again, and reapply the writes that Redis has not acknowledged."""
        await self._load()
        for key, value in (changes | self._dirty).items():
            if value is None:
                self._cache.pop(key, None)
            elif not key.startswith(f"{EVENT_TABLE}/"):
                self._cache[key] = value

    # The connection

    async def _reconnect(self) -> None:
        self._connection.abandon()
        self._connection = self._new_connection()
        await trio.sleep(RETRY_S)

    def _new_connection(self) -> BackendConnection:
        return BackendConnection(self._connector, trio.CapacityLimiter(1))


# The commands to Redis. They block, and raise ConnectionLost.

UNUSED_ID = b"0-1"
"""No entry has this id, so deleting it does nothing."""


class KeyChange(NamedTuple):
    """Replaces the stream entries of one key. A `value` of None deletes the key."""

    stream: str
    key: str
    old_ids: list[bytes]
    value: bytes | None


class StreamEntry(NamedTuple):
    """A stream entry that stores the value of a key."""

    id: bytes
    key: str
    value: bytes


@translate_errors()
def _read_all(client: Client, prefix: str) -> list[StreamEntry]:
    """Return every entry in the streams that start with `prefix`, in stream order."""
    names = sorted(client.scan_iter(f"{prefix}*", count=1000))
    entries = [entry for name in names for entry in client.xrange(name)]
    return [StreamEntry(entry_id, fields[b"key"].decode(), fields[b"value"]) for entry_id, fields in entries]


@translate_errors()
def _replace(client: Client, changes: Iterable[KeyChange]) -> list[bytes]:
    """Apply the changes atomically, and return the new id for each (empty for a deletion).

    Redis runs the commands between MULTI and EXEC as one transaction. We send them by hand, because the driver's
    pipeline would open a second connection, which a cancellation could not shut down.
    """
    commands: list[tuple[str | bytes, ...]] = [("MULTI",)]
    for change in changes:
        # Each change is exactly two commands, so that every second result is its new id. A key without old entries
        # deletes an unused id, and a deletion sends ECHO in place of XADD.
        old_ids = change.old_ids or [UNUSED_ID]
        commands.append(("XDEL", change.stream, *old_ids))
        if change.value is None:
            commands.append(("ECHO", ""))
        else:
            commands.append(("XADD", change.stream, "*", "key", change.key, "value", change.value))
    commands.append(("EXEC",))

    client.connection.send_packed_command(client.connection.pack_commands(commands))
    answers = [client.connection.read_response() for _ in commands]
    results = answers[-1]  # The answer to EXEC has the results of all commands.
    for result in results:
        if isinstance(result, Exception):  # The driver raises no error that is nested in a response.
            raise result
    return list(results[1::2])
