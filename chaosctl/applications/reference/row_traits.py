"""The *traits* of a changed row: facts that its cells leave out, such as the order of the items in an array.

Traits are weaker evidence than cells, so the oracle compares them apart (`oracle/rules/traits.py`).
"""

from collections import Counter
from collections.abc import Iterator
from enum import StrEnum

from chaosctl.applications.records.changes import Moment, Pair
from chaosctl.applications.reference.cells import DATE, MAX_DEPTH, TOLERANCE_S, Flattener, Row, is_field, parsed


class Trait(StrEnum):
    """The prefixes of the names of traits. A column or a field of the request follows, as in "order in doc.tags"."""

    KEY = "primary key"
    NAMED = "value from the request's "
    OLD = "old value of "
    ORDER = "order in "
    TIMES = "time in "


def old_traits(flattener: Flattener, old: Row, cells: dict[str, Pair]) -> Iterator[tuple[str, str]]:
    """Yield the old values of a row, because they tell which row an update or a delete has hit."""
    for column, value in old.items():
        # A number that has changed is left out, because a counter may have another old value in every run.
        if not (column in cells and isinstance(value, int | float)):
            yield Trait.OLD + column, _text(flattener, value)


def new_traits(flattener: Flattener, old: Row, new: Row) -> Iterator[tuple[str, str]]:
    """Yield the order of each array that has changed, and the new times within each column."""
    for column, value in new.items():
        if value == old.get(column):
            continue
        before = dict(_arrays(column, old.get(column), depth=0))
        for path, items in _arrays(column, value, depth=0):
            if len(items) > 1 and items != before.get(path):
                yield Trait.ORDER + path, _order(flattener, before.get(path, []), items)
        if times := Counter(_embedded_times(flattener, value)) - Counter(_embedded_times(flattener, old.get(column))):
            yield Trait.TIMES + column, str(sorted(times))


def _order(flattener: Flattener, old: list[object], new: list[object]) -> str:
    """Return the items that an array has gained, or all items if the old ones have changed places."""
    before = dict.fromkeys(repr(item) for item in old)
    after = dict.fromkeys(repr(item) for item in new)
    old_order = [item for item in before if item in after]
    new_order = [item for item in after if item in before]
    if old_order != new_order:
        return str([_text(flattener, item) for item in new])
    return str([_text(flattener, item) for item in new if repr(item) not in before])


def _embedded_times(flattener: Flattener, value: object) -> list[float]:
    """Return the times within a text, or a number that looks like a time, except for those that mean "now"."""
    if isinstance(value, str) and DATE.fullmatch(value):  # Its cell already has this time.
        return []
    candidates = [value] if isinstance(value, int | float) else DATE.findall(str(value))
    cells = [flattener.cell(candidate) for candidate in candidates]
    return [cell.at_s for cell in cells if isinstance(cell, Moment) and abs(cell.ahead_s) > TOLERANCE_S]


def _text(flattener: Flattener, value: object) -> str:
    """Return a value without its IDs, times and order."""
    return ", ".join(sorted(f"{path}{leaf}" for path, leaf in flattener.leaves("", value, depth=0)))


def _arrays(path: str, value: object, depth: int) -> Iterator[tuple[str, list[object]]]:
    value = parsed(value)
    if isinstance(value, list):
        yield path, value
    elif isinstance(value, dict) and depth < MAX_DEPTH:
        for key, inner in value.items():
            if is_field(key):
                yield from _arrays(f"{path}.{key}", inner, depth + 1)
