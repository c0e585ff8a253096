"""Reads the numbers of a response exactly, however the service spells them.

Clients write whole numbers, and a correct service returns one as the type of its field demands:

    7    7.0    7e0    "7"    "7.00"         all are read as the integer 7
    7.5    "7.50"    "07"    true            stay as the service sent them

The preflight and the history get a value only after this step, and both compare it as `analysis/facts/data/values.py`
says.
"""

import re
from decimal import Decimal
from math import isinf

from chaosctl.analysis.facts.data.values import is_same

MAX_DIGITS = 100
"""A longer number stays as it is, because the few bytes of 1e999999999 would fill the memory."""

_NUMBER = re.compile(r"-?(?:0|[1-9][0-9]*)(?:\.[0-9]+)?(?:[eE][-+]?[0-9]{1,9})?")
"""A number of JSON (RFC 8259, section 6). With a leading zero, a text is an ID and not a number."""


def exact_number(literal: str) -> int | float | str:
    """Return a JSON number that has a fraction or an exponent.

    A float has only about 16 digits. So it would round 9007199254740993.0 to another integer, and turn
    1000000000000007.01 into one. The first becomes an `int`, and the second stays a text.
    """
    whole = _as_integer(literal)
    if isinstance(whole, int):
        return whole
    rounded = float(literal)
    return literal if rounded.is_integer() or isinf(rounded) else rounded


def with_integers(value: object) -> object:
    """Return a value with integers in place of the texts that spell one, also inside its lists and tables."""
    if isinstance(value, list):
        return [with_integers(item) for item in value]
    if isinstance(value, dict):
        return {key: with_integers(item) for key, item in value.items()}
    return _as_integer(value)


def is_same_value(one: object, other: object) -> bool:
    """Return whether two parts of requests or responses are equal, once their numbers are read."""
    return is_same(with_integers(one), with_integers(other))


def _as_integer(value: object) -> object:
    """Return the integer that a text spells. Any other value is returned as it is."""
    if not isinstance(value, str) or not _NUMBER.fullmatch(value):
        return value
    number = Decimal(value)
    if number.adjusted() >= MAX_DIGITS or number != number.to_integral_value():
        return value
    return int(number)
