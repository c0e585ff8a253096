"""Which cells differ between two versions of a row?

Most differences are just the old and the new value. Four cases need more:

    from             to            path              old       new
    price: "$10"     "$12"         price.step        None      2
    tags: ["a"]      ["a", "b"]    tags[]            ""        "b"         only what it has lost, and what it has gained
    tags: ["a"]      ["a", "b"]    tags.(entries)    None      checksum    the cells forget which values form one item
    owner: one ID    another       owner             "<id>"    "<id>"      kept, although both look the same

The checksum tells [{x: 1, y: 2}, {x: 3, y: 4}] from [{x: 1, y: 4}, {x: 3, y: 2}], which have the same x and y values.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Collection, Iterator
from decimal import Decimal
from math import fsum
from typing import NamedTuple
from zlib import crc32

from chaosctl.applications.records.changes import Cell, Moment, Pair
from chaosctl.applications.reference.cells import (
    DAY_S,
    LENGTH,
    MAX_DEPTH,
    SUM,
    TOLERANCE_S,
    Flattener,
    Leaves,
    Row,
    as_cells,
    is_collection,
    is_field,
    parsed,
    sorted_texts,
)
from chaosctl.applications.reference.redaction import MAX_WORDS, WORD_WITH_SIGNS

STEP = ".step"
ENTRIES = ".(entries)"

MIN_STEP_S = 10
"""A time that moves by less counts as unchanged, because whether it moves may depend on the tick of a second."""

_AMOUNT = re.compile(r"([-+]?)[$€£]?(\d{1,30}(?:\.\d+)?)(?: ?[^\d\s]{1,8})?")
"""Matches "-$12.50" or "3 kg", and captures the sign and the digits."""


def changed_cells(flattener: Flattener, old: Row, new: Row) -> dict[str, Pair]:
    """Return the old and the new value at each path that differs, with the four special cases above."""
    old_leaves, new_leaves = flattener.leaves_by_path(old), flattener.leaves_by_path(new)
    before, after = as_cells(old_leaves), as_cells(new_leaves)
    pairs = {path: (before.get(path), after.get(path)) for path in before | after}
    differences = {path: _without_kept_text(*pair) for path, pair in pairs.items() if _has_changed(*pair)}
    differences |= _steps_in_texts(differences)
    differences |= _lost_and_gained(differences, old_leaves, new_leaves)
    differences |= _changed_entries(flattener, old, new)
    for column in old:
        if column in pairs and _has_hidden_change(flattener, old[column], new.get(column)):
            shows_in_inner_path = any(path.startswith((f"{column}.", f"{column}[")) for path in differences)
            if not shows_in_inner_path:
                differences[column] = pairs[column]
    return differences


def without_items(paths: Collection[str]) -> list[str]:
    """Return these differing paths, without those that only follow from the different length of an array.

    For example, if "tags.length" differs, then "tags[]" and "tags.(entries)" differ anyway, and are left out.
    """
    arrays = [path.removesuffix(LENGTH) for path in paths if path.endswith(LENGTH)]
    items = [f"{array}[]" for array in arrays]
    checksums = [f"{array.partition('.')[0]}{ENTRIES}" for array in arrays]
    prefixes = (*items, *checksums)
    return [path for path in paths if not path.startswith(prefixes)]


def _has_changed(old: Cell, new: Cell) -> bool:
    """Return whether two values differ. A recent time that is only set to now, such as `updated_at`, does not."""
    if isinstance(old, Moment) and isinstance(new, Moment):
        was_recent = -DAY_S < old.ahead_s <= 1  # The request's first second still counts as the past.
        is_set_to_now = was_recent and abs(new.ahead_s) < TOLERANCE_S
        return abs(new.at_s - old.at_s) >= MIN_STEP_S and not is_set_to_now
    return old != new


def _without_kept_text(old: Cell, new: Cell) -> Pair:
    """Return both values, but without the middle of a long text that has only grown, so that it fits MAX_WORDS."""
    if isinstance(old, str) and isinstance(new, str) and old in new:
        words = WORD_WITH_SIGNS.findall(old)
        if len(words) > MAX_WORDS // 4:
            # We keep both ends, because the added text may merge with the first or the last word.
            ends = "".join(words[:3] + words[-3:])
            return ends, new.replace(old, ends, 1)
    return old, new


def _steps_in_texts(differences: dict[str, Pair]) -> Iterator[tuple[str, Pair]]:
    """Yield by how much each amount in a text such as "$12.50" has moved, because redaction will hide its digits."""
    for path, (old, new) in list(differences.items()):
        is_text = isinstance(old, str) or isinstance(new, str)
        if not is_text or f"{path}{SUM}" in differences:  # The sum of a collection already shows its step.
            continue
        old_amount, new_amount = _amount_in(old), _amount_in(new)
        if old_amount is not None and new_amount is not None:
            yield f"{path}{STEP}", (None, round(float(new_amount - old_amount), 6))


def _amount_in(cell: Cell) -> Decimal | None:
    match = _AMOUNT.fullmatch(str(cell).replace(",", ""))
    if match is None:
        return None
    sign, digits = match.groups()
    return Decimal(sign + digits)


def _lost_and_gained(paths: Collection[str], old: Leaves, new: Leaves) -> Iterator[tuple[str, Pair]]:
    """Yield for each collection the items that it has lost, and those that it has gained.

    The items that it has kept are left out, because a collection that all requests share soon exceeds MAX_WORDS.
    """
    for path in old.keys() & new.keys() & set(paths):
        if is_collection(path):
            before, after = Counter(sorted_texts(old[path])), Counter(sorted_texts(new[path]))
            lost, gained = before - after, after - before
            yield path, (" ".join(lost.elements()), " ".join(gained.elements()))


class _JsonEntry(NamedTuple):
    """An item of an array, or a member of a JSON object whose key is data. Its text and its request IDs identify it."""

    text: str
    ids: tuple[str, ...]
    amount: float = 1
    """The value of a member if that is a number, such as 3 in {"u7f3...": 3}."""


def _changed_entries(flattener: Flattener, old: Row, new: Row) -> Iterator[tuple[str, Pair]]:
    """Yield the cell "(entries)" of each column: a checksum for each entry that has come, gone or changed.

    The old amount of each entry is subtracted from its new amount, so the entries that have stayed cancel out.

    From {"u7f3...": 3, "u9a1...": 1} to {"u7f3...": 5, "u9a1...": 1}, only the checksum of ("<id>", 2) remains. The
    IDs keep the two entries apart, but stay out of the checksum, which must be equal for another request.
    """
    for column, value in new.items():
        amounts_by_entry: defaultdict[tuple[str, tuple[str, ...]], list[float]] = defaultdict(list)
        for entry in _entries(flattener, old.get(column), depth=0):
            amounts_by_entry[entry.text, entry.ids].append(-entry.amount)
        for entry in _entries(flattener, value, depth=0):
            amounts_by_entry[entry.text, entry.ids].append(entry.amount)

        checksums = []
        for (text, _ids), amounts in amounts_by_entry.items():
            step = round(fsum(amounts), 4)
            if step:
                checksums.append(hex(crc32(ascii((text, step)).encode())))
        if checksums:
            yield f"{column}{ENTRIES}", (None, " ".join(sorted(checksums)))


def _entries(flattener: Flattener, value: object, depth: int) -> Iterator[_JsonEntry]:
    """Yield each item of an array, and each member of an object whose key is data and not the name of a field."""
    value = parsed(value)
    if isinstance(value, list):
        for item in value:
            yield _entry(flattener, None, item, depth + 1)
    elif isinstance(value, dict) and depth < MAX_DEPTH:
        for key, inner in value.items():
            if key is not None and is_field(key):
                yield from _entries(flattener, inner, depth + 1)
            else:
                yield _entry(flattener, key, inner, depth + 1)


def _entry(flattener: Flattener, key: str | None, value: object, depth: int) -> _JsonEntry:
    name = str(flattener.cell(key))
    ids = tuple(flattener.ids_in((key, value)))
    match list(flattener.leaves("", value, depth)):
        case [("", float(number))] if key is not None:  # A member whose value is a plain number.
            return _JsonEntry(name, ids, number)
        case leaves:
            content = sorted(f"{path} {leaf}" for path, leaf in leaves)
            return _JsonEntry(f"{name} {content}", ids)


def _has_hidden_change(flattener: Flattener, old: object, new: object) -> bool:
    """Return whether a value has changed in a way that flattening hides: to another ID, or from NULL to {}."""
    return (old is None) != (new is None) or flattener.ids_in(old) != flattener.ids_in(new)
