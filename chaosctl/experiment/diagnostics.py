"""All that is wrong in one experiment file: where, what, and the nearest right name, in the order of the file's lines.

Nothing here decides what is wrong: toml.py, load.py and the checks do, and say it through `add`.
"""

import difflib
import re
import types
from bisect import bisect_right
from collections.abc import Iterable, Mapping, Sequence
from typing import Annotated, Any, Literal, NamedTuple, Union, get_args, get_origin

import msgspec

from chaosctl.errors import BadInput, Diagnostic
from chaosctl.experiment.values import parse_duration, parse_range, toml_key, toml_value

# Where every key and value of a valid TOML text stands, because no parser tells.
#
# The text has been parsed by tomli already, so this scanner only has to find its way, not to judge: it knows keys,
# table headers, arrays of tables, inline tables, arrays and the four kinds of strings (TOML 1.0, and 1.1's newlines in
# inline tables). The caller bounds the nesting.


KeyPath = tuple[str | int, ...]

_BLANK = re.compile(r"(?:[ \t\n]|#[^\n]*)*")
_KEY_PART = re.compile(r'[ \t]*("(?:[^"\\\n]|\\.)*"|\'[^\'\n]*\'|[A-Za-z0-9_-]+)[ \t]*')
_STRING = re.compile(
    r'"""(?:[^\\]|\\.)*?"""+|\'\'\'.*?\'\'\'+|"(?:[^"\\\n]|\\.)*"|\'[^\'\n]*\'',
    re.DOTALL,
)
_BARE = re.compile(r"[^,\]}#\n]*")


class Span(NamedTuple):
    """A piece of one line: line and column count from 1, `width` is in characters."""

    line: int
    column: int
    width: int


class Positions(msgspec.Struct):
    """Spans by path: of keys (for a table: its header), and of values (only where they are written after a `=`)."""

    keys: dict[KeyPath, Span] = msgspec.field(default_factory=dict)
    values: dict[KeyPath, Span] = msgspec.field(default_factory=dict)


def locate(text: str) -> Positions:
    """Return the positions of a TOML text that tomli has accepted."""
    scanner = _Scanner(text.replace("\r\n", "\n"))
    scanner.scan()
    return scanner.found


class _Scanner:
    def __init__(self, text: str) -> None:
        self.text, self.at = text, 0
        self.found = Positions()
        self.line_starts = [0, *(match.end() for match in re.finditer("\n", text))]
        self.tables_in: dict[KeyPath, int] = {}

    def scan(self) -> None:
        table: KeyPath = ()
        self.skip_blank()
        while self.at < len(self.text):
            if self.text[self.at] == "[":
                table = self.header()
            else:
                self.pair(table)
            self.skip_blank()

    def header(self) -> KeyPath:
        """Read `[a.b]` or `[[a.b]]` and return the path of the table that it opens."""
        brackets = 2 if self.text.startswith("[[", self.at) else 1
        start = self.at
        self.at += brackets
        table: KeyPath = ()
        parts = self.key()
        for number, part in enumerate(parts):
            table = (*table, part)
            if number == len(parts) - 1 and brackets == 2:
                self.tables_in[table] = self.tables_in.get(table, 0) + 1
            self.found.keys.setdefault(table, self.span(start, self.at + brackets))
            if table in self.tables_in:
                table = (*table, self.tables_in[table] - 1)
        self.at += brackets
        self.found.keys[table] = self.span(start, self.at)
        return table

    def pair(self, table: KeyPath) -> None:
        """Read `a.b = value` inside a table."""
        start = self.at
        path = table
        for part in self.key():
            path = (*path, part)
            self.found.keys.setdefault(path, self.span(start, start + len(self.text[start : self.at].rstrip())))
        self.at += 1  # The equals sign.
        self.skip_blank()
        self.value(path)

    def key(self) -> list[str]:
        """Read a dotted key and return its parts."""
        parts = []
        while match := _KEY_PART.match(self.text, self.at):
            parts.append(_unquoted(match[1]))
            self.at = match.end()
            if self.text[self.at] != ".":
                break
            self.at += 1
        return parts

    def value(self, path: KeyPath) -> None:
        """Read a value of any kind and note where it stands."""
        start = self.at
        opening = self.text[self.at]
        if opening == "[":
            self.entries("]", path)
        elif opening == "{":
            self.entries("}", path)
        else:
            match = _STRING.match(self.text, self.at) or _BARE.match(self.text, self.at)
            assert match is not None, "a bare value may be empty, so the second pattern always matches"
            self.at += len(match[0].rstrip())
        self.found.values[path] = self.span(start, self.at)

    def entries(self, closing: str, path: KeyPath) -> None:
        """Read the entries of an array, or the pairs of an inline table, up to the closing bracket."""
        self.at += 1
        number = 0
        self.skip_blank()
        while self.text[self.at] != closing:
            if closing == "]":
                self.value((*path, number))
            else:
                self.pair(path)
            number += 1
            self.skip_blank()
            if self.text[self.at] == ",":
                self.at += 1
                self.skip_blank()
        self.at += 1

    def skip_blank(self) -> None:
        match = _BLANK.match(self.text, self.at)
        assert match is not None, "the pattern matches the empty string"
        self.at = match.end()

    def span(self, start: int, end: int) -> Span:
        """Return the span of the text from start to end, as far as it is on the first line."""
        line = bisect_right(self.line_starts, start)
        line_start = self.line_starts[line - 1]
        line_end = self.line_starts[line] - 1 if line < len(self.line_starts) else len(self.text)
        return Span(line, start - line_start + 1, max(1, min(end, line_end) - start))


