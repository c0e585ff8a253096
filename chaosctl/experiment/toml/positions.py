"""Finds the line and column of every key and value in a TOML document, which tomli does not report.

Error messages need these positions to quote the offending line. For `at = "2s"` on line 9, in the first `[[faults]]`,
`locate(text).values["faults", 0, "at"]` is `Span(line=9, column=6, width=4)`.

The scanner assumes that tomli has accepted the text, so it does no error checking. It handles TOML 1.0, and the
multi-line inline tables of TOML 1.1. It is recursive: the caller must limit the nesting depth.
"""

import re
from bisect import bisect_right
from typing import NamedTuple

import msgspec
import tomli

from chaosctl.experiment.values import toml_key

KeyPath = tuple[str | int, ...]
"""Keys and list indexes from the root to a value, such as `("faults", 1, "at")`."""

MAX_KEY_CHARS = 60
"""How much of a key an error message shows."""

_BLANK = re.compile(r"(?:[ \t\n]|#[^\n]*)*")
"""Whitespace and comments."""

_KEY_PART = re.compile(r'[ \t]*("(?:[^"\\\n]|\\.)*"|\'[^\'\n]*\'|[A-Za-z0-9_-]+)[ \t]*')
"""One part of a dotted key: in double quotes, in single quotes, or bare."""

_STRING = re.compile(
    r'"""(?:[^\\]|\\.)*?"""+'  # Multi-line basic string.
    r"|'''.*?'''+"  # Multi-line literal string.
    r'|"(?:[^"\\\n]|\\.)*"'  # Basic string.
    r"|'[^'\n]*'",  # Literal string.
    re.DOTALL,
)

_BARE_VALUE = re.compile(r"[^,\]}#\n]*")
"""A number, boolean or date: everything up to the next delimiter."""


class Span(NamedTuple):
    """A piece of one line: line and column count from 1, `width` is in characters."""

    line: int
    column: int
    width: int


class Positions(msgspec.Struct):
    """The spans of keys and values by path. For a `[table]`, the header counts as its key, and it has no value."""

    keys: dict[KeyPath, Span] = msgspec.field(default_factory=dict)
    values: dict[KeyPath, Span] = msgspec.field(default_factory=dict)


def locate(text: str) -> Positions:
    """Return the positions of a TOML text that tomli has accepted."""
    scanner = _Scanner(text.replace("\r\n", "\n"))
    scanner.scan()
    return scanner.positions


def path_text(path: KeyPath) -> str:
    """Return `("faults", 1, "when", "nth")` as `faults[1].when.nth`."""
    text = ""
    for part in path:
        if isinstance(part, int):
            text += f"[{part}]"
        else:
            key = toml_key(part if len(part) <= MAX_KEY_CHARS else part[:MAX_KEY_CHARS] + "...")
            text += f".{key}" if text else key
    return text


class _Scanner:
    """A recursive-descent scanner. Each `read_` method advances `offset` past the construct that it reads."""

    def __init__(self, text: str) -> None:
        self.text = text
        self.offset = 0
        self.positions = Positions()
        self.line_starts = [0, *(match.end() for match in re.finditer("\n", text))]
        self.array_lengths: dict[KeyPath, int] = {}
        """How many `[[name]]` headers each array of tables has had so far."""

    def scan(self) -> None:
        table: KeyPath = ()
        self.skip_blank()
        while self.offset < len(self.text):
            if self.text[self.offset] == "[":
                table = self.read_header()
            else:
                self.read_pair(table)
            self.skip_blank()

    def read_header(self) -> KeyPath:
        """Read `[a.b]` or `[[a.b]]` and return the path of the table that it opens."""
        is_array = self.text.startswith("[[", self.offset)
        brackets = 2 if is_array else 1
        start = self.offset
        self.offset += brackets
        parts = self.read_key()
        self.offset += brackets
        span = self.span(start, self.offset)

        # The path needs the list indexes that a header leaves out. After the second `[[faults]]`, the header
        # `[faults.when]` has the path ("faults", 1, "when"). A parent table keeps the position where it first appears.
        table: KeyPath = ()
        for number, part in enumerate(parts, 1):
            table = (*table, part)
            self.positions.keys.setdefault(table, span)
            if is_array and number == len(parts):
                self.array_lengths[table] = self.array_lengths.get(table, 0) + 1
            if table in self.array_lengths:  # The name of an array means its latest table.
                table = (*table, self.array_lengths[table] - 1)
        self.positions.keys[table] = span
        return table

    def read_pair(self, table: KeyPath) -> None:
        """Read `a.b = value` inside a table."""
        start = self.offset
        parts = self.read_key()
        written_key = self.text[start : self.offset].rstrip()
        span = self.span(start, start + len(written_key))

        path = table
        for part in parts:
            path = (*path, part)
            self.positions.keys.setdefault(path, span)
        self.offset += 1  # The equals sign.
        self.skip_blank()
        self.read_value(path)

    def read_key(self) -> list[str]:
        """Read a dotted key and return its parts."""
        parts = []
        while match := _KEY_PART.match(self.text, self.offset):
            parts.append(_unquote(match[1]))
            self.offset = match.end()
            if self.text[self.offset] != ".":
                break
            self.offset += 1
        return parts

    def read_value(self, path: KeyPath) -> None:
        """Read a value of any type and record its span."""
        start = self.offset
        opening = self.text[self.offset]
        if opening == "[":
            self.read_entries("]", path)
        elif opening == "{":
            self.read_entries("}", path)
        else:
            match = _STRING.match(self.text, self.offset) or _BARE_VALUE.match(self.text, self.offset)
            assert match is not None, "a bare value may be empty, so the second pattern always matches"
            self.offset += len(match[0].rstrip())
        self.positions.values[path] = self.span(start, self.offset)

    def read_entries(self, closing: str, path: KeyPath) -> None:
        """Read the entries of an array, or the pairs of an inline table, up to the closing bracket."""
        self.offset += 1
        number = 0
        self.skip_blank()
        while self.text[self.offset] != closing:
            if closing == "]":
                self.read_value((*path, number))
            else:
                self.read_pair(path)
            number += 1
            self.skip_blank()
            if self.text[self.offset] == ",":
                self.offset += 1
                self.skip_blank()
        self.offset += 1

    def skip_blank(self) -> None:
        match = _BLANK.match(self.text, self.offset)
        assert match is not None, "the pattern matches the empty string"
        self.offset = match.end()

    def span(self, start: int, end: int) -> Span:
        """Return the span between two offsets, truncated to its first line."""
        line = bisect_right(self.line_starts, start)
        line_start = self.line_starts[line - 1]
        line_end = self.line_starts[line] - 1 if line < len(self.line_starts) else len(self.text)
        return Span(line, start - line_start + 1, max(1, min(end, line_end) - start))


def _unquote(part: str) -> str:
    """Remove the quotes from one part of a dotted key. Escape sequences are left to tomli."""
    if part[0] == "'" or (part[0] == '"' and "\\" not in part):
        return part[1:-1]
    if part[0] == '"':
        return next(iter(tomli.loads(f"{part} = 0")))
    return part
