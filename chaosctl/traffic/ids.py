"""Finds the IDs of requests in messages, in the encodings that drivers and job queues use."""

import re
from base64 import b64encode, urlsafe_b64encode
from collections.abc import Iterable
from contextlib import suppress
from uuid import UUID

MAX_FOLLOWED = 64
"""Every message is searched for every followed ID."""

MIN_DISTINCTIVE_LENGTH = 12
"""A shorter ID occurs inside other data by chance, so it counts only as a whole word in plain text."""


class FollowedIds:
    """The IDs to look for. The decoders of all connections share one instance."""

    def __init__(self, ids: Iterable[str] = ()) -> None:
        self._encodings: dict[str, set[bytes]] = {}
        for request_id in ids:
            self.add(request_id)

    def add(self, request_id: str) -> None:
        """Follow this ID from now on, and forget the oldest if there are more than `MAX_FOLLOWED`."""
        self._encodings[request_id] = _encodings(request_id)
        if len(self._encodings) > MAX_FOLLOWED:
            del self._encodings[next(iter(self._encodings))]

    def find(self, message: bytes) -> frozenset[str]:
        """Return the followed IDs that a message has as text, as a binary UUID, or inside base64."""
        return frozenset(
            request_id
            for request_id, encodings in self._encodings.items()
            for encoding in encodings
            if encoding in message and (len(encoding) >= MIN_DISTINCTIVE_LENGTH or _has_word(message, encoding))
        )


def _encodings(request_id: str) -> set[bytes]:
    text = request_id.encode(errors="replace")
    if len(text) < MIN_DISTINCTIVE_LENGTH:
        return {text} if text else set()
    encodings = {text, *_inside_base64(text)}
    with suppress(ValueError):
        uuid = UUID(request_id)
        digits = uuid.hex.encode()
        encodings |= {uuid.bytes, text.upper(), digits, *_inside_base64(digits)}
    return encodings


def _inside_base64(text: bytes) -> set[bytes]:
    """Base64 encodes groups of three bytes. Return the whole groups of `text`, for each place where one can begin."""
    tails = (text[skipped:] for skipped in range(3))
    return {encode(tail[: len(tail) // 3 * 3]) for tail in tails for encode in (b64encode, urlsafe_b64encode)}


def _has_word(message: bytes, word: bytes) -> bool:
    return re.search(rb"(?<![A-Za-z0-9$])%b(?![A-Za-z0-9])" % re.escape(word), message) is not None
