"""How can times be compared, if each request writes another one?

A time is a `Moment`: `at_s` counts from 1970, and `ahead_s` from the start of its request, so "in one hour" has an
`ahead_s` of 3600 in every run. Times within TOLERANCE_S count as equal. A *step* is by how much a time has moved.
"""

from calendar import monthrange
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from itertools import chain

from chaosctl.applications.records.changes import Cell, Moment, Pair
from chaosctl.applications.reference.cells import DAY_S, TOLERANCE_S

LONG_STEP_S = 1800
"""A time that moves by this much was moved on purpose.

A time that only follows the clock, such as a sliding expiry, moves by less between two requests.
"""


def step_s(old: Cell, new: Cell) -> float | None:
    """Return by how much a time has moved, or None for other cells."""
    return round(new.at_s - old.at_s, 3) if isinstance(old, Moment) and isinstance(new, Moment) else None


def possible_drift_s(old: Cell, new: Cell) -> float | None:
    """Return by how much a time has moved if the passing of time alone could explain that, and otherwise None.

    It cannot explain a long step, a jump from the past far into the future, or a step between two full minutes.
    """
    if not (isinstance(old, Moment) and isinstance(new, Moment)):
        return None
    step = step_s(old, new)
    if not step or abs(step) >= LONG_STEP_S:
        return None
    was_in_past = old.ahead_s <= 1  # The request's first second still counts as the past.
    jumps_into_future = was_in_past and new.ahead_s > 2 * TOLERANCE_S
    if jumps_into_future or _is_on_the_minute(old, new):
        return None
    return step


def by_months(old: Cell, new: Cell) -> int | None:
    """Return by how many calendar months a time has moved, or None if that is no whole number.

    Months differ in length, so such a step cannot be compared in seconds.
    """
    if not (isinstance(old, Moment) and isinstance(new, Moment)):
        return None
    try:
        start, end = (datetime.fromtimestamp(0, UTC) + timedelta(seconds=each.at_s) for each in (old, new))
    except OverflowError:
        return None
    _weekday, last_day = monthrange(end.year, end.month)
    same_day = min(start.day, last_day)  # One month after 31 May is 30 June.
    if end.day != same_day or end.time() != start.time():
        return None
    return 12 * (end.year - start.year) + end.month - start.month


class KnownTimes:
    """Rounds a time to one that the reference runs have written, because two requests hardly ever write the same.

    If a reference run has moved an expiry by 3600 s and a trial by 3602 s, `by_step` returns 3600 for both, and so they
    compare as equal. `by_value` does the same for the new time itself.
    """

    def __init__(self, cells_by_run: Sequence[Sequence[Pair]]) -> None:
        pairs = list(chain.from_iterable(cells_by_run))
        moments = _new_moments(pairs)
        fixed = _fixed_times(cells_by_run)
        self._relative_times = [moment for moment in moments if moment.at_s not in fixed]
        self._dates = [moment for moment in moments if moment.at_s % DAY_S == 0]
        self._deliberate_steps_s: list[float] = []
        for old, new in pairs:
            step = step_s(old, new)
            if step and not possible_drift_s(old, new):
                self._deliberate_steps_s.append(step)

    def by_step(self, old: Cell, new: Cell) -> object:
        """Return by how much a time has moved. For any other cell, return its value."""
        step = step_s(old, new)
        if not step:
            return self.by_value(old, new)
        if _is_on_the_minute(old, new):  # Times from a calendar get no tolerance.
            return step
        for known in self._deliberate_steps_s:
            if abs(known - step) < TOLERANCE_S:
                return known
        return step

    def by_value(self, _old: Cell, new: Cell) -> object:
        """Return the new value. Two times count as equal if both mean "today", or "in one hour", for example."""
        if not isinstance(new, Moment):
            return new
        for known in self._dates:
            if known.at_s == new.at_s or _is_shifted_by_midnight(known, new):
                return known
        for known in self._relative_times:
            if known.at_s == new.at_s or abs(known.ahead_s - new.ahead_s) < TOLERANCE_S:
                return known
        return Moment(new.at_s, ahead_s=0)  # A fixed or unknown time is compared by `at_s` alone.


def _fixed_times(cells_by_run: Sequence[Sequence[Pair]]) -> set[float]:
    """Return the times that all reference runs write whatever the clock says, such as the start of a concert."""
    moments_by_run = [_new_moments(cells) for cells in cells_by_run if cells]
    if len(moments_by_run) < 2:
        return set()
    first, *others = [{moment.at_s: moment for moment in moments} for moments in moments_by_run]
    fixed = set()
    for at_s in set(first).intersection(*others):
        distances_s = [run[at_s].ahead_s for run in (first, *others)]
        is_now = abs(first[at_s].ahead_s) <= TOLERANCE_S
        has_clock_moved = max(distances_s) - min(distances_s) > 2
        # Runs that follow each other quickly may write the same "in one hour" by chance. So an equal time counts as
        # fixed only if the runs began seconds apart, or if it is a full minute.
        if not is_now and (has_clock_moved or _is_on_the_minute(first[at_s])):
            fixed.add(at_s)
    return fixed


def _is_shifted_by_midnight(known: Moment, new: Moment) -> bool:
    """Return whether both dates may mean the same, such as "today", with midnight in UTC between their requests."""
    known_start_s = known.at_s - known.ahead_s
    # We know only when the new request began. It may have written its date up to TOLERANCE_S later.
    new_end_s = new.at_s - new.ahead_s + TOLERANCE_S
    has_midnight_passed = new_end_s // DAY_S > known_start_s // DAY_S
    return has_midnight_passed and new.at_s - known.at_s == DAY_S


def _new_moments(pairs: Sequence[Pair]) -> list[Moment]:
    return [new for _old, new in pairs if isinstance(new, Moment)]


def _is_on_the_minute(*cells: Cell) -> bool:
    """Return whether these are times without seconds, which come from a calendar and hardly ever from a clock."""
    return all(isinstance(cell, Moment) and cell.at_s % 60 == 0 for cell in cells)
