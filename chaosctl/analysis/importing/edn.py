"""A parser for EDN, the notation of Jepsen's histories (https://github.com/edn-format/edn).

It produces JSON values. Lists, vectors and sets become lists, maps become dicts with string keys, and keywords and
symbols become strings. Tags and the namespace of `#:op{:type :ok}` are dropped. Ratios are left as text.

    {:type :ok, :value [1 nil]}   becomes   {"type": "ok", "value": [1, None]}

It is a recursive-descent parser. Its functions share one iterator of tokens, and each consumes what it parses.

`entries_by_line` is a fast path for text with one value per line, as Jepsen writes its histories. One regular
expression splits the text into pieces, a table translates each distinct piece to JSON, and msgspec parses the result.
So no Python code runs per value. A line that does not become valid JSON goes to the parser.

    EDN     {:f     :cas    , :value     [   1       nil    ]   }
    JSON    {"f":   "cas"   ,"value":    [   1   ,   null   ]   }
"""

import math
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

import msgspec

MAX_DEPTH = 100
"""Limit on nested collections, so that hostile input cannot exhaust the stack."""

LINES_PER_BATCH = 1000
"""Bounds memory: the pieces take about ten times the space of the text."""


TOKEN = re.compile(
    r"""[\s,]+ | ;[^\n]*                                 # Whitespace, which includes commas, or a comment.
      | (?P<string>"(?:[^"\\]|\\.)*")
      | (?P<open>\#?\{ | [(\[])                          # The start of a set, map, list or vector.
      | (?P<close>[)\]}])
      | (?P<discard>\#_)                                 # Tells the parser to skip the next value.
      | (?P<tag>\#:{0,2}[A-Za-z][^\s,"(){}\[\];#]*)      # A tag such as #inst, or a namespace such as #:op.
      | (?P<character>\\(?:newline|space|tab|return|u[0-9a-fA-F]{4}|.))
      | (?P<atom>[^\s,"(){}\[\];#\\][^\s,"(){}\[\];]*)   # A keyword, symbol, number, nil, true or false.
    """,
    re.VERBOSE | re.DOTALL,
)

CLOSING_BRACKETS = {"{": "}", "#{": "}", "(": ")", "[": "]"}
ESCAPES = {"n": "\n", "t": "\t", "r": "\r", "b": "\b", "f": "\f", '"': '"', "\\": "\\", "/": "/"}
CHARACTERS = {"newline": "\n", "space": " ", "tab": "\t", "return": "\r"}
LITERALS = {"nil": None, "true": True, "false": False}

# The suffixes N and M ask for arbitrary precision. Digits are limited because `int` raises an error for very long text.
INTEGER = re.compile(r"[+-]?\d{1,400}N?")
FLOAT = re.compile(r"[+-]?\d{1,400}(?:\.\d*)?(?:[eE][+-]?\d{1,4})?M?")

ESCAPE = re.compile(r"\\(u[0-9a-fA-F]{4}|.)", re.DOTALL)


class EdnError(Exception):
    """A syntax error. `position` is its offset in the text, in characters."""

    def __init__(self, message: str, position: int) -> None:
        super().__init__(message)
        self.position = position


class ParsedValue(NamedTuple):
    """A value, and the offset in the text at which it starts."""

    position: int
    value: Any


NumberedEntry = tuple[int, Any]
"""A line number, and the value that starts on that line."""


def read_all(text: str) -> Iterator[ParsedValue]:
    """Yield each top-level value. Raises EdnError."""
    tokens = _tokenize(text)
    for token in tokens:
        if token.kind == "discard":
            _parse_value(_next_token(tokens, token), tokens, depth=0)
        else:
            yield ParsedValue(token.position, _parse_value(token, tokens, depth=0))


def read_entries(text: str) -> Iterator[ParsedValue]:
    """Yield the rows of a history, which is either a series of top-level values or one vector or list of them."""
    tokens = _tokenize(text)
    first = next((token for token in tokens if token.kind != "tag"), None)
    if first is None:
        return
    if first.text not in ("[", "("):
        yield from read_all(text)
        return

    for token in _element_starts(first, tokens, depth=1):
        yield ParsedValue(token.position, _parse_value(token, tokens, depth=1))
    for token in tokens:  # Values after the closing bracket.
        yield ParsedValue(token.position, _parse_value(token, tokens, depth=0))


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


def parse_atom(text: str) -> Any:
    """Parse a keyword, symbol, number, nil, true or false."""
    if text.startswith(":"):
        return text[1:]
    if text in LITERALS:
        return LITERALS[text]
    if INTEGER.fullmatch(text):
        return int(text.removesuffix("N"))
    if FLOAT.fullmatch(text):
        return float(text.removesuffix("M"))
    return text


