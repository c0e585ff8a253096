"""Encodes and decodes messages in Maelstrom's JSON envelope.

This is the hot path of a simulation, so each message is processed once. `Composer` splices the envelope and the IDs
around the encoded body. `envelope_decoder` decodes envelope and typed body in one pass; only the lines that it rejects
are decoded again, with `decode_header`.
"""

from collections.abc import Callable
from functools import lru_cache
from typing import Any, Protocol, Union

import msgspec

from chaosctl.events import Event
from chaosctl.node.messages import RUNNER, Message, Request

IDS_PER_INCARNATION = 1_000_000_000
"""Each incarnation has its own range of msg_ids, so a late reply cannot match a request made after a restart."""

encode = msgspec.json.Encoder(order="deterministic").encode
"""Encodes JSON with sorted sets and dicts, so that equal values give equal bytes in every process."""


class Composer:
    """Encodes the outgoing lines of one incarnation of a node."""

    def __init__(self, node_id: str, nodes: tuple[str, ...], incarnation: int) -> None:
        self._source = b'{"src":' + encode(node_id) + b',"dest":'
        self._prefixes = {node: self._prefix(node) for node in (*nodes, RUNNER)}
        self._last_id = incarnation * IDS_PER_INCARNATION

    def next_id(self) -> int:
        """Return a msg_id that this node has never used."""
        self._last_id += 1
        return self._last_id

    def request(self, dest: str, body: Message, msg_id: int) -> bytes:
        """Encode a message that `dest` can reply to."""
        return self._compose(dest, body, b',"msg_id":%d' % msg_id)

    def answer(self, dest: str, body: Message, in_reply_to: int | None) -> bytes:
        """Encode a reply. It has no msg_id, so it cannot cause an error reply in turn."""
        return self._compose(dest, body, b"" if in_reply_to is None else b',"in_reply_to":%d' % in_reply_to)

    def to_runner(self, body: dict[str, Any]) -> bytes:
        """Encode a report to the runner, such as an event."""
        return self._prefixes[RUNNER] + encode(body) + b"}"

    def _compose(self, dest: str, body: Message, ids: bytes) -> bytes:
        if body.src or body.msg_id is not None or body.in_reply_to is not None:
            # The node forwards a message that it received, so replace the original IDs.
            if isinstance(body, Request) and not body.client:  # Keep them for the detection of duplicates.
                body = msgspec.structs.replace(body, client=body.src, client_msg_id=body.msg_id or 0)
            body = msgspec.structs.replace(body, src="", msg_id=None, in_reply_to=None)
        encoded = encode(body)
        head = _head_length(type(body))
        prefix = self._prefixes.get(dest) or self._prefix(dest)
        return b"".join((prefix, encoded[:head], ids, encoded[head:], b"}"))

    def _prefix(self, dest: str) -> bytes:
        return self._source + encode(dest) + b',"body":'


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
def _head_length(kind: type[Message]) -> int:
    """Return how many bytes of an encoded body are its `{"type":"..."`: msgspec writes the tag first."""
    return len(encode({"type": tag_of(kind)})) - 1
