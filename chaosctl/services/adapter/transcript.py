"""Tells `chaosctl preflight` what an adapter has sent before the load, and what the service has responded.

That command creates an empty file beside each node's data folder, and the adapter appends a line for each request. A
run has no such file, so its results hold no response that has succeeded.
"""

import time
from collections.abc import Callable, Iterable
from pathlib import Path

import msgspec

TRANSCRIPT_FILE = "transcript.jsonl"

READY = "ready"
"""The key of a response which says that a node is not ready yet."""


class TranscriptLine(msgspec.Struct, frozen=True):
    """One request and its response."""

    time_ns: int
    key: str
    """The name of an operation, or a key such as "login" or "setup[0]"."""
    is_operation: bool
    status: int
    summary: str
    """The request and the response, without secrets."""


class _Transcript:
    """The adapter opens it before it starts its node."""

    def __init__(self) -> None:
        self._file: Path | None = None

    def open_if_requested(self, data_folder: Path) -> None:
        file = data_folder.with_name(TRANSCRIPT_FILE)
        self._file = file if file.exists() else None

    def note(self, key: str, status: int, summarize: Callable[[], str], *, is_operation: bool = False) -> None:
        if self._file:
            line = TranscriptLine(time.monotonic_ns(), key, is_operation, status, summarize())
            with self._file.open("ab") as stream:
                stream.write(msgspec.json.encode(line) + b"\n")


TRANSCRIPT = _Transcript()
"""That of this adapter's node."""


def request_transcripts(data_folders: Iterable[Path]) -> None:
    for folder in data_folders:
        folder.with_name(TRANSCRIPT_FILE).touch()


def read_transcripts(data_folders: Iterable[Path]) -> list[TranscriptLine]:
    """Return the lines of all these nodes, the oldest first."""
    lines = []
    for folder in data_folders:
        *whole_lines, _cut_off = folder.with_name(TRANSCRIPT_FILE).read_bytes().split(b"\n")
        lines += [msgspec.json.decode(line, type=TranscriptLine) for line in whole_lines]
    return sorted(lines, key=lambda line: line.time_ns)
