"""JSON for what a node stores and sends.

    encode({"b": 1, "a": 2})                     # b'{"a":2,"b":1}'
    value_decoder(tuple[int, str])(b'[3,"n1"]')  # (3, "n1")

JSON does not say whether an array was a list, a tuple or a set, so the reader of a value names its type.
"""

from collections.abc import Callable
from functools import lru_cache
from typing import Any

import msgspec

encode = msgspec.json.Encoder(order="deterministic").encode
"""Encodes JSON with sorted sets and dicts, so that equal values give equal bytes in every process."""


@lru_cache(maxsize=512)  # Creating a decoder is slow.
def value_decoder(value_type: Any) -> Callable[[bytes], Any]:
    """Return a function that decodes JSON as `value_type`, and raises msgspec.DecodeError if it does not fit."""
    decoder: msgspec.json.Decoder[Any] = msgspec.json.Decoder(value_type)
    return decoder.decode
