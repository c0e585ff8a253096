"""The bytes of AMQP 0-9-1, as far as labels need them: https://www.rabbitmq.com/amqp-0-9-1-reference.

A connection is a sequence of frames, and each belongs to a *channel*. A method frame has a command, such as
`basic.publish`, and its arguments. If the method carries content, a header frame and body frames follow:

    method: publish to the exchange "shop" with the key "orders" | header: 300 bytes | body: 200 | body: 100

The *route* of this message is "shop/orders". Frames of other channels may come between these four.
"""

import struct
from typing import NamedTuple

from chaosctl.services.traffic.labels import mask_name
from chaosctl.services.traffic.stream import ByteStream, Parsing

# Frames.

PROTOCOL_HEADER = b"AMQP\x00\x00\x09\x01"
"""What a client sends before its first frame."""

FRAME_HEADER = struct.Struct(">BHI")
"""The type of a frame, its channel and the size of its payload."""

FRAME_END = b"\xce"

METHOD_FRAME = 1
HEADER_FRAME = 2
BODY_FRAME = 3
HEARTBEAT_FRAME = 8


class AmqpFrame(NamedTuple):
    """One frame. `payload` has only the start of a large one, and `size` counts all of it."""

    type: int
    channel_id: int
    size: int
    payload: bytes


def read_frame(stream: ByteStream) -> Parsing[AmqpFrame]:
    """Read one frame. Raises ValueError if the bytes are none."""
    header = yield from stream.read(FRAME_HEADER.size)
    frame_type, channel_id, size = FRAME_HEADER.unpack(header)
    if frame_type not in (METHOD_FRAME, HEADER_FRAME, BODY_FRAME, HEARTBEAT_FRAME):
        raise ValueError("no kind of frame")
    payload = yield from stream.read(size)
    last_byte = yield from stream.read(1)
    if last_byte != FRAME_END:
        raise ValueError("no end of frame")
    return AmqpFrame(frame_type, channel_id, size, payload)


def body_size(header_payload: bytes) -> int:
    """Return how many bytes the body frames after a header frame have together."""
    return int.from_bytes(header_payload[4:12])  # After the class and an unused field.


# Methods.


class Method(NamedTuple):
    """The two numbers by which the reference identifies a method."""

    class_id: int
    method_id: int


CHANNEL_CLOSE_OK = Method(20, 41)
PUBLISH = Method(60, 40)
RETURN = Method(60, 50)
DELIVER = Method(60, 60)
GET = Method(60, 70)
GET_OK = Method(60, 71)
GET_EMPTY = Method(60, 72)
ACK = Method(60, 80)
REJECT = Method(60, 90)
NACK = Method(60, 120)
CONFIRM_SELECT = Method(85, 10)
TX_SELECT = Method(90, 10)
TX_COMMIT = Method(90, 20)
TX_COMMIT_OK = Method(90, 21)
TX_ROLLBACK = Method(90, 30)
TX_ROLLBACK_OK = Method(90, 31)

METHODS_WITH_CONTENT = (PUBLISH, RETURN, DELIVER, GET_OK)


def split_method(payload: bytes) -> tuple[Method, bytes]:
    """Return the method of a method frame, and its arguments."""
    return Method(int.from_bytes(payload[:2]), int.from_bytes(payload[2:4])), payload[4:]


# The arguments of methods.

TAG_BYTES = 8
SHORT_BYTES = 2


class Delivery(NamedTuple):
    """A message that the broker hands to a consumer. The consumer's ack will name it by its `tag`."""

    tag: int
    route: str


class Settlement(NamedTuple):
    """An ack, nack or reject of the message with this `tag`, or with `is_multiple` of all messages up to it."""

    tag: int
    is_multiple: bool

    @property
    def covers_all(self) -> bool:
        """Whether it stands for all outstanding messages."""
        return self.is_multiple and self.tag == 0


def parse_delivery(method: Method, arguments: bytes) -> Delivery:
    """Parse the arguments of DELIVER or GET_OK."""
    if method == DELIVER:
        _consumer, arguments = _split_string(arguments)
    route = _parse_route(arguments[TAG_BYTES + 1 :])  # After the tag and the flag "redelivered".
    return Delivery(int.from_bytes(arguments[:TAG_BYTES]), route)


def parse_settlement(method: Method, arguments: bytes) -> Settlement:
    """Parse the arguments of ACK, NACK or REJECT. A reject has no flag "multiple"."""
    is_multiple = method != REJECT and bool(arguments[TAG_BYTES] & 1)
    return Settlement(int.from_bytes(arguments[:TAG_BYTES]), is_multiple)


def route_of_publish(arguments: bytes) -> str:
    return _parse_route(arguments[SHORT_BYTES:])  # After an unused field.


def route_of_return(arguments: bytes) -> str:
    _reason, rest = _split_string(arguments[SHORT_BYTES:])  # After the reply code.
    return _parse_route(rest)


def queue_of_get(arguments: bytes) -> str:
    queue, _ = _split_string(arguments[SHORT_BYTES:])  # After an unused field.
    return mask_name(queue)


def _parse_route(data: bytes) -> str:
    """Return "exchange/key" from the two strings at the start of `data`. The default exchange has no name."""
    exchange, rest = _split_string(data)
    key, _ = _split_string(rest)
    if key.startswith(b"amq."):  # The broker made up this name, in base64.
        key = b"amq.*"
    return "/".join(mask_name(name) for name in (exchange, key) if name)


def _split_string(data: bytes) -> tuple[bytes, bytes]:
    """Return a short string, and the bytes after it."""
    end = 1 + data[0]
    return data[1:end], data[end:]
