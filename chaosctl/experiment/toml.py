"""From a file's bytes to parsed TOML, and from a parser's complaint to a sentence that says what to write instead.

What is not TOML has exactly one mistake: a parser can't go on. So that one is explained as well as we can.
"""

import re
import stat
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import tomli

from chaosctl.errors import BadInput, Diagnostic, cannot_read
from chaosctl.experiment.diagnostics import Diagnostics, KeyPath, Span, nearest, path_text
from chaosctl.experiment.model import Configured, Experiment, Table
from chaosctl.experiment.values import toml_key, toml_text

LARGEST = 1_000_000
"""Bytes; a real experiment has a few thousand."""

DEEPEST = 32
"""Levels of tables and lists inside each other; the model has six."""

_PLACE = re.compile(r" \(at (?:line (\d+), column (\d+)|end of document)\)$")
_TUPLE = re.compile(r"\('(.*?)',?\)")
"""How tomli names a table: ('faults',) or ('system', 'roles')."""

_QUOTED_DOT = "', '"
_HEADER = re.compile(r"\s*\[\[?([^\[\]]*)\]\]?")

_SLIPS = (
    ("[\u201c\u201d\u2018\u2019]", 'Replace the typographic quotes by ".'),
    ("\r", "Save the file with Unix line endings."),
    (r"=\s*\[?\s*([0-9.]+\s*(?:ns|us|ms|s|m|h))\b", 'Write a duration in quotes: "{0}".'),
    (r"^\s*[\w.-]+\s*:", "Write key = value, not key: value."),
    (r"=\s*True\b", "Write true."),
    (r"=\s*False\b", "Write false."),
    (r"=\s*(None|null|nil)\b", "TOML has no {0}. Remove the key."),
    (r"=\s*([A-Za-z][\w.-]*)\s*(?:#.*)?$", 'Write text in quotes: "{0}".'),
)
"""What people write that is not TOML, and what to say of it."""


def read_text(path: Path) -> bytes:
    """Return a file's bytes, or raise BadInput where there is none to be had."""
    try:
        if stat.S_ISDIR(path.stat().st_mode):
            files = sorted(each.name for each in path.glob("*.toml"))
            raise BadInput(
                f"{path}: this is a folder. Name a file in it" + (f", such as {files[0]}." if files else ".")
            )
        with path.open("rb") as file:
            return file.read(LARGEST + 1)
    except FileNotFoundError:
        near = nearest(path.name, [each.name for each in path.parent.glob("*.toml")])
        hint = f" Did you mean {path.parent / near}?" if near else ""
        raise BadInput(f"{path}: no such file.{hint}") from None
    except OSError as error:
        raise cannot_read(path, error) from None
    except ValueError:  # A NUL in the name.
        raise BadInput(f"{str(path)!r}: this is not a file name.") from None


def decode(content: str | bytes, file: str) -> str:
    """Return the text without its byte order mark; raises BadInput where it is no text of ours."""
    if len(content) > LARGEST:
        raise BadInput([Diagnostic(file, 0, 0, "", f"is larger than {LARGEST} bytes. Is this an experiment file?")])
    text = content if isinstance(content, str) else _from_bytes(content, file)
    return text.removeprefix("\ufeff")


def _from_bytes(content: bytes, file: str) -> str:
    if content.startswith((b"\xff\xfe", b"\xfe\xff")):
        raise BadInput([Diagnostic(file, 0, 0, "", "is UTF-16. Save the file as UTF-8.")])
    try:
        return content.decode()
    except UnicodeDecodeError as error:
        before = content[: error.start].decode()
        line, column = before.count("\n") + 1, len(before) - before.rfind("\n")
        what = f"is not UTF-8 (byte 0x{content[error.start]:02x}). Save the file as UTF-8."
        raise BadInput([Diagnostic(file, line, column, "", what)]) from None


def parse(text: str, diagnostics: Diagnostics) -> dict[str, Any]:
    """Return the parsed TOML; raises BadInput, with the one place where it is none."""
    if not text.strip():
        diagnostics.add((), "is empty. To write a new file, run `chaosctl new NAME --pattern PATTERN`.")
    try:
        data = tomli.loads(text)
    except RecursionError:
        diagnostics.add((), f"has more than {DEEPEST} levels of tables or lists.")
    except ValueError as error:  # TOMLDecodeError, and what int() says of a number with thousands of digits.
        _explain(str(error), diagnostics)
    else:
        if _depth(data) > DEEPEST:
            diagnostics.add((), f"has more than {DEEPEST} levels of tables or lists.")
    diagnostics.raise_if_any()
    return data


