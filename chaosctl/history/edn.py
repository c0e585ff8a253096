"""A parser for EDN, the notation of Jepsen's histories (https://github.com/edn-format/edn).

It produces JSON values. Lists, vectors and sets become lists, maps become dicts with string keys, and keywords and
symbols become strings. Tags and the namespace of `#:op{:type :ok}` are dropped. Ratios are left as text.

    {:type :ok, :value [1 nil]}   becomes   {"type": "ok", "value": [1, None]}

It is a recursive-descent parser. Its functions share one iterator of tokens, and each consumes what it parses.
"""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import msgspec

MAX_DEPTH = 100
"""Limit on nested collections, so that hostile input cannot exhaust the stack."""

TOKEN = re.compile(
    r"""[\s,]+ | ;[^\n]*
      | (?P<string>"(?:[^"\\]|\\.)*")
      | (?P<open>\#?\{ | [(\[])
      | (?P<close>[)\]}])
      | (?P<discard>\#_)
      | (?P<tag>\#:{0,2}[A-Za-z][^\s,"(){}\[\];#]*)
      | (?P<character>\\(?:newline|space|tab|return|u[0-9a-fA-F]{4}|.))
      | (?P<atom>[^\s,"(){}\[\];#\\][^\s,"(){}\[\];]*)""",
    re.VERBOSE | re.DOTALL,
)

CLOSING_BRACKETS = {"{": "}", "#{": "}", "(": ")", "[": "]"}
ESCAPES = {"n": "\n", "t": "\t", "r": "\r", "b": "\b", "f": "\f", '"': '"', "\\": "\\", "/": "/"}
CHARACTERS = {"newline": "\n", "space": " ", "tab": "\t", "return": "\r"}
LITERALS = {"nil": None, "true": True, "false": False}
INTEGER = re.compile(r"[+-]?\d{1,400}N?")
FLOAT = re.compile(r"[+-]?\d{1,400}(?:\.\d*)?(?:[eE][+-]?\d{1,4})?M?")
ESCAPE = re.compile(r"\\(u[0-9a-fA-F]{4}|.)", re.DOTALL)


class EdnError(Exception):
    """A syntax error. `position` is its offset in the text, in characters."""

    def __init__(self, what: str, position: int) -> None:
        super().__init__(what)
        self.position = position


def read_all(text: str) -> Iterator[tuple[int, Any]]:
    """Yield the offset and value of each top-level value. Raises EdnError."""
    tokens = _tokens(text)
    for token in tokens:
        if token.kind == "discard":
            _value(_next(tokens, token), tokens, depth=0)
        else:
            yield token.position, _value(token, tokens, depth=0)


def entries(text: str) -> Iterator[tuple[int, Any]]:
    """Like `read_all`, but if the text starts with a vector or list, yield its elements."""
    tokens = _tokens(text)
    first = next((token for token in tokens if token.kind != "tag"), None)
    if first is None:
        return
    if first.text not in ("[", "("):
        yield from read_all(text)
        return
    for token in _element_starts(first, tokens, depth=1):
        yield token.position, _value(token, tokens, depth=1)
    for token in tokens:
        yield token.position, _value(token, tokens, depth=0)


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


@dataclass(frozen=True, slots=True)
class _Token:
    kind: str
    text: str
    position: int


def _tokens(text: str) -> Iterator[_Token]:
    position = 0
    while position < len(text):
        match = TOKEN.match(text, position)
        if match is None:
            what = "a string is never closed" if text[position] == '"' else f"unexpected {text[position]!r}"
            raise EdnError(what, position)
        if match.lastgroup is not None:
            yield _Token(match.lastgroup, match.group(), position)
        position = match.end()


def _next(tokens: Iterator[_Token], after: _Token) -> _Token:
    token = next(tokens, None)
    if token is None:
        raise EdnError(f'the text ends after "{after.text}"', after.position)
    return token


def _value(token: _Token, tokens: Iterator[_Token], depth: int) -> Any:
    """Parse the value that starts with `token`."""
    while token.kind == "tag":
        token = _next(tokens, token)
    match token.kind:
        case "open":
            return _collection(token, tokens, depth)
        case "string":
            return _string(token)
        case "atom":
            return parse_atom(token.text)
        case "character":
            return _character(token.text[1:])
        case _:
            raise EdnError(f'unexpected "{token.text}"', token.position)


def _collection(opening: _Token, tokens: Iterator[_Token], depth: int) -> Any:
    if depth >= MAX_DEPTH:
        raise EdnError(f"more than {MAX_DEPTH} nested collections", opening.position)
    parts = [_value(token, tokens, depth + 1) for token in _element_starts(opening, tokens, depth + 1)]
    return _mapping(opening, parts) if opening.text == "{" else parts


def _element_starts(opening: _Token, tokens: Iterator[_Token], depth: int) -> Iterator[_Token]:
    """Yield the first token of each element, up to the closing bracket. The caller consumes the element's rest."""
    for token in tokens:
        if token.kind == "close":
            if token.text != CLOSING_BRACKETS[opening.text]:
                raise EdnError(f'"{token.text}" closes what "{opening.text}" opened', token.position)
            return
        if token.kind == "discard":
            _value(_next(tokens, token), tokens, depth)
        else:
            yield token
    raise EdnError(f'"{opening.text}" is never closed', opening.position)


def _mapping(opening: _Token, parts: list[Any]) -> dict[Any, Any]:
    """Pair alternating keys and values. A key that is no string becomes its JSON text."""
    if len(parts) % 2:
        raise EdnError("a map has a key without a value", opening.position)
    keys = parts[::2]
    if any(isinstance(key, list | dict) for key in keys):
        raise EdnError("a map has a collection as a key, which chaosctl does not support", opening.position)
    texts = [key if isinstance(key, str) else msgspec.json.encode(key).decode() for key in keys]
    return dict(zip(texts, parts[1::2], strict=True))


def _character(name: str) -> str:
    """Return the character that follows a backslash as "newline", "u00e9" or "a"."""
    if name in CHARACTERS:
        return CHARACTERS[name]
    is_code_point = len(name) > 1
    return chr(int(name[1:], 16)) if is_code_point else name


def _string(token: _Token) -> str:
    """Resolve the escapes of a string literal, including surrogate pairs."""
    text = ESCAPE.sub(lambda escape: _unescaped(escape, token), token.text[1:-1])
    try:
        return text if text.isascii() else text.encode("utf-16", "surrogatepass").decode("utf-16")
    except UnicodeDecodeError as error:
        raise EdnError("a string contains half a character (a lone surrogate)", token.position) from error


def _unescaped(escape: re.Match[str], token: _Token) -> str:
    name = escape.group(1)
    if len(name) > 1:
        return chr(int(name[1:], 16))
    if name not in ESCAPES:
        raise EdnError(f"unknown escape \\{name} in a string", token.position)
    return ESCAPES[name]
