"""The true stock levels of a shop over time, to compare with the levels that customers saw."""

from bisect import bisect_left, bisect_right
from collections import defaultdict
from itertools import pairwise
from operator import attrgetter
from typing import NamedTuple

from chaosctl.history.event_types.business import Sold, Stocked, StockEvent
from chaosctl.history.events import events_of
from chaosctl.history.recording import Recording


class StockLevel(NamedTuple):
    """A stock had `event.left` units of an item from `event.time` to `end_ns`."""

    event: StockEvent
    end_ns: int


def stock_levels(recording: Recording) -> dict[tuple[str, int], list[StockLevel]]:
    """Return the levels of each (node, item) in order of time."""
    changes: defaultdict[tuple[str, int], list[StockEvent]] = defaultdict(list)
    for event in sorted(events_of(recording, Stocked, Sold), key=attrgetter("time")):
        changes[event.node, event.item].append(event)
    return {key: _levels(events, recording.info.end_ns) for key, events in changes.items()}


def had_level(levels: list[StockLevel], units: int, start_ns: int, end_ns: int) -> bool:
    """Return whether exactly this many units were left at some moment of a closed interval."""
    first = bisect_left(levels, start_ns, key=attrgetter("end_ns"))
    end = bisect_right(levels, end_ns, key=attrgetter("event.time"))
    return any(level.event.left == units for level in levels[first:end])


def _levels(events: list[StockEvent], run_end_ns: int) -> list[StockLevel]:
    """Let each level last until the next event, and the last one until the end of the run."""
    levels = [StockLevel(event, following.time) for event, following in pairwise(events)]
    last = events[-1]
    levels.append(StockLevel(last, max(run_end_ns, last.time)))
    return levels
