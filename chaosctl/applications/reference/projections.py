"""In which ways can one value be compared, if no two requests write quite the same?

A *projection* reduces the old and the new value of a cell to the part that must be equal. The most exact come first:

    projection    example                                   keeps
    months        members.paid_until: 1 May -> 1 June       one month
    difference    stock.count: 10 -> 8                      -2
    value         orders.state                              "paid"
                  tokens.expires                            in one hour
    pieces        notes.text: "order 17 costs -5"           "order", "costs" and "-5"
    growth        notes.text: "a b" -> "a b c"              one more word
    presence      orders.id                                 that there is a value

The caller takes the first projection on which all *reference runs* agree, which have sent the request without a fault.
"""

from collections import Counter
from collections.abc import Callable, Collection, Iterator, Sequence
from itertools import chain
from math import floor, log10
from typing import NamedTuple

from chaosctl.applications.records.changes import Cell, Pair
from chaosctl.applications.reference.process_names import written_words
from chaosctl.applications.reference.redaction import WORD
from chaosctl.applications.reference.times import KnownTimes, by_months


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
    times = KnownTimes(cells_by_run)

    def by_difference(old: Cell, new: Cell) -> object:
        if isinstance(old, float) and isinstance(new, float):
            return _delta(old, new)
        return times.by_step(old, new)

    if all(by_months(old, new) for old, new in pairs):
        yield Projection(by_months, is_exact=True)
    words = chain.from_iterable(written_words(old, new) for old, new in pairs)
    if not any(word in process_names for word in words):
        # A shared counter may have the same value in all runs, and drift later. So its difference comes first.
        yield Projection(by_difference, is_exact=True)
        yield Projection(times.by_value, is_exact=True)
    if all(isinstance(new, str) for _old, new in pairs):
        yield from _text_projections(cells_by_run, process_names)
    yield PRESENCE


def _delta(old: float, new: float) -> Delta:
    # Round away the error of floats, so that 0.3 - 0.2 equals 0.2 - 0.1.
    whole_digits = len(f"{max(abs(old), abs(new)):.0f}")
    reliable_decimals = max(0, 15 - whole_digits)  # A float has 15 reliable digits.
    wanted_decimals = max(6, 2 - floor(log10(abs(new - old) or 1)))  # The smallest step keeps three digits.
    return Delta(round(new - old, min(wanted_decimals, reliable_decimals)))


def _text_projections(cells_by_run: Sequence[Sequence[Pair]], process_names: Collection[str]) -> Iterator[Projection]:
    """Yield the projections for a text that varies: by the pieces that every run adds, by its growth, or by both."""
    pieces_by_run = [_all_added_pieces(cells) for cells in cells_by_run if cells]
    constant_pieces = frozenset(set.intersection(*pieces_by_run)).difference(process_names)

    def by_growth_and_pieces(old: Cell, new: Cell) -> object:
        return _by_growth(old, new), constant_pieces.intersection(_added_pieces(old, new))

    def by_pieces(old: Cell, new: Cell) -> object:
        return bool(new), constant_pieces.intersection(_added_pieces(old, new))

    # If the text is always replaced as a whole, as a name is, the new text may have any number of words. So we do not
    # demand the same growth on top of the same pieces.
    is_always_replaced = all(_is_replaced(old, new) for old, new in chain.from_iterable(cells_by_run))
    if not is_always_replaced:
        yield Projection(by_growth_and_pieces)
    yield Projection(by_pieces)
    yield Projection(_by_growth)


def _by_growth(old: Cell, new: Cell) -> object:
    """Return how many words a text has gained.

    If there was no text before, return only whether there is one now, because a random token may have any length.
    """
    if isinstance(old, str) and isinstance(new, str):
        return "words", len(WORD.findall(new)) - len(WORD.findall(old))  # A bare 0 would equal False.
    return bool(new)


def _is_replaced(old: Cell, new: Cell) -> bool:
    return bool(old and new) and set(WORD.findall(str(old))).isdisjoint(WORD.findall(str(new)))


def _all_added_pieces(pairs: Sequence[Pair]) -> set[str]:
    return {word for old, new in pairs for word in _added_pieces(old, new)}


def _added_pieces(old: Cell, new: Cell) -> Counter[str]:
    """Return what a text has gained, split at spaces. Unlike a WORD, a piece keeps its signs, as in "-5"."""
    return Counter(str(new).split()) - Counter(str(old or "").split())
