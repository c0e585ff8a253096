"""Histories that others recorded, as recordings: Jepsen's EDN and its logs, Porcupine's stores, JSON lines.

The format is told by the first line. Nothing is left out and no value is changed: what had to be assumed, because the
rows do not say it, is in `notes`. Where a file has no times, a row's place counts: a millisecond per row, so that a
picture has an axis. What Jepsen's nemesis did becomes faults.
"""

import codecs
import difflib
import gzip
import json
import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import msgspec

from chaosctl.errors import BadInput, Diagnostic, cannot_read
from chaosctl.history.edn import DEEPEST, EdnError, entries, entries_by_line, read_all
from chaosctl.history.recording import Recording, RunInfo
from chaosctl.history.records import FaultRow, Operation, read_rows

# What Jepsen's nemesis did, as faults: what it starts is held until it stops it. A picture needs no more.
#
# Its rows come twice, as it begins and when it is done, both of type info; the first of each counts.


HEALS = re.compile(r"(?:stop|heal|resume|restart)-?")
STARTS = re.compile(r"start-?")
ANY = "nemesis"
"""The name of a fault whose rows say `start` and `stop` alone."""


@dataclass
class Nemesis:
    """Gathers faults from the rows of a process that is no client."""

    faults: list[FaultRow] = field(default_factory=list)
    held: dict[str, int] = field(default_factory=dict)
    occurrences: int = 0

    def take(self, f: str, value: Any, time: int) -> None:
        """Add a row."""
        if found := HEALS.match(f):
            name = f[found.end() :]
            for held in [held for held in self.held if name in ("", held)]:
                self._heal(held, time)
        elif f == "start" and "kill" in self.held:
            self._heal("kill", time)
        elif (name := STARTS.sub("", f, count=1) or ANY) not in self.held:
            self.held[name] = self.occurrences
            self.occurrences += 1
            details = {} if value is None else {"value": value}
            self._add(name, self.held[name], "applied", time, details)

    def _heal(self, name: str, time: int) -> None:
        self._add(name, self.held.pop(name), "healed", time, {})

    def _add(self, name: str, occurrence: int, phase: str, time: int, details: dict[str, Any]) -> None:
        row = FaultRow(time=time, occurrence=occurrence, name=name, kind=ANY, phase=phase, details=details)
        self.faults.append(row)


MOST_MISTAKES = 20
MOST_BYTES = 2_000_000_000
"""A compressed file may be larger than memory: so much of it is read at most."""

TYPES = ("invoke", "ok", "fail", "info")
LOGGER = "jepsen.util"
"""Who writes operations to a log of Jepsen, and some warnings of its own."""

LOG = re.compile(r"(?:.*\bjepsen\.util\b\s*[-:]?\s*)?:?([\w.-]+)\s+:(\w+)\s+:([\w./*+!?-]+)(?:\s+(.*))?")
LOGGED = re.compile(rf".*\bjepsen\.util\b\s*[-:]?\s*:?[\w.-]+\s+:(?:{'|'.join(TYPES)})\b")
JSON = re.compile(r'\s*\[?\s*\{\s*"(?:[^"\\]|\\.)*"\s*:')
"""How a file with JSON objects begins, bare or in a list."""

BETWEEN = re.compile(r"[\s,]*[\[\]]?\s*")
"""What stands between JSON values, or around all of them."""

CUT_SHORT = " The file ends in the middle of this row. To check the other rows, delete it."

ROW_NS = 1_000_000

LATEST = 1 << 62
"""Times beyond this are none."""

READS = frozenset({"r", "read"})
PARTS = READS | {"w", "write", "append"}
"""What the parts of a transaction are called."""

PART = 3
"""A part of a transaction has a name, a key and a value."""


@dataclass
class Imported:
    """A history as it was read. `initial` is what an object holds that nobody wrote, where the format says so.

    `notes` are sentences for the user: what the rows did not say, and how they were read.
    """

    format: str
    recording: Recording
    initial: Any = None
    has_times: bool = True
    notes: list[str] = field(default_factory=list)


@dataclass(frozen=True)
class _Row:
    """A row as the file has it, and the line where it stands."""

    line: int
    process: Any
    type: Any
    f: Any
    value: Any
    time: Any = None
    error: Any = None
    index: int | None = None
    others: dict[str, Any] = field(default_factory=dict)
    """Of OTHERS."""


