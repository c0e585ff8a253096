"""Appends lines to a run's logs, and reads them back as rows. A log is compressed if its name ends in .gz.

A compressed log is a series of gzip members (RFC 1952, section 2.2), one for each flush. So it is a valid file after
every write, and `zcat` also reads the log of a run that was killed.

A log may come from another machine, so the reader limits how far it expands and how long a line may be.
"""

import gzip
import zlib
from collections.abc import Iterable, Iterator
from contextlib import suppress
from io import BytesIO
from itertools import chain, islice
from pathlib import Path
from sys import intern
from typing import Generic, NamedTuple, TypeVar

import msgspec

from chaosctl.faults.row import decode_fault
from chaosctl.recording.migration import migrate_lines
from chaosctl.recording.records import Operation
from chaosctl.support.error_messages import cannot_read
from chaosctl.support.errors import BadInput, Diagnostic
from chaosctl.support.text import shorten

COMPRESSION_LEVEL = 4
"""Leaves about a twelfth of a message log. Higher levels delay the runner, and save little more."""

MAX_EXPANSION = 100
"""A file that expands to more than this multiple of its size, plus one chunk, is rejected as a decompression bomb."""

MIB = 1024 * 1024
MAX_LINE_BYTES = 64 * MIB
CHUNK_BYTES = MIB // 4
LINES_PER_BATCH = 512

INVALID_LINE = (msgspec.MsgspecError, UnicodeDecodeError, RecursionError)
"""What decoding a line may raise."""

MAX_QUOTED_CHARS = 100
"""How much of an invalid row an error message shows."""

Row = TypeVar("Row")


def bytes_to_append(path: Path, lines: bytes) -> bytes:
    """Return the bytes that append these lines to a log. The same lines always give the same bytes."""
    if not _is_compressed(path):
        return lines
    member = gzip.compress(lines, COMPRESSION_LEVEL, mtime=0)
    # A reader would reject lines that compress too well, so store those as they are.
    looks_like_bomb = len(lines) > MAX_EXPANSION * len(member)
    return gzip.compress(lines, zlib.Z_NO_COMPRESSION, mtime=0) if looks_like_bomb else member


class LineBatch(NamedTuple):
    """Consecutive lines of a log, in the current format. The first line of a log has the number 1."""

    first_number: int
    lines: list[bytes]


class GrowingLog(Generic[Row]):
    """Follows the log of a run that is still going on, as `tail -f` does."""

    def __init__(self, path: Path, row_type: type[Row]) -> None:
        self._path = path
        self._decoder = msgspec.json.Decoder(row_type, dec_hook=decode_fault)
        self._offset = 0

    def new_rows(self) -> list[Row]:
        """Return the rows of the flushes that have ended since the last call."""
        with self._path.open("rb") as file:
            file.seek(self._offset)
            unread = file.read()
        self._offset += len(unread)
        lines = b""
        if not _is_compressed(self._path):
            lines, _newline, unread = unread.rpartition(b"\n")
        while _is_compressed(self._path) and unread:
            member = zlib.decompressobj(wbits=16 + zlib.MAX_WBITS)  # With the header of gzip.
            text = member.decompress(unread)
            if not member.eof:
                break
            lines, unread = lines + text, member.unused_data
        self._offset -= len(unread)
        return self._decoder.decode_lines(lines)


def read_rows(path: Path, row_type: type[Row], start: int = 0) -> Iterator[Row]:
    """Return the rows of a file in the current format, or none if it is missing. Raises BadInput at an invalid row.

    A truncated last line is skipped. Use `count_rows` to detect it. To get only the rows that were written after a
    flush, pass the size that the file had then as `start`.
    """
    return decode_batches(path, row_type, read_batches(path, start))


def read_batches(path: Path, start: int = 0) -> Iterator[LineBatch]:
    """Yield the lines of a log, LINES_PER_BATCH at a time. Raises BadInput if it is damaged."""
    lines = migrate_lines(path, read_lines(path, start))
    first_number = 1
    while batch := list(islice(lines, LINES_PER_BATCH)):
        yield LineBatch(first_number, batch)
        first_number += len(batch)


