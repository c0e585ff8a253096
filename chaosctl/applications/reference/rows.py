"""How does a row, before and after a request, become a `Change` that can be compared with that of another request?

The row is flattened into *cells*, each under a *path*, and the IDs of requests are taken out. For example,

    {"doc": {"tags": ["b", "a"], "owner": "u7f3...", "at": 1798000000}}

becomes doc.tags.length = 2, doc.tags[] = "a b", doc.owner = "<id>", and a `Moment` in doc.at. Flattening forgets which
values belong to one item of an array, so a further cell, doc.(entries), has a checksum for each item.

A *trait* is a fact about the change that its cells leave out, such as the primary key of the row or the order of the
tags. Traits are weaker evidence than cells, so the oracle compares them apart (`oracle/rules/traits.py`).

Each request has a unique *ID* in its data, such as "u7f3..." above. A row that has only IDs of earlier requests is
*foreign*. A `Moment` has a time both since 1970 (`at_s`) and since the start of the request (`ahead_s`).
"""

import json
import re
from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from decimal import Decimal
from enum import StrEnum
from hashlib import blake2b
from itertools import product
from math import fsum
from typing import Literal
from zlib import crc32

from chaosctl.applications.records.trials import TIME, Cell, Change, Moment, Store
from chaosctl.support.masking import mask

ID = "<id>"
DIGEST_MARK = "#"
"""Begins the digest by which `redaction.py` later replaces a word."""

WORD = re.compile(r"[\w<>#]+")

CALL_LABEL = "(call)"
"""The path of the cell that has the label of a call."""

LENGTH = ".length"
ENTRIES = ".(entries)"

NEW_ROW = "<new row>"
ROW_REFERENCE = re.compile(rf"{NEW_ROW}|<row -?\d+>")
"""Matches the text that replaces a foreign key in a cell. As a number, the key would be compared like a counter."""

TOLERANCE_S = 300
"""By how much two times may differ and still count as equal, each measured from the start of its own request.

The tolerance is so wide because a trial may take that long.
"""

MIN_STEP_S = 10
"""A time that moves by less counts as unchanged, because whether it moves may depend on the tick of a second."""

DAY_S = 86400
YEAR_S = 366 * DAY_S
MAX_DEPTH = 12
MAX_WORDS = 200
"""How many words of a text get a digest of their own in `redaction.py`. The rest share a single digest."""
MAX_PAIRS = 40_000
"""With more combinations of old and new rows than this, `Flattener.paired` pairs none of them."""

_ANY_ID = re.compile(r"u[0-9][0-9a-f]{14}|[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}")
_DATE = re.compile(r"\d{4}-\d\d-\d\d[T ]\d\d:\d\d(?::[\d.]+)?(?:Z|[+-]\d\d(?::?\d\d)?)?")
_DAY = re.compile(r"\d{4}-\d\d-\d\d")
_AMOUNT = re.compile(r"([-+]?)[$€£]?(\d{1,30}(?:\.\d+)?)(?: ?[^\d\s]{1,8})?")
"""Matches "-$12.50" or "3 kg", and captures the sign and the digits."""
WORD_WITH_SIGNS = re.compile(rf"{ID}|{TIME}|[^\w<]*\w+|[^\w<]+|<")
"""Splits a text without losing a character: each word keeps the spaces and signs before it."""
_FIELD = re.compile(r"[A-Za-z_$@(][A-Za-z_ .)\[\]-]{0,39}\d{0,2}")
"""Matches a key of a JSON object that looks like the name of a field. Any other key is data, such as an ID."""

Row = Mapping[str, object]
_Leaves = dict[str, list[Cell]]
"""The plain values in a row, by path. A path has several values if it leads through an array, for example."""
_Entry = tuple[tuple[str, ...], float]
"""An item of an array, or a member of a JSON object whose key is data, as ((text, *ids), amount).

The text and the request IDs identify the entry. If a member's value is a number, that is its amount, so {"u7f3...": 3}
has the amount 3. Every other entry has the amount 1.
"""


class Trait(StrEnum):
    """The prefixes of the names of traits. A column or a field of the request follows, as in "order in doc.tags"."""

    KEY = "primary key"
    NAMED = "value from the request's "
    OLD = "old value of "
    ORDER = "order in "
    TIMES = "time in "