def _unquoted(part: str) -> str:
    """Return a key's part as the parser sees it; one with escapes is the parser's business."""
    if part[0] == "'" or (part[0] == '"' and "\\" not in part):
        return part[1:-1]
    if part[0] == '"':
        import tomli  # noqa: PLC0415 - only for the rare key that needs it

        return next(iter(tomli.loads(f"{part} = 0")))
    return part


SHOWN = 100
"""A file with more diagnostics than this is probably no experiment at all; the rest are counted."""

_LINE_WIDTH = 160
_LONGEST_KEY = 60


class Diagnostics:
    """The diagnostics of one file; `add` finds where a path stands and shows that line."""

    def __init__(self, file: str, text: str = "") -> None:
        self.file = file
        self.lines = text.replace("\r\n", "\n").split("\n")
        self.positions = Positions()
        self.overridden: Mapping[KeyPath, str] = {}
        self.misspelt: dict[KeyPath, str] = {}
        """The path that a misspelt key should have had, and how the file writes the key."""
        self._found: list[Diagnostic] = []
        self._paths: set[KeyPath] = set()
        self._above: set[KeyPath] = set()

    def __len__(self) -> int:
        return len(self._found)

    def add(self, path: KeyPath, what: str, *, at_key: bool = False) -> None:
        """Note a mistake at a path: at its value, or at its key where `at_key` (or at the nearest table around it)."""
        self._found.append(self._placed(path, what, at_key=at_key))
        if path:
            self._paths.add(path)
            self._above.update(path[:length] for length in range(1, len(path)))

    def add_at(self, span: Span, what: str) -> None:
        """Note a mistake at a place of the text, whatever it may be there."""
        self._found.append(self._at(span, "", what))

    def touches(self, *path: str | int) -> bool:
        """Return whether something was found at this path, above it or below it: what follows from that is no news."""
        return path in self._above or any(path[:length] in self._paths for length in range(1, len(path) + 1))

    def raise_if_any(self) -> None:
        """Raise BadInput with all diagnostics in the order of the file's lines."""
        if not self._found:
            return
        diagnostics = sorted(self._found, key=lambda each: (each.line, each.column))
        diagnostics = list(dict.fromkeys(diagnostics))
        if len(diagnostics) > SHOWN:
            rest = Diagnostic(self.file, 0, 0, "", f"and {len(diagnostics) - SHOWN} more errors")
            diagnostics = [*diagnostics[:SHOWN], rest]
        raise BadInput(diagnostics)

    def _placed(self, path: KeyPath, what: str, *, at_key: bool) -> Diagnostic:
        path = self._as_written(path)
        override = self._override(path)
        if override is not None:
            return Diagnostic(f"--set {override}", 0, 0, path_text(path), what)
        for length in range(len(path), 0, -1):
            named = tuple(part for part in path[:length] if isinstance(part, str))  # [faults] where it should be [[.
            span = self.positions.keys.get(path[:length]) or self.positions.keys.get(named)
            if not at_key or length < len(path):
                span = self.positions.values.get(path[:length], span)
            if span is not None:
                return self._at(span, path_text(path), what)
        return Diagnostic(self.file, 0, 0, path_text(path), what)

    def _as_written(self, path: KeyPath) -> KeyPath:
        """Return the path with misspelt keys as the file has them: there they stand."""
        return tuple(self.misspelt.get(path[: number + 1], part) for number, part in enumerate(path))

    def _override(self, path: KeyPath) -> str | None:
        """Return the override that set this path, a table around it, or something in it that the file has not."""
        for length in range(len(path), 0, -1):
            if path[:length] in self.overridden:
                return self.overridden[path[:length]]
        is_written = path in self.positions.keys or path in self.positions.values
        inside = [text for place, text in self.overridden.items() if path and place[: len(path)] == path]
        return inside[0] if inside and not is_written else None

    def _at(self, span: Span, path: str, what: str) -> Diagnostic:
        line = self.lines[span.line - 1] if span.line <= len(self.lines) else ""
        shown = "".join(char if char.isprintable() else " " for char in line)
        if span.column > _LINE_WIDTH:
            shown = ""
        width = min(span.width, max(1, _LINE_WIDTH - span.column))
        return Diagnostic(self.file, span.line, span.column, path, what, shown[:_LINE_WIDTH].rstrip(), width)


