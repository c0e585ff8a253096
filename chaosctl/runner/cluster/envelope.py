"""The format of a message: one line of JSON, as in Maelstrom.

    {"src": "n1", "dest": "n2", "body": {"type": "read", "msg_id": 7, "key": "x"}}

The router decodes only the `Envelope`, and the `Header` fields of the body. The rest stays encoded.
"""

import re
from typing import Any

import msgspec

MAX_JSON_DEPTH = 100
"""Deeper nesting could overflow the stack of code that walks a message recursively."""

ENVELOPE_TEMPLATE = b'{"src":"%b","dest":"%b","body":%b}'
"""An envelope around a body that is already encoded."""

_BRACKET = re.compile(rb'"(?:[^"\\]|\\.)*"|(?P<open>[\[{])|(?P<close>[\]}])')
"""Also matches whole strings, so that the brackets in them are skipped."""


class Envelope(msgspec.Struct, gc=False):
    """Maelstrom's envelope. Unknown keys are ignored."""

    src: str
    dest: str
    body: msgspec.Raw
    service_ns: int | None = None
    """In the answer of an adapter, which stands in for a real service: how long it waited for that service."""


class Header(msgspec.Struct, gc=False):
    """The fields of a body that routing needs."""

    type: str = ""
    msg_id: int | None = None
    in_reply_to: int | None = None


decode_envelope = msgspec.json.Decoder(Envelope).decode
decode_header = msgspec.json.Decoder(Header).decode
decode_object = msgspec.json.Decoder(dict[str, Any]).decode
encode = msgspec.json.Encoder().encode


def is_too_deep(line: bytes) -> bool:
    """Return whether JSON is nested deeper than `MAX_JSON_DEPTH`, without decoding it."""
    if line.count(b"[") + line.count(b"{") <= MAX_JSON_DEPTH:
        return False  # Almost every line ends here, without the slower scan.
    depth = 0
    for bracket in _BRACKET.finditer(line):
        if bracket["open"]:
            depth += 1
        elif bracket["close"]:
            depth -= 1
        if depth > MAX_JSON_DEPTH:
            return True
    return False
