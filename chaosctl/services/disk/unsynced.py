"""Finds out what a power cut has done to the files of a node, so that a report can name the missing fsync.

A file's content is durable after an fsync of the file, and its name after an fsync of its directory. We list the data
folder just before the cut, and compare that *note* with what the next start finds. The note lies beside the folder.
"""

import errno
import os
import stat
from collections import Counter
from collections.abc import Iterable
from contextlib import suppress
from itertools import islice
from pathlib import Path
from typing import NamedTuple

import msgspec

from chaosctl.node.file_points import RevertedFile

MAX_NOTED_FILES = 2000
MAX_REPORTS_OF_A_KIND = 5

FILES_NOTE = "files-before-power-cut"

FS_IOC_GETVERSION = 0x80087601
"""The ioctl that returns the generation of an inode, from linux/fs.h."""

FileId = tuple[int, int] | None
"""An inode and its generation, which differs if the inode is reused. None on a FUSE disk, which never loses a name."""


class _ListedFile(NamedTuple):
    id: FileId
    size: int
    """In bytes, and 0 for a directory."""


class _Listing(NamedTuple):
    files: dict[bytes, _ListedFile]
    is_complete: bool


def note_files(folder: Path) -> None:
    """Note the names and sizes in a data folder, just before a power cut."""
    with suppress(OSError):  # An earlier cut may have shut the disk down. Its note then stays.
        names = _names_in(folder)
        if files := _look_up(folder, names):
            listing = _Listing(files, is_complete=len(names) < MAX_NOTED_FILES)
            folder.with_name(FILES_NOTE).write_bytes(msgspec.msgpack.encode(listing))


def reverted_files(folder: Path) -> list[RevertedFile]:
    """Return a few files of each kind that the noted power cut has changed. The disk must have its power back."""
    note = take_note(folder, FILES_NOTE)
    if not note:
        return []
    before, is_complete = msgspec.msgpack.decode(note, type=_Listing)
    names = set(before)
    if is_complete:  # Otherwise we cannot tell whether another name was there before.
        names.update(_names_in(folder))
    after = _look_up(folder, names)
    names_after = {file: name for name, file in after.items() if file.id}

    reverted = []
    counts: Counter[str] = Counter()
    for name in sorted(names):
        if before.get(name) == after.get(name):
            continue
        if change := _compare(name, before.get(name), after.get(name), names_after):
            counts[change.how] += 1
            if counts[change.how] <= MAX_REPORTS_OF_A_KIND:
                reverted.append(change)
    return reverted


def take_note(folder: Path, name: str) -> bytes:
    """Return and remove a note beside a data folder. The result is empty if there is none."""
    note = folder.with_name(name)
    if not note.exists():
        return b""
    data = note.read_bytes()
    note.unlink()
    return data


def file_id(path: Path) -> FileId:
    """Return what tells a file from another one of the same name. Raises OSError if its disk has no power."""
    import fcntl  # noqa: PLC0415 - Windows lacks it.

    try:
        descriptor = os.open(path, os.O_RDONLY | os.O_NONBLOCK)
        try:
            generation = fcntl.ioctl(descriptor, FS_IOC_GETVERSION, bytes(8))
            return os.fstat(descriptor).st_ino, int.from_bytes(generation)
        finally:
            os.close(descriptor)
    except OSError as error:
        if error.errno == errno.EIO:
            raise
        return None


def _compare(
    name: bytes, before: _ListedFile | None, after: _ListedFile | None, names_after: dict[_ListedFile, bytes]
) -> RevertedFile | None:
    """Return what the power cut has done to a name that differs, or None if its file has only lost some writes."""
    file = name.decode(errors="replace")
    if before is None:
        return RevertedFile(file, "restored")
    if old_name := names_after.get(before):  # The same file has survived, at its full size.
        return RevertedFile(file, "renamed-back", old_name.decode(errors="replace"))
    if after is None:
        return RevertedFile(file, "removed")
    if before.size and not after.size:
        return RevertedFile(file, "emptied")
    if before.id != after.id:
        return RevertedFile(file, "restored")
    return None


def _names_in(folder: Path) -> list[bytes]:
    return [os.fsencode(path.relative_to(folder)) for path in islice(folder.rglob("*"), MAX_NOTED_FILES)]


def _look_up(folder: Path, names: Iterable[bytes]) -> dict[bytes, _ListedFile]:
    """Return those of the names that are files or directories. Sockets and links hold no data."""
    files = {}
    for name in names:
        path = folder / os.fsdecode(name)
        with suppress(FileNotFoundError, NotADirectoryError, PermissionError):
            status = path.lstat()
            if stat.S_ISREG(status.st_mode):
                files[name] = _ListedFile(file_id(path), status.st_size)
            elif stat.S_ISDIR(status.st_mode):
                files[name] = _ListedFile(file_id(path), 0)
    return files