def path_text(path: KeyPath) -> str:
    """Return `("faults", 1, "when", "nth")` as `faults[1].when.nth`."""
    text = ""
    for part in path:
        if isinstance(part, int):
            text += f"[{part}]"
        else:
            text += ("." if text else "") + toml_key(part if len(part) <= _LONGEST_KEY else part[:_LONGEST_KEY] + "...")
    return text


def nearest(word: str, names: Iterable[str]) -> str | None:
    """Return the name that was probably meant, or None where nothing is near."""
    plain = {_plain(name): name for name in names}
    close = difflib.get_close_matches(_plain(word), plain, n=1, cutoff=0.65)
    if close:
        return plain[close[0]]
    parts = [name for name in plain if len(word) >= 3 and (_plain(word) in name or name in _plain(word))]
    return plain[parts[0]] if len(parts) == 1 else None


def misspelling(word: str, keys: Iterable[str]) -> str | None:
    """Return the key that seems to be this word misspelt; None where the word is there, or nothing is near."""
    keys = list(keys)
    return None if word in keys else next((key for key in keys if nearest(key, [word]) is not None), None)


def suggestion(word: str, names: Sequence[str]) -> str:
    """Return ` Did you mean "x"?`, or all names where none is near and they are few, or nothing."""
    near = nearest(word, names)
    if near is not None:
        return f' Did you mean "{near}"?'
    return f" Valid: {', '.join(names)}." if 0 < len(names) <= 16 else ""


def unknown(what: str, word: str, names: Sequence[str]) -> str:
    """Return `unknown fault "partion". Did you mean "partition"?`."""
    return f"unknown {what} {toml_value(word)}." + (suggestion(word, names) or f" There is no {what}." * (not names))


def listing(names: Sequence[str]) -> str:
    """Return names for a sentence: `a, b and c`."""
    return names[0] if len(names) == 1 else f"{', '.join(names[:-1])} and {names[-1]}"


def _plain(name: str) -> str:
    return name.lower().replace("_", "-").strip()


# What pydantic and msgspec find wrong, in plain sentences: what must stand there, and what stands there instead.


_PLAIN = {int: "a whole number", float: "a number", str: "text in quotes", bool: "true or false", dict: "a table"}
_PLURAL = {int: "whole numbers", float: "numbers", str: "texts in quotes", bool: "true or false", dict: "tables"}