@dataclass(frozen=True)
class Flattener:
    """Turns the rows of one trial or reference run into `Change` records."""

    own_ids: Collection[str]
    """The IDs of the requests under test."""
    all_ids: Collection[str]
    """The IDs of all requests so far."""
    now_s: float
    """When the requests under test began, in seconds since 1970."""
    unsettled_ids: Collection[str] = ()
    """The IDs of earlier requests whose work may still come."""

    def change(self, store: Store, table: str, old: Row | None, new: Row | None) -> Change | None:
        """Return how a row has changed, or None if nothing differs except for times such as `updated_at`.

        `old` is None for a new row, and `new` is None for a row that is gone.
        """
        verb = _verb_for(old, new)
        cells: dict[str, tuple[Cell, Cell]] = {}
        traits: dict[str, str] = {}
        if new is not None:
            before = old or {}
            cells = self._changed_cells(before, new)
            traits = dict(self._new_traits(before, new))
        if verb == "changed" and not (cells or traits):
            return None
        # The old values tell which row of a table was hit. A Redis key does not need them, because its name tells.
        if old and store == "table":
            traits |= self._old_traits(old, cells)
        ids = set(self._ids_in((old, new)))
        has_own_id = not ids.isdisjoint(self.own_ids)
        is_foreign = bool(ids) and not has_own_id
        return Change(
            store=store,
            table=table,
            verb=verb,
            cells=cells,
            traits=traits,
            is_foreign=is_foreign,
            is_settled=is_foreign and ids.isdisjoint(self.unsettled_ids),
            has_own_id=has_own_id,
        )

    def new_effect(self, name: str, listed_id: str) -> Change:
        """Return the row for one more ID in the list of a declared effect."""
        change = self.change("effect", name, None, {"id": listed_id})
        assert change, "a new row is a change"
        # The IDs of both users of a race become "<id>", which would hide that one user has got both effects. So we add
        # a digest of the real ID.
        if change.has_own_id:
            change.cells["owner"] = None, blake2b(listed_id.encode(errors="replace"), digest_size=16).hexdigest()
        return change

    def paired(self, gone: Sequence[Row], new: Sequence[Row]) -> list[tuple[Row | None, Row | None]]:
        """Return the old and the new version of each row, for a table without a primary key.

        An UPDATE there looks like one row that is gone and one that is new, so the most similar two count as one row.
        """
        unpaired_old, unpaired_new = dict(enumerate(gone)), dict(enumerate(new))
        pairs: list[tuple[Row | None, Row | None]] = []
        for old_index, new_index in self._likely_pairs(gone, new):
            if old_index in unpaired_old and new_index in unpaired_new:
                pairs.append((unpaired_old.pop(old_index), unpaired_new.pop(new_index)))
        pairs += [(row, None) for row in unpaired_old.values()]
        pairs += [(None, row) for row in unpaired_new.values()]
        return pairs

    def _likely_pairs(self, gone: Sequence[Row], new: Sequence[Row]) -> list[tuple[int, int]]:
        """Return the indexes in `gone` and `new` of rows that may be versions of one row, the most similar first."""
        if len(gone) * len(new) > MAX_PAIRS:
            return []
        ids_of_gone = [set(self._ids_in(row)) for row in gone]
        ids_of_new = [set(self._ids_in(row)) for row in new]
        similarity = {}
        for (old_index, old_ids), (new_index, new_ids) in product(enumerate(ids_of_gone), enumerate(ids_of_new)):
            may_be_of_one_request = old_ids <= new_ids or new_ids <= old_ids
            if may_be_of_one_request:
                are_equal = [value == new[new_index].get(column) for column, value in gone[old_index].items()]
                # The same IDs count most, then the number of equal columns, and then how early these columns come.
                similarity[old_index, new_index] = (old_ids == new_ids, sum(are_equal), are_equal)
        return sorted(similarity, key=lambda pair: similarity[pair], reverse=True)

    def cells(self, row: Row) -> dict[str, Cell]:
        """Return a row's values by path. The items of an array are sorted, because a race may change their order."""
        return _as_cells(self._leaves_by_path(row))

    def without_ids(self, text: str, symbol: str = ID) -> str:
        return _ANY_ID.sub(lambda found: symbol if found[0] in self.all_ids else found[0], text)

    def _ids_in(self, value: object) -> list[str]:
        return sorted(each for each in _ANY_ID.findall(repr(value)) if each in self.all_ids)

    def _text(self, value: object) -> str:
        """Return a value without its IDs, times and order."""
        return ", ".join(sorted(f"{path}{leaf}" for path, leaf in self._leaves("", value, depth=0)))

    def _old_traits(self, old: Row, cells: dict[str, tuple[Cell, Cell]]) -> Iterator[tuple[str, str]]:
        """Yield the old values of a row, because they tell which row an update or a delete has hit."""
        for column, value in old.items():
            # A number that has changed is left out, because a counter may have another old value in every run.
            if not (column in cells and isinstance(value, int | float)):
                yield Trait.OLD + column, self._text(value)

    def _new_traits(self, old: Row, new: Row) -> Iterator[tuple[str, str]]:
        """Yield the order of each array that has changed, and the new times within each column."""
        for column, value in new.items():
            if value == old.get(column):
                continue
            before = dict(_arrays(column, old.get(column), depth=0))
            for path, items in _arrays(column, value, depth=0):
                if len(items) > 1 and items != before.get(path):
                    yield Trait.ORDER + path, self._order(before.get(path, []), items)
            if times := Counter(self._embedded_times(value)) - Counter(self._embedded_times(old.get(column))):
                yield Trait.TIMES + column, str(sorted(times))

    def _order(self, old: list[object], new: list[object]) -> str:
        """Return the items that an array has gained, or all items if the old ones have changed places."""
        before = dict.fromkeys(repr(item) for item in old)
        after = dict.fromkeys(repr(item) for item in new)
        old_order = [item for item in before if item in after]
        new_order = [item for item in after if item in before]
        if old_order != new_order:
            return str([self._text(item) for item in new])
        return str([self._text(item) for item in new if repr(item) not in before])

    def _embedded_times(self, value: object) -> list[float]:
        """Return the times within a text, or a number that looks like a time, except for those that mean "now"."""
        if isinstance(value, str) and _DATE.fullmatch(value):  # Its cell already has this time.
            return []
        candidates = [value] if isinstance(value, int | float) else _DATE.findall(str(value))
        cells = [self._cell(candidate) for candidate in candidates]
        return [cell.at_s for cell in cells if isinstance(cell, Moment) and abs(cell.ahead_s) > TOLERANCE_S]

    def _changed_cells(self, old: Row, new: Row) -> dict[str, tuple[Cell, Cell]]:
        """Return the old and the new value at each path that differs.

        The plain differences come first. Four refinements follow, in this order:

            price: "$10" -> "$12"        adds price.step = 2
            tags: ["a"] -> ["a", "b"]    reduces tags[] to what it has lost and gained: "" -> "b"
            the same                     adds tags.(entries), with a checksum for "b"
            owner: one ID -> another     adds owner, although both values are flattened to "<id>"
        """
        old_leaves, new_leaves = self._leaves_by_path(old), self._leaves_by_path(new)
        before, after = _as_cells(old_leaves), _as_cells(new_leaves)
        pairs = {path: (before.get(path), after.get(path)) for path in before | after}
        cells = {path: _without_kept_text(*pair) for path, pair in pairs.items() if _has_changed(*pair)}
        cells |= _steps_in_texts(cells)
        cells |= _lost_and_gained(cells, old_leaves, new_leaves)
        cells |= self._changed_entries(old, new)
        for column in old:
            if column in pairs and self._has_hidden_change(old[column], new.get(column)):
                shows_in_inner_path = any(path.startswith((f"{column}.", f"{column}[")) for path in cells)
                if not shows_in_inner_path:
                    cells[column] = pairs[column]
        return cells

    def _has_hidden_change(self, old: object, new: object) -> bool:
        """Return whether a value has changed in a way that flattening hides: to another ID, or from NULL to {}."""
        return (old is None) != (new is None) or self._ids_in(old) != self._ids_in(new)

    def _changed_entries(self, old: Row, new: Row) -> Iterator[tuple[str, tuple[Cell, Cell]]]:
        """Yield the cell "(entries)" of each column: a checksum for each entry that has come, gone or changed.

        The old amount of each entry is subtracted from its new amount, so the entries that have stayed cancel out.

        From {"u7f3...": 3, "u9a1...": 1} to {"u7f3...": 5, "u9a1...": 1}, only the checksum of ("<id>", 2) remains. The
        IDs keep the two entries apart, but stay out of the checksum, which must be equal for another request.
        """
        for column, value in new.items():
            amounts_by_entry: defaultdict[tuple[str, ...], list[float]] = defaultdict(list)
            for entry, amount in self._entries(old.get(column), depth=0):
                amounts_by_entry[entry].append(-amount)
            for entry, amount in self._entries(value, depth=0):
                amounts_by_entry[entry].append(amount)

            checksums = []
            for (text, *_ids), amounts in amounts_by_entry.items():
                step = round(fsum(amounts), 4)
                if step:
                    checksums.append(hex(crc32(ascii((text, step)).encode())))
            if checksums:
                yield f"{column}{ENTRIES}", (None, " ".join(sorted(checksums)))

    def _entries(self, value: object, depth: int) -> Iterator[_Entry]:
        """Yield each item of an array, and each member of an object whose key is data and not the name of a field."""
        value = _parsed(value)
        if isinstance(value, list):
            for item in value:
                yield self._entry(None, item, depth + 1)
        elif isinstance(value, dict) and depth < MAX_DEPTH:
            for key, inner in value.items():
                if key is not None and _is_field(key):
                    yield from self._entries(inner, depth + 1)
                else:
                    yield self._entry(key, inner, depth + 1)

    def _entry(self, key: str | None, value: object, depth: int) -> _Entry:
        name = str(self._cell(key))
        ids = self._ids_in((key, value))
        match list(self._leaves("", value, depth)):
            case [("", float(number))] if key is not None:  # A member whose value is a plain number.
                return (name, *ids), number
            case leaves:
                content = sorted(f"{path} {leaf}" for path, leaf in leaves)
                return (f"{name} {content}", *ids), 1

    def _leaves_by_path(self, row: Row) -> _Leaves:
        leaves: _Leaves = {}
        for column, value in row.items():
            for path, leaf in self._leaves(column, value, depth=0):
                leaves.setdefault(path, []).append(leaf)
        return leaves

    def _leaves(self, path: str, value: object, depth: int) -> Iterator[tuple[str, Cell]]:
        """Yield each plain value within a JSON value, with its path. All items of an array share one path."""
        value = _parsed(value)
        if isinstance(value, dict) and depth < MAX_DEPTH:
            for key, inner in value.items():
                name = key if _is_field(key) else "*"
                yield from self._leaves(f"{path}.{name}", inner, depth + 1)
        elif isinstance(value, list) and depth < MAX_DEPTH:
            yield f"{path}{LENGTH}", float(len(value))
            for inner in value:
                yield from self._leaves(f"{path}[]", inner, depth + 1)
        else:
            yield path, self._cell(value)

    def _cell(self, value: object) -> Cell:
        """Return a plain value as a number, a time, or a text without IDs. A number within a year of now is a time."""
        if value is None:
            return None
        if isinstance(value, bool):
            return str(value).lower()
        if isinstance(value, int | float) and abs(value) < 2**64:  # That excludes NaN too.
            for units_per_second in (1, 10**3, 10**6, 10**9):
                at_s = value / units_per_second
                if abs(at_s - self.now_s) < YEAR_S:
                    return self._moment(at_s)
            # A longer integer becomes a text below, because a float would lose its last digits.
            if isinstance(value, float) or abs(value) < 2**53:
                return float(value)
        text = str(value)
        if _DATE.fullmatch(text) or _DAY.fullmatch(text):
            with suppress(ValueError):
                time = datetime.fromisoformat(text)
                return self._moment(time.replace(tzinfo=time.tzinfo or UTC).timestamp())
        return _DATE.sub(TIME, self.without_ids(mask(text)))

    def _moment(self, at_s: float) -> Moment:
        return Moment(at_s, round(at_s - self.now_s, 1))


