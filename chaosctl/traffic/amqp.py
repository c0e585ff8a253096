"""Labels for AMQP 0-9-1 with RabbitMQ's publisher confirms: https://www.rabbitmq.com/amqp-0-9-1-reference.

A connection carries several *channels*. A publish or a delivery is a method frame, a header frame and body frames, with
frames of other channels in between. They count as one message, which ends with the last of them. It is named after its
*route*: the AMQP exchange and the routing key, as in `publish shop/orders`.

To *settle* a message is to ack, nack or reject it. Such a frame has only the message's *delivery tag*, which counts
from 1 in each channel. So the parser remembers unsettled messages, to give an ack the route and the IDs of its message.

A *label* is the name by which a fault can aim at a message. The *IDs* are those of clients' requests,
which a report follows through the application. Two words have a second meaning in this package: `Meaning.exchange` is a
number that related messages share, and a `Frame` is a whole message. Neither is AMQP's.
"""

import struct
from dataclasses import dataclass, field
from itertools import count, takewhile

from chaosctl.traffic.labels import AnswerKind, LabelList, Meaning, mask_name
from chaosctl.traffic.stream import MAX_TABLE_ENTRIES, ByteStream, Parsing, Unreadable, check_table_size

PROTOCOL_HEADER = b"AMQP\x00\x00\x09\x01"
FRAME_HEADER = struct.Struct(">BHI")
"""The kind of a frame, its channel and the size of its payload."""

FRAME_END = b"\xce"

# Kinds of frames.
METHOD_FRAME = 1
HEADER_FRAME = 2
BODY_FRAME = 3
HEARTBEAT_FRAME = 8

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

METHODS_WITH_CONTENT = (PUBLISH, RETURN, DELIVER, GET_OK)

METHOD_ID_BYTES = 4
TAG_BYTES = 8
RESERVED_BYTES = 2
"""The arguments of a publish or a get start with an unused field of this size, and those of a return with a code."""

OVERLAP_BYTES = 256
"""This much of a frame is searched again with the next, for an ID that lies across both."""


@dataclass
class Message:
    """A method with its content, if it has any."""

    meaning: Meaning = field(default_factory=Meaning)
    route: str = ""
    ids: frozenset[str] = frozenset()
    """The followed request IDs in its frames so far."""
    missing_bytes: int = 0
    """How much of its body is still to come."""
    overlap: bytes = b""
    """The end of its previous body frame."""


@dataclass
class Channel:
    """What labels depend on, within one channel."""

    next_publish_tag: int | None = None
    """None without publisher confirms."""
    transaction: LabelList | None = None
    """The writes since the last commit or rollback. None unless the channel uses transactions."""
    transaction_number: int = 0
    """The `Meaning.exchange` that they share."""
    request: Meaning = field(default_factory=Meaning)
    """The latest get, commit or rollback."""


class UnsettledMessages:
    """The messages of one direction that await an ack, by channel and delivery tag."""

    def __init__(self) -> None:
        self._channels: dict[int, dict[int, Message]] = {}
        self._size = 0

    def add(self, channel: int, tag: int, message: Message) -> None:
        messages = self._channels.setdefault(channel, {})
        if tag not in messages:
            self._size += 1
        messages[tag] = message
        # Other full tables make the connection unreadable. This one fills up in normal use, because a consumer with
        # automatic acks never settles anything. So we forget the oldest message of the fullest channel.
        if self._size > MAX_TABLE_ENTRIES:
            fullest = max(self._channels.values(), key=len)
            oldest_tag = next(iter(fullest))
            del fullest[oldest_tag]
            self._size -= 1

    def settle(self, channel: int, method: Method, arguments: bytes) -> Message:
        """Remove what an ack, nack or reject refers to. Return the last of those messages, with the IDs of all."""
        messages = self._channels.get(channel, {})
        last_tag = int.from_bytes(arguments[:TAG_BYTES])
        # With the flag "multiple", an ack or a nack settles all messages up to its tag. A reject has no such flag.
        is_multiple = method != REJECT and arguments[TAG_BYTES] & 1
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


