"""A role's `MessageBroker` on Redis Streams.

Delivery is at least once: a message that its consumer does not acknowledge in time comes again. These messages bypass
the runner's network, so message faults and partitions do not affect them.
"""

from collections.abc import Awaitable, Callable

import msgspec
import trio

from chaosctl.backends.connection import RETRY_S, Connection, ConnectionLost
from chaosctl.backends.redis import RedisStreams
from chaosctl.node.calls import Incarnation
from chaosctl.node.messages import ErrorCode, Message, RpcError
from chaosctl.node.points import Point
from chaosctl.node.role import M
from chaosctl.node.wire import encode, value_decoder

MAX_CONCURRENT_CALLS = 16


class StreamBroker:
    """Implements role.MessageBroker for one role of one incarnation."""

    def __init__(self, folder: str, incarnation: Incarnation, role: str) -> None:
        self._client = RedisStreams(folder)
        self._incarnation = incarnation
        self._role = role
        self._limiter = trio.CapacityLimiter(MAX_CONCURRENT_CALLS)
        self._idle: list[Connection] = []

    async def publish(self, queue: str, body: Message, name: str, point: str = "publish") -> bool:
        """Publish a message and wait for the broker's acknowledgement. Raises RpcError if none comes."""
        crash_point = Point.of(self._role, point)
        await self._incarnation.points.reach(crash_point.pre)
        payload = encode(_Envelope(self._incarnation.node_id, name, msgspec.Raw(encode(body))))
        connection = self._idle.pop() if self._idle else Connection(self._client, self._limiter)
        try:
            await connection.call(self._client.publish, queue, name, payload)
        except ConnectionLost as lost:
            connection.abandon()
            raise RpcError(ErrorCode.TEMPORARILY_UNAVAILABLE, f"the message broker is gone: {lost}") from lost
        self._idle.append(connection)
        await self._incarnation.points.reach(crash_point.post)
        return True

    def subscribe(self, queue: str, kind: type[M], take: Callable[[M], Awaitable[bool]]) -> None:
        """Call `take` for each message, in the background. It returns True to acknowledge the message."""
        self._incarnation.spawn(self._consume, queue, kind, take)

    async def _consume(self, queue: str, kind: type[M], take: Callable[[M], Awaitable[bool]]) -> None:
        while True:
            connection = Connection(self._client, self._limiter)
            try:
                await connection.call(self._client.open, queue)
                while True:
                    for entry_id, payload in await connection.call(self._client.fetch, queue):
                        if await take(_decode(payload, kind)):
                            await self._acknowledge(connection, queue, entry_id)
            except ConnectionLost:
                connection.abandon()
            await trio.sleep(RETRY_S)

    async def _acknowledge(self, connection: Connection, queue: str, entry_id: bytes) -> None:
        name = Point.of(self._role, "acknowledge")
        await self._incarnation.points.reach(name.pre)
        await connection.call(self._client.acknowledge, queue, entry_id)
        await self._incarnation.points.reach(name.post)


class _Envelope(msgspec.Struct):
    """A message as it is stored in Redis."""

    src: str
    name: str
    body: msgspec.Raw


def _decode(payload: bytes, kind: type[M]) -> M:
    envelope: _Envelope = value_decoder(_Envelope)(payload)
    body: M = value_decoder(kind)(bytes(envelope.body))
    body.src = envelope.src
    return body
