"""Flattens a row into *cells*, each under a *path*, so that it can be compared with the row of another request.

Each request has a unique ID in its data, such as "u7f3...", which is taken out:

    {"doc": {"tags": ["b", "a"], "owner": "u7f3...", "at": 1798000000}}

    doc.tags.length    2
    doc.tags[]         "a b", from the two *leaves* "b" and "a"
    doc.owner          "<id>"
    doc.at             a `Moment`
"""

import json
import re
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from math import fsum

from chaosctl.applications.records.changes import TIME, Cell, Moment
from chaosctl.support.masking import mask

ID = "<id>"
LENGTH = ".length"
SUM = ".sum"

TOLERANCE_S = 300
"""By how much two times may differ and still count as equal, each measured from the start of its own request.

The tolerance is so wide because a trial may take that long.
"""

DAY_S = 86400
YEAR_S = 366 * DAY_S
MAX_DEPTH = 12

_ANY_ID = re.compile(r"u[0-9][0-9a-f]{14}|[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}")
DATE = re.compile(r"\d{4}-\d\d-\d\d[T ]\d\d:\d\d(?::[\d.]+)?(?:Z|[+-]\d\d(?::?\d\d)?)?")
_DAY = re.compile(r"\d{4}-\d\d-\d\d")
_FIELD = re.compile(r"[A-Za-z_$@(][A-Za-z_ .)\[\]-]{0,39}\d{0,2}")
"""Matches a key of a JSON object that looks like the name of a field. Any other key is data, such as an ID."""

Row = Mapping[str, object]
Leaves = dict[str, list[Cell]]
"""The plain values in a row, by path. A path has several values if it leads through an array, for example."""


@dataclass(frozen=True)
class Flattener:
    """Flattens the rows of one trial or reference run."""

    own_ids: Collection[str]
    """The IDs of the requests under test."""
    all_ids: Collection[str]
    """The IDs of all requests so far."""
    now_s: float
    """When the requests under test began, in seconds since 1970."""
    unsettled_ids: Collection[str] = ()
    """The IDs of earlier requests whose work may still come."""

    def cells(self, row: Row) -> dict[str, Cell]:
        """Return a row's values by path. The items of an array are sorted, because a race may change their order."""
        return as_cells(self.leaves_by_path(row))

    def without_ids(self, text: str, symbol: str = ID) -> str:
        return _ANY_ID.sub(lambda found: symbol if found[0] in self.all_ids else found[0], text)

    def ids_in(self, value: object) -> list[str]:
        return sorted(each for each in _ANY_ID.findall(repr(value)) if each in self.all_ids)

    def leaves_by_path(self, row: Row) -> Leaves:
        leaves: Leaves = {}
        for column, value in row.items():
            for path, leaf in self.leaves(column, value, depth=0):
                leaves.setdefault(path, []).append(leaf)
        return leaves

    def leaves(self, path: str, value: object, depth: int) -> Iterator[tuple[str, Cell]]:
        """Yield each plain value within a JSON value, with its path. All items of an array share one path."""
        value = parsed(value)
        if isinstance(value, dict) and depth < MAX_DEPTH:
            for key, inner in value.items():
                name = key if is_field(key) else "*"
                yield from self.leaves(f"{path}.{name}", inner, depth + 1)
        elif isinstance(value, list) and depth < MAX_DEPTH:
            yield f"{path}{LENGTH}", float(len(value))
            for inner in value:
                yield from self.leaves(f"{path}[]", inner, depth + 1)
        else:
            yield path, self.cell(value)

    def cell(self, value: object) -> Cell:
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
        if DATE.fullmatch(text) or _DAY.fullmatch(text):
            with suppress(ValueError):
                time = datetime.fromisoformat(text)
                return self._moment(time.replace(tzinfo=time.tzinfo or UTC).timestamp())
        return DATE.sub(TIME, self.without_ids(mask(text)))

    def _moment(self, at_s: float) -> Moment:
        return Moment(at_s, round(at_s - self.now_s, 1))


def parsed(value: object) -> object:
    if isinstance(value, str) and value.startswith(("{", "[")):
        with suppress(ValueError, RecursionError):
            return json.loads(value)
    return value


def is_field(key: str) -> bool:
    return bool(_FIELD.fullmatch(key)) and mask(key) == key


def is_collection(path: str) -> bool:
    """Return whether a path can have many values: it leads through an array, or an object whose keys are data."""
    return "[]" in path or ".*" in path


def as_cells(leaves: Leaves) -> dict[str, Cell]:
    """Return one cell for each path. The values of a collection become one sorted text, and their sum."""
    cells = {path: values[0] for path, values in leaves.items()}
    for path, values in leaves.items():
        if is_collection(path):
            cells[path] = " ".join(sorted_texts(values))
            if numbers := [value for value in values if isinstance(value, float)]:
                cells[f"{path}{SUM}"] = fsum(numbers)  # Only a number shows by how much a shared count has moved.
    return cells


def sorted_texts(values: list[Cell]) -> list[str]:
    return sorted(str(value) for value in values)
