"""Imports histories from other tools: Jepsen's EDN files and logs, Porcupine's key-value histories, and JSON.

A history lists what clients asked and what they were told, so that checks can judge a run that chaosctl did not make.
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
import zlib
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import msgspec

from chaosctl.analysis.importing.edn import MAX_DEPTH, EdnError, read_all, read_entries
from chaosctl.analysis.importing.edn_lines import NumberedEntry, entries_by_line
from chaosctl.analysis.importing.history_builder import (
    ROW_TYPES,
    RawRow,
    build_history,
    excerpt,
    first_row_out_of_time,
    operations_by_time,
    quote,
)
from chaosctl.faults.row import FaultRow
from chaosctl.recording.files.folder import FAULTS_FILE, HISTORY_FILE, invalid_file_error
from chaosctl.recording.files.log_files import read_rows
from chaosctl.recording.files.stored_run import require_intact
from chaosctl.recording.recording import Recording, RunInfo
from chaosctl.recording.records import Operation
from chaosctl.support.error_messages import cannot_read
from chaosctl.support.errors import BadInput, Diagnostic
from chaosctl.support.lookalikes import lookalike_advice, with_ascii_twins, without_strings

MAX_DIAGNOSTICS = 20
"""The import stops after this many errors."""

EDN_STARTS = ("{", "[", "(", "#", ";")
JSON_START = re.compile(r'\s*\[?\s*\{\s*"(?:[^"\\]|\\.)*"\s*:')
"""Matches the start of a JSON history. EDN starts with brackets too, but only JSON has a colon after a quoted key."""


@dataclass
class ImportedHistory:
    """The recording that a file gives, and what the import found out about the file."""

    format: str
    """The name of the detected format, for messages."""
    recording: Recording
    initial: Any = None
    """The value of an unwritten key, if the format defines one."""
    has_times: bool = True
    """Whether the rows of the file have times. Without times, only the order of the rows means something."""
    has_key_field: bool = False
    """Whether rows have a field `key`. Their values are then [key, value]."""
    notes: list[str] = field(default_factory=list)
    """Sentences that tell the user what the import had to assume."""
    sorted_by_time: list[Operation] | None = None
    """If the times contradict the order of the rows: the operations by time, or none if those are no valid history."""


def import_history(path: Path) -> ImportedHistory:
    """Read a history file. Raises BadInput, which lists the invalid lines."""
    if path.name == HISTORY_FILE:
        require_intact(path.parent)
    file = _HistoryFile(path)
    if not file.first_line:
        raise BadInput(f"{path}: contains no operation.")

    if JSON_START.match(file.text):
        imported = _import_rows("JSON", file, _json_rows(file))
        # The history of one of chaosctl's own runs has its faults in a file beside it.
        imported.recording.faults += read_rows(path.with_name(FAULTS_FILE), FaultRow)
        return imported
    # A line of a log may start with a bracket too.
    if file.first_line.startswith(EDN_STARTS) and not LOGGED_OPERATION.match(file.first_line):
        return _import_rows("Jepsen's EDN", file, _edn_rows(file))
    if LOG_ROW.fullmatch(file.first_line) or any(map(LOGGED_OPERATION.match, file.lines)):
        return _import_rows("a Jepsen log", file, _log_rows(file))

    message = "not a history. Valid formats: EDN or log of Jepsen ({:process 0, :type :invoke, ...}), or JSON."
    message += lookalike_advice(without_strings(file.first_line))
    source = excerpt(file.first_line)
    raise BadInput([Diagnostic(str(path), 1, 1, "", message, source, len(source))])


def imported_run_info(path: Path, operations: list[Operation]) -> RunInfo:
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


def _import_rows(format_name: str, file: "_HistoryFile", parsed: Iterable[RawRow]) -> ImportedHistory:
    """Turn the rows of a file in the format `format_name` into a recording. Raises BadInput with all errors."""
    rows = list(parsed)
    file.raise_errors()  # A row that could not be parsed is missing, which would cause false errors in others.
    built = build_history(rows, file.add_error)
    file.raise_errors()
    if not built.operations:
        raise BadInput(f"{file.path}: contains no operation.")

    recording = Recording(imported_run_info(file.path, built.operations), built.operations, faults=built.faults)
    has_key_field = any(row.has_key for row in rows)
    is_porcupine = has_key_field and _is_porcupine_store(built.operations)
    initial = "" if is_porcupine else None
    imported = ImportedHistory(
        format_name,
        recording,
        initial=initial,
        has_times=built.has_times,
        has_key_field=has_key_field,
        notes=built.notes,
    )
    if early := first_row_out_of_time(rows):
        imported.sorted_by_time = operations_by_time(rows)
        imported.notes.append(
            f"The times contradict the order of the rows, first in line {early.line}. A verdict must hold in both, "
            "and the evidence numbers the rows by time."
        )
    return imported


def _is_porcupine_store(operations: list[Operation]) -> bool:
    """Return whether the history fits Porcupine's key-value model, in which an unwritten key reads as empty text."""
    if not {row.f for row in operations} <= {"get", "put", "append"}:
        return False
    # A result is [key, value]. If any value is null, this store uses null for an unwritten key, and not empty text.
    results = [row.value for row in operations if row.f == "get" and row.type == "ok"]
    return all(isinstance(result, list) and result[1:] != [None] for result in results)


