"""Records a run as it goes: rows to the files of a run's folder, or to memory where a run is judged and forgotten.

Rows for a folder are encoded a few at a time into one buffer a file, which `flush` writes out, so a run of hours needs
no more memory than one of seconds. Faults are written through: a fault stands in faults.jsonl before it is applied.
"""

import os
from collections import OrderedDict
from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgspec

from chaosctl.errors import cannot_write
from chaosctl.history.folder import EVENTS, FAULTS, HISTORY, MESSAGES, read_recording
from chaosctl.history.recording import Recording, RunInfo
from chaosctl.history.records import Event, FaultRow, MessageRow, Operation

# Which events were seen before: a durable event is sent again after a restart where it may not have been sent.


REMEMBERED = 10_000
"""Numbers that may be missing of one incarnation, and ids of another form than ours that are remembered."""


class Once:
    """Remembers event ids in bounded memory.

    Ids are `node/incarnation/number`. The numbers of one incarnation come nearly in order (a durable event waits for
    its sync), so what is remembered of it is how far it came and which numbers it skipped.
    """

    def __init__(self) -> None:
        self._incarnations: dict[str, _Numbers] = {}
        self._others: OrderedDict[str, None] = OrderedDict()

    def is_new(self, identity: str) -> bool:
        """Return whether this id comes for the first time, and remember it."""
        incarnation, _, number = identity.rpartition("/")
        if incarnation and number.isascii() and number.isdecimal() and len(number) <= 18:
            numbers = self._incarnations.get(incarnation) or self._incarnations.setdefault(incarnation, _Numbers())
            return numbers.is_new(int(number))
        if identity in self._others:
            return False
        self._others[identity] = None
        if len(self._others) > REMEMBERED:
            self._others.popitem(last=False)
        return True


class _Numbers:
    """How far one incarnation came, and what it skipped; of more than REMEMBERED gaps the oldest are given up."""

    __slots__ = ("_missing", "_next")

    def __init__(self) -> None:
        self._next = 0
        self._missing: OrderedDict[int, None] = OrderedDict()

    def is_new(self, number: int) -> bool:
        if number < self._next:
            return self._missing.pop(number, self) is None
        for skipped in range(max(self._next, number - REMEMBERED), number):
            self._missing[skipped] = None
        while len(self._missing) > REMEMBERED:
            self._missing.popitem(last=False)
        self._next = number + 1
        return True


BUFFER_LIMIT = 1 << 20
"""Bytes that a file's buffer may hold before it is written out without being asked."""

ROWS_AT_ONCE = 32
"""So many rows are encoded in one go: a quarter of the time of one by one. Each may be as long as a line."""


class Recorder:
    """Takes what the conductor sees, in the order it sees it; rows must not be changed afterwards.

    `message` records a step in a message's fate, where the message log is wanted. It is the hot path.
    """

    def __init__(self, folder: Path | None, *, messages_wanted: bool) -> None:
        self.messages_wanted = messages_wanted
        self._folder = folder
        self._once = Once()
        self._files: list[RowsFile] = []
        self._operations = self._rows(HISTORY)
        self._events = self._rows(EVENTS)
        self._faults = self._rows(FAULTS)
        self._messages = self._rows(MESSAGES) if messages_wanted else []
        self.message: Callable[[MessageRow], None] = self._messages.append if messages_wanted else _ignore

    @classmethod
    def to_folder(cls, path: Path, *, messages_wanted: bool = True) -> "Recorder":
        """Return a recorder that writes files in the folder; raises RunError where it can't."""
        return cls(path, messages_wanted=messages_wanted)

    @classmethod
    def in_memory(cls, *, messages_wanted: bool = True) -> "Recorder":
        """Return a recorder that keeps everything, for simulations by the thousand."""
        return cls(None, messages_wanted=messages_wanted)

    def operation(self, row: Operation) -> None:
        """Record an invocation or a completion."""
        self._operations.append(row)

    def event(self, row: Event) -> None:
        """Record an event, unless its id was seen before."""
        if not row.id or self._once.is_new(row.id):
            self._events.append(row)

    def fault(self, row: FaultRow) -> None:
        """Record a fault, on disk when this returns."""
        self._faults.append(row)
        if isinstance(self._faults, RowsFile):
            self._faults.flush()

    def flush(self) -> None:
        """Write out what is buffered; raises RunError once where it fails, and what was written stays."""
        for file in self._files:
            file.flush()

    def close(self) -> None:
        """Flush and close; what comes later is lost."""
        try:
            self.flush()
        finally:
            for file in self._files:
                file.close()

    def recording(self, declared: RunInfo) -> Recording:
        """Return what was recorded, so that it can be judged; from a folder it is read back."""
        if self._folder is None:
            kept = list(self._messages)
            return Recording(declared, self._operations, self._events, self._faults, lambda: iter(kept))
        self.flush()
        return read_recording(self._folder, declared)

    def _rows(self, name: str) -> Any:
        """Return where the rows of one kind go: both a list and a file have `append`."""
        if self._folder is None:
            return []
        file = RowsFile(self._folder / name)
        self._files.append(file)
        return file


def _ignore(_row: MessageRow) -> None:
    """Forget a message that nobody wants to read about."""


class RowsFile:
    """One JSONL file. After a failed write it takes no more: what was written stays, and is not followed by a gap."""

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
        """Take a row."""
        self._rows.append(row)
        if len(self._rows) >= ROWS_AT_ONCE:
            self._encode()
            if len(self._buffer) >= BUFFER_LIMIT:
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
            while rest:  # A disk that fills up takes a part first, and says so only at the next write.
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
        """Encode the rows into the buffer."""
        self._buffer += self._encode_lines(self._rows)
        self._rows.clear()