@dataclass
class _Reader:
    """Turns rows into operations and faults, and gathers what is wrong with them."""

    path: Path
    lines: list[str]
    operations: list[Operation] = field(default_factory=list)
    nemesis: Nemesis = field(default_factory=Nemesis)
    diagnostics: list[Diagnostic] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    under_way: dict[int, Operation] = field(default_factory=dict)
    numbers: dict[str, int] = field(default_factory=dict)
    """Of processes that have a name, or none: then each operation has a process of its own. They are below zero."""
    names: dict[int, str] = field(default_factory=dict)
    nameless: set[int] = field(default_factory=set)
    """Processes without a name that have an operation under way."""

    lowest: int = 0
    """The least number of a process: names get lower ones."""

    has_times: bool = False

    def take_all(self, rows: list[_Row]) -> None:
        """Add all rows of a history."""
        rows = self._with_names(rows)
        clients = [row for row in rows if not _is_nemesis(row.process)]
        self.has_times = bool(rows) and all(type(row.time) is int and abs(row.time) < LATEST for row in rows)
        if clients and all(row.type != "invoke" for row in clients):
            rows = self._with_invocations(rows)
        self.lowest = min([0, *(row.process for row in rows if type(row.process) is int)])
        for row in rows:
            self._take(row)

    def wrong(self, line: int, what: str, column: int = 1) -> None:
        """Note a mistake; raises BadInput with all of them when there are enough."""
        source = _printable(self.lines[line - 1] if 0 < line <= len(self.lines) else "")
        column = min(column, len(source) or 1)
        self.diagnostics.append(Diagnostic(str(self.path), line, column, "", what, source, len(source) - column + 1))
        if len(self.diagnostics) >= MOST_MISTAKES:
            raise BadInput(self.diagnostics)

    def _with_names(self, rows: list[_Row]) -> list[_Row]:
        """Return the rows of transactions in one form: Elle's may have no name, and reads no place for an answer."""
        clients = [row for row in rows if not _is_nemesis(row.process)]
        values = [row.value for row in clients if row.value is not None]
        if not any(map(_is_transaction, values)) or not all(each == [] or _is_transaction(each) for each in values):
            return rows
        is_named = all(row.f == "txn" for row in clients)
        if is_named and all(len(part) == PART for value in values for part in value):
            return rows
        if not is_named:
            self.notes.append("Every value is a list of reads and writes, so each operation counts as a transaction.")
        return [row if _is_nemesis(row.process) else replace(row, f="txn", value=_whole(row.value)) for row in rows]

    def _with_invocations(self, rows: list[_Row]) -> list[_Row]:
        """Return rows that are all completions with an invocation for each, as early as it can have been."""
        self.notes.append(
            "The history has no invocations. Each operation counts from the end of the previous one of its process."
        )
        rows = [row if row.process is not None else replace(row, process=_nameless(row)) for row in rows]
        ended: dict[str, int] = {}
        begun: dict[int, list[_Row]] = {}
        for place, row in enumerate(rows):
            if not _is_nemesis(row.process):
                since = ended.get(_named(row.process), 0)
                time = rows[max(0, since - 1)].time
                begun.setdefault(since, []).append(replace(row, type="invoke", time=time, error=None, index=None))
                ended[_named(row.process)] = place + 1
        found = []
        for place, row in enumerate(rows):
            found += [*begun.get(place, ()), replace(row, index=None)]
        return found

    def _take(self, row: _Row) -> None:
        if row.type is None:
            self.wrong(row.line, f"row has no type. Valid types: {', '.join(TYPES)}.")
        elif row.type not in TYPES:
            near = difflib.get_close_matches(str(row.type), TYPES, 1)
            hint = f'Did you mean "{near[0]}"?' if near else f"Valid types: {', '.join(TYPES)}."
            self.wrong(row.line, f"unknown type {_shown(row.type)}. {hint}")
        elif _is_nemesis(row.process):
            if isinstance(row.f, str) and row.type != "invoke":
                self.nemesis.take(row.f, row.value, self._time(row))
        elif row.type == "invoke":
            self._invoke(row)
        else:
            self._complete(row)

    def _invoke(self, row: _Row) -> None:
        if not isinstance(row.f, str) or not row.f:
            self.wrong(row.line, f"f must be the name of the operation, not {_shown(row.f)}.")
            return
        process = self._process(_nameless(row) if row.process is None else row.process)
        if row.process is None:
            self.nameless.add(process)
        self.under_way[process] = self._add(row, process, row.f)

    def _complete(self, row: _Row) -> None:
        process = self._under_way_without_name(row) if row.process is None else self._process(row.process)
        if process is None:
            return
        if process not in self.under_way:
            self.wrong(row.line, f"process {_named(row.process)} completes {row.f}, but started no operation.")
        elif row.f is not None and (begun := self.under_way[process].f) != row.f:
            self.wrong(row.line, f"process {_named(row.process)} completes {row.f}, but started {begun}.")
        else:
            self.nameless.discard(process)
            invoked = self.under_way.pop(process)
            completed = self._add(row, process, invoked.f)
            invoked.final = completed.final = invoked.final or completed.final  # One of the two rows may say it.
            invoked.node, completed.node = invoked.node or completed.node, completed.node or invoked.node

    def _process(self, process: Any) -> int:
        """Return the number of a process: its own, or one below zero for a name."""
        if type(process) is int:
            return process
        name = _named(process)
        number = self.numbers.setdefault(name, self.lowest - 1 - len(self.numbers))
        self.names[number] = name
        return number

    def _under_way_without_name(self, row: _Row) -> int | None:
        """Return which operation a row completes that names no process; None where that can't be told."""
        fitting = [process for process in self.nameless if row.f in (None, self.under_way[process].f)]
        if len(fitting) == 1:
            return fitting[0]
        what = f"and could complete any of {len(fitting)} operations" if fitting else "and no started operation fits it"
        self.wrong(row.line, f"row has no process, {what}.")
        return None

    def _add(self, row: _Row, process: int, f: str) -> Operation:
        if self.operations and row.index is not None and row.index <= self.operations[-1].index:
            before = self.operations[-1].index
            self.wrong(row.line, f"index {row.index} follows {before}, but indexes must increase.")
        others = dict(row.others)
        if process in self.names:
            others.setdefault("client", self.names[process])
        error = row.error if isinstance(row.error, list) or row.error is None else [row.error]
        index = len(self.operations) if row.index is None else row.index
        operation = Operation(
            index=index,
            time=self._time(row),
            process=process,
            type=row.type,
            f=f,
            value=row.value,
            error=error,
            **others,
        )
        self.operations.append(operation)
        return operation

    def _time(self, row: _Row) -> int:
        """Return when a row was written; never before the row above it, which clients' clocks may say."""
        last = self.operations[-1].time if self.operations else -LATEST
        return max(last, int(row.time)) if self.has_times else len(self.operations) * ROW_NS