class AmqpParser:
    """The parser of one connection."""

    def __init__(self) -> None:
        self._exchange_numbers = count(1)  # For `Meaning.exchange`, which has nothing to do with AMQP's exchanges.
        self._channels: dict[int, Channel] = {}
        self._published = UnsettledMessages()
        self._delivered = UnsettledMessages()

    def read_client(self, stream: ByteStream) -> Parsing[None]:
        header = yield from stream.read(len(PROTOCOL_HEADER))
        if header != PROTOCOL_HEADER:
            raise Unreadable("unknown protocol")
        stream.end_message()
        yield from self._read_messages(stream, from_client=True)

    def read_server(self, stream: ByteStream) -> Parsing[None]:
        yield from self._read_messages(stream, from_client=False)

    def _read_messages(self, stream: ByteStream, *, from_client: bool) -> Parsing[None]:
        """Read the frames of one direction, and end a message whenever its last frame has come.

        A method without content is a whole message. After any other, a header frame gives the size of the body, and
        body frames follow until that size is reached.
        """
        incomplete_messages: dict[int, Message] = {}  # By channel.
        while True:
            header = yield from stream.read(FRAME_HEADER.size)
            kind, channel_id, size = FRAME_HEADER.unpack(header)
            payload = yield from _read_payload(stream, kind, size)

            message = incomplete_messages.pop(channel_id, None) or Message()
            awaits_header = False
            if kind == METHOD_FRAME:
                method = (int.from_bytes(payload[:2]), int.from_bytes(payload[2:METHOD_ID_BYTES]))
                message = self._on_method(channel_id, method, payload[METHOD_ID_BYTES:], from_client=from_client)
                awaits_header = method in METHODS_WITH_CONTENT
            elif kind == HEADER_FRAME:
                message.missing_bytes = int.from_bytes(payload[4:12])  # After the class and an unused field.
            else:
                message.missing_bytes -= size
            message.ids |= stream.ids.find(message.overlap + payload)

            if awaits_header or message.missing_bytes > 0:
                message.overlap = payload[-OVERLAP_BYTES:] if kind == BODY_FRAME else b""
                incomplete_messages[channel_id] = message
                check_table_size(incomplete_messages, "channels")
            elif message.meaning.label or not incomplete_messages:
                # The stream counts all bytes since the last `end_message` as one message. So a frame without a label,
                # such as a heartbeat, must not end one while another channel's message is incomplete. That message
                # would lose its start, and a fault would miss its first frames.
                stream.end_message(message.meaning, message.ids)

    def _on_method(self, channel_id: int, method: Method, arguments: bytes, *, from_client: bool) -> Message:
        """Return the message that a method frame begins, and update the state of its channel."""
        if method == CHANNEL_CLOSE_OK:  # The next channel with this ID counts its tags from 1 again.
            self._channels.pop(channel_id, None)
            self._published.close(channel_id)
            self._delivered.close(channel_id)
            return Message()
        self._channels.setdefault(channel_id, Channel())
        check_table_size(self._channels, "channels")
        handle = self._on_client_method if from_client else self._on_server_method
        return handle(channel_id, method, arguments)

    def _on_client_method(self, channel_id: int, method: Method, arguments: bytes) -> Message:
        channel = self._channels[channel_id]
        if method == PUBLISH:
            return self._on_publish(channel_id, arguments)
        if method in SETTLEMENTS:
            message = self._delivered.settle(channel_id, method, arguments)
            label = f"{SETTLEMENTS[method]} {message.route}".rstrip()
            message.meaning = _write_meaning(channel, label, message.meaning.exchange)
            return message
        if method == GET:
            queue, _ = _split_string(arguments[RESERVED_BYTES:])
            channel.request = Meaning(f"get {mask_name(queue)}", next(self._exchange_numbers))
            return Message(channel.request)
        if method in (TX_SELECT, TX_COMMIT, TX_ROLLBACK):
            return self._on_transaction_boundary(channel, method)
        if method == CONFIRM_SELECT and channel.next_publish_tag is None:
            channel.next_publish_tag = 1
        return Message()

    def _on_publish(self, channel_id: int, arguments: bytes) -> Message:
        """Return the message of a publish. With publisher confirms, remember it until the broker acks its tag."""
        channel = self._channels[channel_id]
        route = _read_route(arguments[RESERVED_BYTES:])
        message = Message(_write_meaning(channel, f"publish {route}", next(self._exchange_numbers)))
        if channel.next_publish_tag is not None:
            self._published.add(channel_id, channel.next_publish_tag, message)
            channel.next_publish_tag += 1
        return message

    def _on_transaction_boundary(self, channel: Channel, method: Method) -> Message:
        """End the current transaction, if there is one. In AMQP, the next one begins at once."""
        message = Message()
        if method != TX_SELECT and channel.transaction is not None:
            label = channel.transaction.label_for("commit" if method == TX_COMMIT else "rollback")
            commits = method == TX_COMMIT and bool(channel.transaction.labels)
            channel.request = message.meaning = Meaning(label, channel.transaction_number, commits)
        channel.transaction = LabelList()
        channel.transaction_number = next(self._exchange_numbers)
        return message

    def _on_server_method(self, channel_id: int, method: Method, arguments: bytes) -> Message:
        request = self._channels[channel_id].request
        message = Message()
        if method == DELIVER:
            _consumer, delivery = _split_string(arguments)
            message = self._on_delivery(channel_id, delivery)
            message.meaning = Meaning(f"deliver {message.route}", next(self._exchange_numbers))
        elif method == GET_OK:
            message = self._on_delivery(channel_id, arguments)
            message.meaning = request.answer()
        elif method == GET_EMPTY:
            message.meaning = request.answer(AnswerKind.EMPTY)
        elif method in (TX_COMMIT_OK, TX_ROLLBACK_OK):
            message.meaning = request.answer()
        elif method in (ACK, NACK):
            message = self._published.settle(channel_id, method, arguments)
            message.meaning = message.meaning.answer(AnswerKind.OK if method == ACK else AnswerKind.ERROR)
        elif method == RETURN:
            _reason, route = _split_string(arguments[RESERVED_BYTES:])
            message.meaning = Meaning(f"return {_read_route(route)}", next(self._exchange_numbers))
        return message

    def _on_delivery(self, channel_id: int, arguments: bytes) -> Message:
        """Return a message that the broker hands to a consumer, and remember it until the consumer settles it."""
        message = Message(route=_read_route(arguments[TAG_BYTES + 1 :]))  # After the tag and the flag "redelivered".
        self._delivered.add(channel_id, int.from_bytes(arguments[:TAG_BYTES]), message)
        return message


