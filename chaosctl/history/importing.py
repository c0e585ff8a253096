"""Imports histories from other tools: Jepsen's EDN files and logs, Porcupine's key-value histories, and JSON.

The format is detected from the content, and a file may be compressed with gzip. This module parses the rows, and
`history_builder` turns them into operations. Values are never changed.

    EDN    {:process 3, :type :ok, :f :read, :value 4}
    log    INFO jepsen.util - 3 :ok :read 4
    JSON   {"process": 3, "type": "ok", "f": "read", "value": 4}
"""

import codecs
import gzip
import json
import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import msgspec

from chaosctl.errors import BadInput, Diagnostic, cannot_read
from chaosctl.history.edn import MAX_DEPTH, EdnError, entries, read_all
from chaosctl.history.edn_lines import entries_by_line
from chaosctl.history.history_builder import TYPES, HistoryBuilder, RawRow, excerpt, quote
from chaosctl.history.recording import Recording, RunInfo
from chaosctl.history.records import FaultRow, Operation, read_rows

GZIP_MAGIC = b"\x1f\x8b"
MAX_DECOMPRESSED_BYTES = 2_000_000_000

LOGGER = "jepsen.util"
"""The logger to which Jepsen writes operations, and some warnings."""

LOG_ROW = re.compile(
    r"(?:.*\bjepsen\.util\b\s*[-:]?\s*)?"
    r":?(?P<process>[\w.-]+)\s+:(?P<type>\w+)\s+:(?P<f>[\w./*+!?-]+)"
    r"(?:\s+(?P<value>.*))?"
)
"""Captures process, type, operation and value of a line such as `INFO jepsen.util - 3 :ok :read 4`."""

LOGGED_OPERATION = re.compile(rf".*\bjepsen\.util\b\s*[-:]?\s*:?[\w.-]+\s+:(?:{'|'.join(TYPES)})\b")
"""Tells operations from the logger's other lines."""

EDN_STARTS = ("{", "[", "(", "#", ";")
JSON_START = re.compile(r'\s*\[?\s*\{\s*"(?:[^"\\]|\\.)*"\s*:')

JSON_SEPARATOR = re.compile(r"[\s,]*[\[\]]?\s*")

CUT_SHORT = " The file ends in the middle of this row. To check the other rows, delete it."

TOO_DEEP = f"more than {MAX_DEPTH} nested collections."

OPTIONAL_FIELDS = {"node": "node", "client": "client", "final": "final", "final?": "final"}
"""Optional keys of a row, each with the field of `Operation` that it fills."""


@dataclass
class Imported:
    """An imported history."""

    format: str
    recording: Recording
    initial: Any = None
    """The value of an unwritten key, if the format defines one."""
    has_times: bool = True
    notes: list[str] = field(default_factory=list)
    """Sentences that tell the user what the import had to assume."""


def import_history(path: Path) -> Imported:
    """Read a history file. Raises BadInput, which lists the invalid lines."""
    text = _read_text(path)
    builder = HistoryBuilder(path, text.split("\n"))
    first = next((line.strip() for line in builder.lines if line.strip()), "")
    if JSON_START.match(text):
        return _from_json(builder, text)
    if first.startswith(EDN_STARTS) and not LOGGED_OPERATION.match(first):
        return _build("Jepsen's EDN", builder, _edn_rows(builder, text))
    if LOG_ROW.fullmatch(first) or any(map(LOGGED_OPERATION.match, builder.lines)):
        return _build("a Jepsen log", builder, _log_rows(builder))
    if first:
        what = "not a history. Valid formats: EDN or log of Jepsen ({:process 0, :type :invoke, ...}), or JSON."
        raise BadInput([Diagnostic(str(path), 1, 1, "", what, excerpt(first), len(excerpt(first)))])
    raise BadInput(f"{path}: contains no operation.")


def declare(path: Path, operations: list[Operation]) -> RunInfo:
    """Return the `RunInfo` of a history without an experiment. Only its name and end are known."""
    end_ns = max(row.time for row in operations)
    return RunInfo(
        experiment=path.name,
        nodes=(),
        pattern="",
        placement={},
        options={},
        workload="",
        workload_options={},
        quorum=None,
        leader_event=None,
        stepped_down_event=None,
        timeout=0.0,
        grace=0.0,
        load_end_ns=end_ns,
        end_ns=end_ns,
    )


