"""Encodes and decodes messages in Maelstrom's JSON envelope.

A simulation spends much of its time here, so this module avoids copying or parsing a message twice. `MessageEncoder`
encodes only the body, and joins it with pieces of ready-made bytes:

    {"src":"n1","dest":"n2","body":   {"type":"prepare"   ,"msg_id":7   ,"ballot":3}   }
    prefix, cached for each dest      start of the body   the IDs       its rest

`envelope_decoder` decodes the envelope and the typed body in one pass. Only the lines that it rejects are decoded
again, with `decode_header`. The module also has the JSON functions for stored values: `encode` and `value_decoder`.
"""

from collections.abc import Callable
from functools import lru_cache
from typing import Any, Protocol, Union

import msgspec

from chaosctl.events import Event
from chaosctl.node.messages import RUNNER, Message, Request

IDS_PER_INCARNATION = 1_000_000_000
"""After each restart a node uses a new range of msg_ids, so a late reply cannot match a request made after it."""

encode = msgspec.json.Encoder(order="deterministic").encode
"""Encodes JSON with sorted sets and dicts, so that equal values give equal bytes in every process."""


class MessageEncoder:
    """Encodes the outgoing lines of a node until its next crash. `incarnation` counts its restarts so far."""

    def __init__(self, node_id: str, nodes: tuple[str, ...], incarnation: int) -> None:
        self._line_start = b'{"src":' + encode(node_id) + b',"dest":'
        self._prefixes = {node: self._prefix(node) for node in (*nodes, RUNNER)}
        self._last_id = incarnation * IDS_PER_INCARNATION

    def next_id(self) -> int:
        """Return a msg_id that this node has never used."""
        self._last_id += 1
        return self._last_id

    def encode_request(self, dest: str, body: Message, msg_id: int) -> bytes:
        """Encode a message that `dest` can reply to."""
        return self._encode_line(dest, body, b',"msg_id":%d' % msg_id)

    def encode_reply(self, dest: str, body: Message, in_reply_to: int | None) -> bytes:
        """Encode a reply. It has no msg_id, so it cannot cause an error reply in turn."""
        ids = b"" if in_reply_to is None else b',"in_reply_to":%d' % in_reply_to
        return self._encode_line(dest, body, ids)

    def encode_report(self, body: dict[str, Any]) -> bytes:
        """Encode a report to the runner, such as an event."""
        return self._prefixes[RUNNER] + encode(body) + b"}"

    def _encode_line(self, dest: str, body: Message, ids: bytes) -> bytes:
        """Encode a message, and insert the encoded `ids` after its `type`."""
        if body.src or body.msg_id is not None or body.in_reply_to is not None:
            body = _copy_for_forwarding(body)  # Only a message that the node has received has these fields.

        encoded = encode(body)
        after_type = _type_field_length(type(body))
        prefix = self._prefixes.get(dest) or self._prefix(dest)
        return b"".join((prefix, encoded[:after_type], ids, encoded[after_type:], b"}"))

    def _prefix(self, dest: str) -> bytes:
        """Return a line up to its body: `{"src":"n1","dest":"n2","body":`."""
        return self._line_start + encode(dest) + b',"body":'


def _copy_for_forwarding(body: Message) -> Message:
    """Return a received message without its sender and IDs, so that the node can send it on under its own.

    A client's request keeps its original sender and msg_id in other fields. The next node detects duplicates by them.
    """
    if isinstance(body, Request) and not body.client:
        body = msgspec.structs.replace(body, client=body.src, client_msg_id=body.msg_id or 0)
    return msgspec.structs.replace(body, src="", msg_id=None, in_reply_to=None)


class Envelope(Protocol):
    """A decoded line, without the fields that a node does not need."""

    src: str
    body: Message


class Header(msgspec.Struct):
    """An envelope whose body is not decoded yet."""

    src: str
    body: msgspec.Raw


class BodyHeader(msgspec.Struct):
    """The fields that all message types have."""

    type: str
    msg_id: int | None = None
    in_reply_to: int | None = None


decode_header = msgspec.json.Decoder(Header).decode
decode_body_header = msgspec.json.Decoder(BodyHeader).decode


def envelope_decoder(kinds: tuple[type[Message], ...]) -> Callable[[bytes], Envelope]:
    """Return the function that decodes a line whose body is one of these types; it raises msgspec.DecodeError."""
    envelope = msgspec.defstruct("AnyEnvelope", [("src", str), ("body", Union[kinds])])  # noqa: UP007 - a tuple of types
    decoder: msgspec.json.Decoder[Any] = msgspec.json.Decoder(envelope)
    return decoder.decode


@lru_cache(maxsize=512)
def value_decoder(kind: Any) -> Callable[[bytes], Any]:
    """Return a function that decodes JSON as `kind`. Cached, because creating a decoder is slow."""
    decoder: msgspec.json.Decoder[Any] = msgspec.json.Decoder(kind)
    return decoder.decode


@lru_cache(maxsize=1024)
def tag_of(kind: type[Message] | type[Event]) -> str:
    """Return the name of a class of messages or events on the wire."""
    return str(kind.__struct_config__.tag)


@lru_cache(maxsize=1024)
def _type_field_length(kind: type[Message]) -> int:
    """Return how many bytes of an encoded body are its `{"type":"..."`: msgspec writes the tag first."""
    return len(encode({"type": tag_of(kind)})) - len(b"}")
