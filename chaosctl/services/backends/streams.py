"""A role's `MessageBroker` on Redis Streams.

A queue is a stream with one consumer group (Redis manual, "Streams"). Acknowledged entries are deleted, so the length
of a stream is its backlog. If Redis loses a stream in a crash, the next read creates it again.

Delivery is at least once: a message that its consumer does not acknowledge in time comes again. These messages bypass
the runner's network, so message faults and partitions do not affect them.

Publishing and acknowledging each have a *point*, a named place at which an experiment can crash the node. For example,
a crash just before the acknowledgement makes a consumer handle a message twice.
"""

from collections.abc import Awaitable, Callable
from typing import Any, NamedTuple

import msgspec
import trio
from redis.exceptions import ResponseError

from chaosctl.node.incarnation import Incarnation
from chaosctl.node.messages import ErrorCode, Message, RpcError
from chaosctl.node.points import Point
from chaosctl.node.role import MessageT
from chaosctl.node.wire import encode, value_decoder
from chaosctl.services.backends.connection import RETRY_S, BackendConnection, ConnectionLost
from chaosctl.services.backends.redis import Client, RedisConnector, translate_errors

MAX_CONCURRENT_CALLS = 16

GROUP = CONSUMER = "consumer"
"""Each queue has one consumer group with one consumer."""

FETCH_WAIT_MS = 100

REDELIVER_MS = 500
"""A message that stays unacknowledged for this long is delivered again."""

FETCH_BATCH_SIZE = 16


class StreamBroker:
    """Implements `MessageBroker` for one role, from one start of its node until the next crash."""

    def __init__(self, folder: str, incarnation: Incarnation, role: str) -> None:
        self._connector = RedisConnector(folder)
        self._incarnation = incarnation
        self._role = role
        self._limiter = trio.CapacityLimiter(MAX_CONCURRENT_CALLS)
        self._idle: list[BackendConnection] = []

    async def publish(self, queue: str, body: Message, name: str, point: str = "publish") -> bool:
        """Publish a message and wait for the broker's acknowledgement. Raises RpcError if none comes.

        The result says whether the broker has acknowledged the message. Here it is always True.
        """
        crash_point = Point.of(self._role, point)
        await self._incarnation.points.reach(crash_point.pre)
        payload = encode(_Envelope(self._incarnation.node_id, name, msgspec.Raw(encode(body))))

        connection = self._idle.pop() if self._idle else BackendConnection(self._connector, self._limiter)
        code = ErrorCode.TEMPORARILY_UNAVAILABLE
        try:
            await connection.open()
            code = ErrorCode.CRASH  # From here on, Redis may store the message although we get no response.
            await connection.call(publish, queue, name, payload)
        except ConnectionLost as lost:
            connection.abandon()
            raise RpcError(code, f"the message broker is unavailable: {lost}") from lost
        self._idle.append(connection)

        await self._incarnation.points.reach(crash_point.post)
        return True

    def subscribe(self, queue: str, kind: type[MessageT], handle: Callable[[MessageT], Awaitable[bool]]) -> None:
        """Call `handle` for each message, in the background. It returns True to acknowledge the message."""
        self._incarnation.spawn(self._consume, queue, kind, handle)

    async def _consume(self, queue: str, kind: type[MessageT], handle: Callable[[MessageT], Awaitable[bool]]) -> None:
        """Hand the messages of a queue to `handle` for ever, and connect again whenever Redis has gone."""
        while True:
            connection = BackendConnection(self._connector, self._limiter)
            try:
                await connection.call(create_queue, queue)
                while True:
                    for delivery in await connection.call(fetch, queue):
                        is_handled = await handle(_decode(delivery.payload, kind))
                        if is_handled:
                            await self._acknowledge(connection, queue, delivery.entry_id)
            except ConnectionLost:
                connection.abandon()
            await trio.sleep(RETRY_S)

    async def _acknowledge(self, connection: BackendConnection, queue: str, entry_id: bytes) -> None:
        crash_point = Point.of(self._role, "acknowledge")
        await self._incarnation.points.reach(crash_point.pre)
        await connection.call(acknowledge, queue, entry_id)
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


# The commands to Redis. They block, and raise ConnectionLost.


class QueuedMessage(NamedTuple):
    """A message from a queue. `entry_id` serves to acknowledge it."""

    entry_id: bytes
    payload: bytes


@translate_errors()
def create_queue(client: Client, queue: str) -> None:
    """Create the stream and its consumer group, unless they exist."""
    try:
        client.xgroup_create(queue, GROUP, id="0", mkstream=True)
    except ResponseError as error:
        # BUSYGROUP only means that the group exists already.
        if not str(error).startswith("BUSYGROUP"):
            raise


@translate_errors()
def publish(client: Client, queue: str, name: str, payload: bytes) -> None:
    """Append a message. Redis does not deduplicate by `name`, so a retry is delivered twice."""
    client.xadd(queue, {"name": name, "posted": payload})


@translate_errors()
def fetch(client: Client, queue: str) -> list[QueuedMessage]:
    """Return the messages that are due for redelivery. If there are none, wait up to FETCH_WAIT_MS for new ones."""
    try:
        _cursor, entries, *_ = client.xautoclaim(queue, GROUP, CONSUMER, REDELIVER_MS, count=FETCH_BATCH_SIZE)
        if not entries:
            # ">" asks for the entries that the group has never been given.
            response = client.xreadgroup(GROUP, CONSUMER, {queue: ">"}, count=FETCH_BATCH_SIZE, block=FETCH_WAIT_MS)
            entries = _stream_entries(response)
    except ResponseError as error:
        # NOGROUP means that Redis has lost the stream, which we then create again.
        if not str(error).startswith("NOGROUP"):
            raise
        create_queue(client, queue)
        return []
    return [QueuedMessage(entry_id, fields[b"posted"]) for entry_id, fields in entries]


@translate_errors()
def acknowledge(client: Client, queue: str, entry_id: bytes) -> None:
    client.xack(queue, GROUP, entry_id)  # In two steps: a pipeline would open a connection of its own.
    client.xdel(queue, entry_id)


def _stream_entries(response: Any) -> list[Any]:
    """Return the entries in a response to XREADGROUP for one stream.

    The shape of the response depends on the version of Redis's protocol. It is `[(stream, entries)]` in RESP2, and
    `{stream: [entries]}` in RESP3.
    """
    if isinstance(response, dict):
        batches = [batch for stream_batches in response.values() for batch in stream_batches]
    else:
        batches = [batch for _stream, batch in response or ()]
    return [entry for batch in batches for entry in batch]
