"""In which ways can one value be compared, if no two requests write quite the same?

A *projection* reduces the old and the new value of a cell to the part that must be equal. The most exact come first:

    projection    example                                   keeps
    months        members.paid_until: 1 May -> 1 June       one month
    difference    stock.count: 10 -> 8                      -2
    value         orders.state                              "paid"
                  tokens.expires                            in one hour
    words         notes.text: "order 17 costs -5"           "order", "costs" and "-5"
    growth        notes.text: "a b" -> "a b c"              one more word
    presence      orders.id                                 that there is a value

The caller takes the first projection on which all *reference runs* agree, which have sent the request without a fault.

A time is a `Moment`: `at_s` counts from 1970, and `ahead_s` from the start of its request, so "in one hour" has an
`ahead_s` of 3600 in every run. Times within TOLERANCE_S count as equal. A *step* is by how much a value has moved.
"""

from calendar import monthrange
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Sequence
from datetime import UTC, datetime, timedelta
from itertools import chain
from math import floor, log10
from typing import NamedTuple

from chaosctl.applications.records.trials import Cell, Moment
from chaosctl.applications.reference.process_names import written_words
from chaosctl.applications.reference.rows import DAY_S, TOLERANCE_S, WORD

Pair = tuple[Cell, Cell]
"""The old and the new value of a cell."""

LONG_STEP_S = 1800
"""A time that moves by this much was moved on purpose.

A time that only follows the clock, such as a sliding expiry, moves by less between two requests.
"""


class Projection(NamedTuple):
    """A way to compare a cell. `apply` takes its old and its new value, and returns the part that must be equal.

    A projection that is not `is_exact` leaves a part of the value out.
    """

    apply: Callable[[Cell, Cell], object]
    is_exact: bool = False


class Delta(NamedTuple):
    """By how much a number has moved."""

    size: float


PRESENCE = Projection(lambda _old, new: new is not None)


def projections_for(cells_by_run: Sequence[Sequence[Pair]], process_names: Collection[str]) -> Iterator[Projection]:
    """Yield the projections for a path that has these cells in each reference run, the most exact first.

    No projection keeps a word of `process_names`, even if all runs have that word, because a restart changes it.
    """
    pairs = list(chain.from_iterable(cells_by_run))
    times = _KnownTimes(cells_by_run)
    if all(_by_months(old, new) for old, new in pairs):
        yield Projection(_by_months, is_exact=True)
    words = chain.from_iterable(written_words(old, new) for old, new in pairs)
    if not any(word in process_names for word in words):
        # A shared counter may have the same value in all runs, and drift later. So its difference comes first.
        yield Projection(times.by_difference, is_exact=True)
        yield Projection(times.by_value, is_exact=True)
    if all(isinstance(new, str) for _old, new in pairs):
        yield from _text_projections(cells_by_run, process_names)
    yield PRESENCE


def _text_projections(cells_by_run: Sequence[Sequence[Pair]], process_names: Collection[str]) -> Iterator[Projection]:
    """Yield the projections for a text that varies: by the words that every run adds, by its growth, or by both."""
    words_by_run = [_all_added_words(cells) for cells in cells_by_run if cells]
    constant_words = frozenset(set.intersection(*words_by_run)).difference(process_names)

    def by_growth_and_words(old: Cell, new: Cell) -> object:
        return _by_growth(old, new), constant_words.intersection(_added_words(old, new))

    def by_words(old: Cell, new: Cell) -> object:
        return bool(new), constant_words.intersection(_added_words(old, new))

    # If the text is always replaced as a whole, as a name is, the new text may have any number of words. So we do not
    # demand the same growth on top of the same words.
    is_always_replaced = all(_is_replaced(old, new) for old, new in chain.from_iterable(cells_by_run))
    if not is_always_replaced:
        yield Projection(by_growth_and_words)
    yield Projection(by_words)
    yield Projection(_by_growth)


def step_s(old: Cell, new: Cell) -> float | None:
    """Return by how much a time has moved, or None for other cells."""
    return round(new.at_s - old.at_s, 3) if isinstance(old, Moment) and isinstance(new, Moment) else None


def short_step_s(old: Cell, new: Cell) -> float | None:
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


