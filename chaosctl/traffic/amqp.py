"""AMQP 0-9-1 with RabbitMQ's publisher confirms: https://www.rabbitmq.com/amqp-0-9-1-reference.

A publish or delivery is a method frame, a header frame and body frames. They are one message, which ends with the last
of them. Frames of other channels may come in between. A message is named after its exchange and routing key.

To *settle* a message is to ack, nack or reject it. Both sides refer to a message by its *delivery tag*, which counts
from 1 in each channel. `Meaning.exchange` is our number for related messages, and is not an AMQP exchange.
"""

import struct
from dataclasses import dataclass, field
from itertools import count, takewhile

from chaosctl.traffic.labels import Meaning, Outcome, Summary, mask
from chaosctl.traffic.stream import MAX_OPEN, Reading, Stream, Unreadable, check_bound

PROTOCOL_HEADER = b"AMQP\x00\x00\x09\x01"
FRAME_HEADER = struct.Struct(">BHI")
"""The kind of a frame, its channel and the size of its payload."""

FRAME_END = b"\xce"

# Kinds of frames.
METHOD = 1
HEADER = 2
BODY = 3
HEARTBEAT = 8

Method = tuple[int, int]
"""The numbers of a class and of its method."""

CHANNEL_CLOSE_OK = (20, 41)
CONFIRM_SELECT = (85, 10)
PUBLISH = (60, 40)
RETURN = (60, 50)
DELIVER = (60, 60)
GET = (60, 70)
GET_OK = (60, 71)
GET_EMPTY = (60, 72)
ACK = (60, 80)
REJECT = (60, 90)
NACK = (60, 120)
TX_SELECT = (90, 10)
TX_COMMIT = (90, 20)
TX_COMMIT_OK = (90, 21)
TX_ROLLBACK = (90, 30)
TX_ROLLBACK_OK = (90, 31)

SETTLEMENTS = {ACK: "ack", REJECT: "reject", NACK: "nack"}

OVERLAP_BYTES = 256
"""This much of a frame is searched again with the next, for an ID that lies across both."""


@dataclass
class Message:
    """A method with its content, if it has any."""

    meaning: Meaning = field(default_factory=Meaning)
    route: str = ""
    ids: frozenset[str] = frozenset()
    missing_bytes: int = 0
    overlap: bytes = b""


@dataclass
class Channel:
    """What labels depend on, within one channel."""

    next_publish_tag: int | None = None
    """None without publisher confirms."""
    transaction: Summary | None = None
    transaction_number: int = 0
    request: Meaning = field(default_factory=Meaning)
    """The latest get, commit or rollback."""


class Unsettled:
    """The messages of one direction that await an ack, by channel and delivery tag."""

    def __init__(self) -> None:
        self._channels: dict[int, dict[int, Message]] = {}
        self._size = 0

    def add(self, channel: int, tag: int, message: Message) -> None:
        messages = self._channels.setdefault(channel, {})
        if tag not in messages:
            self._size += 1
        messages[tag] = message
        if self._size > MAX_OPEN:  # No error: consumers with automatic acks never settle anything.
            fullest = max(self._channels.values(), key=len)
            del fullest[next(iter(fullest))]
            self._size -= 1

    def settle(self, channel: int, method: Method, arguments: bytes) -> Message:
        """Remove what an ack, nack or reject refers to. Return the last of those messages, with the IDs of all."""
        messages = self._channels.get(channel, {})
        last_tag = int.from_bytes(arguments[:8])
        is_multiple = method != REJECT and arguments[8] & 1
        if not is_multiple:
            tags = [last_tag]
        elif last_tag == 0:  # Stands for all outstanding messages.
            tags = list(messages)
        else:
            tags = list(takewhile(lambda tag: tag <= last_tag, messages))

        settled = [messages.pop(tag) for tag in tags if tag in messages]
        self._size -= len(settled)
        if not settled:
            return Message()
        ids = frozenset(request_id for message in settled for request_id in message.ids)
        return Message(settled[-1].meaning, settled[-1].route, ids)

    def close(self, channel: int) -> None:
        self._size -= len(self._channels.pop(channel, {}))


