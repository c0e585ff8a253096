"""The ways to compare one value. A *view* turns an old and a new cell into what must be equal.

view          example                                    sees
difference    stock.count: 10 -> 8                       -2
members.paid_until: 1 May -> 1 June        one month
value         orders.state                               "paid"
tokens.expires                             in one hour
words         notes.text: "order 17 costs -5"            "order", "costs" and "-5"
growth        notes.text: "a b" -> "a b c"               one more word
presence      orders.id                                  any value
"""

from calendar import monthrange
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from datetime import UTC, datetime, timedelta
from math import floor, log10
from typing import NamedTuple

from chaosctl.applications.records.trials import Cell, Moment
from chaosctl.applications.reference.rows import DAY_S, TOLERANCE_S, WORD

Pair = tuple[Cell, Cell]

LONG_STEP_S = 1800
"""A time that follows the clock, such as a sliding expiry, moves by less between two requests."""


class View(NamedTuple):
    """A way to compare. One that is not `is_whole` leaves a part of the value out."""

    see: Callable[[Cell, Cell], object]
    is_whole: bool = False


class Step(NamedTuple):
    """By how much a number has moved."""

    size: float


PRESENCE = View(lambda _old, new: new is not None)


def views_for(reference_runs: Sequence[Sequence[Pair]]) -> Iterator[View]:
    """Yield the views for a path that has these cells in each reference run, the most exact first."""
    pairs = [pair for reference_run in reference_runs for pair in reference_run]
    times = _Times(reference_runs)
    if all(_by_months(*pair) for pair in pairs):
        yield View(_by_months, is_whole=True)
    # A shared counter may have the same value in all reference runs, and drift later. So its difference comes first.
    yield View(times.by_difference, is_whole=True)
    yield View(times.by_value, is_whole=True)
    if all(isinstance(new, str) for _old, new in pairs):
        words = [
            {word for pair in reference_run for word in _added_words(*pair)}
            for reference_run in reference_runs
            if reference_run
        ]
        constant = frozenset(set.intersection(*words))
        if not all(_is_replaced(*pair) for pair in pairs):  # Another name may have any number of words.
            yield View(lambda old, new: (_by_growth(old, new), constant.intersection(_added_words(old, new))))
        yield View(lambda old, new: (bool(new), constant.intersection(_added_words(old, new))))
        yield View(_by_growth)
    yield PRESENCE


def step_s(old: Cell, new: Cell) -> float | None:
    """Return by how much a time has moved, or None for other cells."""
    return round(new.at_s - old.at_s, 3) if isinstance(old, Moment) and isinstance(new, Moment) else None


def short_step_s(old: Cell, new: Cell) -> float | None:
    """Return the step of a time if the clock alone could explain it."""
    step = step_s(old, new)
    if not (step and isinstance(old, Moment) and isinstance(new, Moment)) or _is_on_the_minute(old, new):
        return None
    leaves_the_present = old.ahead_s <= 1 and new.ahead_s > 2 * TOLERANCE_S
    return step if abs(step) < LONG_STEP_S and not leaves_the_present else None


def fixed_times(reference_runs: Sequence[Sequence[Pair]]) -> set[float]:
    """Return the times that each reference run writes, although the clock would have given another. "Now" is never one."""
    moments = [
        {new.at_s: new for _old, new in reference_run if isinstance(new, Moment)}
        for reference_run in reference_runs
        if reference_run
    ]
    fixed = set()
    for at_s in set.intersection(*map(set, moments)) if len(moments) > 1 else ():
        ahead_s = [each[at_s].ahead_s for each in moments]
        if abs(ahead_s[0]) > TOLERANCE_S and (at_s % 60 == 0 or max(ahead_s) - min(ahead_s) > 2):
            fixed.add(at_s)
    return fixed


def _is_on_the_minute(*cells: Cell) -> bool:
    """Return whether these are times as a calendar has them, and a clock hardly ever."""
    return all(isinstance(cell, Moment) and cell.at_s % 60 == 0 for cell in cells)


class _Times:
    """No two requests write the same time. So these views replace it by the first of the reference runs' that is near."""

    def __init__(self, reference_runs: Sequence[Sequence[Pair]]) -> None:
        pairs, fixed = [pair for reference_run in reference_runs for pair in reference_run], fixed_times(reference_runs)
        self._moments = [new for _old, new in pairs if isinstance(new, Moment) and new.at_s not in fixed]
        self._dates = [new for _old, new in pairs if isinstance(new, Moment) and new.at_s % DAY_S == 0]
        self._steps_s = [step for pair in pairs if (step := step_s(*pair)) and not short_step_s(*pair)]

    def by_difference(self, old: Cell, new: Cell) -> object:
        if isinstance(old, float) and isinstance(new, float):
            decimals = 15 - len(f"{max(abs(old), abs(new)):.0f}")  # A float has 15 reliable digits.
            wanted = max(6, 2 - floor(log10(abs(new - old) or 1)))  # Even the smallest step keeps three.
            return Step(round(new - old, min(wanted, max(0, decimals))))
        if step := step_s(old, new):
            near = (known for known in self._steps_s if abs(known - step) < TOLERANCE_S)
            return step if _is_on_the_minute(old, new) else next(near, step)
        return self.by_value(old, new)

    def by_value(self, _old: Cell, new: Cell) -> object:
        if isinstance(new, Moment):
            for known in self._dates:
                if known.at_s == new.at_s or _is_same_date_a_day_later(known, new):
                    return known
            for known in self._moments:
                if known.at_s == new.at_s or abs(known.ahead_s - new.ahead_s) < TOLERANCE_S:
                    return known
            return Moment(new.at_s, 0)
        return new


def _is_same_date_a_day_later(known: Moment, new: Moment) -> bool:
    """Return whether midnight in UTC has come between two requests that write a date such as "today"."""
    known_start_s, new_end_s = known.at_s - known.ahead_s, new.at_s - new.ahead_s + TOLERANCE_S
    return new.at_s - known.at_s == DAY_S and new_end_s // DAY_S > known_start_s // DAY_S


def _by_months(old: Cell, new: Cell) -> int | None:
    """Return the step of a time if that is a whole number of months, which differ in their length."""
    if not (isinstance(old, Moment) and isinstance(new, Moment)):
        return None
    try:
        start, end = (datetime.fromtimestamp(0, UTC) + timedelta(seconds=each.at_s) for each in (old, new))
    except OverflowError:
        return None
    is_whole = (min(start.day, monthrange(end.year, end.month)[1]), start.time()) == (end.day, end.time())
    return 12 * (end.year - start.year) + end.month - start.month if is_whole else None


def _by_growth(old: Cell, new: Cell) -> object:
    """The length of a new text is not compared: a random token has any number of words."""
    if isinstance(old, str) and isinstance(new, str):
        return "words", len(WORD.findall(new)) - len(WORD.findall(old))  # A bare 0 would equal False.
    return bool(new)


def _is_replaced(old: Cell, new: Cell) -> bool:
    return bool(old and new) and set(WORD.findall(str(old))).isdisjoint(WORD.findall(str(new)))


def _added_words(old: Cell, new: Cell) -> Counter[str]:
    return Counter(str(new).split()) - Counter(str(old or "").split())
