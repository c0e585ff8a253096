"""Reads only the parts of a log that lie near some times, because a diagram draws a few moments of a long run.

A log is in order of time. So the last row of a batch of lines tells whether the batch is wanted, and the lines of the
other batches are never decoded.
"""

from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from math import ceil
from typing import NamedTuple, TypeVar

import msgspec

from chaosctl.recording.files.log_files import (
    INVALID_LINE,
    LINES_PER_BATCH,
    LineBatch,
    Row,
    StoredRows,
    decode_batches,
    read_batches,
)
from chaosctl.recording.spans import Span, merge_spans

Batch = TypeVar("Batch")


class Focus(NamedTuple):
    """The rows that a reader needs: those in these closed spans, and `margin` rows before and after each span."""

    spans: Sequence[Span]
    margin: int = 0


class _Timed(msgspec.Struct):
    time: int


def rows_in_focus(log: StoredRows[Row], focus: Focus) -> Iterator[Row]:
    """Return at least the rows in focus, and the first and the last row. Raises BadInput if one is invalid."""
    if log.kept is not None:
        return iter(log.kept)
    return decode_batches(log.path, log.row_type, batches_in_focus(read_batches(log.path), focus, _last_time_ns))


def batches_in_focus(
    batches: Iterable[Batch], focus: Focus, last_time_ns: Callable[[Batch], int | None]
) -> Iterator[Batch]:
    """Yield the batches of LINES_PER_BATCH rows that are in focus or have no known time, and the first and the last."""
    upcoming = deque(merge_spans(focus.spans))
    margin = ceil(focus.margin / LINES_PER_BATCH)
    undecided: deque[Batch] = deque(maxlen=margin + 1)
    wanted_until = 0  # The number of a batch.
    for number, batch in enumerate(batches):
        undecided.append(batch)
        last_ns = last_time_ns(batch)
        if last_ns is None or (upcoming and upcoming[0][0] <= last_ns):
            wanted_until = number + margin
        while upcoming and last_ns is not None and upcoming[0][1] < last_ns:
            upcoming.popleft()
        if number <= wanted_until:
            yield from undecided
            undecided.clear()
    yield from undecided


def _last_time_ns(batch: LineBatch) -> int | None:
    """Return None for an invalid line. Its batch is then decoded, which reports it."""
    try:
        return msgspec.json.decode(batch.lines[-1], type=_Timed).time
    except INVALID_LINE:
        return None
