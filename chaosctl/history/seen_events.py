"""Detects duplicate events in bounded memory. A node may send a durable event again after a restart."""

from collections import OrderedDict, defaultdict

MAX_REMEMBERED_IDS = 10_000
"""Limit on the gaps in one incarnation's event numbers, and on ids of any other form."""

MAX_NUMBER_DIGITS = 18
"""An id with a longer number counts as one of another form."""


class SeenEvents:
    """The ids of the events so far.

    Ids are `node/incarnation/number`. The numbers of one incarnation arrive almost in order, so it is enough to keep
    the highest one and the gaps below it.
    """

    def __init__(self) -> None:
        self._incarnations: defaultdict[str, _SeenNumbers] = defaultdict(_SeenNumbers)
        self._other_ids: OrderedDict[str, None] = OrderedDict()

    def is_new(self, event_id: str) -> bool:
        """Return whether this id was not seen before, and remember it."""
        incarnation, _, number = event_id.rpartition("/")
        if incarnation and number.isascii() and number.isdecimal() and len(number) <= MAX_NUMBER_DIGITS:
            return self._incarnations[incarnation].is_new(int(number))
        if event_id in self._other_ids:
            return False
        self._other_ids[event_id] = None
        if len(self._other_ids) > MAX_REMEMBERED_IDS:
            self._other_ids.popitem(last=False)
        return True


class _SeenNumbers:
    """The event numbers of one incarnation. If there are too many gaps, the oldest count as seen."""

    __slots__ = ("_missing", "_next")

    def __init__(self) -> None:
        self._next = 0
        self._missing: OrderedDict[int, None] = OrderedDict()

    def is_new(self, number: int) -> bool:
        if number < self._next:
            was_missing = number in self._missing
            self._missing.pop(number, None)
            return was_missing
        for skipped in range(max(self._next, number - MAX_REMEMBERED_IDS), number):
            self._missing[skipped] = None
        while len(self._missing) > MAX_REMEMBERED_IDS:
            self._missing.popitem(last=False)
        self._next = number + 1
        return True
