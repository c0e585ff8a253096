"""Lets several searches take turns in one thread.

A search is a generator, in which each bare `yield` ends a *turn* of about a millisecond. Between two turns, the caller
can advance another search, or stop at a deadline. A turn is an amount of work and not of time, so a faster machine
finds the same things in the same order.
"""

from collections.abc import Generator
from itertools import islice
from typing import TypeVar

T = TypeVar("T")

Work = Generator[None, None, T]
"""A computation in turns. `result = yield from work` runs it as a part of another."""


def advance(work: Work[None], turns: int) -> bool:
    """Give some work its turns, and return whether more of it may be left."""
    return len(list(islice(work, turns))) == turns
