"""A real message broker as roles see it (role.MessageBroker), over Redis Streams.

A message is the broker's when that has acknowledged it, and is delivered at least once: again where its consumer did
not acknowledge it in time. What passes through a broker passes no network of the runner's: faults on messages and
links do not see it. Calls run in worker threads, as those to databases do (connection.py).
"""

from collections import defaultdict
from collections.abc import Awaitable, Callable
from typing import Any

import msgspec
import trio

from chaosctl.backends.connection import Connection, Lost
from chaosctl.backends.redis import RedisStreams
from chaosctl.node.calls import Incarnation
from chaosctl.node.events import HeldEvent
from chaosctl.node.messages import ErrorCode, Message, RpcError
from chaosctl.node.points import Point
from chaosctl.node.role import M
from chaosctl.node.wire import encode, value_decoder

THREADS = 16
"""Calls to the broker under way at once; further ones wait."""

RETRY_S = 0.05
"""How often a broker that is down is tried again."""


class Posted(msgspec.Struct):
    """A message as the broker keeps it: who published what, under which name."""

    src: str
    name: str
    body: msgspec.Raw


class StreamBroker:
    """Implements role.MessageBroker for one role of one incarnation."""

    def __init__(self, folder: str, shared: Incarnation, role: str) -> None:
        self._client, self._shared, self._role = RedisStreams(folder), shared, role
        self._limiter = trio.CapacityLimiter(THREADS)
        self._idle: list[Connection] = []

    async def publish(self, queue: str, body: Message, name: str, point: str = "publish") -> bool:
        """Give the broker a message and wait for its acknowledgement; raises RpcError where that does not come."""
        passed = Point.of(self._role, point)
        await self._shared.points.reach(passed.pre)
        payload = encode(Posted(self._shared.node_id, name, msgspec.Raw(encode(body))))
        connection = self._idle.pop() if self._idle else Connection(self._client, self._limiter)
        try:
            await connection.call(self._client.publish, queue, name, payload)
        except Lost as lost:
            connection.abandon()
            raise RpcError(ErrorCode.TEMPORARILY_UNAVAILABLE, f"the message broker is gone: {lost}") from lost
        self._idle.append(connection)
        await self._shared.points.reach(passed.post)
        return True

    def subscribe(self, queue: str, kind: type[M], take: Callable[[M], Awaitable[bool]]) -> None:
        """Consume a queue from now on."""
        self._shared.spawn(self._consume, queue, kind, take)

    async def _consume(self, queue: str, kind: type[M], take: Callable[[M], Awaitable[bool]]) -> None:
        while True:
            connection = Connection(self._client, self._limiter)
            try:
                await connection.call(self._client.open, queue)
                while True:
                    for token, payload in await connection.call(self._client.fetch, queue):
                        if await take(_read(payload, kind)):
                            await self._acknowledge(connection, queue, token)
            except Lost:
                connection.abandon()
            await trio.sleep(RETRY_S)

    async def _acknowledge(self, connection: Connection, queue: str, token: Any) -> None:
        name = Point.of(self._role, "acknowledge")
        await self._shared.points.reach(name.pre)
        await connection.call(self._client.acknowledge, queue, token)
        await self._shared.points.reach(name.post)


def _read(payload: bytes, kind: type[M]) -> M:
    posted: Posted = value_decoder(Posted)(payload)
    body: M = value_decoder(kind)(bytes(posted.body))
    body.src = posted.src
    return body


TOLD = "told"
"""The table of durable events that the runner may not have heard of."""

Entries = dict[str, dict[bytes, bytes]]
"""Key to its entries, id to value: one, or several where the answer to a write was lost; the last of them counts."""