def import_history(path: Path) -> Imported:
    """Return the history in a file; raises BadInput with every line that can't be read."""
    text = _text(path)
    reader = _Reader(path, text.split("\n"))
    first = next((line.strip() for line in reader.lines if line.strip()), "")
    if JSON.match(text):
        return _from_json(reader, text)
    if first[:1] in tuple("{[(#;") and not LOGGED.match(first):
        return _imported("Jepsen's EDN", reader, _edn_rows(reader, text))
    if LOG.fullmatch(first) or any(map(LOGGED.match, reader.lines)):
        return _imported("a Jepsen log", reader, _log_rows(reader))
    if first:
        what = "not a history. Valid formats: EDN or log of Jepsen ({:process 0, :type :invoke, ...}), or JSON."
        raise BadInput([Diagnostic(str(path), 1, 1, "", what, _printable(first), len(_printable(first)))])
    raise BadInput(f"{path}: contains no operation.")


def _text(path: Path) -> str:
    """Return a file's text, of one that is compressed what is in it."""
    try:
        with path.open("rb") as file:
            first = file.read(2)
        if first != b"\x1f\x8b":  # Windows puts a mark in front, and PowerShell redirects output as UTF-16.
            is_utf_16 = first in (codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)
            return path.read_text(encoding="utf-16" if is_utf_16 else "utf-8-sig")
        with gzip.open(path) as file:
            content = file.read(MOST_BYTES)
        return content.decode("utf-8-sig")
    except (OSError, EOFError) as error:
        raise cannot_read(path, error) from error
    except UnicodeDecodeError as error:
        line = error.object[: error.start].count(b"\n") + 1
        raise BadInput([Diagnostic(str(path), line, 1, "", "not a text file in UTF-8.")]) from error


