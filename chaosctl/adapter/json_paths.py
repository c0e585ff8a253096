"""Paths into a JSON response, such as `kvs.0.value|base64`: keys and list indexes, then an optional encoding."""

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
"""The result of `find` for a path that does not exist. None would mean JSON's null."""

MAX_CANDIDATES = 200
"""Paths that `suggest` considers."""

_INTEGER = re.compile(r"0|-?[1-9][0-9]{0,17}")
"""An integer that fits into 64 bits. With a leading zero, a text is an ID and not a number."""


def parse(body: bytes) -> object:
    """Return a body as JSON, or else as text. An empty one is None."""
    try:
        return json.loads(body) if body else None
    except (ValueError, RecursionError):
        return body.decode(errors="replace").strip()


def find(document: Any, path: str) -> object:
    """Return the value at a path, or ABSENT. The empty path is the whole document."""
    dotted, _, encoding = path.partition("|")
    steps = dotted.split(".") if dotted else []
    for step in steps:
        try:
            document = document[int(step) if isinstance(document, list) else step]
        except (LookupError, TypeError, ValueError):
            return ABSENT
    if encoding and isinstance(document, str):
        with suppress(ValueError):  # A damaged value is for the checks to see.
            document = parse(b64decode(document, validate=True))
    if isinstance(document, str) and _INTEGER.fullmatch(document):
        return int(document)  # Many services store numbers as text.
    return document


def suggest(document: object, written: str, fits: Callable[[object], bool]) -> str:
    """Return a hint that names the path most like `written` whose value fits, or "" if none fits."""
    candidates = list(islice(_all_paths(document), MAX_CANDIDATES))
    candidates += [f"{path}|{BASE64}" for path in candidates]
    fitting = [path for path in candidates if fits(find(document, path))]
    if not fitting:
        return ""
    likely = max(fitting, key=lambda path: SequenceMatcher(None, written or "value", path).ratio())
    return f" Did you mean answer = {json.dumps(likely)}?" if likely else " Remove `answer`."


def _all_paths(document: object, path: str = "") -> Iterator[str]:
    yield path
    if isinstance(document, dict | list):
        children = document.items() if isinstance(document, dict) else enumerate(document)
        for step, item in children:
            yield from _all_paths(item, f"{path}.{step}" if path else str(step))
