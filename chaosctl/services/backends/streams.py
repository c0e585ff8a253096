"""A role's `MessageBroker` on Redis Streams.

Delivery is at least once: a message that its consumer does not acknowledge in time comes again. These messages bypass
the runner's network, so message faults and partitions do not affect them.

Publishing and acknowledging each pass a *crash point*: a named step, just before or after which a fault can crash the
node. For example, a crash just before the acknowledgement makes a consumer handle a message twice.
"""

from collections.abc import Awaitable, Callable

import msgspec
import trio

from chaosctl.node.incarnation import Incarnation
from chaosctl.node.messages import ErrorCode, Message, RpcError
from chaosctl.node.points import Point
from chaosctl.node.role import MessageT
from chaosctl.node.wire import encode, value_decoder
from chaosctl.services.backends.connection import RETRY_S, Connection, ConnectionLost
from chaosctl.services.backends.redis import RedisStreams

MAX_CONCURRENT_CALLS = 16


class StreamBroker:
    """Implements `MessageBroker` for one role, from one start of its node until the next crash."""

    def __init__(self, folder: str, incarnation: Incarnation, role: str) -> None:
        self._client = RedisStreams(folder)
        self._incarnation = incarnation
        self._role = role
        self._limiter = trio.CapacityLimiter(MAX_CONCURRENT_CALLS)
        self._idle: list[Connection] = []

    async def publish(self, queue: str, body: Message, name: str, point: str = "publish") -> bool:
        """Publish a message and wait for the broker's acknowledgement. Raises RpcError if none comes.

        The result says whether the broker has acknowledged the message. Here it is always True.
        """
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

    def subscribe(self, queue: str, kind: type[MessageT], handle: Callable[[MessageT], Awaitable[bool]]) -> None:
        """Call `handle` for each message, in the background. It returns True to acknowledge the message."""
        self._incarnation.spawn(self._consume, queue, kind, handle)

    async def _consume(self, queue: str, kind: type[MessageT], handle: Callable[[MessageT], Awaitable[bool]]) -> None:
        """Hand the messages of a queue to `handle` for ever, and connect again whenever Redis has gone."""
        while True:
            connection = Connection(self._client, self._limiter)
            try:
                await connection.call(self._client.create_queue, queue)
                while True:
                    for delivery in await connection.call(self._client.fetch, queue):
                        is_handled = await handle(_decode(delivery.payload, kind))
                        if is_handled:
                            await self._acknowledge(connection, queue, delivery.entry_id)
            except ConnectionLost:
                connection.abandon()
            await trio.sleep(RETRY_S)

    async def _acknowledge(self, connection: Connection, queue: str, entry_id: bytes) -> None:
        crash_point = Point.of(self._role, "acknowledge")
        await self._incarnation.points.reach(crash_point.pre)
        await connection.call(self._client.acknowledge, queue, entry_id)
        await self._incarnation.points.reach(crash_point.post)


class _Envelope(msgspec.Struct):
    """A message as it is stored in Redis."""

    src: str
    name: str
    body: msgspec.Raw


def _decode(payload: bytes, kind: type[MessageT]) -> MessageT:
    envelope: _Envelope = value_decoder(_Envelope)(payload)
    body: MessageT = value_decoder(kind)(bytes(envelope.body))
    body.src = envelope.src
    return body
