"""Records the rows of a run, to the files of its folder or to memory.

Files are written through bounded buffers, so memory does not grow with the length of a run. Faults are not buffered:
each is in faults.jsonl before it is applied.
"""

import os
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

import msgspec

from chaosctl.errors import cannot_write
from chaosctl.history.folder import EVENTS, FAULTS, HISTORY, MESSAGES, read_recording
from chaosctl.history.log_files import stored_form
from chaosctl.history.recording import Recording, RunInfo
from chaosctl.history.records import Event, FaultRow, MessageRow, Operation
from chaosctl.history.seen_events import SeenEvents

Row = TypeVar("Row")

MAX_BUFFER_BYTES = 1 << 17
"""A file's buffer is flushed when it reaches this size. The runner stands still while it is compressed."""

ROWS_PER_BATCH = 32
"""Encoding rows in batches is about four times as fast as one by one."""


class Recorder:
    """Collects the rows of one run. Rows are encoded later, so callers must not change them.

    `message(row)` records a row of the message log if `messages_wanted`. It is a bound `append`, because it is called
    several times per message. Methods that write raise RunError if that fails.
    """

    def __init__(self, folder: Path | None, *, messages_wanted: bool) -> None:
        self.messages_wanted = messages_wanted
        self._folder = folder
        self._seen_events = SeenEvents()
        self._files: list[RowsFile] = []
        self._operations: list[Operation] | RowsFile = self._open(HISTORY)
        self._events: list[Event] | RowsFile = self._open(EVENTS)
        self._faults: list[FaultRow] | RowsFile = self._open(FAULTS)
        self._messages: list[MessageRow] | RowsFile = self._open(MESSAGES) if messages_wanted else []
        self.message: Callable[[MessageRow], None] = self._messages.append if messages_wanted else _ignore

    @classmethod
    def to_folder(cls, path: Path, *, messages_wanted: bool = True) -> "Recorder":
        return cls(path, messages_wanted=messages_wanted)

    @classmethod
    def in_memory(cls, *, messages_wanted: bool = True) -> "Recorder":
        """Return a recorder that writes no files, for searches with thousands of runs."""
        return cls(None, messages_wanted=messages_wanted)

    def operation(self, row: Operation) -> None:
        """Record an invocation or a completion."""
        self._operations.append(row)

    def event(self, row: Event) -> None:
        """Record an event, unless its id was seen before."""
        if not row.id or self._seen_events.is_new(row.id):
            self._events.append(row)

    def fault(self, row: FaultRow) -> None:
        """Record a fault, and flush it to its file."""
        self._faults.append(row)
        if isinstance(self._faults, RowsFile):
            self._faults.flush()

    def flush(self) -> None:
        """Write all buffered rows."""
        for file in self._files:
            file.flush()

    def close(self) -> None:
        """Flush and close the files. Later rows are dropped."""
        try:
            self.flush()
        finally:
            for file in self._files:
                file.close()

    def recording(self, info: RunInfo) -> Recording:
        """Return the rows so far, read back from the folder if there is one."""
        if self._folder is None:
            messages = _in_memory(self._messages).copy()
            return Recording(
                info,
                operations=_in_memory(self._operations),
                events=_in_memory(self._events),
                faults=_in_memory(self._faults),
                messages=lambda: iter(messages),
            )
        self.flush()
        return read_recording(self._folder, info)

    def _open(self, name: str) -> "list[Row] | RowsFile":
        """Return a `RowsFile`, or a list if there is no folder."""
        if self._folder is None:
            return []
        file = RowsFile(self._folder / name)
        self._files.append(file)
        return file


class RowsFile:
    """A buffered JSONL file. After a failed write it drops all rows, so that the file has no gap."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._rows: list[object] = []
        self._buffer = bytearray()
        self._encode_lines = msgspec.json.Encoder().encode_lines
        try:
            self._file = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND | getattr(os, "O_BINARY", 0), 0o644)
        except OSError as error:
            raise cannot_write(path, error) from error
        self._is_open = True
        self._write(b"")  # An empty file is not valid gzip.

    def append(self, row: object) -> None:
        self._rows.append(row)
        if len(self._rows) >= ROWS_PER_BATCH:
            self._encode()
            if len(self._buffer) >= MAX_BUFFER_BYTES:
                self.flush()

    def flush(self) -> None:
        """Write all rows out; raises RunError the first time that fails."""
        self._encode()
        lines = bytes(self._buffer)
        self._buffer.clear()
        if lines and self._is_open:
            self._write(lines)

    def close(self) -> None:
        """Close the file without flushing."""
        if self._is_open:
            self._is_open = False
            os.close(self._file)

    def _encode(self) -> None:
        self._buffer += self._encode_lines(self._rows)
        self._rows.clear()

    def _write(self, lines: bytes) -> None:
        rest = memoryview(stored_form(self._path, lines))
        try:
            while rest:  # On a full disk, the first write is short and only the next one fails.
                written = os.write(self._file, rest)
                rest = rest[written:]
        except OSError as error:
            self.close()
            raise cannot_write(self._path, error) from error


def _ignore(_row: MessageRow) -> None:
    """Drop a row of the message log."""


def _in_memory(rows: list[Row] | RowsFile) -> list[Row]:
    assert isinstance(rows, list), "a recorder without a folder has no files"
    return rows