# The file.

GZIP_MAGIC = b"\x1f\x8b"
MAX_DECOMPRESSED_BYTES = 2_000_000_000


class _HistoryFile:
    """The text of a history, and the errors that were found in it so far."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.text = _read_text(path)
        self.lines = self.text.split("\n")
        self.first_line = next((line.strip() for line in self.lines if line.strip()), "")
        self._diagnostics: list[Diagnostic] = []

    def add_error(self, line: int, message: str, column: int = 1) -> None:
        """Record an error. Raises BadInput once there are MAX_DIAGNOSTICS."""
        text = self.lines[line - 1] if 0 < line <= len(self.lines) else ""
        message += lookalike_advice(without_strings(text).partition(";")[0])
        source = excerpt(text)
        column = min(column, len(source) or 1)
        width = len(source) - column + 1  # Underline the rest of the line.
        self._diagnostics.append(Diagnostic(str(self.path), line, column, "", message, source, width))
        if len(self._diagnostics) >= MAX_DIAGNOSTICS:
            raise BadInput(self._diagnostics)

    def raise_errors(self) -> None:
        """Raise BadInput with the errors, if there are any."""
        if self._diagnostics:
            raise BadInput(sorted(self._diagnostics, key=lambda diagnostic: diagnostic.line))


def _read_text(path: Path) -> str:
    """Return the file's text, decompressed if necessary."""
    try:
        with path.open("rb") as file:
            magic = file.read(len(GZIP_MAGIC))
        if magic == GZIP_MAGIC:
            with gzip.open(path) as compressed:
                data = compressed.read(MAX_DECOMPRESSED_BYTES + 1)
            if len(data) > MAX_DECOMPRESSED_BYTES:  # Checking only its beginning could give a false pass.
                raise BadInput(f"{path}: too large to decompress in memory. Unpack it with gunzip first.")
            return data.decode("utf-8-sig")
        # Windows editors write a byte order mark, and PowerShell redirects output as UTF-16.
        is_utf_16 = magic in (codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)
        return path.read_text(encoding="utf-16" if is_utf_16 else "utf-8-sig")
    except (OSError, EOFError) as error:
        raise cannot_read(path, error) from error
    except zlib.error as error:
        raise BadInput(f"{path}: the gzip data is corrupt ({error}).") from error
    except UnicodeDecodeError as error:
        line = error.object[: error.start].count(b"\n") + 1
        raise invalid_file_error(path, "not a text file in UTF-8.", line=line) from error


