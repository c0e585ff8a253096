"""Turns a row, before and after, into a `Change` that can be compared with that of another request, and stored.

    {"doc": {"tags": ["b", "a"], "owner": "u7f3...", "at": 1798000000}}

becomes these cells: doc.tags.length = 2, doc.tags[] = "a b", doc.owner = "<id>", and a `Moment` in doc.at.
The change also has doc.(entries). It keeps together what an item of an array has, or a key that is data.

`Redactor` then replaces texts by digests, because they may be passwords or tokens.
"""

import json
import re
import secrets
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
from zlib import crc32

from msgspec.structs import replace

from chaosctl.applications.records.trials import TIME, Cell, Change, Moment, Store
from chaosctl.support.masking import mask

ID = "<id>"
DIGEST_MARK = "#"

WORD = re.compile(r"[\w<>#]+")

CALL_LABEL = "(call)"
"""The path of the cell that has the label of a call."""

ENTRIES = ".(entries)"

NEW_ROW = "<new row>"
ROW_REFERENCE = re.compile(rf"{NEW_ROW}|<row -?\d+>")
"""A foreign key is a text, so that nobody takes it for a counter."""

TOLERANCE_S = 300
"""Two requests have written the same time if it is equally far ahead, within this. A trial may take that long."""

MIN_STEP_S = 10
"""A time that moves by less has not changed. Whether it moves at all may depend on the tick of a second."""

DAY_S = 86400
YEAR_S = 366 * DAY_S
MAX_DEPTH = 12
MAX_WORDS = 200
MAX_PAIRS = 40_000

_ANY_ID = re.compile(r"u[0-9][0-9a-f]{14}|[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}")
_DATE = re.compile(r"\d{4}-\d\d-\d\d[T ]\d\d:\d\d(?::[\d.]+)?(?:Z|[+-]\d\d(?::?\d\d)?)?")
_DAY = re.compile(r"\d{4}-\d\d-\d\d")
_AMOUNT = re.compile(r"([-+]?)[$€£]?(\d{1,30}(?:\.\d+)?)(?: ?[^\d\s]{1,8})?")
_WORD_WITH_SIGNS = re.compile(rf"{ID}|{TIME}|[^\w<]*\w+|[^\w<]+|<")
_FIELD = re.compile(r"[A-Za-z_$@(][A-Za-z_ .)\[\]-]{0,39}\d{0,2}")
"""Any other key of a JSON object is data, such as an ID."""
_TOKEN = re.compile(
    r"(?<![\w+-])"  # Trying each position within a word would take quadratic time.
    r"(?:(?=[\w+-]*\d[\w+-]*\d)[\w+-]{16,}|(?=[\w+-]*[a-z][A-Z])(?![A-Za-z]*(?:Error|Exception))[\w+-]{24,})"
)
_STATE = re.compile(r"[A-Za-z][A-Za-z_ -]{0,23}")

Row = Mapping[str, object]
_Leaves = dict[str, list[Cell]]


class Trait(StrEnum):
    """The start of a trait's name. A column or a field of the request follows."""

    KEY = "primary key"
    NAMED = "value from the request's "
    OLD = "old value of "
    ORDER = "order in "
    TIMES = "time in "