def _imported(name: str, reader: _Reader, rows: Iterable[tuple[_Row, bool]]) -> Imported:
    known, has_keys = [], False
    for row, has_key in rows:
        has_keys = has_keys or has_key
        known.append(row)
    if not reader.diagnostics:
        reader.take_all(known)
    if reader.diagnostics:
        raise BadInput(sorted(reader.diagnostics, key=lambda mistake: mistake.line))
    if not reader.operations:
        raise BadInput(f"{reader.path}: contains no operation.")
    recording = Recording(declare(reader.path, reader.operations), reader.operations, faults=reader.nemesis.faults)
    is_porcupine = has_keys and _begins_with_texts(reader.operations)
    return Imported(name, recording, "" if is_porcupine else None, reader.has_times, reader.notes)


def _begins_with_texts(operations: list[Operation]) -> bool:
    """Return whether a store gives the empty text for what was never put, as Porcupine's does."""
    gets = [row.value for row in operations if row.f == "get" and row.type == "ok"]
    return {row.f for row in operations} <= {"get", "put", "append"} and [None] not in [value[1:] for value in gets]


def _from_json(reader: _Reader, text: str) -> Imported:
    """Return a history of JSON objects, one per line or in one list: ours, or anybody's with the same names."""
    imported = _imported("JSON", reader, _json_rows(reader, text))
    imported.recording.faults += read_rows(reader.path.with_name("faults.jsonl"), FaultRow)
    return imported


def _json_rows(reader: _Reader, text: str) -> Iterator[tuple[_Row, bool]]:
    first = next(line.strip() for line in reader.lines if line.strip())
    is_lines = first.startswith("{") and first.endswith("}")
    for line, entry in _json_lines(reader) if is_lines else _json_values(reader, text):
        if not isinstance(entry, dict):
            reader.wrong(line, f"an operation must be a JSON object, not {_shown(entry)}.")
            continue
        index = entry.get("index")
        yield _row(line, entry, index if type(index) is int else None)


def _json_lines(reader: _Reader) -> Iterator[tuple[int, Any]]:
    """Yield (line, value) of a file with one JSON value per line."""
    decode = msgspec.json.Decoder().decode
    for number, written in enumerate(reader.lines, 1):
        try:
            if written.strip():
                entry = decode(written)
                if _is_too_deep(written, entry):
                    reader.wrong(number, TOO_DEEP)
                yield number, entry
        except (msgspec.MsgspecError, RecursionError, UnicodeError) as error:
            reader.wrong(number, f"invalid row: {error}.{CUT_SHORT if number == len(reader.lines) else ''}")


def _json_values(reader: _Reader, text: str) -> Iterator[tuple[int, Any]]:
    """Yield (line, value) of what a JSON list holds, or of values that take several lines each."""
    decode = json.JSONDecoder().raw_decode
    opening = BETWEEN.match(text)
    position, line, counted = opening.end() if opening else 0, 1, 0
    while position < len(text):
        line, counted = line + text.count("\n", counted, position), position
        try:
            entry, position = decode(text, position)
        except (ValueError, RecursionError) as error:
            is_last = "\n" not in text[position:].strip()
            reader.wrong(line, f"invalid JSON: {error}.{CUT_SHORT if is_last else ''}")
            return
        written = text[counted:position]
        if _is_too_deep(written, entry):
            reader.wrong(line, TOO_DEEP)
        elif "\\ud" in written.lower() and not _is_text(entry):
            reader.wrong(line, "a string contains half a character (a lone surrogate).")
        yield line, entry
        between = BETWEEN.match(text, position)
        position = between.end() if between else position
    if text.lstrip().startswith("[") and not text.rstrip().endswith("]"):
        reader.wrong(line, 'the list is never closed. If the file is whole, add "]".')


TOO_DEEP = f"more than {DEEPEST} nested collections."


def _is_too_deep(written: str, entry: Any) -> bool:
    """Return whether a value has more nested collections than the checks can follow."""
    if written.count("[") + written.count("{") <= DEEPEST:
        return False
    level = [entry]
    for _depth in range(DEEPEST):
        inner = [value.values() if isinstance(value, dict) else value for value in level]
        level = [value for values in inner for value in values if isinstance(value, list | dict)]
    return bool(level)


def _is_text(entry: Any) -> bool:
    """Return whether all strings of a value can be written."""
    try:
        msgspec.json.encode(entry)
    except UnicodeEncodeError:
        return False
    return True


OTHERS = {"node": "node", "client": "client", "final": "final", "final?": "final"}
"""What rows may say besides: who was asked, by whom, and whether it is a final read; by our names for it."""


