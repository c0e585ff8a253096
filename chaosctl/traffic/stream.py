"""One direction of a connection, as a parser sees it.

A parser is a generator that reads as if all bytes were there: `yield from stream.read(4)` suspends it until they are.
So its results do not depend on how TCP cut them. The `websockets` library parses in the same way.
"""

from collections.abc import Callable, Generator, Sized
from typing import Protocol, TypeAlias, TypeVar

from chaosctl.traffic.frame import Frame
from chaosctl.traffic.ids import FollowedIds
from chaosctl.traffic.labels import Meaning

T = TypeVar("T")

Reading: TypeAlias = Generator[None, None, T]
"""Yields whenever it needs more bytes, then returns a `T`."""

MAX_KEPT_BYTES = 256 * 1024
"""Labels and IDs come from this much of a message. The rest is only counted."""

MAX_OPEN = 20_000
"""Bounds each table of a connection: unanswered requests, prepared statements, channels."""


class Unreadable(Exception):
    """The rest of the connection cannot be decoded. The text is the reason, as a noun: "TLS"."""


class Stream:
    """Hands bytes to a parser, and collects the frames that it finds."""

    def __init__(self, ids: FollowedIds, parse: Callable[["Stream"], Reading[None]]) -> None:
        self.ids = ids
        self.frames: list[Frame] = []
        """Those that end in the latest chunk."""
        self._chunk = b""
        self._position = 0
        self._start = 0  # Of the current message in the chunk.
        self._message = bytearray()  # What earlier chunks had of it.
        self._parsing = parse(self)

    def feed(self, chunk: bytes) -> None:
        """Run the parser until it has read the whole chunk. Raises what the parser raises."""
        self.frames = []
        self._chunk = chunk
        self._position = self._start = 0
        next(self._parsing)
        _append_bounded(self._message, chunk[self._start :])

    def peek(self) -> Reading[bytes]:
        """Return the next byte, and leave it unread."""
        while self._position == len(self._chunk):
            yield
        return self._chunk[self._position : self._position + 1]

    def read(self, size: int) -> Reading[bytes]:
        """Read `size` bytes, and return the first `MAX_KEPT_BYTES` of them."""
        if size < 0:
            raise ValueError("negative size")
        kept = bytearray()
        while True:
            piece = self._take(size)
            _append_bounded(kept, piece)
            size -= len(piece)
            if not size:
                return bytes(kept)
            yield

    def read_line(self) -> Reading[bytes]:
        """Read a line with its end, and return the first `MAX_KEPT_BYTES` of it."""
        kept = bytearray()
        while (end := self._chunk.find(b"\n", self._position)) < 0:
            _append_bounded(kept, self._take(len(self._chunk)))
            yield
        _append_bounded(kept, self._take(end + 1 - self._position))
        return bytes(kept)

    def read_some(self) -> Reading[bytes]:
        """Read what has arrived: at least one byte."""
        yield from self.peek()
        return self._take(MAX_KEPT_BYTES)

    def unread(self, size: int) -> None:
        """Put back the end of what `read_some` just returned."""
        self._position -= size

    def end_message(self, meaning: Meaning | None = None, ids: frozenset[str] | None = None) -> None:
        """Treat all that was read since the last call as one message. It gets a frame if it has a label.

        The message is searched for IDs, unless the parser gives them.
        """
        if meaning and meaning.label:
            _append_bounded(self._message, self._chunk[self._start : self._position])
            frame = Frame(
                start=self._start,
                end=self._position,
                label=meaning.label,
                is_answer=meaning.is_answer,
                commits=meaning.commits,
                exchange=meaning.exchange,
                ids=self.ids.find(bytes(self._message)) if ids is None else ids,
            )
            self.frames.append(frame)
        self._message.clear()
        self._start = self._position

    def _take(self, limit: int) -> bytes:
        piece = self._chunk[self._position : self._position + limit]
        self._position += len(piece)
        return piece


class Parser(Protocol):
    """A protocol's state on one connection. Both methods read for ever, or raise `Unreadable`."""

    def read_client(self, stream: Stream) -> Reading[None]: ...

    def read_server(self, stream: Stream) -> Reading[None]: ...


def check_bound(table: Sized, content: str) -> None:
    """Raise `Unreadable` if a table has outgrown `MAX_OPEN`. To forget entries would give wrong labels."""
    if len(table) > MAX_OPEN:
        raise Unreadable(f"more than {MAX_OPEN:,} {content}")


def _append_bounded(kept: bytearray, piece: bytes) -> None:
    kept += piece[: MAX_KEPT_BYTES - len(kept)]
