"""Labels for AMQP 0-9-1 with RabbitMQ's publisher confirms. A fault can aim at a message by its label.

    the client sends     the broker sends     label
    publish, with body                        publish shop/orders
                         ack of tag 1         answer to publish shop/orders
                         deliver, with body   deliver shop/orders
    ack of tag 1                              ack shop/orders

To *settle* a message is to ack, nack or reject it. That names the message only by its *tag*, which counts from 1 in
each channel of the connection. So the parser remembers unsettled messages. An ack then gets the label of its message,
and the request IDs that were in its body. `amqp_wire.py` reads the bytes.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from itertools import count, takewhile

from chaosctl.services.traffic import amqp_wire as wire
from chaosctl.services.traffic.amqp_wire import Delivery, Method, Settlement
from chaosctl.services.traffic.labels import AnswerKind, LabelList, Meaning
from chaosctl.services.traffic.stream import MAX_TABLE_ENTRIES, ByteStream, Parsing, Unreadable, check_table_size

SETTLEMENT_VERBS = {wire.ACK: "ack", wire.REJECT: "reject", wire.NACK: "nack"}

OVERLAP_BYTES = 256
"""This much of a body frame is searched again with the next, for an ID that lies across both."""


class AmqpParser:
    """The parser of one connection."""

    def __init__(self) -> None:
        self._numbers = count(1)  # A message and its answer share one, as `Meaning.exchange`. That is no AMQP exchange.
        self._channels: dict[int, Channel] = {}
        self._published = UnsettledMessages()
        self._delivered = UnsettledMessages()

    def read_client(self, stream: ByteStream) -> Parsing[None]:
        header = yield from stream.read(len(wire.PROTOCOL_HEADER))
        if header != wire.PROTOCOL_HEADER:
            raise Unreadable("unknown protocol")
        stream.end_message()
        yield from self._read_messages(stream, from_client=True)

    def read_server(self, stream: ByteStream) -> Parsing[None]:
        yield from self._read_messages(stream, from_client=False)

    def _read_messages(self, stream: ByteStream, *, from_client: bool) -> Parsing[None]:
        """Read the frames of one direction, and end a message whenever its last frame has come."""
        incomplete_by_channel: dict[int, Message] = {}
        while True:
            frame = yield from wire.read_frame(stream)

            message = incomplete_by_channel.pop(frame.channel_id, None) or Message()
            awaits_header = False
            if frame.type == wire.METHOD_FRAME:
                method, arguments = wire.split_method(frame.payload)
                message = self._on_method(frame.channel_id, method, arguments, from_client=from_client)
                awaits_header = method in wire.METHODS_WITH_CONTENT
            elif frame.type == wire.HEADER_FRAME:
                message.missing_body_bytes = wire.body_size(frame.payload)
            else:
                message.missing_body_bytes -= frame.size
            message.ids |= stream.ids.find(message.overlap + frame.payload)

            if awaits_header or message.missing_body_bytes > 0:
                message.overlap = frame.payload[-OVERLAP_BYTES:] if frame.type == wire.BODY_FRAME else b""
                incomplete_by_channel[frame.channel_id] = message
                check_table_size(incomplete_by_channel, "channels")
            elif message.meaning.label or not incomplete_by_channel:
                # The stream counts all bytes since the last `end_message` as one message. So a frame without a label,
                # such as a heartbeat, must not end one while another channel's message is incomplete. That message
                # would lose its start, and a fault would miss its first frames.
                stream.end_message(message.meaning, message.ids)

    def _on_method(self, channel_id: int, method: Method, arguments: bytes, *, from_client: bool) -> Message:
        """Return the message that a method frame begins, and update the state of its channel."""
        if method == wire.CHANNEL_CLOSE_OK:  # The next channel with this ID counts its tags from 1 again.
            self._channels.pop(channel_id, None)
            self._published.forget_channel(channel_id)
            self._delivered.forget_channel(channel_id)
            return Message()

        channel = self._channels.setdefault(channel_id, Channel(channel_id))
        check_table_size(self._channels, "channels")
        if from_client:
            return self._on_client_method(channel, method, arguments)
        return self._on_server_method(channel, method, arguments)

    # From the client

    def _on_client_method(self, channel: Channel, method: Method, arguments: bytes) -> Message:
        match method:
            case wire.PUBLISH:
                return self._on_publish(channel, wire.route_of_publish(arguments))
            case wire.ACK | wire.NACK | wire.REJECT:
                message = self._delivered.settle(channel.id, wire.parse_settlement(method, arguments))
                label = f"{SETTLEMENT_VERBS[method]} {message.route}".rstrip()
                message.meaning = channel.add_write(label, message.meaning.exchange)
                return message
            case wire.GET:
                channel.last_request = Meaning(f"get {wire.queue_of_get(arguments)}", next(self._numbers))
                return Message(channel.last_request)
            case wire.TX_SELECT | wire.TX_COMMIT | wire.TX_ROLLBACK:
                return self._on_transaction_boundary(channel, method)
            case wire.CONFIRM_SELECT if channel.next_publish_tag is None:
                channel.next_publish_tag = 1
        return Message()

    def _on_publish(self, channel: Channel, route: str) -> Message:
        """Return the message of a publish. With publisher confirms, remember it until the broker acks its tag."""
        message = Message(channel.add_write(f"publish {route}", next(self._numbers)))
        if channel.next_publish_tag is not None:
            self._published.add(channel.id, channel.next_publish_tag, message)
            channel.next_publish_tag += 1
        return message

    def _on_transaction_boundary(self, channel: Channel, method: Method) -> Message:
        """End the current transaction, if there is one. In AMQP, the next one begins at once."""
        message = Message()
        writes = channel.transaction_writes
        if method != wire.TX_SELECT and writes is not None:
            is_commit = method == wire.TX_COMMIT
            label = writes.label_for("commit" if is_commit else "rollback")
            message.meaning = Meaning(label, channel.transaction_number, commits=is_commit and bool(writes.labels))
            channel.last_request = message.meaning

        channel.transaction_writes = LabelList()
        channel.transaction_number = next(self._numbers)
        return message

    # From the broker

    def _on_server_method(self, channel: Channel, method: Method, arguments: bytes) -> Message:
        message = Message()
        match method:
            case wire.DELIVER:
                message = self._on_delivery(channel, wire.parse_delivery(method, arguments))
                message.meaning = Meaning(f"deliver {message.route}", next(self._numbers))
            case wire.GET_OK:
                message = self._on_delivery(channel, wire.parse_delivery(method, arguments))
                message.meaning = channel.last_request.answer()
            case wire.GET_EMPTY:
                message.meaning = channel.last_request.answer(AnswerKind.EMPTY)
            case wire.TX_COMMIT_OK | wire.TX_ROLLBACK_OK:
                message.meaning = channel.last_request.answer()
            case wire.ACK | wire.NACK:
                message = self._published.settle(channel.id, wire.parse_settlement(method, arguments))
                message.meaning = message.meaning.answer(AnswerKind.OK if method == wire.ACK else AnswerKind.ERROR)
            case wire.RETURN:
                message.meaning = Meaning(f"return {wire.route_of_return(arguments)}", next(self._numbers))
        return message

    def _on_delivery(self, channel: Channel, delivery: Delivery) -> Message:
        """Return a new message, and remember it until the consumer settles it."""
        message = Message(route=delivery.route)
        self._delivered.add(channel.id, delivery.tag, message)
        return message


@dataclass
class Message:
    """A method with its content, if it has any."""

    meaning: Meaning = field(default_factory=Meaning)
    route: str = ""
    """For a delivery, the route that the label of its ack repeats."""
    ids: frozenset[str] = frozenset()
    """The IDs of clients' requests in its frames so far."""
    missing_body_bytes: int = 0
    overlap: bytes = b""
    """The end of its previous body frame."""