# JSON.

JSON_SEPARATOR = re.compile(r"[\s,]*[\[\]]?\s*")
"""What may stand between two operations: whitespace, commas, and a bracket of the list around them."""

TRUNCATION_HINT = " The file ends in the middle of this row. To check the other rows, delete it."

TOO_DEEP_MESSAGE = f"more than {MAX_DEPTH} nested collections."


def _json_rows(file: _HistoryFile) -> Iterator[RawRow]:
    has_value_per_line = file.first_line.startswith("{") and file.first_line.endswith("}")
    entries = _json_entries_by_line(file) if has_value_per_line else _json_entries_in_any_layout(file)
    for line, entry in entries:
        if not isinstance(entry, dict):
            file.add_error(line, f"an operation must be a JSON object, not {quote(entry)}.")
            continue
        index = entry.get("index")
        yield _raw_row(line, entry, index if type(index) is int else None)


def _json_entries_by_line(file: _HistoryFile) -> Iterator[NumberedEntry]:
    decode = msgspec.json.Decoder().decode
    for number, source in enumerate(file.lines, 1):
        if not source.strip():
            continue
        try:
            entry = decode(source)
        except (msgspec.MsgspecError, RecursionError, UnicodeError) as error:
            hint = TRUNCATION_HINT if number == len(file.lines) else ""
            file.add_error(number, f"invalid row: {error}.{hint}")
            continue
        if is_too_deep(source, entry):
            file.add_error(number, TOO_DEEP_MESSAGE)
        yield number, entry


def _json_entries_in_any_layout(file: _HistoryFile) -> Iterator[NumberedEntry]:
    """Yield the elements of a JSON list, or values that span several lines."""
    text = file.text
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
            hint = TRUNCATION_HINT if is_last else ""
            error_line = error.lineno if isinstance(error, json.JSONDecodeError) else line
            file.add_error(error_line, f"invalid JSON: {error}.{hint}")
            return

        source = text[start:position]
        if is_too_deep(source, entry):
            file.add_error(line, TOO_DEEP_MESSAGE)
        elif "\\ud" in source.lower() and not _is_valid_unicode(entry):  # Each escaped surrogate starts with \ud.
            file.add_error(line, "a string contains invalid Unicode (a lone surrogate).")
        yield line, entry
        position = _skip_separator(text, position)

    if text.lstrip().startswith("[") and not text.rstrip().endswith("]"):
        file.add_error(line, 'the list is never closed. If the file is complete, add "]".')


def _skip_separator(text: str, position: int) -> int:
    separator = JSON_SEPARATOR.match(text, position)
    return separator.end() if separator else position


def is_too_deep(source: str, entry: Any) -> bool:
    """Return whether a value has more nested collections than the checks can follow."""
    if source.count("[") + source.count("{") <= MAX_DEPTH:  # Too few brackets, so there is no need to walk the value.
        return False

    collections = [entry] if isinstance(entry, list | dict) else []  # Those at the current depth.
    for _depth in range(MAX_DEPTH):
        children: list[object] = []
        for collection in collections:
            children += collection.values() if isinstance(collection, dict) else collection
        collections = [child for child in children if isinstance(child, list | dict)]
    return bool(collections)


def _is_valid_unicode(entry: object) -> bool:
    try:
        msgspec.json.encode(entry)
    except UnicodeEncodeError:
        return False
    return True


# A row of JSON or EDN, once it is parsed.

TIME_AS_TEXT = re.compile(r"-?[0-9]{1,19}")
"""JavaScript and Protocol Buffers write a number of 64 bits as a string."""