def _read_payload(stream: ByteStream, kind: int, size: int) -> Parsing[bytes]:
    if kind not in (METHOD_FRAME, HEADER_FRAME, BODY_FRAME, HEARTBEAT_FRAME):
        raise ValueError("no kind of frame")
    payload = yield from stream.read(size)
    last_byte = yield from stream.read(1)
    if last_byte != FRAME_END:
        raise ValueError("no end of frame")
    return payload


def _write_meaning(channel: Channel, label: str, exchange: int) -> Meaning:
    """Return the meaning of a publish or an ack. It commits at once, unless it joins the channel's transaction."""
    if channel.transaction is None:
        return Meaning(label, exchange, commits=True)
    channel.transaction.add(label)
    return Meaning(label, channel.transaction_number)


def _read_route(arguments: bytes) -> str:
    """Return "exchange/key" from the two strings at the start of `arguments`. The default exchange has no name."""
    exchange, rest = _split_string(arguments)
    key, _ = _split_string(rest)
    if key.startswith(b"amq."):  # The broker made up this name, in base64.
        key = b"amq.*"
    return "/".join(mask_name(name) for name in (exchange, key) if name)


def _split_string(data: bytes) -> tuple[bytes, bytes]:
    """Return a short string, and the bytes after it."""
    end = 1 + data[0]
    return data[1:end], data[end:]