class Amqp:
    """The parser of one connection."""

    def __init__(self) -> None:
        self._exchanges = count(1)
        self._channels: dict[int, Channel] = {}
        self._published = Unsettled()
        self._delivered = Unsettled()

    def read_client(self, stream: Stream) -> Reading[None]:
        if (yield from stream.read(8)) != PROTOCOL_HEADER:
            raise Unreadable("unknown protocol")
        stream.end_message()
        yield from self._read_messages(stream, from_client=True)

    def read_server(self, stream: Stream) -> Reading[None]:
        yield from self._read_messages(stream, from_client=False)

    def _read_messages(self, stream: Stream, *, from_client: bool) -> Reading[None]:
        incomplete: dict[int, Message] = {}
        while True:
            header = yield from stream.read(FRAME_HEADER.size)
            kind, channel_id, size = FRAME_HEADER.unpack(header)
            payload = yield from _read_payload(stream, kind, size)

            message = incomplete.pop(channel_id, None) or Message()
            awaits_header = False
            if kind == METHOD:
                method = int.from_bytes(payload[:2]), int.from_bytes(payload[2:4])
                message = self._on_method(channel_id, method, payload[4:], from_client=from_client)
                awaits_header = method in (PUBLISH, RETURN, DELIVER, GET_OK)
            elif kind == HEADER:
                message.missing_bytes = int.from_bytes(payload[4:12])
            else:
                message.missing_bytes -= size
            message.ids |= stream.ids.find(message.overlap + payload)

            if awaits_header or message.missing_bytes > 0:
                message.overlap = payload[-OVERLAP_BYTES:] if kind == BODY else b""
                incomplete[channel_id] = message
                check_bound(incomplete, "channels")
            elif message.meaning.label or not incomplete:
                stream.end_message(message.meaning, message.ids)

    def _on_method(self, channel_id: int, method: Method, arguments: bytes, *, from_client: bool) -> Message:
        if method == CHANNEL_CLOSE_OK:  # The next channel with this ID counts its tags from 1 again.
            self._channels.pop(channel_id, None)
            self._published.close(channel_id)
            self._delivered.close(channel_id)
            return Message()
        self._channels.setdefault(channel_id, Channel())
        check_bound(self._channels, "channels")
        handle = self._on_client_method if from_client else self._on_server_method
        return handle(channel_id, method, arguments)

    def _on_client_method(self, channel_id: int, method: Method, arguments: bytes) -> Message:
        channel = self._channels[channel_id]
        message = Message()
        if method == PUBLISH:
            message.meaning = _write(channel, f"publish {_route(arguments[2:])}", next(self._exchanges))
            if channel.next_publish_tag:
                self._published.add(channel_id, channel.next_publish_tag, message)
                channel.next_publish_tag += 1
        elif method in SETTLEMENTS:
            message = self._delivered.settle(channel_id, method, arguments)
            label = f"{SETTLEMENTS[method]} {message.route}".rstrip()
            message.meaning = _write(channel, label, message.meaning.exchange)
        elif method == GET:
            queue, _ = _split_string(arguments[2:])
            channel.request = message.meaning = Meaning(f"get {mask(queue)}", next(self._exchanges))
        elif method == CONFIRM_SELECT:
            channel.next_publish_tag = channel.next_publish_tag or 1
        elif method in (TX_COMMIT, TX_ROLLBACK) and channel.transaction:
            label = channel.transaction.after("commit" if method == TX_COMMIT else "rollback")
            commits = method == TX_COMMIT and bool(channel.transaction.labels)
            channel.request = message.meaning = Meaning(label, channel.transaction_number, commits)
        if method in (TX_SELECT, TX_COMMIT, TX_ROLLBACK):
            channel.transaction = Summary()
            channel.transaction_number = next(self._exchanges)
        return message

    def _on_server_method(self, channel_id: int, method: Method, arguments: bytes) -> Message:
        request = self._channels[channel_id].request
        message = Message()
        if method == DELIVER:
            _consumer, delivery = _split_string(arguments)
            message = self._on_delivery(channel_id, delivery)
            message.meaning = Meaning(f"deliver {message.route}", next(self._exchanges))
        elif method == GET_OK:
            message = self._on_delivery(channel_id, arguments)
            message.meaning = request.answer()
        elif method == GET_EMPTY:
            message.meaning = request.answer(Outcome.EMPTY)
        elif method in (TX_COMMIT_OK, TX_ROLLBACK_OK):
            message.meaning = request.answer()
        elif method in (ACK, NACK):
            message = self._published.settle(channel_id, method, arguments)
            message.meaning = message.meaning.answer(Outcome.OK if method == ACK else Outcome.ERROR)
        elif method == RETURN:
            _reason, route = _split_string(arguments[2:])
            message.meaning = Meaning(f"return {_route(route)}", next(self._exchanges))
        return message

    def _on_delivery(self, channel_id: int, arguments: bytes) -> Message:
        message = Message(route=_route(arguments[9:]))  # After the tag and the flag "redelivered".
        self._delivered.add(channel_id, int.from_bytes(arguments[:8]), message)
        return message


def _read_payload(stream: Stream, kind: int, size: int) -> Reading[bytes]:
    if kind not in (METHOD, HEADER, BODY, HEARTBEAT):
        raise ValueError("no kind of frame")
    payload = yield from stream.read(size)
    if (yield from stream.read(1)) != FRAME_END:
        raise ValueError("no end of frame")
    return payload


def _write(channel: Channel, label: str, exchange: int) -> Meaning:
    """A publish or ack takes effect at once, unless its channel uses transactions."""
    if channel.transaction is None:
        return Meaning(label, exchange, commits=True)
    channel.transaction.add(label)
    return Meaning(label, channel.transaction_number)


def _route(arguments: bytes) -> str:
    exchange, rest = _split_string(arguments)
    key, _ = _split_string(rest)
    if key.startswith(b"amq."):  # The broker made up this name, in base64.
        key = b"amq.*"
    return "/".join(mask(name) for name in (exchange, key) if name)


def _split_string(data: bytes) -> tuple[bytes, bytes]:
    """Return a short string, and the bytes after it."""
    end = 1 + data[0]
    return data[1:end], data[end:]