def _read_text(path: Path) -> str:
    """Return the file's text, decompressed if necessary."""
    try:
        with path.open("rb") as file:
            magic = file.read(len(GZIP_MAGIC))
        if magic == GZIP_MAGIC:
            with gzip.open(path) as compressed:
                return compressed.read(MAX_DECOMPRESSED_BYTES).decode("utf-8-sig")
        # Windows editors write a byte order mark, and PowerShell redirects output as UTF-16.
        is_utf_16 = magic in (codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)
        return path.read_text(encoding="utf-16" if is_utf_16 else "utf-8-sig")
    except (OSError, EOFError) as error:
        raise cannot_read(path, error) from error
    except UnicodeDecodeError as error:
        line = error.object[: error.start].count(b"\n") + 1
        raise BadInput([Diagnostic(str(path), line, 1, "", "not a text file in UTF-8.")]) from error


def _build(name: str, builder: HistoryBuilder, parsed: Iterable[RawRow]) -> Imported:
    """Turn the rows of a file in the format `name` into a recording. Raises BadInput with all errors."""
    rows = list(parsed)
    if not builder.diagnostics:
        builder.add_rows(rows)
    if builder.diagnostics:
        raise BadInput(sorted(builder.diagnostics, key=lambda diagnostic: diagnostic.line))
    if not builder.operations:
        raise BadInput(f"{builder.path}: contains no operation.")

    info = declare(builder.path, builder.operations)
    recording = Recording(info, builder.operations, faults=builder.nemesis.faults)
    is_porcupine = any(row.has_key for row in rows) and _is_porcupine_store(builder.operations)
    initial = "" if is_porcupine else None
    return Imported(name, recording, initial, builder.has_times, builder.notes)


def _is_porcupine_store(operations: list[Operation]) -> bool:
    """Return whether the history fits Porcupine's key-value model, in which an unwritten key reads as empty text."""
    gets = [row.value for row in operations if row.f == "get" and row.type == "ok"]
    if not {row.f for row in operations} <= {"get", "put", "append"}:
        return False
    return all(isinstance(value, list) and value[1:] != [None] for value in gets)  # Each has a key, and is not null.


def _from_json(builder: HistoryBuilder, text: str) -> Imported:
    """Import JSON objects, with the faults of a faults.jsonl in the same folder."""
    imported = _build("JSON", builder, _json_rows(builder, text))
    imported.recording.faults += read_rows(builder.path.with_name("faults.jsonl"), FaultRow)
    return imported


def _json_rows(builder: HistoryBuilder, text: str) -> Iterator[RawRow]:
    first = next(line.strip() for line in builder.lines if line.strip())
    is_lines = first.startswith("{") and first.endswith("}")
    values = _json_lines(builder) if is_lines else _json_values(builder, text)
    for line, entry in values:
        if not isinstance(entry, dict):
            builder.report(line, f"an operation must be a JSON object, not {quote(entry)}.")
            continue
        index = entry.get("index")
        yield _row(line, entry, index if type(index) is int else None)


def _json_lines(builder: HistoryBuilder) -> Iterator[tuple[int, Any]]:
    """Yield (line, value) of a file with one JSON value per line."""
    decode = msgspec.json.Decoder().decode
    for number, source in enumerate(builder.lines, 1):
        if not source.strip():
            continue
        try:
            entry = decode(source)
        except (msgspec.MsgspecError, RecursionError, UnicodeError) as error:
            hint = CUT_SHORT if number == len(builder.lines) else ""
            builder.report(number, f"invalid row: {error}.{hint}")
            continue
        if _is_too_deep(source, entry):
            builder.report(number, TOO_DEEP)
        yield number, entry


def _json_values(builder: HistoryBuilder, text: str) -> Iterator[tuple[int, Any]]:
    """Yield (line, value) for the elements of a JSON list, or for values that span several lines."""
    decode = json.JSONDecoder().raw_decode
    position = _skip_separator(text, 0)
    line = 1
    start = 0
    while position < len(text):
        line += text.count("\n", start, position)
        start = position
        try:
            entry, position = decode(text, position)
        except (ValueError, RecursionError) as error:
            is_last = "\n" not in text[position:].strip()
            builder.report(line, f"invalid JSON: {error}.{CUT_SHORT if is_last else ''}")
            return

        source = text[start:position]
        if _is_too_deep(source, entry):
            builder.report(line, TOO_DEEP)
        elif "\\ud" in source.lower() and not _is_valid_unicode(entry):
            builder.report(line, "a string contains half a character (a lone surrogate).")
        yield line, entry
        position = _skip_separator(text, position)

    if text.lstrip().startswith("[") and not text.rstrip().endswith("]"):
        builder.report(line, 'the list is never closed. If the file is whole, add "]".')


