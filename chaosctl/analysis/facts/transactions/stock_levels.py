"""The true stock levels of a shop, to compare with those that customers saw.

A *stock* is a node that holds units of items. It reports how many are left when it starts and after each sale. A
customer's read is current if the stock had that level at some moment of the read, and otherwise stale.
"""

from bisect import bisect_left, bisect_right
from itertools import pairwise
from operator import attrgetter
from typing import NamedTuple

from chaosctl.recording.event_types.transactions import Sold, Stocked, StockEvent
from chaosctl.recording.events import events_of
from chaosctl.recording.recording import Recording
from chaosctl.support.grouping import grouped


class StockLevel(NamedTuple):
    """A stock had `event.left` units of an item from `event.time` to `end_ns`."""

    event: StockEvent
    end_ns: int


StockItem = tuple[str, int]
"""The node of a stock, and the number of an item."""


def stock_levels(recording: Recording) -> dict[StockItem, list[StockLevel]]:
    """Return the levels of each item of each stock in order of time."""
    by_time = sorted(events_of(recording, Stocked, Sold), key=attrgetter("time"))
    changes = grouped(by_time, attrgetter("node", "item"))
    return {key: _levels_from(events, recording.info.end_ns) for key, events in changes.items()}


def had_level(levels: list[StockLevel], units: int, start_ns: int, end_ns: int) -> bool:
    """Return whether exactly this many units were left at some moment of a closed interval."""
    # The levels are in order of time. Skip those that ended before the interval, and those that began after it.
    start = bisect_left(levels, start_ns, key=attrgetter("end_ns"))
    stop = bisect_right(levels, end_ns, key=attrgetter("event.time"))
    return any(level.event.left == units for level in levels[start:stop])


def _levels_from(events: list[StockEvent], run_end_ns: int) -> list[StockLevel]:
    """Let each level last until the next event, and the last one until the end of the run."""
    levels = [StockLevel(event, following.time) for event, following in pairwise(events)]
    last_event = events[-1]
    levels.append(StockLevel(last_event, max(run_end_ns, last_event.time)))
    return levels
