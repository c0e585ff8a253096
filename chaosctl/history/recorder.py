"""Records the rows of a run, to the files of its folder or to memory.

Files are written through bounded buffers, so memory does not grow with the length of a run. Faults are not buffered:
each is in faults.jsonl before it is applied.
"""

import os
from collections import OrderedDict, defaultdict
from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgspec

from chaosctl.errors import cannot_write
from chaosctl.history.folder import EVENTS, FAULTS, HISTORY, MESSAGES, read_recording
from chaosctl.history.recording import Recording, RunInfo
from chaosctl.history.records import Event, FaultRow, MessageRow, Operation

MAX_BUFFER_BYTES = 1 << 20
"""A file's buffer is flushed when it reaches this size."""

ROWS_PER_BATCH = 32
"""Encoding rows in batches is about four times as fast as one by one."""


MAX_REMEMBERED_IDS = 10_000
"""Limit on the gaps in one incarnation's event numbers, and on ids of any other form."""

MAX_NUMBER_DIGITS = 18
"""An id with a longer number counts as one of another form."""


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
        self._operations = self._rows(HISTORY)
        self._events = self._rows(EVENTS)
        self._faults = self._rows(FAULTS)
        self._messages = self._rows(MESSAGES) if messages_wanted else []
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

    def recording(self, declared: RunInfo) -> Recording:
        """Return the rows so far, read back from the folder if there is one."""
        if self._folder is None:
            kept = list(self._messages)
            return Recording(declared, self._operations, self._events, self._faults, lambda: iter(kept))
        self.flush()
        return read_recording(self._folder, declared)

    def _rows(self, name: str) -> Any:
        """Return a `RowsFile`, or a list if there is no folder."""
        if self._folder is None:
            return []
        file = RowsFile(self._folder / name)
        self._files.append(file)
        return file


def _ignore(_row: MessageRow) -> None:
    """Drop a row of the message log."""


class RowsFile:
    """A buffered JSONL file. After a failed write it drops all rows, so that the file has no gap."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._rows: list[object] = []
        self._buffer = bytearray()
        self._encode_lines = msgspec.json.Encoder().encode_lines
        try:
            self._file = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC, 0o644)
        except OSError as error:
            raise cannot_write(path, error) from error
        self._is_open = True

    def append(self, row: object) -> None:
        self._rows.append(row)
        if len(self._rows) >= ROWS_PER_BATCH:
            self._encode()
            if len(self._buffer) >= MAX_BUFFER_BYTES:
                self.flush()

    def flush(self) -> None:
        """Write all rows out; raises RunError the first time that fails."""
        self._encode()
        if not self._buffer:
            return
        data, self._buffer = self._buffer, bytearray()
        if not self._is_open:
            return
        rest = memoryview(data)
        try:
            while rest:  # On a full disk, the first write is short and only the next one fails.
                rest = rest[os.write(self._file, rest) :]
        except OSError as error:
            self.close()
            raise cannot_write(self._path, error) from error

    def close(self) -> None:
        """Close the file without flushing."""
        if self._is_open:
            self._is_open = False
            os.close(self._file)

    def _encode(self) -> None:
        self._buffer += self._encode_lines(self._rows)
        self._rows.clear()


class SeenEvents:
    """Detects duplicate events in bounded memory. A node may send a durable event again after a restart.

    Ids are `node/incarnation/number`. The numbers of one incarnation arrive almost in order, so it is enough to keep
    the highest one and the gaps below it.
    """

    def __init__(self) -> None:
        self._incarnations: defaultdict[str, _SeenNumbers] = defaultdict(_SeenNumbers)
        self._other_ids: OrderedDict[str, None] = OrderedDict()

    def is_new(self, event_id: str) -> bool:
        """Return whether this id was not seen before, and remember it."""
        incarnation, _, number = event_id.rpartition("/")
        if incarnation and number.isascii() and number.isdecimal() and len(number) <= MAX_NUMBER_DIGITS:
            return self._incarnations[incarnation].is_new(int(number))
        if event_id in self._other_ids:
            return False
        self._other_ids[event_id] = None
        if len(self._other_ids) > MAX_REMEMBERED_IDS:
            self._other_ids.popitem(last=False)
        return True


class _SeenNumbers:
    """The event numbers of one incarnation. If there are too many gaps, the oldest count as seen."""

    __slots__ = ("_missing", "_next")

    def __init__(self) -> None:
        self._next = 0
        self._missing: OrderedDict[int, None] = OrderedDict()

    def is_new(self, number: int) -> bool:
        if number < self._next:
            was_missing = number in self._missing
            self._missing.pop(number, None)
            return was_missing
        for skipped in range(max(self._next, number - MAX_REMEMBERED_IDS), number):
            self._missing[skipped] = None
        while len(self._missing) > MAX_REMEMBERED_IDS:
            self._missing.popitem(last=False)
        self._next = number + 1
        return True
