"""Whether a collection from a service may be only its first page, and which items no first page could lack.

A *first page* is what remains if a service sorts its rows, takes a fixed number from one end, and then filters them.
We know neither the order nor the number, and the filter may leave any length, even none. So the length of a response
proves nothing, and its end proves nothing either. But a page has no gap in its own order:

    created 1 2 3 4 5 6    returned [1 2 3]      may be a first page
    created 1 2 3 4 5 6    returned [6 5 4]      may be a first page, with the newest first
    created 1 2 3 4 5 6    returned [4 1 6]      may be a first page, in an order that we do not know
    created 1 2 3 4 5 6    returned [1 2 4 5]    may be a first page, because so few are in this order by chance
    created 1 to 9         returned all but 3    has skipped 3
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from operator import attrgetter
from typing import Any, NamedTuple, Self

from chaosctl.node.event import SECOND_PAGE
from chaosctl.recording.calls import Call
from chaosctl.recording.events import node_events
from chaosctl.recording.recording import Recording
from chaosctl.recording.records import BEFORE_FIRST_ROW
from chaosctl.support.units import END_OF_TIME

MIN_ITEMS_IN_ORDER = 7
"""Fewer items do not show that a service sorts by creation. In the order of a hash, n items are in that order too, one
way round, with a probability of 2 / n!. From 7 on, that is below the 0.001 that `metrics/chance.py` calls chance.
"""


def may_have_unread_pages(recording: Recording) -> bool:
    """Return whether clients may have seen only the first page of a collection.

    A wrong `next` finds nothing, just as the right one does on the last page. A `{page}` that the service ignores
    repeats a page, just as some services do at the end. So only a second page proves either.
    """
    if recording.info.subject_kind != "service":
        return False
    paging = recording.info.service.paging
    if paging == "next":
        return not node_events(recording, SECOND_PAGE)
    return paging == "undeclared"


class Place(NamedTuple):
    """The bounds of an item's place in an order. Items whose spans overlap may come either way round."""

    low: Any
    high: Any

    @classmethod
    def of_first_effect(cls, attempts: Sequence[Call]) -> Self:
        """Return the rows of the history between which a write has first taken effect."""
        return cls(attempts[0].invoked.index, min(map(_last_chance, attempts)))

    @classmethod
    def of_last_effect(cls, attempts: Sequence[Call]) -> Self:
        """Return the rows of the history between which a write, or a repeat of it, has last taken effect."""
        possible = [call for call in attempts if call.outcome != "fail"]
        return cls(attempts[0].invoked.index, max(map(_last_chance, possible), default=END_OF_TIME))


class ListedItem(NamedTuple):
    """A record or an element, with all that we know of by which a service could sort it."""

    created: Place
    written: Place
    """When it got its present value."""
    value: object
    id: object
    """None if no client has learned it. The ID of an element is its value."""


def skipped_items(shown: Sequence[ListedItem], lacking: Iterable[ListedItem]) -> set[ListedItem]:
    """Return the `lacking` items that cannot be on another page. `shown` is in the order of the response.

    That takes a response in the order of creation. It may be in another order at the same time, as the oldest rows of
    a table are if each update moves a row to its end. An item must then leave a gap in that order too.
    """
    if _count_created_in_turn(shown) < MIN_ITEMS_IN_ORDER or not is_in_order_of_creation(shown):
        return set()
    skipped = set(lacking)
    for place_of in _orders_of([*shown, *skipped]):
        places = [place for item in shown if (place := place_of(item))]
        if places and _is_sorted(places):
            start = min(place.high for place in places)
            end = max(place.low for place in places)
            skipped = {item for item in skipped if _is_between(place_of(item), start, end)}
    return skipped


def is_in_order_of_creation(shown: Sequence[ListedItem]) -> bool:
    """Return whether the oldest or the newest item comes first, and so on, as far as the history tells."""
    return not shown or _is_sorted([item.created for item in shown])


def _count_created_in_turn(items: Sequence[ListedItem]) -> int:
    """Return the most items of which each was created after the one before. Concurrent ones fit either order."""
    count = 0
    reached = BEFORE_FIRST_ROW
    for place in sorted((item.created for item in items), key=attrgetter("high")):
        if place.low > reached:
            count += 1
            reached = place.high
    return count


def _orders_of(items: Sequence[ListedItem]) -> Iterator[Callable[[ListedItem], Place | None]]:
    """Yield each order that we know, as a function that returns the place of an item, or None if that is unknown."""
    yield lambda item: item.created
    yield lambda item: item.written
    yield lambda item: _place_as_text(item.value)
    yield lambda item: _place_as_text(item.id)
    if all(isinstance(item.value, int) for item in items):
        yield lambda item: Place(item.value, item.value)
    if all(isinstance(item.id, int | None) for item in items):
        yield lambda item: None if item.id is None else Place(item.id, item.id)


def _place_as_text(key: object) -> Place | None:
    """Return the place of a key in a store that sorts texts, where "10" comes before "2"."""
    return None if key is None else Place(str(key), str(key))


def _is_sorted(places: Sequence[Place]) -> bool:
    return _is_ascending(places) or _is_ascending(places[::-1])


def _is_ascending(places: Sequence[Place]) -> bool:
    """Return whether no item comes after one that it certainly precedes."""
    reached = places[0].low
    for place in places:
        if place.high < reached:
            return False
        reached = max(reached, place.low)
    return True


def _is_between(place: Place | None, start: Any, end: Any) -> bool:
    return place is not None and start < place.low and place.high < end


def _last_chance(write: Call) -> int:
    """Return the row by which a write has taken effect. An indeterminate or deferred one has none."""
    return write.last.index if write.outcome == "ok" and not write.is_deferred else END_OF_TIME
