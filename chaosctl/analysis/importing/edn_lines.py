"""A fast way to parse EDN with one value per line, as Jepsen writes its histories: translate it to JSON.

One regular expression splits the text into *pieces*, a table translates each distinct piece, and msgspec parses the
result. So no Python code runs per value. A line that does not become valid JSON goes to the full parser in `edn.py`.

    EDN     {:f     :cas    , :value     [   1       nil    ]   }
    JSON    {"f":   "cas"   ,"value":    [   1   ,   null   ]   }
"""

import math
import re
from collections.abc import Sequence
from typing import Any

import msgspec

from chaosctl.analysis.importing.edn import MAX_DEPTH, EdnError, has_foreign_punctuation, parse_atom, read_all

LINES_PER_BATCH = 1000
"""Bounds memory: the pieces take about ten times the space of the text."""

PIECE = re.compile(
    r"""[{,][ ]*(?::[^\s,"(){}\[\];#\\]+|0|-?[1-9]\d*|"[^"\\]*")[ ]+(?=[^\s,}])  # A map key with its separators.
      | "(?:[^"\\]|\\.)*"                               # A string.
      | \#[A-Za-z:][^\s,"(){}\[\];#]*[ ]*(?=[{(\[])     # A tag before a collection.
      | [(\[][ ]* | [ ]*[)\]}] | [ ,]+                  # A bracket or a separator.
      | [^\s,"(){}\[\];#\\]+                            # An atom.
      | [\s\S]""",
    re.VERBOSE,
)
"""Splits EDN into the pieces that `_translate` knows. The last alternative takes any other character, so none is lost.

A map key is recognised by the `{` or `,` before it, because Jepsen writes commas only between the entries of a map.
Other layouts give invalid JSON, and so go to the full parser.
"""

SET_OR_STRING = re.compile(r'"(?:[^"\\]|\\.)*"|#\{([^"(){}\[\];#\\]*)\}')
"""A set of plain values; or a string, which may contain what looks like one."""

BRACKETS = {"(": "[", ")": "]", "[": "[", "]": "]", "{": "{", "}": "}"}

INVALID_JSON = "#"
"""Replaces a piece that has no translation, so that the JSON parser rejects the line."""

NumberedEntry = tuple[int, Any]
"""A line number, and the value that starts on that line."""


def entries_by_line(lines: Sequence[str]) -> list[NumberedEntry] | None:
    """Return the number and value of each line, or None unless every line holds exactly one value."""
    numbers = []
    texts = []
    for number, line in enumerate(lines, 1):
        text = line.strip(" ,\r")
        if text and not line.startswith(";"):  # Skip empty lines and comments.
            numbers.append(number)
            texts.append(text)

    # The JSON of each piece seen so far. A lone quote is a piece only if it starts a string that never ends.
    translations = {'"': INVALID_JSON}
    values = []
    for start in range(0, len(texts), LINES_PER_BATCH):
        batch = _parse_batch(texts[start : start + LINES_PER_BATCH], translations)
        if batch is None:
            return None
        values += batch
    return list(zip(numbers, values, strict=True))


def _parse_batch(lines: Sequence[str], translations: dict[str, str]) -> list[Any] | None:
    """Return the value of each line, or None unless each has exactly one. Try all lines at once, then one by one."""
    if not any(_may_be_deep(line) for line in lines):
        values = _parse_as_json("\n".join(lines), translations)
        if values is not None and len(values) == len(lines):
            return values

    values_by_line = [_parse_line(line, translations) for line in lines]
    if any(len(line_values) != 1 for line_values in values_by_line):
        return None
    return [line_values[0] for line_values in values_by_line]


def _parse_line(line: str, translations: dict[str, str]) -> list[Any]:
    """Return the values on a line, or none if it is not valid EDN."""
    if not _may_be_deep(line):
        values = _parse_as_json(line, translations)
        if values is not None:
            return values
    try:
        return [parsed.value for parsed in read_all(line)]
    except EdnError:
        return []


def _may_be_deep(line: str) -> bool:
    """Return whether a line may exceed `MAX_DEPTH`, which only the full parser enforces."""
    return line.count("[") + line.count("{") + line.count("(") > MAX_DEPTH


def _parse_as_json(text: str, translations: dict[str, str]) -> list[Any] | None:
    """Return the values, or None if the translation is not JSON. Caches new pieces in `translations`."""
    if "#{" in text:
        text = SET_OR_STRING.sub(_set_as_vector, text)
    pieces = PIECE.findall(text)
    for piece in set(pieces).difference(translations):
        if not piece.isdigit() and piece[0] != '"':
            translations[piece] = INVALID_JSON if has_foreign_punctuation(piece) else _translate(piece)

    # This calls `translations.get(piece, piece)`. Whole numbers and strings are JSON already, and so have no entry.
    json = "".join(map(translations.get, pieces, pieces))
    try:
        values: list[Any] = msgspec.json.Decoder().decode_lines(json)
    except (msgspec.MsgspecError, RecursionError):
        return None
    return values


def _set_as_vector(match: re.Match[str]) -> str:
    """Rewrite `#{1 2}` as `[1 2]`. A string stays as it is."""
    elements = match[1]
    return match[0] if elements is None else f"[{elements}]"


def _translate(piece: str) -> str:
    """Return the JSON for one piece, or INVALID_JSON."""
    token = piece.strip(" ,")
    if not token:  # Spaces or commas between two elements.
        return ","

    separator = piece[0]
    key = token.lstrip("{ ")
    if separator in "{," and key:  # A map key.
        quoted = key if key.startswith('"') else f'"{key.removeprefix(":")}"'
        return f"{separator}{quoted}:"

    if token in BRACKETS:
        return BRACKETS[token]
    if token.isspace():  # Such as the newline between two lines of a batch.
        return token
    if token[0] == "#" and len(token) > 1:  # A tag.
        return ""

    value = parse_atom(token)
    is_invalid = token in ("\\", ";", "#") or (isinstance(value, float) and not math.isfinite(value))
    return INVALID_JSON if is_invalid else msgspec.json.encode(value).decode()