def _explain(complaint: str, diagnostics: Diagnostics) -> None:
    """Note what the parser said, where, and what was probably meant."""
    match = _PLACE.search(complaint)
    if match is None:  # Only int() complains without a place, and in words for programmers.
        diagnostics.add((), "has a number with thousands of digits.")
        return
    what = _TUPLE.sub(lambda key: f"[{key[1].replace(_QUOTED_DOT, '.')}]", complaint[: match.start()])
    last = max((number for number, line in enumerate(diagnostics.lines, 1) if line.strip()), default=1)
    line, column = (int(match[1]), int(match[2])) if match[1] else (last, len(diagnostics.lines[last - 1]) + 1)
    if line > 1 and column == 1 and not diagnostics.lines[line - 1].strip():
        line, column = line - 1, len(diagnostics.lines[line - 2]) + 1
    advice = _advice(what, line, column, diagnostics.lines)
    diagnostics.add_at(Span(line, column, 1), f"is not TOML: {what[:1].lower()}{what[1:]}.{advice}")


def _advice(what: str, line: int, column: int, lines: list[str]) -> str:
    """Return how it should have been written, where the line looks like one of the usual slips."""
    text = lines[line - 1]
    if what.startswith("Cannot overwrite"):
        return _twice(text, line, lines)
    if what.startswith(("Cannot declare", "Cannot mutate")):
        return " Write each [table] once, and [[faults]] before each fault."
    for pattern, advice in _SLIPS:
        if found := re.search(pattern, text):
            return " " + advice.format(*found.groups())
    if what.startswith(("Unclosed array", "Unclosed inline")) or column > len(text):
        return " A bracket or a quote is not closed."
    return ""


def _twice(text: str, line: int, lines: list[str]) -> str:
    """Return where a key that is there twice was written first."""
    key = text.partition("=")[0].strip()
    for number in range(line - 1, 0, -1):
        before = lines[number - 1]
        if before.partition("=")[0].strip() == key and "=" in before:
            return f" Line {number} already sets {key}."
        if _HEADER.match(before):
            break
    return " This key is already set."


def _depth(data: dict[str, Any]) -> int:
    """Return how many levels of tables and lists there are, without recursion: a hostile file has thousands."""
    depth = 0
    level: list[Any] = [data]
    while level:
        depth += 1
        inside = [value for each in level for value in (each.values() if isinstance(each, dict) else each)]
        level = [value for value in inside if isinstance(value, dict | list)]
    return depth


# From an Experiment back to TOML: the run folder's copy, with overrides and the drawn seed, and what shrink writes.
#
# `load(dump(x)) == x`. Defaults are left out. Written as far as the model needs: a table under its [header], lists of
# tables under [[headers]], and whatever stands inside those (triggers, latencies, ranges) inline.


_DISPATCHED = ("kind", "distribution")
"""Keys that name a table's model: written even where they are the model's default."""


def dump(experiment: Experiment) -> str:
    """Return the experiment as TOML that loads as an equal one (options: as far as `load` has seen them)."""
    gets_default_plan = experiment.system.service is not None and not experiment.faults  # Without this line.
    lines = ["faults = []"] if gets_default_plan else []
    _write(as_written(experiment), (), lines)
    return "\n".join(lines).lstrip("\n") + "\n"


def as_written(table: Table) -> dict[str, Any]:
    """Return a table as a file says it: TOML's values under TOML's keys, without what is the default."""
    inside = {name for name in type(table).model_fields if _holds_tables(getattr(table, name))}
    written = table.model_dump(by_alias=True, exclude_defaults=True, exclude_none=True, exclude=inside)
    plain: dict[str, Any] = {}
    for name, field in type(table).model_fields.items():
        key, value = field.alias or name, getattr(table, name)
        if name in _DISPATCHED and value is not None:
            plain[key] = value
        elif name in inside and value != field.get_default():
            plain[key] = as_written(value) if isinstance(value, Table) else [as_written(each) for each in value]
        elif name == "options" and isinstance(table, Configured) and value:
            plain[key] = table.written_options()
        elif key in written:
            plain[key] = written[key]
    return plain