def without_items(paths: Collection[str]) -> list[str]:
    """Return these differing paths, without those that only follow from the different length of an array.

    For example, if "tags.length" differs, then "tags[]" and "tags.(entries)" differ anyway, and are left out.
    """
    arrays = [path.removesuffix(LENGTH) for path in paths if path.endswith(LENGTH)]
    items = [f"{array}[]" for array in arrays]
    checksums = [f"{array.partition('.')[0]}{ENTRIES}" for array in arrays]
    prefixes = (*items, *checksums)
    return [path for path in paths if not path.startswith(prefixes)]


def _verb_for(old: Row | None, new: Row | None) -> Literal["new", "changed", "gone"]:
    if old is None:
        return "new"
    if new is None:
        return "gone"
    return "changed"


def _parsed(value: object) -> object:
    if isinstance(value, str) and value.startswith(("{", "[")):
        with suppress(ValueError, RecursionError):
            return json.loads(value)
    return value


def _arrays(path: str, value: object, depth: int) -> Iterator[tuple[str, list[object]]]:
    value = _parsed(value)
    if isinstance(value, list):
        yield path, value
    elif isinstance(value, dict) and depth < MAX_DEPTH:
        for key, inner in value.items():
            if _is_field(key):
                yield from _arrays(f"{path}.{key}", inner, depth + 1)


