"""Finds what a number must exceed if it has to grow in real time, as an epoch, a fencing token or an offset does.

Only a request that ended before another began is known to precede it. Concurrent ones may have any order.
"""

from collections import deque
from collections.abc import Callable, Iterator, Sequence
from typing import TypeVar

from chaosctl.recording.calls import Call

T = TypeVar("T")


def with_highest_before(
    items: Sequence[T], span: Callable[[T], tuple[int, int]], number: Callable[[T], int]
) -> Iterator[tuple[T, T]]:
    """Yield (highest, item) in order of start, where `highest` has the highest number of all that ended before.

    `span` gives the start and the end of an item, as times or as rows of the history.
    An item that has no predecessor is left out. Of equal numbers, the one that ended first counts.
    """
    by_end = deque(sorted(items, key=lambda item: span(item)[1]))
    highest: T | None = None
    for item in sorted(items, key=lambda item: span(item)[0]):
        while by_end and span(by_end[0])[1] < span(item)[0]:
            earlier = by_end.popleft()
            if highest is None or number(earlier) > number(highest):
                highest = earlier
        if highest is not None:
            yield highest, item


def time_span(call: Call) -> tuple[int, int]:
    return call.invoked.time, call.last.time


def row_span(call: Call) -> tuple[int, int]:
    return call.invoked.index, call.last.index