@dataclass(frozen=True)
class Flattener:
    """Knows the IDs of the requests under test and of all requests so far, and their start in seconds since 1970."""

    own_ids: Collection[str]
    all_ids: Collection[str]
    now_s: float
    unsettled_ids: Collection[str] = ()
    """Those of earlier requests whose work may still come."""

    def change(self, store: Store, table: str, old: Row | None, new: Row | None) -> Change | None:
        """Return how a row has changed, or None if only the clock has."""
        cells = {} if new is None else self._changed_cells(old or {}, new)
        traits = dict(self._new_traits(old or {}, new or {}))
        if old is not None and new is not None and not (cells or traits):
            return None
        if old and store == "table":  # A Redis key has its name.
            traits |= self._old_traits(old, cells)
        ids = set(self._ids_in((old, new)))
        has_own_id = not ids.isdisjoint(self.own_ids)
        is_foreign = bool(ids) and not has_own_id
        return Change(
            store=store,
            table=table,
            verb="new" if old is None else "gone" if new is None else "changed",
            cells=cells,
            traits=traits,
            is_foreign=is_foreign,
            is_settled=is_foreign and ids.isdisjoint(self.unsettled_ids),
            has_own_id=has_own_id,
        )

    def paired(self, gone: Sequence[Row], new: Sequence[Row]) -> list[tuple[Row | None, Row | None]]:
        """Return the old and the new version of each row, for a table without a primary key.

        An UPDATE there looks like one row that is gone and one that is new. So the most similar two are one row, unless
        they belong to different requests.
        """
        old_ids, new_ids = ([set(self._ids_in(row)) for row in side] for side in (gone, new))
        likeness = {}
        for was, now in product(range(len(gone)), range(len(new))) if len(gone) * len(new) <= MAX_PAIRS else ():
            if old_ids[was] <= new_ids[now] or new_ids[now] <= old_ids[was]:
                are_equal = [value == new[now].get(column) for column, value in gone[was].items()]
                likeness[was, now] = old_ids[was] == new_ids[now], sum(are_equal), are_equal
        olds, news = dict(enumerate(gone)), dict(enumerate(new))
        pairs: list[tuple[Row | None, Row | None]] = []
        for was, now in sorted(likeness, key=likeness.__getitem__, reverse=True):
            if was in olds and now in news:
                pairs.append((olds.pop(was), news.pop(now)))
        return [*pairs, *((row, None) for row in olds.values()), *((None, row) for row in news.values())]

    def cells(self, row: Row) -> dict[str, Cell]:
        """Return the values by path. Those of an array are sorted, because a race may change their order."""
        return _as_cells(self._leaves_by_path(row))

    def without_ids(self, text: str, symbol: str = ID) -> str:
        return _ANY_ID.sub(lambda found: symbol if found[0] in self.all_ids else found[0], text)

    def _ids_in(self, value: object) -> list[str]:
        return sorted(filter(self.all_ids.__contains__, _ANY_ID.findall(repr(value))))

    def _text(self, value: object) -> str:
        """Return a value without its IDs, times and order."""
        return ", ".join(sorted(f"{path}{leaf}" for path, leaf in self._leaves("", value, depth=0)))

    def _old_traits(self, old: Row, cells: dict[str, tuple[Cell, Cell]]) -> Iterator[tuple[str, str]]:
        for column, value in old.items():
            if not (column in cells and isinstance(value, int | float)):  # A counter may start anywhere.
                yield Trait.OLD + column, self._text(value)

    def _new_traits(self, old: Row, new: Row) -> Iterator[tuple[str, str]]:
        for column, value in new.items():
            if value == old.get(column):
                continue
            before = dict(_arrays(column, old.get(column), depth=0))
            for path, items in _arrays(column, value, depth=0):
                if len(items) > 1 and items != before.get(path):
                    yield Trait.ORDER + path, self._order(before.get(path, []), items)
            if times := Counter(self._blurred_times(value)) - Counter(self._blurred_times(old.get(column))):
                yield Trait.TIMES + column, str(sorted(times))

    def _order(self, old: list[object], new: list[object]) -> str:
        """Return the items that an array has gained, and all of them if the others have changed places."""
        before, after = (dict.fromkeys(map(repr, items)) for items in (old, new))
        has_moved = list(filter(after.__contains__, before)) != list(filter(before.__contains__, after))
        return str([self._text(item) for item in new if has_moved or repr(item) not in before])

    def _blurred_times(self, value: object) -> list[float]:
        """Return the times within a text, and the numbers that only look like one. "Now" is none of them."""
        if isinstance(value, str) and _DATE.fullmatch(value):
            return []
        cells = map(self._cell, [value] if isinstance(value, int | float) else _DATE.findall(str(value)))
        return [cell.at_s for cell in cells if isinstance(cell, Moment) and abs(cell.ahead_s) > TOLERANCE_S]

    def _changed_cells(self, old: Row, new: Row) -> dict[str, tuple[Cell, Cell]]:
        leaves = self._leaves_by_path(old), self._leaves_by_path(new)
        before, after = map(_as_cells, leaves)
        pairs = {path: (before.get(path), after.get(path)) for path in before | after}
        cells = {path: _without_kept_text(*pair) for path, pair in pairs.items() if _has_changed(*pair)}
        cells |= _steps_in_texts(cells)
        cells |= _lost_and_gained(cells, *leaves)
        cells |= self._changed_entries(old, new)
        for column in filter(pairs.__contains__, old):  # Two owners have the same cell, and so have NULL and {}.
            was, now = ((row.get(column) is None, self._ids_in(row.get(column))) for row in (old, new))
            if was != now and not any(path.startswith((f"{column}.", f"{column}[")) for path in cells):
                cells[column] = pairs[column]
        return cells

    def _changed_entries(self, old: Row, new: Row) -> Iterator[tuple[str, tuple[Cell, Cell]]]:
        """Yield for each column a word per entry that has come, gone or moved."""
        for column, value in new.items():
            moves: defaultdict[tuple[str, ...], list[float]] = defaultdict(list)
            for sign, side in ((-1, old.get(column)), (1, value)):
                for entry, amount in self._entries(side, depth=0):
                    moves[entry].append(sign * amount)
            steps = ((entry[0], round(fsum(amounts), 4)) for entry, amounts in moves.items())
            if words := sorted(f"0x{crc32(ascii(each).encode()):x}" for each in steps if each[1]):
                yield f"{column}{ENTRIES}", (None, " ".join(words))

    def _entries(self, value: object, depth: int) -> Iterator[tuple[tuple[str, ...], float]]:
        """Yield each entry as a text and its IDs, with 1 or with the number that it has under its key."""
        value = _parsed(value)
        items = [(None, item) for item in value] if isinstance(value, list) else []
        for key, inner in value.items() if isinstance(value, dict) and depth < MAX_DEPTH else items:
            if key is not None and _is_field(key):
                yield from self._entries(inner, depth + 1)
                continue
            leaves, name = list(self._leaves("", inner, depth + 1)), str(self._cell(key))
            ids = self._ids_in((key, inner))
            match leaves:
                case [("", float(number))] if key is not None:
                    yield (name, *ids), number
                case _:
                    yield (f"{name} {sorted(f'{path} {leaf}' for path, leaf in leaves)}", *ids), 1

    def _leaves_by_path(self, row: Row) -> _Leaves:
        leaves: _Leaves = {}
        for column, value in row.items():
            for path, leaf in self._leaves(column, value, depth=0):
                leaves.setdefault(path, []).append(leaf)
        return leaves

    def _leaves(self, path: str, value: object, depth: int) -> Iterator[tuple[str, Cell]]:
        value = _parsed(value)
        if isinstance(value, dict) and depth < MAX_DEPTH:
            for key, inner in value.items():
                yield from self._leaves(f"{path}.{key if _is_field(key) else '*'}", inner, depth + 1)
        elif isinstance(value, list) and depth < MAX_DEPTH:
            yield f"{path}.length", float(len(value))
            for inner in value:
                yield from self._leaves(f"{path}[]", inner, depth + 1)
        else:
            yield path, self._cell(value)

    def _cell(self, value: object) -> Cell:
        if value is None:
            return None
        if isinstance(value, bool):
            return str(value).lower()
        if isinstance(value, int | float) and abs(value) < 2**64:  # That excludes NaN too.
            in_seconds = (value / 1000**unit for unit in range(4))  # From s, ms, us or ns.
            at_s = next((each for each in in_seconds if abs(each - self.now_s) < YEAR_S), None)
            if at_s is not None:
                return self._moment(at_s)
            if isinstance(value, float) or abs(value) < 2**53:  # A float would lose the last digits of a longer one.
                return float(value)
        text = str(value)
        if _DATE.fullmatch(text) or _DAY.fullmatch(text):
            with suppress(ValueError):
                time = datetime.fromisoformat(text)
                return self._moment(time.replace(tzinfo=time.tzinfo or UTC).timestamp())
        return _DATE.sub(TIME, self.without_ids(mask(text)))

    def _moment(self, at_s: float) -> Moment:
        return Moment(at_s, round(at_s - self.now_s, 1))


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
        for key in filter(_is_field, value):
            yield from _arrays(f"{path}.{key}", value[key], depth + 1)


