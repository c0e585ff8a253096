"""What a power cut does to single files: it empties one that was never synced, and it may tear an append.

A disk writes whole blocks, so an append that crosses a block boundary may survive in part:

    |── synced ──|── the append ─┊──────|      before the power cut
    |── synced ──|───────────────|             after it

Our disks lose the whole append. So we save the end of the file before the cut, and put its first blocks back after it.
The disk itself has then decided what was synced, and those bytes are never touched.

Both notes lie beside the data folder, from the cut until the next start of the node.
"""

import os
from collections.abc import Iterator
from contextlib import suppress
from itertools import islice
from pathlib import Path

import msgspec

BLOCK_BYTES = 4096
MAX_TAIL_BYTES = 4 * 1024**2

MAX_NOTED_FILES = 2000
MAX_EMPTIED_FILES = 5

SIZES_NOTE = "sizes-before-power-cut"
TAIL_NOTE = "tail-before-power-cut"


class ShortFile(msgspec.Struct, tag_field="type", tag="file_cut_short"):
    """A file of the data folder, with its bytes before and after a power cut."""

    file: str
    size_before: int
    size_after: int


class _Tail(msgspec.Struct):
    file: str
    offset: int
    data: bytes


def tear_at(synced_size: int, size: int) -> int | None:
    """Return the last block boundary inside an append, or None if it lies within one block."""
    boundary = (size - 1) // BLOCK_BYTES * BLOCK_BYTES
    return boundary if boundary > synced_size else None


def note_sizes(folder: Path) -> None:
    """Note which files have data, just before a power cut."""
    sizes = {}
    with suppress(OSError):  # An earlier cut may have shut the disk down.
        for path in islice(folder.rglob("*"), MAX_NOTED_FILES):
            if path.is_file() and (size := path.stat().st_size):
                sizes[os.fsencode(path.relative_to(folder))] = size
        folder.with_name(SIZES_NOTE).write_bytes(msgspec.msgpack.encode(sizes))


def note_tail(folder: Path, file: str) -> None:
    """Save the end of a file whose append the coming power cut is to tear. Its programs must be stopped."""
    with suppress(OSError), (folder / file).open("rb") as opened:
        offset = opened.seek(max(0, os.fstat(opened.fileno()).st_size - MAX_TAIL_BYTES))
        folder.with_name(TAIL_NOTE).write_bytes(msgspec.msgpack.encode(_Tail(file, offset, opened.read())))


def finish_power_cut(folder: Path) -> list[ShortFile]:
    """Tear the noted append on a disk that has its power back. Return that file, and some that the cut has emptied."""
    short_files = []
    if note := _take(folder.with_name(TAIL_NOTE)):
        short_files += _tear(folder, msgspec.msgpack.decode(note, type=_Tail))
    if note := _take(folder.with_name(SIZES_NOTE)):
        short_files += islice(_emptied(folder, msgspec.msgpack.decode(note)), MAX_EMPTIED_FILES)
    return short_files


def _take(note: Path) -> bytes:
    if not note.exists():
        return b""
    data = note.read_bytes()
    note.unlink()
    return data


def _tear(folder: Path, tail: _Tail) -> list[ShortFile]:
    path, size = folder / tail.file, tail.offset + len(tail.data)
    if not path.is_file():  # Not even its name was synced.
        return []
    synced_size = path.stat().st_size
    boundary = tear_at(synced_size, size)
    if boundary is None or synced_size < tail.offset:
        return []
    with path.open("r+b") as file:
        file.seek(tail.offset)
        if not tail.data.startswith(file.read()):  # The program has done more than append, so we cannot tell.
            return []
        file.write(tail.data[synced_size - tail.offset : boundary - tail.offset])
        file.flush()
        os.fsync(file.fileno())
    return [ShortFile(tail.file, size, boundary)]


def _emptied(folder: Path, sizes: dict[bytes, int]) -> Iterator[ShortFile]:
    for name, size in sorted(sizes.items()):
        path = folder / os.fsdecode(name)
        if path.is_file() and not path.stat().st_size:
            yield ShortFile(name.decode(errors="replace"), size, 0)
