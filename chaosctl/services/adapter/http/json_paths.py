"""Selects a value in a JSON response by a path from the experiment file, such as `answer = "kvs.0.value|base64"`.

A path has keys and list indexes, separated by dots, and may end with an encoding. The path above finds 42 in
`{"kvs": [{"value": "NDI="}]}`. If a path finds nothing, `suggest_path` looks for the one that the user probably meant.
"""

import json
import re
from base64 import b64decode
from collections.abc import Callable, Iterator
from contextlib import suppress
from difflib import SequenceMatcher
from itertools import islice
from typing import Any

from chaosctl.experiment.placeholders import BASE64

ABSENT = object()
"""The result of `value_at` for a path that does not exist. None would mean JSON's null."""

MAX_CANDIDATES = 200
"""Paths that `suggest_path` considers."""

_INTEGER = re.compile(r"0|-?[1-9][0-9]{0,17}")
"""An integer that fits into 64 bits. With a leading zero, a text is an ID and not a number."""


def parse_body(body: bytes) -> object:
    """Return a body as JSON, or else as text. An empty one is None."""
    try:
        return json.loads(body) if body else None
    except (ValueError, RecursionError):
        return body.decode(errors="replace").strip()


def value_at(document: Any, path: str) -> object:
    """Return the value at a path, or ABSENT. The empty path is the whole document.

    A text that holds an integer, such as "42", is returned as that integer.
    """
    dotted, _, encoding = path.partition("|")
    steps = dotted.split(".") if dotted else []
    for step in steps:
        try:
            document = document[int(step) if isinstance(document, list) else step]
        except (LookupError, TypeError, ValueError):
            return ABSENT

    if encoding and isinstance(document, str):
        # Text that is no valid base64 stays as it is. The checks then report it as a value that nobody wrote.
        with suppress(ValueError):
            document = parse_body(b64decode(document, validate=True))
    return _as_integer(document)


def with_integers(value: object) -> object:
    """Return a value with integers in place of the texts that hold one, also inside its lists and tables."""
    if isinstance(value, list):
        return [with_integers(item) for item in value]
    if isinstance(value, dict):
        return {key: with_integers(item) for key, item in value.items()}
    return _as_integer(value)


def ids_or_count_at(document: object, path: str) -> list[object] | None:
    """Return the IDs in a list, or one integer such as the length of a queue. Return None for anything else.

    In the path "orders.*.id", `*` means each item of the list at "orders".
    """
    list_path, _, item_path = path.partition("*")
    selected = value_at(document, list_path.strip("."))
    if isinstance(selected, list):
        ids = [value_at(item, item_path.strip(".")) for item in selected]
        return ids if all(map(is_id, ids)) else None
    return [selected] if type(selected) is int else None


def is_id(value: object) -> bool:
    return type(value) in (int, str)


def suggest_path(document: object, wrong_path: str, fits: Callable[[object], bool]) -> str:
    """Return a hint that names the path most like `wrong_path` whose value fits, or "" if none fits."""
    candidates = list(islice(_all_paths(document), MAX_CANDIDATES))
    candidates += [f"{path}|{BASE64}" for path in candidates]
    fitting_paths = [path for path in candidates if fits(value_at(document, path))]
    if not fitting_paths:
        return ""

    def similarity(path: str) -> float:
        # If the user gave no path, prefer one that is called something like "value".
        return SequenceMatcher(None, wrong_path or "value", path).ratio()

    best_path = max(fitting_paths, key=similarity)
    if not best_path:  # The whole document fits.
        return " Remove `answer`."
    return f" Did you mean answer = {json.dumps(best_path)}?"


def _as_integer(value: object) -> object:
    """Many services store numbers as text."""
    return int(value) if isinstance(value, str) and _INTEGER.fullmatch(value) else value


def _all_paths(document: object, path: str = "") -> Iterator[str]:
    """Yield the path of a value, and then those of all values inside it."""
    yield path
    if isinstance(document, dict | list):
        children = document.items() if isinstance(document, dict) else enumerate(document)
        for step, item in children:
            yield from _all_paths(item, f"{path}.{step}" if path else str(step))