def decode_batches(path: Path, row_type: type[Row], batches: Iterable[LineBatch]) -> Iterator[Row]:
    """Like `read_rows`, for these batches of the log."""
    decode = msgspec.json.Decoder(row_type, dec_hook=decode_fault).decode

    def rows_of(batch: LineBatch) -> Iterator[list[Row]]:
        rows: list[Row] = []
        try:
            rows.extend(map(decode, batch.lines))  # It keeps the rows before an invalid one.
        except INVALID_LINE as error:
            number, line = batch.first_number + len(rows), batch.lines[len(rows)]
            yield rows
            if line.endswith(b"\n"):
                raise BadInput([_invalid_row_diagnostic(path, number, line, error)]) from error
        else:
            yield rows

    return chain.from_iterable(chain.from_iterable(map(rows_of, batches)))


def read_operations(path: Path, start: int = 0) -> Iterator[Operation]:
    """Like `read_rows`, but equal names become one string. Separate copies would take almost half of the memory."""
    no_refusals: dict[str, int] = {}
    for row in read_rows(path, Operation, start):
        row.refused_by = row.refused_by or no_refusals
        row.f = intern(row.f)
        row.node = intern(row.node)
        row.client = intern(row.client)
        yield row


def read_lines(path: Path, start: int = 0) -> Iterator[bytes]:
    """Yield the lines of a log with their line ends, or none if it does not exist. Raises BadInput if it is damaged.

    A truncated log is read as far as it goes. Use `count_rows` to detect it.
    """
    partial_line = bytearray()
    with suppress(EOFError):  # The log ends inside a gzip member.
        for chunk in _read_chunks(path, start):
            lines, newline, rest = chunk.rpartition(b"\n")
            if newline:
                yield from BytesIO(partial_line + lines + newline)
                partial_line.clear()
            partial_line += rest
            if len(partial_line) > MAX_LINE_BYTES:
                raise BadInput(f"{path}: invalid run file: a line is longer than {MAX_LINE_BYTES // MIB} MiB.")
    if partial_line:
        yield bytes(partial_line)


def count_rows(path: Path) -> int | None:
    """Return the number of rows in a log, or None if it ends in the middle of a write or cannot be read."""
    count, chunk = 0, b"\n"
    try:
        for chunk in _read_chunks(path):
            count += chunk.count(b"\n")
    except (EOFError, BadInput):  # Raising it would stop even a report that never reads this log.
        return None
    return count if chunk.endswith(b"\n") else None


def _read_chunks(path: Path, start: int = 0) -> Iterator[bytes]:
    """Yield the content of a log in pieces. Raises EOFError if it ends inside a gzip member."""
    try:
        allowed_bytes = MAX_EXPANSION * path.stat().st_size + CHUNK_BYTES
        with path.open("rb") as raw, gzip.open(raw) if _is_compressed(path) else raw as file:
            raw.seek(start)
            while chunk := file.read1(CHUNK_BYTES):  # `read` would drop what precedes a truncation.
                allowed_bytes -= len(chunk)
                if allowed_bytes < 0:
                    raise BadInput(f"{path}: invalid run file: it expands to over {MAX_EXPANSION} times its size.")
                yield chunk
    except FileNotFoundError:
        return
    except (gzip.BadGzipFile, zlib.error) as error:
        raise BadInput(f"{path}: invalid run file: {error}") from error
    except OSError as error:
        raise cannot_read(path, error) from error


def _is_compressed(path: Path) -> bool:
    return path.suffix == ".gz"


def _invalid_row_diagnostic(path: Path, number: int, line: bytes, error: Exception) -> Diagnostic:
    source = line.decode("utf-8", "replace").strip()
    excerpt = shorten(source, MAX_QUOTED_CHARS)
    return Diagnostic(str(path), number, 1, "", f"invalid row of {path.name}: {error}", excerpt, len(excerpt))
