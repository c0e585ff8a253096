"""A FUSE file system that can lose unsynced writes, for users who may not mount a real disk.

Each file is stored twice: as programs see it, and as of its last sync. A power cut overwrites the first copy with the
second. Creations, renames and deletions count as synced at once, although a real disk may lose them too.

    the program              visible copy    synced copy
    writes "a", and syncs    a               a
    appends "b"              ab              a
    loses power              a               a

`power_cut.py` starts this module as a process. It cuts the power with the same ioctl that shuts down a real ext4 disk.
"""

import errno
import os
import shutil
import stat
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

import mfusepy

from chaosctl.services.disk.power_cut import EXT4_IOC_SHUTDOWN, SYNCED_COPY, VISIBLE_COPY

STAT_FIELDS = ("st_gid", "st_mode", "st_nlink", "st_size", "st_uid")
STATVFS_FIELDS = ("f_bavail", "f_bfree", "f_blocks", "f_bsize", "f_favail", "f_ffree", "f_files", "f_flag", "f_frsize")


class _ChangedRange(NamedTuple):
    """A range of a file that differs between the two copies."""

    offset: int
    size: int


class FuseDisk(mfusepy.Operations):  # type: ignore[misc]  # mfusepy has no types.
    """FUSE callbacks that pass through to the two copies in `backing_store`. Their paths start with a slash."""

    use_ns = True
    """Tells mfusepy that times are nanoseconds."""

    def __init__(self, backing_store: Path) -> None:
        self._visible = str(backing_store / VISIBLE_COPY)
        self._synced = str(backing_store / SYNCED_COPY)
        self._unsynced: dict[int, list[_ChangedRange]] = {}  # By inode, which survives renames and hard links.
        self._o_sync_fds: set[int] = set()  # Each write to one of these is synced at once.
        self._lock = threading.RLock()  # FUSE calls from several threads.

    # The power cut, and the calls that decide what survives it.

    def ioctl(self, _path: str, request: int, *_arguments: object) -> int:
        """Discard all unsynced writes on ext4's shutdown request."""
        if request != EXT4_IOC_SHUTDOWN:
            raise OSError(errno.ENOTTY, os.strerror(errno.ENOTTY))
        with self._lock:
            for file in Path(self._visible).rglob("*"):
                status = file.lstat()
                if stat.S_ISREG(status.st_mode) and status.st_ino in self._unsynced:
                    shutil.copyfile(self._synced / file.relative_to(self._visible), file)
            self._unsynced.clear()
        return 0

    def fsync(self, path: str, _only_data: int, _fd: int) -> int:
        """Copy what was written since the last sync."""
        with self._lock:
            inode = os.stat(self._visible + path).st_ino
            changes = self._unsynced.pop(inode, None)
            if not changes:
                return 0
            with open(self._visible + path, "rb") as visible, open(self._synced + path, "r+b") as synced:
                for offset, size in changes:
                    synced.seek(offset)
                    synced.write(os.pread(visible.fileno(), size, offset))
                synced.truncate(os.fstat(visible.fileno()).st_size)
        return 0

    def write(self, path: str, data: bytes, offset: int, fd: int) -> int:
        with self._lock:
            size = os.pwrite(fd, data, offset)
            self._unsynced.setdefault(os.fstat(fd).st_ino, []).append(_ChangedRange(offset, size))
            if fd in self._o_sync_fds:
                self.fsync(path, _only_data=True, _fd=fd)
        return size

    def truncate(self, path: str, length: int, _fd: int | None = None) -> None:
        with self._lock:
            old_status = os.stat(self._visible + path)
            os.truncate(self._visible + path, length)
            # The removed range counts as changed. If the file grows again before the next sync, that range holds zeros,
            # and the sync must overwrite the old bytes in the synced copy.
            removed_bytes = max(0, old_status.st_size - length)
            self._unsynced.setdefault(old_status.st_ino, []).append(_ChangedRange(length, removed_bytes))

    # Open files.

    def create(self, path: str, mode: int, flags: int) -> int:
        # The synced copy must stay readable and writable for us, whatever mode the program asks for.
        os.close(os.open(self._synced + path, os.O_WRONLY | os.O_CREAT, mode | 0o600))
        fd = self._open(path, flags | os.O_CREAT, mode)
        self._unsynced.pop(os.fstat(fd).st_ino, None)  # A deleted file may have had this inode.
        return fd

    def open(self, path: str, flags: int) -> int:
        if flags & os.O_TRUNC:
            self.truncate(path, 0)
        return self._open(path, flags, 0)

    def _open(self, path: str, flags: int, mode: int) -> int:
        # FUSE gives each write its offset, also for an append. With O_APPEND, `pwrite` would ignore that offset.
        fd = os.open(self._visible + path, flags & ~os.O_APPEND, mode)
        if flags & (os.O_SYNC | os.O_DSYNC):
            self._o_sync_fds.add(fd)
        return fd

    def release(self, _path: str, fd: int) -> int:
        self._o_sync_fds.discard(fd)
        os.close(fd)
        return 0

    def read(self, _path: str, size: int, offset: int, fd: int) -> bytes:
        return os.pread(fd, size, offset)

    # Changes of directories, which go to both copies at once.

    def unlink(self, path: str) -> None:
        with self._lock:
            self._apply_to_both(os.unlink, path)

    def rename(self, old: str, new: str) -> None:
        with self._lock:
            for root in (self._visible, self._synced):
                os.rename(root + old, root + new)

    def link(self, target: str, source: str) -> None:
        for root in (self._visible, self._synced):
            os.link(root + source, root + target)

    def symlink(self, target: str, source: str) -> None:
        for root in (self._visible, self._synced):
            os.symlink(source, root + target)

    def mkdir(self, path: str, mode: int) -> None:
        self._apply_to_both(os.mkdir, path, mode)

    def rmdir(self, path: str) -> None:
        self._apply_to_both(os.rmdir, path)

    # Metadata, which only the visible copy has.

    def chmod(self, path: str, mode: int) -> None:
        os.chmod(self._visible + path, mode)

    def utimens(self, path: str, times: tuple[int, int] | None = None) -> None:
        now_ns = time.time_ns()
        os.utime(self._visible + path, ns=times or (now_ns, now_ns))

    def getattr(self, path: str, _fd: int | None = None) -> dict[str, int]:
        status = os.lstat(self._visible + path)
        times = {"st_atime": status.st_atime_ns, "st_mtime": status.st_mtime_ns, "st_ctime": status.st_ctime_ns}
        return {name: getattr(status, name) for name in STAT_FIELDS} | times

    def readdir(self, path: str, _fd: int) -> list[str]:
        return [".", "..", *os.listdir(self._visible + path)]

    def readlink(self, path: str) -> str:
        return os.readlink(self._visible + path)

    def statfs(self, _path: str) -> dict[str, int]:
        status = os.statvfs(self._visible)
        return {name: getattr(status, name) for name in STATVFS_FIELDS}

    def _apply_to_both(self, change: Callable[..., None], path: str, *arguments: object) -> None:
        change(self._visible + path, *arguments)
        change(self._synced + path, *arguments)


def _unmount_on_eof(folder: str) -> None:
    sys.stdin.read()
    subprocess.run(["fusermount3", "-uz", folder], check=False)


def main() -> None:
    """Mount the backing folder `argv[1]` at `argv[2]`, until stdin closes."""
    backing_store, folder = sys.argv[1:3]
    threading.Thread(target=_unmount_on_eof, args=(folder,), daemon=True).start()
    mfusepy.FUSE(FuseDisk(Path(backing_store)), folder, foreground=True, attr_timeout=0)
