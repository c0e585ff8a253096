"""The one way in which a measured number is written. A doubt is a sign on the number, and never a clause.

    52 %   99.8 %   6.2 ms   0.23 s    the value, with about as many digits as a reader can use
    ≥ 1.50 s                           a lower bound, such as the length of an outage that never ended
    unknown                            in place of "≥ 0"
    timed out                          in place of a latency that would tell only how long the timeout is
    < 0.05 s                           an upper bound: no outage was seen, but a shorter one could have been missed
    4.87–5.08 s                        both bounds, rounded outwards

A number gets more digits only if it would otherwise seem to be on the wrong side of a *limit*, which is what a
threshold allows. 0 and 100 % count as limits, so that 99.999 % never reads as 100 %.
"""

import math
from collections.abc import Callable, Collection, Sequence

from chaosctl.support.text import with_unit
from chaosctl.support.units import S_PER_HOUR, S_PER_MINUTE

MAX_DECIMALS = 6

TIMED_OUT = "timed out"
TIMED_OUT_AT_LIMIT = "{} (timed out)"
"""Beside a threshold the number stays, because it is what the limit was compared with."""

Rounding = Callable[[float], int]


def quantity_text(value: float, unit: str, limits: Collection[float] = ()) -> str:
    """Return an exact value in the unit of its metric, such as "share", "s", "ms" or "1/s"."""
    return _with_unit(_digits(value, unit, limits, round), unit)


def at_least_text(value: float, unit: str, limits: Collection[float] = ()) -> str:
    """Return a lower bound. One of 0 says nothing, and would read as a measured 0."""
    if not value:
        return "an unknown time" if unit in ("s", "ms") else "unknown"
    # "≥ 1000 ms" allows for more than a limit of 1000 ms, so more digits are needed only if it fell below a limit.
    digits = _digits(value, unit, (), math.floor)
    scale = 100 if unit == "share" else 1
    if any(float(digits) < round(limit * scale, MAX_DECIMALS) <= value * scale for limit in limits):
        digits = _digits(value, unit, limits, math.floor)
    return "≥ " + _with_unit(digits, unit)


def bounds_text(bounds: Sequence[float], unit: str, limits: Collection[float] = (), *, is_open: bool = False) -> str:
    """Return the range in which a value lies. If it `is_open`, only its lower end is known."""
    low, high = bounds
    if is_open:
        return at_least_text(low, unit, limits)
    if low == high:
        return quantity_text(low, unit, limits)
    high_digits = _digits(high, unit, limits, math.ceil)
    if not low and unit != "share":
        return "< " + _with_unit(high_digits, unit)
    return _with_unit(f"{_digits(low, unit, limits, math.floor)}–{high_digits}", unit)


def long_time_text(low_s: float, high_s: float | None, *, has_hours: bool = True) -> str:
    """Return the bounds of a time that may be hours: "0.6–1.4 s", "10 min", or "≥ 4 h" if there is no upper one.

    Seconds are rounded outwards. Minutes and hours go to the nearest, or a doubt of a second would read "10–11 min".
    """
    unit, unit_s = "s", 1
    if has_hours and low_s >= 2 * S_PER_HOUR:
        unit, unit_s = "h", S_PER_HOUR
    elif low_s >= 2 * S_PER_MINUTE:
        unit, unit_s = "min", S_PER_MINUTE
    if high_s is None:
        return f"≥ {_short_digits(low_s / unit_s, math.floor)} {unit}"
    is_range_of_seconds = unit == "s" and low_s < high_s
    low = _short_digits(low_s / unit_s, math.floor if is_range_of_seconds else round)
    high = _short_digits(high_s / unit_s, math.ceil if is_range_of_seconds else round)
    return f"{low} {unit}" if low == high else f"{low}–{high} {unit}"


def elapsed_text(seconds: float) -> str:
    """Return a time that has surely passed, such as "3 s" for 3.04 s. It is rounded down."""
    return f"{_short_digits(seconds, math.floor)} s"


def in_one_notation(cells: Sequence[str]) -> list[str]:
    """Return a row in which "< 0.3 s" is "0–0.3 s" if another cell is a range, so that the two can be compared."""
    has_range = any("–" in cell for cell in cells)
    return [cell.replace("< ", "0–") if has_range else cell for cell in cells]


def median_text(median: float, unit: str, upper_bound: float, limits: Collection[float] = ()) -> str:
    """Return the median of several runs. If they saw no outage, `upper_bound` is what they could have missed."""
    if not median:
        return bounds_text((0, upper_bound), unit, limits)
    return quantity_text(median, unit, limits)


def limit_text(limit: float, unit: str) -> str:
    """Return a limit with all its digits."""
    number = limit * 100 if unit == "share" else limit
    return _with_unit(f"{number:.10g}", unit)  # This drops the rounding error of the multiplication.


def _digits(value: float, unit: str, limits: Collection[float], rounding: Rounding) -> str:
    """Return the fewest digits from the usual number on that compare with 0 and each limit as the value does."""
    scale = 100 if unit == "share" else 1
    number = round(value * scale, MAX_DECIMALS)  # As floats, 0.29 * 100 is 28.999...
    ends = (0, 1) if unit == "share" else (0,)
    edges = [round(limit * scale, MAX_DECIMALS) for limit in (*ends, *limits)]
    for decimals in range(_usual_decimals(number, unit), MAX_DECIMALS + 1):
        shown = rounding(round(number * 10**decimals, MAX_DECIMALS)) / 10**decimals
        if all(_compare(shown, edge) == _compare(number, edge) for edge in edges):
            break
    if unit == "s" and shown:  # Times keep their zeros, so that they line up.
        return f"{shown:.{decimals}f}"
    return f"{shown:z.{decimals}f}".removesuffix("." + "0" * decimals)


def _short_digits(number: float, rounding: Rounding) -> str:
    """Return a whole number from 10 on. A smaller one has a decimal, or as many as it needs to differ from 0."""
    decimals = 1 if number < 10 else 0
    while 0 < number < 10**-decimals and decimals < MAX_DECIMALS:
        decimals += 1
    return f"{rounding(round(number * 10**decimals, MAX_DECIMALS)) / 10**decimals:,.10g}"


def _usual_decimals(number: float, unit: str) -> int:
    if unit == "share":
        return 1 if number > 99 else 0
    if unit == "s":
        return 2
    return 1 if abs(number) < 10 else 0


def _compare(first: float, second: float) -> int:
    return (first > second) - (first < second)


def _with_unit(digits: str, unit: str) -> str:
    if unit == "share":
        return f"{digits} %"
    return with_unit(digits, unit) if unit in ("s", "ms", "1/s") else digits