class StreamStore:
    """Implements role.Store in Redis, for the broker of a message transaction: Redis is its disk then.

    Each table (what stands before the first slash of a key) is a stream, each key an entry. A sync puts all that was
    written in one MULTI: new entries, removals, and durable events (`held`). Memory is what Redis has, and is read anew
    whenever the connection broke: what Redis has forgotten is forgotten here.
    """

    def __init__(self, folder: str, shared: Incarnation, role: str) -> None:
        self._client, self._shared, self._role = RedisStreams(folder), shared, role
        self._connection = self._connect()
        self._entries: Entries = {}
        self._memory: dict[str, bytes] = {}
        self._dirty: dict[str, bytes | None] = {}
        self._one_sync = trio.Lock()
        self.held: list[HeldEvent] = []

    async def open(self) -> None:
        """Read what Redis has, and tell what the last incarnation could not; waits for Redis."""
        await self._read_all()
        told = sorted(key for key in self._entries if key.startswith(f"{TOLD}/"))
        lines = [(key.removeprefix(TOLD), self._memory[key]) for key in told]
        self._shared.events.send_held(lines)
        await self._shared.store.sync()
        self._dirty |= dict.fromkeys(told)

    def put(self, key: str, value: object) -> None:
        """Set a key, in memory; the value is encoded now, so no object is shared."""
        self._memory[key] = self._dirty[key] = encode(value)

    def get(self, key: str, kind: Any, default: Any = None) -> Any:
        """Return the key's value decoded as `kind`, or the default."""
        value = self._memory.get(key)
        return default if value is None else value_decoder(kind)(value)

    def delete(self, key: str) -> None:
        """Forget a key, in memory."""
        self._memory.pop(key, None)
        self._dirty[key] = None

    def scan(self, prefix: str, kind: Any) -> dict[str, Any]:
        """Return all keys that begin with the prefix, in order of key, decoded as `kind`."""
        decode = value_decoder(kind)
        return {key: decode(value) for key, value in sorted(self._memory.items()) if key.startswith(prefix)}

    async def sync(self, point: str = "sync") -> None:
        """Return when Redis has acknowledged all that memory showed at the call, however long it is gone."""
        name = Point.of(self._role, point)
        await self._shared.points.reach(name.pre)
        async with self._one_sync:
            await self._write_all()
        await self._shared.points.reach(name.post)

    async def _write_all(self) -> None:
        held, self.held = self.held, []
        changes, self._dirty = self._dirty, {}
        changes |= {TOLD + key: line for key, line in held}
        is_done = False
        try:
            while changes and not is_done:
                is_done = await self._try_to_write(changes)
            is_done = True
        finally:
            if not is_done:  # Cancelled: the next sync writes it.
                self.held, self._dirty = held + self.held, changes | self._dirty
                self._replace_connection()
        if held:
            self._shared.events.send_held(held)
            await self._shared.store.sync()
            self._dirty |= dict.fromkeys(TOLD + key for key, _ in held)

    async def _try_to_write(self, changes: dict[str, bytes | None]) -> bool:
        """Write, and return whether Redis has acknowledged it; where not, what it has is read again."""
        try:
            await self._write(changes)
        except Lost:
            await self._reconnect()
            await self._read_again(changes)
            return False
        return True

    async def _write(self, changes: dict[str, bytes | None]) -> None:
        rows = [(self._stream(key), key, list(self._entries.get(key, ())), value) for key, value in changes.items()]
        numbers = await self._connection.call(self._client.replace, rows)
        for (key, value), number in zip(changes.items(), numbers, strict=True):
            self._entries.pop(key, None)
            if value is not None:
                self._entries[key] = {number: value}

    async def _read_all(self) -> None:
        """Read what Redis has, however long it is gone."""
        while True:
            try:
                return await self._read()
            except Lost:
                await self._reconnect()

    async def _read(self) -> None:
        rows = await self._connection.call(self._client.read_all, self._stream(""))
        entries: defaultdict[str, dict[bytes, bytes]] = defaultdict(dict)
        for number, key, value in rows:
            entries[key][number] = value
        self._entries = dict(entries)
        self._memory = {key: list(found.values())[-1] for key, found in entries.items()}

    async def _read_again(self, changes: dict[str, bytes | None]) -> None:
        """Read what Redis has after it was gone; what was written since stands, and is written again."""
        await self._read_all()
        for key, value in (changes | self._dirty).items():
            if value is None:
                self._memory.pop(key, None)
            elif not key.startswith(TOLD):
                self._memory[key] = value

    async def _reconnect(self) -> None:
        self._replace_connection()
        await trio.sleep(RETRY_S)

    def _replace_connection(self) -> None:
        self._connection.abandon()
        self._connection = self._connect()

    def _connect(self) -> Connection:
        return Connection(self._client, trio.CapacityLimiter(1))

    def _stream(self, key: str) -> str:
        return f"{self._role}.{key.partition('/')[0]}"
