"""Finds the IDs of requests in messages, so that a report can follow one request through an application.

An ID may be plain text, a binary UUID, or hidden in base64, as drivers and job queues encode it. To scan every message
for every encoding of every ID would be too slow. So a quick test comes first, which cuts the message into *blocks* of 8
bytes. Here the ID is "0123456789abcdef":

    {"id": "|01234567|89abcdef|"}         the ID begins at a block
    {"key": |"0123456|789abcde|f"}        the ID begins one byte later

Wherever a long ID lies, some block is wholly inside it, and begins at one of the ID's first 8 bytes. So for each
encoding we compute those 8 possible blocks in advance. A message that has none of them cannot contain the ID.
"""

import re
from base64 import b64encode, urlsafe_b64encode
from collections.abc import Iterable
from contextlib import suppress
from uuid import UUID

MAX_FOLLOWED_IDS = 64
"""Every message is searched for every followed ID, so this bounds the time that a message takes."""

BLOCK_BYTES = 8

MIN_DISTINCTIVE_LENGTH = 2 * BLOCK_BYTES - 1
"""The shortest ID that always covers a whole block: up to 7 bytes before the block begins, and then its 8.

A shorter ID may also occur inside other data by chance, so it counts only as a whole word in plain text.
"""


class FollowedIds:
    """The IDs to look for. The decoders of all connections share one instance."""

    def __init__(self, ids: Iterable[str] = ()) -> None:
        self._searches: dict[str, _Search] = {}
        for request_id in ids:
            self.add(request_id)

    def add(self, request_id: str) -> None:
        """Follow this ID from now on, and forget the oldest if there are more than `MAX_FOLLOWED_IDS`."""
        if request_id:
            self._searches[request_id] = _Search(request_id)
        if len(self._searches) > MAX_FOLLOWED_IDS:
            oldest_id = next(iter(self._searches))
            del self._searches[oldest_id]

    def find(self, message: bytes) -> frozenset[str]:
        """Return the followed IDs that a message has as text, as a binary UUID, or inside base64."""
        blocks = {message[start : start + BLOCK_BYTES] for start in range(0, len(message), BLOCK_BYTES)}
        return frozenset(request_id for request_id, search in self._searches.items() if search.matches(message, blocks))


class _Search:
    """The search for one ID. Comparing blocks first saves a dozen scans of each message that does not have it."""

    def __init__(self, request_id: str) -> None:
        self._text = request_id.encode(errors="replace")
        self._encodings = {self._text, *_base64_fragments(self._text)}
        with suppress(ValueError):  # Not every ID is a UUID.
            uuid = UUID(request_id)
            digits = uuid.hex.encode()
            self._encodings |= {uuid.bytes, self._text.upper(), digits, *_base64_fragments(digits)}

        # A block of the message can begin at any of the first bytes of an encoding.
        self._blocks: set[bytes] = set()
        for encoding in self._encodings:
            self._blocks.update(encoding[start : start + BLOCK_BYTES] for start in range(BLOCK_BYTES))

    def matches(self, message: bytes, blocks: set[bytes]) -> bool:
        if len(self._text) < MIN_DISTINCTIVE_LENGTH:
            return self._text in message and _has_word(message, self._text)
        if blocks.isdisjoint(self._blocks):
            return False
        return any(encoding in message for encoding in self._encodings)


def _base64_fragments(text: bytes) -> set[bytes]:
    """Return texts of which one occurs in the base64 of any data that contains `text`.

    Base64 encodes groups of three bytes, and `text` can begin anywhere in a group. So "abcdefgh" is grouped as abc|def,
    as bcd|efg or as cde|fgh. The bytes at its ends share a group with unknown neighbours, and are left out.
    """
    encodings = set()
    for skipped in range(3):
        tail = text[skipped:]
        whole_groups = tail[: len(tail) - len(tail) % 3]
        encodings.add(b64encode(whole_groups))
        encodings.add(urlsafe_b64encode(whole_groups))
    return encodings


def _has_word(message: bytes, word: bytes) -> bool:
    """Return whether `word` occurs with no letter or digit next to it.

    A match after "$" does not count. For the ID "5", "$5" is a length in Redis's protocol, or a parameter in SQL.
    """
    return re.search(rb"(?<![A-Za-z0-9$])%b(?![A-Za-z0-9])" % re.escape(word), message) is not None
