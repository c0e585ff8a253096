"""Keeps the work of a frame from growing with the game, although some parts of the page sum up the whole run.

The outages so far come from the code of reports, and a pattern's challenge is given all calls and events, so neither
can continue from its last result. Instead, each frame pays for a fixed number of rows, and such a summary is computed
again once the frames have paid for all the rows that it reads. In a game with few rows, that is every frame. Under
load, the summary lags while time runs, and is exact as soon as the player stops time.
"""

from bisect import bisect_right
from collections.abc import Callable
from operator import attrgetter
from typing import Generic, TypeVar

from chaosctl.recording.files.recorder import Rows

ROWS_TO_SCAN = 3000
ROWS_TO_MEASURE = 200
"""How many rows a frame pays for: of a summary that only loops over them, and of one that computes metrics.

Either takes about 2 ms, and the page asks for a frame every 70 ms.
"""

T = TypeVar("T")


class Rationed(Generic[T]):
    """The latest value of one summary. Call `at` once per frame."""

    def __init__(self, rows_per_frame: int) -> None:
        self._rows_per_frame = rows_per_frame
        self._paid_rows = 0
        self._value: T
        self._rows: Rows | None = None
        self._time_ns = 0
        self._context: object = None

    def at(self, rows: Rows, now_ns: int, compute: Callable[[], T], *, is_running: bool, context: object = None) -> T:
        """Return the summary of `rows` until `now_ns`, or if time `is_running`, perhaps until an earlier time.

        `context` is whatever else `compute` depends on. A value is never kept for other rows, for another context, or
        after a rewind, because it could then state what has not happened.
        """
        self._paid_rows += self._rows_per_frame
        is_valid = rows is self._rows and context == self._context and self._time_ns <= now_ns
        may_lag = is_running and self._paid_rows < _row_count(rows, now_ns)
        if not (is_valid and (may_lag or self._time_ns == now_ns)):
            self._value = compute()
            self._rows = rows
            self._time_ns = now_ns
            self._context = context
            self._paid_rows = 0
        return self._value


def _row_count(rows: Rows, now_ns: int) -> int:
    time_of = attrgetter("time")
    return bisect_right(rows.operations, now_ns, key=time_of) + bisect_right(rows.events, now_ns, key=time_of)
