"""Encodes and decodes the lines that nodes exchange: JSON in Maelstrom's envelope.

    {"src":"n1","dest":"n2","body":{"type":"prepare","msg_id":7,"ballot":3}}

A simulation spends much of its time here, so this module avoids copying or parsing a message twice. To send the line
above, `MessageEncoder` encodes only `Prepare(ballot=3)`, and joins it with ready-made bytes. To receive it, the
function from `envelope_decoder` decodes the envelope and the typed body in one pass.
"""

from collections.abc import Callable
from functools import lru_cache
from typing import Any, Protocol, Union

import msgspec

from chaosctl.node import causes
from chaosctl.node.event import Event
from chaosctl.node.messages import RUNNER, Message, Request

encode = msgspec.json.Encoder(order="deterministic").encode
"""Encodes JSON with sorted sets and dicts, so that equal values give equal bytes in every process."""


@lru_cache(maxsize=512)  # Creating a decoder is slow.
def value_decoder(value_type: Any) -> Callable[[bytes], Any]:
    """Return a function that decodes JSON as `value_type`, and raises msgspec.DecodeError if it does not fit.

    JSON does not say whether an array was a list, a tuple or a set, so the reader of a value names its type.
    """
    decoder: msgspec.json.Decoder[Any] = msgspec.json.Decoder(value_type)
    return decoder.decode


IDS_PER_INCARNATION = 1_000_000_000
"""After each restart a node uses a new range of msg_ids, so a late reply cannot match a request made after it."""


@lru_cache(maxsize=1024)
def tag_of(struct_class: type[Message] | type[Event]) -> str:
    """Return the name of a class of messages or events on the wire, such as "prepare"."""
    return str(struct_class.__struct_config__.tag)


# Encoding.


class MessageEncoder:
    """Encodes the outgoing lines of a node until its next crash. `incarnation` counts its restarts so far."""

    def __init__(self, node_id: str, nodes: tuple[str, ...], incarnation: int, *, names_causes: bool) -> None:
        # Maelstrom rejects further keys in an envelope.
        self._envelope_end: Callable[[], bytes] = causes.envelope_end if names_causes else lambda: b"}"
        self._encoded_node_id = encode(node_id)
        self._envelope_start_by_dest = {dest: self._envelope_start(dest) for dest in (*nodes, RUNNER)}
        self.last_id = incarnation * IDS_PER_INCARNATION

    def next_id(self) -> int:
        """Return a msg_id that this node has never used."""
        self.last_id += 1
        return self.last_id

    def encode_request(self, dest: str, body: Message, msg_id: int) -> bytes:
        """Encode a message that `dest` can reply to."""
        return self._encode_line(dest, body, b',"msg_id":%d' % msg_id)

    def encode_reply(self, dest: str, body: Message, in_reply_to: int | None) -> bytes:
        """Encode a reply. It has no msg_id, so it cannot cause an error reply in turn."""
        id_field = b"" if in_reply_to is None else b',"in_reply_to":%d' % in_reply_to
        return self._encode_line(dest, body, id_field)

    def encode_report(self, body: dict[str, Any]) -> bytes:
        """Encode a report to the runner, such as an event."""
        return self._envelope_start_by_dest[RUNNER] + encode(body) + self._envelope_end()

    def _encode_line(self, dest: str, body: Message, id_field: bytes) -> bytes:
        was_received = body.src or body.msg_id is not None or body.in_reply_to is not None
        if was_received:
            body = _copy_for_forwarding(body)

        # Clients are not in the cache.
        envelope_start = self._envelope_start_by_dest.get(dest) or self._envelope_start(dest)
        type_field = _type_field(type(body))  # {"type":"prepare"
        other_fields = encode(body).removeprefix(type_field)  # ,"ballot":3}
        return b"".join((envelope_start, type_field, id_field, other_fields, self._envelope_end()))

    def _envelope_start(self, dest: str) -> bytes:
        return b'{"src":%b,"dest":%b,"body":' % (self._encoded_node_id, encode(dest))


def _copy_for_forwarding(body: Message) -> Message:
    """Return a received message without its sender and IDs, so that the node can send it on under its own.

    A client's request keeps its original sender and msg_id in other fields. The next node detects duplicates by them.
    """
    if isinstance(body, Request) and not body.client:
        body = msgspec.structs.replace(body, client=body.src, client_msg_id=body.msg_id or 0)
    return msgspec.structs.replace(body, src="", msg_id=None, in_reply_to=None)


@lru_cache(maxsize=1024)
def _type_field(message_class: type[Message]) -> bytes:
    """Return how an encoded body begins: `{"type":"..."`. msgspec writes that field first."""
    return encode({"type": tag_of(message_class)}).removesuffix(b"}")


# Decoding a line whose type is one of those that the node expects.


class DecodedLine(Protocol):
    """A decoded line, without the fields that a node does not need."""

    src: str
    body: Message
    id: int


def envelope_decoder(message_classes: tuple[type[Message], ...]) -> Callable[[bytes], DecodedLine]:
    """Return a function that decodes a line with one of these bodies. For any other, it raises msgspec.DecodeError."""
    body_type: Any = Union[message_classes]  # noqa: UP007 - a tuple of types
    envelope_class = msgspec.defstruct("AnyEnvelope", [("src", str), ("body", body_type), ("id", int, 0)])
    decoder: msgspec.json.Decoder[Any] = msgspec.json.Decoder(envelope_class)
    return decoder.decode


# Decoding any other line, far enough to see who sent it and what it answers.


class RawEnvelope(msgspec.Struct):
    """An envelope whose body is still JSON."""

    src: str
    body: msgspec.Raw
    id: int = 0


class CommonFields(msgspec.Struct):
    """The fields that the bodies of all messages have."""

    type: str
    msg_id: int | None = None
    in_reply_to: int | None = None


decode_raw_envelope = msgspec.json.Decoder(RawEnvelope).decode
decode_common_fields = msgspec.json.Decoder(CommonFields).decode
