"""Splits an untrusted byte stream into lines, in bounded memory."""

import json

MAX_LINE_BYTES = 1 << 20
"""Longer lines are skipped."""

EXCERPT_BYTES = 1024
"""Length of the excerpt of a skipped line that is kept for the error report."""


class LineSplitter:
    """Takes chunks of any size and returns complete lines. Buffers at most `MAX_LINE_BYTES` between calls."""

    def __init__(self) -> None:
        self._unfinished = bytearray()
        self._is_skipping = False  # True from the moment that a line is too long until its newline arrives.
        self._too_long_excerpts: list[bytes] = []
        self._has_joined_messages = False

    def feed(self, data: bytes) -> list[bytes]:
        """Return the lines that this data completes, without their newlines."""
        *lines, rest = data.split(b"\n")
        if lines:
            lines[0] = bytes(self._unfinished) + lines[0]
            self._unfinished.clear()
            if self._is_skipping:
                self._is_skipping = False
                del lines[0]  # The end of the line that was too long.

        if not self._is_skipping:
            self._unfinished += rest
            if len(self._unfinished) > MAX_LINE_BYTES:
                self._too_long_excerpts.append(bytes(self._unfinished[:EXCERPT_BYTES]))
                self._unfinished.clear()
                self._is_skipping = True
        return lines

    def take_too_long(self) -> list[bytes]:
        """Return excerpts of the lines that were skipped since the last call."""
        excerpts, self._too_long_excerpts = self._too_long_excerpts, []
        return excerpts

    def take_joined_messages(self) -> bytes:
        """Return the incomplete line if it has a whole JSON object and the start of another, but only the first time.

        Nothing less proves that a newline was left out, because the newline may simply come in the next chunk.
        """
        if self._has_joined_messages or b"}{" not in self._unfinished:
            return b""
        text = self._unfinished.decode(errors="replace")
        try:
            _first, end = json.JSONDecoder().raw_decode(text)
        except (ValueError, RecursionError):
            return b""
        self._has_joined_messages = text[end:].startswith("{")
        return self.unfinished_line() if self._has_joined_messages else b""

    def unfinished_line(self) -> bytes:
        """Return the incomplete line at the end of the stream so far."""
        return bytes(self._unfinished)