def _is_field(key: str) -> bool:
    return bool(_FIELD.fullmatch(key)) and mask(key) == key


def _is_collection(path: str) -> bool:
    return "[]" in path or ".*" in path


def _as_cells(leaves: _Leaves) -> dict[str, Cell]:
    cells = {path: found[0] for path, found in leaves.items()}
    for path in filter(_is_collection, leaves):
        cells[path] = " ".join(sorted(map(str, leaves[path])))
        if numbers := [leaf for leaf in leaves[path] if isinstance(leaf, float)]:
            cells[f"{path}.sum"] = fsum(numbers)  # Only a number shows by how much a shared count has moved.
    return cells


def _lost_and_gained(paths: Collection[str], old: _Leaves, new: _Leaves) -> Iterator[tuple[str, tuple[Cell, Cell]]]:
    """Leave out the items that a collection has kept. One that all requests share soon has more than MAX_WORDS."""
    for path in filter(_is_collection, old.keys() & new.keys() & set(paths)):
        before, after = (Counter(sorted(map(str, side[path]))) for side in (old, new))
        yield path, (" ".join((before - after).elements()), " ".join((after - before).elements()))


def _without_kept_text(old: Cell, new: Cell) -> tuple[Cell, Cell]:
    """Do the same for a long text that has only grown."""
    if isinstance(old, str) and isinstance(new, str) and old in new:
        words = _WORD_WITH_SIGNS.findall(old)
        if len(words) > MAX_WORDS // 4:
            ends = "".join(words[:3] + words[-3:])  # What is added may join the word beside it.
            return ends, new.replace(old, ends, 1)
    return old, new


