"""Detects duplicate events in bounded memory.

A node saves some events on its disk, so that a crash cannot lose them, and may send these again after a restart. The
copy has the same id, such as "n1/0/17": node n1, incarnation 0 (it had not restarted yet), event number 17.
"""

from collections import OrderedDict, defaultdict

MAX_REMEMBERED_IDS = 10_000
"""Limit on the holes in one incarnation's event numbers, and on ids of any other form."""

MAX_NUMBER_DIGITS = 18
"""An id with a longer number counts as one of another form."""


class SeenEvents:
    """The ids of the events so far.

    Ids are `node/incarnation/number`. The numbers of one incarnation arrive almost in order, so it is enough to keep
    the highest one and the holes below it. After 0, 1, 2 and 5, these are 5 and the holes 3 and 4.
    """

    def __init__(self) -> None:
        self._incarnations: defaultdict[str, _SeenNumbers] = defaultdict(_SeenNumbers)
        self._other_ids: OrderedDict[str, None] = OrderedDict()  # A set that can forget its oldest member.

    def mark_seen(self, event_id: str) -> bool:
        """Remember an id. Return True if it is new, and False if it was seen before."""
        incarnation, _, number = event_id.rpartition("/")
        if incarnation and number.isascii() and number.isdecimal() and len(number) <= MAX_NUMBER_DIGITS:
            return self._incarnations[incarnation].mark_seen(int(number))

        if event_id in self._other_ids:
            return False
        self._other_ids[event_id] = None
        if len(self._other_ids) > MAX_REMEMBERED_IDS:
            self._other_ids.popitem(last=False)
        return True


class _SeenNumbers:
    """The event numbers of one incarnation. If there are too many holes, the oldest count as seen."""

    __slots__ = ("_missing", "_next_number")

    def __init__(self) -> None:
        self._next_number = 0
        self._missing: OrderedDict[int, None] = OrderedDict()

    def mark_seen(self, number: int) -> bool:
        """Remember a number, and return whether it is new."""
        if number == self._next_number:
            self._next_number += 1
            return True
        if number < self._next_number:
            was_missing = number in self._missing
            self._missing.pop(number, None)
            return was_missing

        # After a huge jump, list only the holes that the limit would keep anyway.
        first_hole = max(self._next_number, number - MAX_REMEMBERED_IDS)
        for skipped in range(first_hole, number):
            self._missing[skipped] = None
        while len(self._missing) > MAX_REMEMBERED_IDS:
            self._missing.popitem(last=False)
        self._next_number = number + 1
        return True