# The parser.


@dataclass(frozen=True, slots=True)
class _Token:
    kind: str
    """The name of the group in TOKEN that matched."""
    text: str
    position: int


def _tokenize(text: str) -> Iterator[_Token]:
    position = 0
    while position < len(text):
        match = TOKEN.match(text, position)
        if match is None:
            message = "a string is never closed" if text[position] == '"' else f"unexpected {text[position]!r}"
            raise EdnError(message, position)
        if match.lastgroup is not None:  # Whitespace and comments have no group.
            yield _Token(match.lastgroup, match.group(), position)
        position = match.end()


def _next_token(tokens: Iterator[_Token], after: _Token) -> _Token:
    token = next(tokens, None)
    if token is None:
        raise EdnError(f'the text ends after "{after.text}"', after.position)
    return token


def _parse_value(token: _Token, tokens: Iterator[_Token], depth: int) -> Any:
    """Parse the value that starts with `token`."""
    while token.kind == "tag":
        token = _next_token(tokens, token)
    match token.kind:
        case "open":
            return _parse_collection(token, tokens, depth)
        case "string":
            return _parse_string(token)
        case "atom":
            return parse_atom(token.text)
        case "character":
            return _parse_character(token.text[1:])
        case _:
            raise EdnError(f'unexpected "{token.text}"', token.position)


def _parse_collection(opening: _Token, tokens: Iterator[_Token], depth: int) -> Any:
    if depth >= MAX_DEPTH:
        raise EdnError(f"more than {MAX_DEPTH} nested collections", opening.position)
    elements = [_parse_value(token, tokens, depth + 1) for token in _element_starts(opening, tokens, depth + 1)]
    return _pair_keys_with_values(opening, elements) if opening.text == "{" else elements


def _element_starts(opening: _Token, tokens: Iterator[_Token], depth: int) -> Iterator[_Token]:
    """Yield the first token of each element, up to the closing bracket. The caller consumes the element's rest."""
    for token in tokens:
        if token.kind == "close":
            if token.text != CLOSING_BRACKETS[opening.text]:
                raise EdnError(f'"{token.text}" closes what "{opening.text}" opened', token.position)
            return
        if token.kind == "discard":
            _parse_value(_next_token(tokens, token), tokens, depth)
        else:
            yield token
    raise EdnError(f'"{opening.text}" is never closed', opening.position)


def _pair_keys_with_values(opening: _Token, elements: list[Any]) -> dict[Any, Any]:
    """Pair alternating keys and values. A key that is no string becomes its JSON text."""
    if len(elements) % 2:
        raise EdnError("a map has a key without a value", opening.position)
    keys = elements[::2]
    if any(isinstance(key, list | dict) for key in keys):
        raise EdnError("a map has a collection as a key, which chaosctl does not support", opening.position)
    texts = [key if isinstance(key, str) else msgspec.json.encode(key).decode() for key in keys]
    return dict(zip(texts, elements[1::2], strict=True))


def _parse_character(name: str) -> str:
    """Return the character that follows a backslash as "newline", "u00e9" or "a"."""
    if name in CHARACTERS:
        return CHARACTERS[name]
    is_code_point = len(name) > 1
    return chr(int(name[1:], 16)) if is_code_point else name


def _parse_string(token: _Token) -> str:
    """Resolve the escapes of a string literal, including surrogate pairs."""
    text = ESCAPE.sub(lambda escape: _unescape(escape, token), token.text[1:-1])
    try:
        # As in Java, a character such as an emoji is escaped as two halves. A round trip through UTF-16 joins them.
        return text if text.isascii() else text.encode("utf-16", "surrogatepass").decode("utf-16")
    except UnicodeDecodeError as error:
        raise EdnError("a string contains half a character (a lone surrogate)", token.position) from error


def _unescape(escape: re.Match[str], token: _Token) -> str:
    name = escape.group(1)
    if len(name) > 1:  # Such as u00e9.
        return chr(int(name[1:], 16))
    if name not in ESCAPES:
        raise EdnError(f"unknown escape \\{name} in a string", token.position)
    return ESCAPES[name]


# The fast path.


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


# The translation to JSON.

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


def _parse_as_json(text: str, translations: dict[str, str]) -> list[Any] | None:
    """Return the values, or None if the translation is not JSON. Caches new pieces in `translations`."""
    if "#{" in text:
        text = SET_OR_STRING.sub(_set_as_vector, text)
    pieces = PIECE.findall(text)
    for piece in set(pieces).difference(translations):
        if not piece.isdigit() and piece[0] != '"':
            translations[piece] = _translate(piece)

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