def members(annotation: Any) -> list[Any]:
    """Return what a type allows, one by one, without None; a type that is no union is its only member."""
    origin = get_origin(annotation)
    if origin is Union or origin is types.UnionType:
        return [member for each in get_args(annotation) if each is not types.NoneType for member in members(each)]
    return [annotation]


def describe(annotation: Any, limits: Sequence[Any] = ()) -> str:
    """Return what a type wants to see in the file: "a whole number from 1", "text in quotes or a list of texts"."""
    return " or ".join(dict.fromkeys(_one(member) for member in members(annotation))) + _limits(limits)


def wrong_type(annotation: Any, limits: Sequence[Any], value: Any) -> str:
    """Return the sentence for a value that the type does not take, with the nearest right one where it has a list."""
    choices = [choice for member in members(annotation) if get_origin(member) is Literal for choice in get_args(member)]
    sentence = f"must be {describe(annotation, limits)}, not {toml_value(value)}."
    near = suggestion(value, choices) if choices and isinstance(value, str) else ""
    return sentence + (near if "Did you mean" in near else "")


def explain(error: Mapping[str, Any], annotation: Any, limits: Sequence[Any]) -> str:
    """Return one sentence for one of pydantic's errors at a value of this type."""
    if error["type"] == "value_error":
        return str(error["ctx"]["error"])
    if error["type"] == "too_short":
        return f"must have at least {error['ctx']['min_length']} {_entries(error['ctx']['min_length'])}."
    if error["type"] == "too_long":
        return f"must have at most {error['ctx']['max_length']} {_entries(error['ctx']['max_length'])}."
    if error["type"] == "string_pattern_mismatch":
        return f"must look like {error['ctx']['pattern']}, not {toml_value(error['input'])}."
    return wrong_type(annotation, limits, error["input"])


def element(annotation: Any, step: str | int) -> Any:
    """Return the type of an entry of a list or a table of this type; None where it is neither."""
    for member in members(annotation):
        arguments = get_args(member)
        if get_origin(member) is Annotated:
            return element(arguments[0], step)
        if get_origin(member) in {list, tuple} and isinstance(step, int) and arguments:
            return arguments[0]
        if get_origin(member) is dict and isinstance(step, str):
            return arguments[1]
    return None


def is_duration(annotation: Any) -> bool:
    """Return whether this is one of our durations, with a unit in the file."""
    return get_origin(annotation) is Annotated and any(
        getattr(mark, "func", None) in {parse_duration, parse_range} or (getattr(mark, "extra", None) or {}).get("unit")
        for mark in annotation.__metadata__
    )


def _one(member: Any) -> str:
    if is_duration(member):
        return 'a duration such as "5s"'
    origin = get_origin(member)
    if origin is Annotated:
        return _one(get_args(member)[0]) + _limits(member.__metadata__)
    if origin is Literal:
        choices = [toml_value(choice) for choice in get_args(member)]
        return choices[0] if len(choices) == 1 else f"one of {', '.join(choices)}"
    if origin in {list, tuple}:
        inside = [_PLURAL.get(each, "") for each in members(get_args(member)[0])]
        return "a list" + (f" of {' or '.join(inside)}" if all(inside) else "")
    return _PLAIN.get(origin or member, "a table")


def _limits(limits: Sequence[Any]) -> str:
    """Return the bounds in words, from annotated-types' marks and msgspec's."""
    low, high = _bound(limits, "ge"), _bound(limits, "le")
    above, below = _bound(limits, "gt"), _bound(limits, "lt")
    words = f" from {low}" if low is not None else ""
    words += f" above {above}" if above is not None else ""
    words += f" to {high}" if high is not None else ""
    return words + (f" below {below}" if below is not None else "")


def _bound(limits: Sequence[Any], name: str) -> Any:
    found = [getattr(limit, name) for limit in limits if getattr(limit, name, None) is not None]
    return found[0] if found else None


def _entries(count: int) -> str:
    return "entry" if count == 1 else "entries"