def _holds_tables(value: Any) -> bool:
    return isinstance(value, Table) or (isinstance(value, list) and any(isinstance(each, Table) for each in value))


def _write(table: dict[str, Any], path: tuple[str, ...], lines: list[str]) -> None:
    """Write a table's own keys first: after a [header] everything would belong to that."""
    inside = {key: value for key, value in table.items() if _has_header(value, path)}
    lines += [f"{toml_key(key)} = {toml_text(value)}" for key, value in table.items() if key not in inside]
    for key, value in inside.items():
        here = (*path, key)
        name = ".".join(toml_key(part) for part in here)
        for each in value if isinstance(value, list) else [value]:
            if isinstance(value, list):
                lines += ["", f"[[{name}]]"]
            elif not each or not all(_has_header(inner, here) for inner in each.values()):
                lines += ["", f"[{name}]"]
            _write(each, here, lines)


def _has_header(value: Any, path: tuple[str, ...]) -> bool:
    """Return whether a value gets a header: the file's main tables and lists of tables, not what stands in a fault."""
    if path and path[0] == "faults":
        return False
    is_list = isinstance(value, list) and bool(value) and all(isinstance(each, dict) for each in value)
    return (isinstance(value, dict) and len(path) < 2) or (is_list and len(path) < 2)


# `--set workload.clients=16`: keys of the file replaced from the command line, before anything is checked.
#
# The value is TOML where it parses as TOML (16, true, ["n1"], { random = ["1s", "2s"] }), else text: 50ms needs no
# quotes.


_PART = re.compile(r'(?:^|\.)(?:([A-Za-z0-9_-]+)|"([^"]+)")|\[([0-9]+)\]')


def apply_overrides(data: dict[str, Any], overrides: Sequence[str]) -> tuple[dict[KeyPath, str], list[Diagnostic]]:
    """Change the data in place; return which paths were set by which text, and what is wrong with the texts."""
    applied: dict[KeyPath, str] = {}
    diagnostics: list[Diagnostic] = []
    for override in overrides:
        key, equals, text = override.partition("=")
        path = _parse_path(key.strip())
        if not equals or path is None:
            wrong = "must look like workload.clients=16 or faults[0].at=5s."
        else:
            wrong = _assign(data, path, _parse_value(text.strip()))
            applied[path] = override
        if wrong:
            diagnostics.append(Diagnostic(f"--set {override}", 0, 0, "", wrong))
    return applied, diagnostics


def _parse_path(text: str) -> KeyPath | None:
    """Return `faults[0].at` as ("faults", 0, "at"); None where it is no path."""
    parts: list[str | int] = []
    at = 0
    while at < len(text):
        match = _PART.match(text, at)
        if match is None:
            return None
        parts.append(int(match[3]) if match[3] else match[1] or match[2])
        at = match.end()
    return tuple(parts) if parts and isinstance(parts[0], str) else None


def _parse_value(text: str) -> Any:
    try:
        parsed: Mapping[str, Any] = tomli.loads(f"value = {text}")
    except (ValueError, RecursionError):
        return text
    return parsed["value"] if len(parsed) == 1 else text


def _assign(data: dict[str, Any], path: KeyPath, value: Any) -> str:
    """Set the value at the path, making tables on the way; return what is in the way, or nothing."""
    here: Any = data
    for number, step in enumerate(path):
        way = path_text(path[:number])
        if isinstance(step, int) and not isinstance(here, list):
            return f"{way} is not a list, so it has no [{step}]."
        if isinstance(step, int) and step >= len(here):
            return f"{way} has {len(here)} entries, so [{step}] does not exist. The first one is [0]."
        if isinstance(step, str) and not isinstance(here, dict):
            rest = path_text(path[number + step.isdecimal() :])  # `faults.0.at` means `faults[0].at`.
            hint = f" Choose an entry, such as {way}[0].{rest}." if isinstance(here, list) and rest else ""
            return f"{way} is not a table, so it has no key {step}.{hint}"
        if number == len(path) - 1:
            here[step] = value
        elif isinstance(step, str):
            here = here.setdefault(step, {})
        else:
            here = here[step]
    return ""
