"""Reads only the parts of a log that lie near some times, because a diagram draws a few moments of a long run.

A log is in order of time. So the last row of a batch of lines tells whether the batch is wanted, and the lines of the
other batches are never decoded.
"""

from collections import deque
from collections.abc import Iterator, Sequence
from itertools import chain, islice
from math import ceil
from typing import NamedTuple

import msgspec

from chaosctl.recording.files.log_files import Row, StoredRows, read_lines
from chaosctl.recording.migration import migrate_lines
from chaosctl.recording.spans import Span, merge_spans

LINES_PER_BATCH = 512

_INVALID_LINE = (msgspec.MsgspecError, UnicodeDecodeError, RecursionError)


class Focus(NamedTuple):
    """The rows that a reader needs: those in these closed spans, and `margin` rows before and after each span."""

    spans: Sequence[Span]
    margin: int = 0


class _Timed(msgspec.Struct):
    time: int


def rows_in_focus(log: StoredRows[Row], focus: Focus) -> Iterator[Row]:
    """Return at least the rows in focus, and the first and the last row. Raises BadInput if one is invalid."""
    return chain.from_iterable(_decoded_batches(log, focus))


def _decoded_batches(log: StoredRows[Row], focus: Focus) -> Iterator[list[Row] | Iterator[Row]]:
    decode = msgspec.json.Decoder(log.row_type).decode
    for first_row, lines in _batches_in_focus(migrate_lines(log.path, read_lines(log.path)), focus):
        try:
            rows = list(map(decode, lines))
        except _INVALID_LINE:  # The reader of whole logs knows whether the line is truncated or invalid.
            yield islice(log, first_row, None)
            return
        yield rows


def _batches_in_focus(lines: Iterator[bytes], focus: Focus) -> Iterator[tuple[int, list[bytes]]]:
    """Yield the wanted batches, each with the number of lines before it."""
    upcoming = deque(merge_spans(focus.spans))
    margin = ceil(focus.margin / LINES_PER_BATCH)
    undecided: deque[tuple[int, list[bytes]]] = deque(maxlen=margin + 1)
    wanted_until = 0  # The number of a batch.
    for number, batch in enumerate(iter(lambda: list(islice(lines, LINES_PER_BATCH)), [])):
        undecided.append((number * LINES_PER_BATCH, batch))
        last_ns = _time_of(batch[-1])
        if last_ns is None or (upcoming and upcoming[0][0] <= last_ns):
            wanted_until = number + margin
        while upcoming and last_ns is not None and upcoming[0][1] < last_ns:
            upcoming.popleft()
        if number <= wanted_until:
            yield from undecided
            undecided.clear()
    yield from undecided


def _time_of(line: bytes) -> int | None:
    try:
        return msgspec.json.decode(line, type=_Timed).time
    except _INVALID_LINE:
        return None