def _row(line: int, entry: dict[Any, Any], index: int | None) -> tuple[_Row, bool]:
    """Return a row, and whether it names its key beside its value."""
    found = {ours: entry[name] for name, ours in OTHERS.items() if name in entry}
    others = {name: value for name, value in found.items() if type(value) is (bool if name == "final" else str)}
    has_key = "key" in entry
    value = [entry["key"], entry.get("value")] if has_key else entry.get("value")
    process, kind, f = entry.get("process"), entry.get("type"), entry.get("f")
    return _Row(line, process, kind, f, value, entry.get("time"), entry.get("error"), index, others), has_key


def _log_rows(reader: _Reader) -> Iterator[tuple[_Row, bool]]:
    has_logger = any(LOGGER in line for line in reader.lines)
    for number, line in enumerate(reader.lines, 1):
        if not line.strip() or (has_logger and not LOGGED.match(line)):
            continue  # Jepsen logs more than operations.
        found = LOG.fullmatch(line.strip())
        if found is None:
            reader.wrong(number, "not a row of a Jepsen log. Expected: PROCESS :TYPE :OPERATION VALUE")
            continue
        process, kind, f, text = found.groups()
        try:
            value, error = _value_and_error(text or "")
        except EdnError as wrong:
            reader.wrong(number, f"the value cannot be read: {wrong}")
            continue
        yield _Row(number, int(process) if process.isdecimal() else process, kind, f, value, error=error), False


def _value_and_error(text: str) -> tuple[Any, Any]:
    """Return what stands behind an operation in a log: its value, and its error, which may be any text."""
    found = read_all(text)
    value = next(found, (0, None))[1]
    try:
        errors = [error for _position, error in found]
    except EdnError:
        errors = []
    else:
        if not errors:
            return value, None
    return value, errors[0] if len(errors) == 1 else text.rpartition("\t")[2]


def _edn_rows(reader: _Reader, text: str) -> Iterator[tuple[_Row, bool]]:
    for line, entry in entries_by_line(reader.lines) or _edn_entries(reader, text):
        if not isinstance(entry, dict):
            reader.wrong(line, f"an operation is a map, and this is {_shown(entry)}")
            continue
        if "type" not in entry:  # Its keys may be in a namespace: {:op/type :ok}.
            entry = {str(key).rpartition("/")[2]: value for key, value in entry.items()}  # noqa: PLW2901
        yield _row(line, entry, None)


def _edn_entries(reader: _Reader, text: str) -> Iterator[tuple[int, Any]]:
    """Yield (line, value) of what a text lists."""
    line, counted = 1, 0
    try:
        for position, entry in entries(text):
            line, counted = line + text.count("\n", counted, position), position
            yield line, entry
    except EdnError as error:
        line = text.count("\n", 0, error.position) + 1
        column = error.position - text.rfind("\n", 0, error.position)
        reader.wrong(line, f"not EDN: {error}", column)


def _is_nemesis(process: Any) -> bool:
    return isinstance(process, str) and process == ANY


def _is_transaction(value: Any) -> bool:
    """Return whether a value is a list of parts such as ["r", key, value]."""
    return isinstance(value, list) and bool(value) and all(map(_is_part, value))


def _is_part(part: Any) -> bool:
    if not isinstance(part, list) or not part or not isinstance(part[0], str):
        return False
    return part[0] in PARTS if len(part) == PART else len(part) == PART - 1 and part[0] in READS


def _whole(value: Any) -> Any:
    """Return a transaction in which each read has an answer: null where the row names the key alone."""
    return value and [part if len(part) == PART else [*part, None] for part in value]


def _nameless(row: _Row) -> str:
    """Return a name for the client of an operation that names none."""
    return f"the client of line {row.line}"


def _named(process: Any) -> str:
    """Return a process for people; a text and a number of the same digits are two."""
    return process if isinstance(process, str) and not process.isdecimal() else json.dumps(process, default=str)


def declare(path: Path, operations: list[Operation]) -> RunInfo:
    """Return what is declared of a history that comes without an experiment: nothing but its end."""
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


def _shown(value: Any) -> str:
    return _printable(repr(value), 40)


def _printable(text: str, limit: int = 100) -> str:
    """Return foreign text on one line, what can't be printed as a question mark."""
    shown = "".join(sign if sign.isprintable() else "?" for sign in text[: limit + 1])
    return shown if len(shown) <= limit else shown[: limit - 3] + "..."