@dataclass
class Channel:
    """What labels depend on, within one channel."""

    id: int
    next_publish_tag: int | None = None
    """None without publisher confirms."""
    transaction_writes: LabelList | None = None
    """The publishes and acks since the last commit or rollback. None unless the channel uses transactions."""
    transaction_number: int = 0
    """The number that links them to their commit."""
    last_request: Meaning = field(default_factory=Meaning)
    """The latest get, commit or rollback."""

    def add_write(self, label: str, number: int) -> Meaning:
        """Return the meaning of a publish or an ack. It commits at once, unless it joins the channel's transaction."""
        if self.transaction_writes is None:
            return Meaning(label, number, commits=True)
        self.transaction_writes.add(label)
        return Meaning(label, self.transaction_number)


class UnsettledMessages:
    """The messages of one direction that await an ack, by channel and tag."""

    def __init__(self) -> None:
        self._by_channel: dict[int, dict[int, Message]] = {}
        self._count = 0

    def add(self, channel_id: int, tag: int, message: Message) -> None:
        """Remember a message. The parser adds the IDs in its body later, to this same object."""
        by_tag = self._by_channel.setdefault(channel_id, {})
        if tag not in by_tag:
            self._count += 1
        by_tag[tag] = message

        # Other full tables make the connection unreadable. This one fills up in normal use, because a consumer with
        # automatic acks never settles anything. So we forget the oldest message of the fullest channel.
        if self._count > MAX_TABLE_ENTRIES:
            fullest = max(self._by_channel.values(), key=len)
            oldest_tag = next(iter(fullest))
            del fullest[oldest_tag]
            self._count -= 1

    def settle(self, channel_id: int, settlement: Settlement) -> Message:
        """Remove what an ack, nack or reject refers to. Return the last of those messages, with the IDs of all."""
        by_tag = self._by_channel.get(channel_id, {})
        if settlement.covers_all:
            tags = list(by_tag)
        elif settlement.is_multiple:
            tags = list(takewhile(lambda tag: tag <= settlement.tag, by_tag))
        else:
            tags = [settlement.tag]

        settled = [by_tag.pop(tag) for tag in tags if tag in by_tag]
        self._count -= len(settled)
        if not settled:
            return Message()
        ids = frozenset(request_id for message in settled for request_id in message.ids)
        return Message(settled[-1].meaning, settled[-1].route, ids)

    def forget_channel(self, channel_id: int) -> None:
        self._count -= len(self._by_channel.pop(channel_id, {}))
