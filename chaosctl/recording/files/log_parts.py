"""Keeps a log in memory as compressed blocks, so that its file is read once however many readers it has.

A diagram draws only a few moments of a long run. A log is in order of time, so the last row of a block tells whether
the block is wanted, and the others are never unpacked.
"""

import zlib
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property
from io import BytesIO
from math import ceil
from pathlib import Path
from typing import Generic, NamedTuple

import msgspec

from chaosctl.recording.files.log_files import (
    INVALID_LINE,
    LINES_PER_BATCH,
    LineBatch,
    Row,
    decode_batches,
    read_batches,
)
from chaosctl.recording.spans import Span, merge_spans
from chaosctl.support.errors import BadInput

BLOCK_COMPRESSION_LEVEL = 3
"""Leaves about a tenth of a message log. The next level takes half as long again."""


class Focus(NamedTuple):
    """The rows that a reader needs: those in these closed spans, and `margin` rows before and after each span."""

    spans: Sequence[Span]
    margin: int = 0


class Block(NamedTuple):
    """Up to LINES_PER_BATCH consecutive rows. `last_ns` is None if the last one is invalid."""

    last_ns: int | None
    compressed_rows: bytes
    first_number: int = 0
    """The number of its first line, if the rows are lines of a file."""


@dataclass(frozen=True)
class StoredRows(Generic[Row]):
    """The rows of a log, whose file is read when they are first needed. As objects, they may not fit in memory."""

    path: Path
    row_type: type[Row]

    def __call__(self, focus: Focus | None = None) -> Iterator[Row]:
        """Yield all rows, or at least those in focus and the first and the last. Raises BadInput at any damage."""
        return decode_batches(self.path, self.row_type, self._batches(focus))

    def _batches(self, focus: Focus | None) -> Iterator[LineBatch]:
        blocks, damage = self._content
        for block in blocks_in_focus(blocks, focus) if focus else blocks:
            yield LineBatch(block.first_number, BytesIO(zlib.decompress(block.compressed_rows)).readlines())
        if damage:
            raise damage

    @cached_property
    def _content(self) -> tuple[list[Block], BadInput | None]:
        """The blocks, and the error that has ended them early. A reader that stops before it does not meet it."""
        blocks = []
        try:
            for first_number, lines in read_batches(self.path):
                compressed_rows = zlib.compress(b"".join(lines), BLOCK_COMPRESSION_LEVEL)
                blocks.append(Block(_time_ns(lines[-1]), compressed_rows, first_number))
        except BadInput as damage:
            return blocks, damage
        return blocks, None


def blocks_in_focus(blocks: Iterable[Block], focus: Focus) -> Iterator[Block]:
    """Yield the blocks that are in focus or have no known time, and the first and the last."""
    upcoming = deque(merge_spans(focus.spans))
    margin = ceil(focus.margin / LINES_PER_BATCH)
    undecided: deque[Block] = deque(maxlen=margin + 1)
    wanted_until = 0  # The number of a block.
    for number, block in enumerate(blocks):
        undecided.append(block)
        last_ns = block.last_ns
        if last_ns is None or (upcoming and upcoming[0][0] <= last_ns):
            wanted_until = number + margin
        while upcoming and last_ns is not None and upcoming[0][1] < last_ns:
            upcoming.popleft()
        if number <= wanted_until:
            yield from undecided
            undecided.clear()
    yield from undecided


class _Timed(msgspec.Struct):
    time: int


def _time_ns(line: bytes) -> int | None:
    """Return None for an invalid line. Its block is then decoded, which reports it."""
    try:
        return msgspec.json.decode(line, type=_Timed).time
    except INVALID_LINE:
        return None
