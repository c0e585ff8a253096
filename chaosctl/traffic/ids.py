"""Finds the IDs of requests in messages, in the encodings that drivers and job queues use.

A message is cut into *blocks* of 8 bytes. If it contains a long ID, one of its blocks lies wholly inside that ID. So a
comparison of two sets rules out most messages, and only the others are scanned.
"""

import re
from base64 import b64encode, urlsafe_b64encode
from collections.abc import Iterable
from contextlib import suppress
from uuid import UUID

MAX_FOLLOWED = 64
"""Every message is searched for every followed ID."""

BLOCK_BYTES = 8

MIN_DISTINCTIVE_LENGTH = 2 * BLOCK_BYTES - 1
"""Wherever this many bytes lie in a message, they cover one of its blocks.

A shorter ID may also occur inside other data by chance, so it counts only as a whole word in plain text.
"""


class FollowedIds:
    """The IDs to look for. The decoders of all connections share one instance."""

    def __init__(self, ids: Iterable[str] = ()) -> None:
        self._searches: dict[str, _Search] = {}
        for request_id in ids:
            self.add(request_id)

    def add(self, request_id: str) -> None:
        """Follow this ID from now on, and forget the oldest if there are more than `MAX_FOLLOWED`."""
        if request_id:
            self._searches[request_id] = _Search(request_id)
        if len(self._searches) > MAX_FOLLOWED:
            del self._searches[next(iter(self._searches))]

    def find(self, message: bytes) -> frozenset[str]:
        """Return the followed IDs that a message has as text, as a binary UUID, or inside base64."""
        blocks = {message[start : start + BLOCK_BYTES] for start in range(0, len(message), BLOCK_BYTES)}
        return frozenset(request_id for request_id, search in self._searches.items() if search.matches(message, blocks))


class _Search:
    """The search for one ID. Comparing blocks first saves a dozen scans of each message that does not have it."""

    def __init__(self, request_id: str) -> None:
        self._text = request_id.encode(errors="replace")
        self._encodings = {self._text, *_inside_base64(self._text)}
        with suppress(ValueError):
            uuid = UUID(request_id)
            digits = uuid.hex.encode()
            self._encodings |= {uuid.bytes, self._text.upper(), digits, *_inside_base64(digits)}
        self._blocks = {
            encoding[start : start + BLOCK_BYTES] for encoding in self._encodings for start in range(BLOCK_BYTES)
        }

    def matches(self, message: bytes, blocks: set[bytes]) -> bool:
        if len(self._text) < MIN_DISTINCTIVE_LENGTH:
            return self._text in message and _has_word(message, self._text)
        return not blocks.isdisjoint(self._blocks) and any(encoding in message for encoding in self._encodings)


def _inside_base64(text: bytes) -> set[bytes]:
    """Base64 encodes groups of three bytes. Return the whole groups of `text`, for each place where one can begin."""
    encodings = set()
    for skipped in range(3):
        tail = text[skipped:]
        whole_groups = tail[: len(tail) - len(tail) % 3]
        encodings.add(b64encode(whole_groups))
        encodings.add(urlsafe_b64encode(whole_groups))
    return encodings


def _has_word(message: bytes, word: bytes) -> bool:
    return re.search(rb"(?<![A-Za-z0-9$])%b(?![A-Za-z0-9])" % re.escape(word), message) is not None