def _raw_row(line: int, entry: dict[str, Any], index: int | None) -> RawRow:
    """Convert a parsed map. A separate `key` becomes part of the value: [key, value]."""
    has_key = "key" in entry
    value = [entry["key"], entry.get("value")] if has_key else entry.get("value")
    node = entry.get("node")
    client = entry.get("client")
    return RawRow(
        line,
        process=entry.get("process"),
        type=entry.get("type"),
        f=entry.get("f"),
        value=value,
        time=_as_time(entry.get("time")),
        error=entry.get("error"),
        index=index,
        # A tool may use these three keys in its own way, so a value of another type is ignored.
        node=node if isinstance(node, str) else "",
        client=client if isinstance(client, str) else "",
        is_final=entry.get("final?", entry.get("final")) is True,
        has_key=has_key,
    )


def _as_time(time: object) -> object:
    """Return 3 for "3", and for 3.0, which pandas writes in a column with gaps. Anything else is returned as it is."""
    if isinstance(time, str) and TIME_AS_TEXT.fullmatch(time):
        return int(time)
    return int(time) if isinstance(time, float) and time.is_integer() else time


# Jepsen's logs.

JEPSEN_LOGGER = "jepsen.util"
"""The logger to which Jepsen writes operations, and some warnings."""

LOG_ROW = re.compile(
    r"(?:.*\bjepsen\.util\b\s*[-:]?\s*)?"
    r":?(?P<process>[\w.-]+)\s+:(?P<type>\w+)\s+:(?P<f>[\w./*+!?-]+)"
    r"(?:\s+(?P<value>.*))?"
)
"""Captures process, type, operation and value of a line such as `INFO jepsen.util - 3 :ok :read 4`."""

LOGGED_OPERATION = re.compile(rf".*\bjepsen\.util\b\s*[-:]?\s*:?[\w.-]+\s+:(?:{'|'.join(ROW_TYPES)})\b")
"""Tells operations from the logger's other lines."""


def _log_rows(file: _HistoryFile) -> Iterator[RawRow]:
    has_logger = any(JEPSEN_LOGGER in line for line in file.lines)
    for number, line in enumerate(file.lines, 1):
        if not line.strip() or (has_logger and not LOGGED_OPERATION.match(with_ascii_twins(line))):
            continue  # Jepsen logs more than operations.
        match = LOG_ROW.fullmatch(line.strip())
        if match is None:
            file.add_error(number, "not a row of a Jepsen log. Expected: PROCESS :TYPE :OPERATION VALUE")
            continue

        try:
            value, error = _value_and_error(match["value"] or "")
        except EdnError as invalid:
            file.add_error(number, f"the value cannot be read: {invalid}")
            continue
        process = int(match["process"]) if match["process"].isdecimal() else match["process"]
        yield RawRow(number, process=process, type=match["type"], f=match["f"], value=value, error=error)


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


# EDN.


def _edn_rows(file: _HistoryFile) -> Iterator[RawRow]:
    # The fast parser needs one value per line. For any other text it returns None, and the full parser takes over.
    entries = entries_by_line(file.lines) or _edn_entries_in_any_layout(file)
    for line, entry in entries:
        if not isinstance(entry, dict):
            file.add_error(line, f"an operation is a map, and this is {quote(entry)}")
            continue
        fields = entry if "type" in entry else _without_namespaces(entry)
        yield _raw_row(line, fields, index=None)


def _without_namespaces(entry: dict[str, Any]) -> dict[str, Any]:
    """Turn `{:op/type :ok}` into `{:type :ok}`."""
    return {key.rpartition("/")[2]: value for key, value in entry.items()}


def _edn_entries_in_any_layout(file: _HistoryFile) -> Iterator[NumberedEntry]:
    text = file.text
    line = 1
    start = 0
    try:
        for position, entry in read_entries(text):
            line += text.count("\n", start, position)
            start = position
            yield line, entry
    except EdnError as error:
        line = text.count("\n", 0, error.position) + 1
        column = error.position - text.rfind("\n", 0, error.position)
        file.add_error(line, f"not EDN: {error}", column)
