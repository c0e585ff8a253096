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
"""Every message is searched for every short ID, so this bounds the time that a message takes."""

BLOCK_BYTES = 8

MIN_DISTINCTIVE_LENGTH = 2 * BLOCK_BYTES - 1
"""The shortest ID that always covers a whole block: up to 7 bytes before the block begins, and then its 8.

A shorter ID may also occur inside other data by chance, so it counts only as a whole word in plain text.
"""


class FollowedIds:
    """The IDs to look for. The decoders of all connections share one instance."""

    def __init__(self, ids: Iterable[str] = ()) -> None:
        self._searches: dict[str, _Search] = {}
        self._ids_by_block: dict[int, set[str]] = {}
        self._short_ids: set[str] = set()
        for request_id in ids:
            self.add(request_id)

    def add(self, request_id: str) -> None:
        """Follow this ID from now on, and forget the oldest if there are more than `MAX_FOLLOWED_IDS`."""
        if not request_id or request_id in self._searches:
            return
        search = self._searches[request_id] = _Search(request_id)
        for block in search.blocks:
            self._ids_by_block.setdefault(block, set()).add(request_id)
        if not search.blocks:
            self._short_ids.add(request_id)
        if len(self._searches) > MAX_FOLLOWED_IDS:
            self._forget(next(iter(self._searches)))

    def find(self, message: bytes) -> frozenset[str]:
        """Return the followed IDs that a message has as text, as a binary UUID, or inside base64."""
        blocks = self._ids_by_block.keys() & _blocks_of(message)
        if not (blocks or self._short_ids):
            return frozenset()
        candidates = self._short_ids.union(*map(self._ids_by_block.__getitem__, blocks))
        return frozenset(each for each in candidates if self._searches[each].matches(message))

    def _forget(self, request_id: str) -> None:
        self._short_ids.discard(request_id)
        for block in self._searches.pop(request_id).blocks:
            self._ids_by_block[block].remove(request_id)
            if not self._ids_by_block[block]:
                del self._ids_by_block[block]


class _Search:
    """The search for one ID. A message that has it also has one of its `blocks`, unless it is too short for any."""

    def __init__(self, request_id: str) -> None:
        self._text = request_id.encode(errors="replace")
        self._encodings = {self._text, *_base64_fragments(self._text)}
        with suppress(ValueError):  # Not every ID is a UUID.
            uuid = UUID(request_id)
            digits = uuid.hex.encode()
            self._encodings |= {uuid.bytes, self._text.upper(), digits, *_base64_fragments(digits)}

        # A block of the message can begin at any of the first bytes of an encoding.
        self.blocks: set[int] = set()
        if len(self._text) >= MIN_DISTINCTIVE_LENGTH:
            pieces = (each[start : start + BLOCK_BYTES] for each in self._encodings for start in range(BLOCK_BYTES))
            self.blocks.update(_blocks_of(b"".join(pieces)))

    def matches(self, message: bytes) -> bool:
        if not self.blocks:
            return self._text in message and _has_word(message, self._text)
        return self._text in message or any(encoding in message for encoding in self._encodings)


def _blocks_of(data: bytes) -> memoryview:
    """Return the whole blocks as numbers, which needs no copy."""
    return memoryview(data)[: len(data) - len(data) % BLOCK_BYTES].cast("Q")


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