def _skip_separator(text: str, position: int) -> int:
    separator = JSON_SEPARATOR.match(text, position)
    return separator.end() if separator else position


def _is_too_deep(source: str, entry: Any) -> bool:
    """Return whether a value has more nested collections than the checks can follow."""
    if source.count("[") + source.count("{") <= MAX_DEPTH:
        return False
    level = [entry]
    for _depth in range(MAX_DEPTH):
        inner = [value.values() if isinstance(value, dict) else value for value in level]
        level = [value for values in inner for value in values if isinstance(value, list | dict)]
    return bool(level)


def _is_valid_unicode(entry: Any) -> bool:
    try:
        msgspec.json.encode(entry)
    except UnicodeEncodeError:
        return False
    return True


def _row(line: int, entry: dict[Any, Any], index: int | None) -> RawRow:
    """Convert a parsed map. A separate `key` becomes part of the value: [key, value]."""
    has_key = "key" in entry
    value = [entry["key"], entry.get("value")] if has_key else entry.get("value")
    return RawRow(
        line,
        process=entry.get("process"),
        type=entry.get("type"),
        f=entry.get("f"),
        value=value,
        time=entry.get("time"),
        error=entry.get("error"),
        index=index,
        optional_fields=_optional_fields(entry),
        has_key=has_key,
    )


def _optional_fields(entry: dict[Any, Any]) -> dict[str, object]:
    """Return a row's OPTIONAL_FIELDS under our names. One of another type means something else, and is ignored."""
    present = {name: entry[key] for key, name in OPTIONAL_FIELDS.items() if key in entry}
    types = {"node": str, "client": str, "final": bool}
    return {name: value for name, value in present.items() if type(value) is types[name]}


def _log_rows(builder: HistoryBuilder) -> Iterator[RawRow]:
    has_logger = any(LOGGER in line for line in builder.lines)
    for number, line in enumerate(builder.lines, 1):
        if not line.strip() or (has_logger and not LOGGED_OPERATION.match(line)):
            continue  # Jepsen logs more than operations.
        match = LOG_ROW.fullmatch(line.strip())
        if match is None:
            builder.report(number, "not a row of a Jepsen log. Expected: PROCESS :TYPE :OPERATION VALUE")
            continue
        process, kind, f, text = match.groups()
        try:
            value, error = _value_and_error(text or "")
        except EdnError as invalid:
            builder.report(number, f"the value cannot be read: {invalid}")
            continue
        yield RawRow(number, int(process) if process.isdecimal() else process, kind, f, value, error=error)


def _value_and_error(text: str) -> tuple[object, object]:
    """Split the rest of a log row into its EDN value and its error, which may be any text."""
    values = read_all(text)
    _position, value = next(values, (0, None))
    with suppress(EdnError):
        match [error for _position, error in values]:
            case []:
                return value, None
            case [error]:
                return value, error
    return value, text.rpartition("\t")[2]  # The error is not one EDN value, so take the last column as it is.


def _edn_rows(builder: HistoryBuilder, text: str) -> Iterator[RawRow]:
    for line, entry in entries_by_line(builder.lines) or _edn_entries(builder, text):
        if not isinstance(entry, dict):
            builder.report(line, f"an operation is a map, and this is {quote(entry)}")
            continue
        if "type" not in entry:  # Its keys may be in a namespace: {:op/type :ok}.
            entry = {str(key).rpartition("/")[2]: value for key, value in entry.items()}  # noqa: PLW2901
        yield _row(line, entry, None)


def _edn_entries(builder: HistoryBuilder, text: str) -> Iterator[tuple[int, Any]]:
    """Yield (line, value) for EDN in any layout."""
    line = 1
    start = 0
    try:
        for position, entry in entries(text):
            line += text.count("\n", start, position)
            start = position
            yield line, entry
    except EdnError as error:
        line = text.count("\n", 0, error.position) + 1
        column = error.position - text.rfind("\n", 0, error.position)
        builder.report(line, f"not EDN: {error}", column)
