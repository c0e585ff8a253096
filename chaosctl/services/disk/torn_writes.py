"""Lets a power cut tear an unsynced write, at the end of a file or inside it.

A disk writes whole blocks, so a write that crosses a block boundary may survive in part:

    |── synced ──|── the write ──┊──────|── synced ──|      before the power cut
    |── synced ──|───── new ─────┊─ old |── synced ──|      after it. An append just ends at the boundary.

Our disks lose the whole write. So we save its first blocks before the cut, and put them back after it, as if Linux had
written those pages early. We never put *old* content back. So the disk alone decides what was synced, and a sync that
we did not see can prevent a tear, but cannot make us damage durable data.

The order of calls: `UnsyncedWrites` follows the program, `note_tear` precedes the cut, and `finish_tear` follows it.
"""

import os
from collections import deque
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

import msgspec

from chaosctl.node.file_points import BLOCK_BYTES, FileStep, TornWrite
from chaosctl.services.disk.unsynced import FileId, file_id, take_note

MAX_COMPARED_BYTES = 256 * 1024
"""A longer write is torn within its first so many bytes."""

MAX_UNSYNCED_WRITES = 256
"""How many of its latest writes we remember for a node."""

TEAR_NOTE = "tear-before-power-cut"


@dataclass(eq=False)
class UnsyncedWrite:
    """The bytes from `start` up to `end` of a file. Writes that continue each other count as one."""

    file: str
    start: int
    end: int
    old: bytes = b""
    """What its `compared_bytes` have replaced. It is shorter than that if the write makes the file grow."""
    is_before_truncation: bool = False

    @property
    def compared_bytes(self) -> int:
        return min(self.end - self.start, MAX_COMPARED_BYTES)


class _Tear(NamedTuple):
    write: UnsyncedWrite
    id: FileId
    kept_blocks: bytes
    """The new content of the blocks that survive, from the one in which the write starts."""


class UnsyncedWrites:
    """The writes in a data folder that no sync has followed yet. Tell it of each call before that call happens."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._writes: deque[UnsyncedWrite] = deque(maxlen=MAX_UNSYNCED_WRITES)

    def saw_write(self, file: str, offsets: range) -> None:
        """Remember a write to these bytes of a file, with their old content."""
        write = UnsyncedWrite(file, offsets.start, offsets.start)
        for earlier in self._writes_to(file):
            if earlier.is_before_truncation:  # The file is being written anew, and into other blocks of the disk.
                self._writes.remove(earlier)
            elif earlier.start <= write.start and earlier.end >= write.end:
                self._writes.remove(earlier)
                write = earlier

        known_bytes = write.compared_bytes
        write.end = max(write.end, offsets.stop)
        if len(write.old) == known_bytes:  # Otherwise it has passed the old end of the file.
            write.old += _read(self._folder / file, write.start + known_bytes, write.compared_bytes - known_bytes)
        self._writes.append(write)

    def saw_step(self, step: FileStep) -> UnsyncedWrite | None:
        """Note any step but a write. For a sync, return a write that a power cut could tear now, if there is one."""
        writes = self._writes_to(step.path, step.new_path)
        for write in writes:
            if step.call == "truncate":  # A program that overwrites a file may cut off the rest before it syncs.
                write.is_before_truncation = True
            else:
                self._writes.remove(write)
        if step.call != "sync":
            return None
        # Begin at the lowest offset, because an append cannot survive without those before it.
        writes.sort(key=lambda write: write.start)
        return next((write for write in writes if _kept_blocks(self._folder, write)), None)

    def _writes_to(self, *files: str) -> list[UnsyncedWrite]:
        return [write for write in self._writes if write.file in files]


def note_tear(folder: Path, write: UnsyncedWrite) -> None:
    """Save the blocks of a write that are to survive the coming power cut. Its programs must be stopped."""
    if blocks := _kept_blocks(folder, write):
        with suppress(OSError):  # Another fault has cut the power already.
            tear = _Tear(write, file_id(folder / write.file), blocks)
            folder.with_name(TEAR_NOTE).write_bytes(msgspec.msgpack.encode(tear))


def finish_tear(folder: Path) -> TornWrite | None:
    """Tear the noted write on a disk that has its power back. Return None if there is none, or it cannot be torn."""
    note = take_note(folder, TEAR_NOTE)
    if not note:
        return None
    write, noted_id, kept_blocks = msgspec.msgpack.decode(note, type=_Tear)
    path = folder / write.file
    offset = _block_start(write.start)
    if not path.is_file() or file_id(path) != noted_id:  # Not even its name was durable.
        return None
    if path.stat().st_size < offset:  # The blocks before it are lost too.
        return None
    if not write.old.startswith(_read(path, write.start, write.compared_bytes)):
        return None  # The write has reached the disk after all, or the disk has an even older content.

    with path.open("r+b") as file:
        file.seek(offset)
        file.write(kept_blocks)
        file.flush()
        os.fsync(file.fileno())
    return TornWrite(write.file, write.start, offset + len(kept_blocks), write.end)


def _kept_blocks(folder: Path, write: UnsyncedWrite) -> bytes:
    """Return the blocks of a write before the last one that it has changed, or nothing unless it has changed two.

    PostgreSQL writes a whole page of 8 KiB for each commit, but mostly changes only one half. That cannot be torn.
    """
    offset = _block_start(write.start)
    if write.end <= offset + BLOCK_BYTES:
        return b""
    head_bytes = write.start - offset
    new = _read(folder / write.file, offset, head_bytes + write.compared_bytes)
    old = (new[:head_bytes] + write.old)[: len(new)]
    changed = [at for at in range(0, len(new), BLOCK_BYTES) if new[at : at + BLOCK_BYTES] != old[at : at + BLOCK_BYTES]]
    return new[: changed[-1]] if len(changed) > 1 else b""


def _block_start(offset: int) -> int:
    return offset - offset % BLOCK_BYTES


def _read(path: Path, offset: int, length: int) -> bytes:
    """Return these bytes of a file, as far as it has them."""
    with suppress(OSError, OverflowError):  # The program may have removed the file, or have passed an invalid offset.
        if length and offset < path.stat().st_size:
            with path.open("rb", buffering=0) as file:
                return os.pread(file.fileno(), length, offset)
    return b""