def _new_moments(pairs: Sequence[Pair]) -> list[Moment]:
    return [new for _old, new in pairs if isinstance(new, Moment)]


def _is_on_the_minute(*cells: Cell) -> bool:
    """Return whether these are times without seconds, which come from a calendar and hardly ever from a clock."""
    return all(isinstance(cell, Moment) and cell.at_s % 60 == 0 for cell in cells)


class _KnownTimes:
    """The projections by difference and by value, which need to know the times in the reference runs.

    Two requests hardly ever write exactly the same time. So if a time or a step is close to one that a reference run
    has, these projections return the value of the reference run, and the two compare as equal.
    """

    def __init__(self, cells_by_run: Sequence[Sequence[Pair]]) -> None:
        pairs = list(chain.from_iterable(cells_by_run))
        moments = _new_moments(pairs)
        fixed = _fixed_times(cells_by_run)
        self._relative_times = [moment for moment in moments if moment.at_s not in fixed]
        self._dates = [moment for moment in moments if moment.at_s % DAY_S == 0]
        self._long_steps_s: list[float] = []
        for old, new in pairs:
            step = step_s(old, new)
            if step and not short_step_s(old, new):
                self._long_steps_s.append(step)

    def by_difference(self, old: Cell, new: Cell) -> object:
        """Return by how much a number or a time has moved. For any other cell, return its value."""
        if isinstance(old, float) and isinstance(new, float):
            # Round away the error of floats, so that 0.3 - 0.2 equals 0.2 - 0.1.
            whole_digits = len(f"{max(abs(old), abs(new)):.0f}")
            reliable_decimals = max(0, 15 - whole_digits)  # A float has 15 reliable digits.
            wanted_decimals = max(6, 2 - floor(log10(abs(new - old) or 1)))  # The smallest step keeps three digits.
            return Delta(round(new - old, min(wanted_decimals, reliable_decimals)))
        step = step_s(old, new)
        if not step:
            return self.by_value(old, new)
        if _is_on_the_minute(old, new):  # Times from a calendar get no tolerance.
            return step
        for known in self._long_steps_s:
            if abs(known - step) < TOLERANCE_S:
                return known
        return step

    def by_value(self, _old: Cell, new: Cell) -> object:
        """Return the new value. Two times count as equal if both mean "today", or "in one hour", for example."""
        if not isinstance(new, Moment):
            return new
        for known in self._dates:
            if known.at_s == new.at_s or _is_same_date_a_day_later(known, new):
                return known
        for known in self._relative_times:
            if known.at_s == new.at_s or abs(known.ahead_s - new.ahead_s) < TOLERANCE_S:
                return known
        return Moment(new.at_s, ahead_s=0)  # A fixed or unknown time is compared by `at_s` alone.


def _is_same_date_a_day_later(known: Moment, new: Moment) -> bool:
    """Return whether midnight in UTC has come between two requests that write a date such as "today"."""
    known_start_s = known.at_s - known.ahead_s
    # We know only when the new request began. It may have written its date up to TOLERANCE_S later.
    new_end_s = new.at_s - new.ahead_s + TOLERANCE_S
    has_midnight_passed = new_end_s // DAY_S > known_start_s // DAY_S
    return has_midnight_passed and new.at_s - known.at_s == DAY_S


def _by_months(old: Cell, new: Cell) -> int | None:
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


def _by_growth(old: Cell, new: Cell) -> object:
    """Return how many words a text has gained.

    If there was no text before, return only whether there is one now, because a random token may have any length.
    """
    if isinstance(old, str) and isinstance(new, str):
        return "words", len(WORD.findall(new)) - len(WORD.findall(old))  # A bare 0 would equal False.
    return bool(new)


def _is_replaced(old: Cell, new: Cell) -> bool:
    return bool(old and new) and set(WORD.findall(str(old))).isdisjoint(WORD.findall(str(new)))


def _all_added_words(pairs: Sequence[Pair]) -> set[str]:
    return {word for old, new in pairs for word in _added_words(old, new)}


def _added_words(old: Cell, new: Cell) -> Counter[str]:
    return Counter(str(new).split()) - Counter(str(old or "").split())