def _is_field(key: str) -> bool:
    return bool(_FIELD.fullmatch(key)) and mask(key) == key


def is_collection(path: str) -> bool:
    """Return whether a path can have many values: it leads through an array, or an object whose keys are data."""
    return "[]" in path or ".*" in path


def _as_cells(leaves: _Leaves) -> dict[str, Cell]:
    """Return one cell for each path. The values of a collection become one sorted text, and their sum."""
    cells = {path: values[0] for path, values in leaves.items()}
    for path, values in leaves.items():
        if is_collection(path):
            cells[path] = " ".join(_sorted_texts(values))
            if numbers := [value for value in values if isinstance(value, float)]:
                cells[f"{path}.sum"] = fsum(numbers)  # Only a number shows by how much a shared count has moved.
    return cells


def _sorted_texts(values: list[Cell]) -> list[str]:
    return sorted(str(value) for value in values)


def _lost_and_gained(paths: Collection[str], old: _Leaves, new: _Leaves) -> Iterator[tuple[str, tuple[Cell, Cell]]]:
    """Yield for each collection the items that it has lost, and those that it has gained.

    The items that it has kept are left out, because a collection that all requests share soon exceeds MAX_WORDS.
    """
    for path in old.keys() & new.keys() & set(paths):
        if is_collection(path):
            before, after = Counter(_sorted_texts(old[path])), Counter(_sorted_texts(new[path]))
            lost, gained = before - after, after - before
            yield path, (" ".join(lost.elements()), " ".join(gained.elements()))