def _has_changed(old: Cell, new: Cell) -> bool:
    if isinstance(old, Moment) and isinstance(new, Moment):
        is_set_to_now = -DAY_S < old.ahead_s <= 1 and abs(new.ahead_s) < TOLERANCE_S
        return abs(new.at_s - old.at_s) >= MIN_STEP_S and not is_set_to_now
    return old != new


def _steps_in_texts(cells: dict[str, tuple[Cell, Cell]]) -> Iterator[tuple[str, tuple[Cell, Cell]]]:
    """Yield by how much each amount in a text has moved, such as "-12.50". Its digits may be a secret."""
    for path, pair in list(cells.items()):
        old, new = (_AMOUNT.fullmatch(str(cell).replace(",", "")) for cell in pair)
        if old and new and str in map(type, pair) and f"{path}.sum" not in cells:
            yield f"{path}.step", (None, round(float(Decimal(new[1] + new[2]) - Decimal(old[1] + old[2])), 6))


class Redactor:
    """Replaces each word by a digest, whose key is never stored. Equal texts stay equal.

    Reports need states such as "paid". So short words stay in a column that has the same such words in every reference run.
    """

    def __init__(self) -> None:
        self._key = secrets.token_bytes(16)
        self._state_columns: set[tuple[str, str]] = set()
        self._random_columns: set[tuple[str, str]] = set()

    def learn(self, reference_runs: Sequence[Sequence[Change]]) -> None:
        """Find the columns with states, in the reference runs of one request."""
        first, *others = map(_texts_by_column, reference_runs)
        self._state_columns.update(
            column
            for column, texts in first.items()
            if all(map(_STATE.fullmatch, texts)) and others and all(each[column] == texts for each in others)
        )
        # Another request may keep tokens in the same column: each of its reference runs then has a text of its own.
        self._random_columns.update(
            column for column in first if others and all(each[column] - first[column] for each in others)
        )
        self._state_columns -= self._random_columns

    def redact(self, changes: Sequence[Change]) -> list[Change]:
        return [
            replace(
                change,
                cells={
                    path: (self._cell(change.table, path, old), self._cell(change.table, path, new))
                    for path, (old, new) in change.cells.items()
                },
                traits={name: text if text == TIME else self.digest(text) for name, text in change.traits.items()},
                passed={
                    path: [self._cell(change.table, path, value) for value in values]
                    for path, values in change.passed.items()
                },
            )
            for change in changes
        ]

    def redact_output(self, line: str) -> str:
        """Return a line of a scenario's output, without what looks like a token, and without long rulers."""
        return _TOKEN.sub(lambda found: self.digest(found[0]), re.sub(r"([=_-])\1{3,}", r"\1\1\1", line))

    def digest(self, text: str) -> str:
        return DIGEST_MARK + blake2b(text.encode(errors="replace"), key=self._key, digest_size=4).hexdigest()

    def _cell(self, table: str, path: str, cell: Cell) -> Cell:
        if (
            not isinstance(cell, str)
            or cell in ("true", "false")
            or path == CALL_LABEL
            or ROW_REFERENCE.fullmatch(cell)
        ):
            return cell
        if (table, path) in self._state_columns and _STATE.fullmatch(cell):
            return cell
        # Each sign belongs to the digest of a word, so "-5" is not "5". A dash joins the words between two spaces.
        parts, room = [], MAX_WORDS
        chunks = cell.split()
        for position, chunk in enumerate(chunks):
            words = _WORD_WITH_SIGNS.findall(chunk)
            if (room := room - len(words)) < 0:
                parts.append(self.digest(" ".join(chunks[position:])))
                break
            parts.append("-".join(word if word in (ID, TIME) else self.digest(word) for word in words))
        return " " * cell[:1].isspace() + " ".join(parts) + " " * cell[-1:].isspace()


def _texts_by_column(changes: Sequence[Change]) -> defaultdict[tuple[str, str], set[str]]:
    texts: defaultdict[tuple[str, str], set[str]] = defaultdict(set)
    for change in changes:
        for path, (_old, new) in change.cells.items():
            if isinstance(new, str) and new:
                texts[change.table, path].add(new)
    return texts
