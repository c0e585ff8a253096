"""Splits an untrusted byte stream into lines, in bounded memory."""

MAX_LINE_BYTES = 1 << 20
"""Longer lines are skipped."""

EXCERPT_BYTES = 1024
"""Length of the excerpt of a skipped line that is kept for the error report."""


class LineSplitter:
    """Takes chunks of any size and returns complete lines. Buffers at most `MAX_LINE_BYTES` between calls."""

    def __init__(self) -> None:
        self._rest = bytearray()
        self._is_skipping = False
        self._too_long: list[bytes] = []

    def feed(self, data: bytes) -> list[bytes]:
        """Return the lines that this data completes, without their newlines."""
        *lines, rest = data.split(b"\n")
        if lines:
            lines[0] = bytes(self._rest) + lines[0]
            self._rest.clear()
            if self._is_skipping:
                self._is_skipping = False
                del lines[0]
        if not self._is_skipping:
            self._rest += rest
            if len(self._rest) > MAX_LINE_BYTES:
                self._too_long.append(bytes(self._rest[:EXCERPT_BYTES]))
                self._rest.clear()
                self._is_skipping = True
        return lines

    def take_too_long(self) -> list[bytes]:
        """Return excerpts of the lines that were skipped since the last call."""
        heads, self._too_long = self._too_long, []
        return heads

    def rest(self) -> bytes:
        """Return the incomplete line at the end of the stream so far."""
        return bytes(self._rest)