def _without_kept_text(old: Cell, new: Cell) -> tuple[Cell, Cell]:
    """Return both values, but without the middle of a long text that has only grown, so that it fits MAX_WORDS."""
    if isinstance(old, str) and isinstance(new, str) and old in new:
        words = WORD_WITH_SIGNS.findall(old)
        if len(words) > MAX_WORDS // 4:
            # We keep both ends, because the added text may merge with the first or the last word.
            ends = "".join(words[:3] + words[-3:])
            return ends, new.replace(old, ends, 1)
    return old, new


def _has_changed(old: Cell, new: Cell) -> bool:
    """Return whether two values differ. A recent time that is only set to now, such as `updated_at`, does not."""
    if isinstance(old, Moment) and isinstance(new, Moment):
        was_recent = -DAY_S < old.ahead_s <= 1  # The request's first second still counts as the past.
        is_set_to_now = was_recent and abs(new.ahead_s) < TOLERANCE_S
        return abs(new.at_s - old.at_s) >= MIN_STEP_S and not is_set_to_now
    return old != new


def _steps_in_texts(cells: dict[str, tuple[Cell, Cell]]) -> Iterator[tuple[str, tuple[Cell, Cell]]]:
    """Yield by how much each amount in a text such as "$12.50" has moved, because redaction will hide its digits."""
    for path, (old, new) in list(cells.items()):
        is_text = isinstance(old, str) or isinstance(new, str)
        if not is_text or f"{path}.sum" in cells:  # The sum of a collection already shows its step.
            continue
        old_amount, new_amount = _amount_in(old), _amount_in(new)
        if old_amount is not None and new_amount is not None:
            yield f"{path}.step", (None, round(float(new_amount - old_amount), 6))


def _amount_in(cell: Cell) -> Decimal | None:
    match = _AMOUNT.fullmatch(str(cell).replace(",", ""))
    if match is None:
        return None
    sign, digits = match.groups()
    return Decimal(sign + digits)
