"""A FUSE file system that can lose unsynced writes, for users who may not mount a real disk.

Each file is stored twice: as programs see it, and as of its last sync. A power cut overwrites the first copy with the
second. Creations, renames and deletions count as synced at once, although a real disk may lose them too.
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
from typing import Any

import mfusepy

from chaosctl.linux.power_cut import SHUTDOWN

STAT_FIELDS = ("st_gid", "st_mode", "st_nlink", "st_size", "st_uid")
STATVFS_FIELDS = ("f_bavail", "f_bfree", "f_blocks", "f_bsize", "f_favail", "f_ffree", "f_files", "f_flag", "f_frsize")


class FuseDisk(mfusepy.Operations):  # type: ignore[misc]
    """FUSE callbacks that pass through to the two copies below `disk`. Paths start with a slash."""

    use_ns = True

    def __init__(self, disk: Path) -> None:
        self._visible = str(disk / "seen")
        self._synced = str(disk / "synced")
        self._unsynced: dict[int, list[tuple[int, int]]] = {}  # (offset, size) of each change, by inode.
        self._o_sync_fds: set[int] = set()
        self._lock = threading.RLock()

    def ioctl(self, _path: str, request: int, *_arguments: Any) -> int:
        """Discard all unsynced writes on ext4's shutdown request."""
        if request != SHUTDOWN:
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
            if changes := self._unsynced.pop(os.stat(self._visible + path).st_ino, None):
                with open(self._visible + path, "rb") as visible, open(self._synced + path, "r+b") as synced:
                    for offset, size in changes:
                        synced.seek(offset)
                        synced.write(os.pread(visible.fileno(), size, offset))
                    synced.truncate(os.fstat(visible.fileno()).st_size)
        return 0

    def write(self, path: str, data: bytes, offset: int, fd: int) -> int:
        with self._lock:
            size = os.pwrite(fd, data, offset)
            self._unsynced.setdefault(os.fstat(fd).st_ino, []).append((offset, size))
            if fd in self._o_sync_fds:
                self.fsync(path, 1, fd)
        return size

    def truncate(self, path: str, length: int, _fd: int | None = None) -> None:
        with self._lock:
            before = os.stat(self._visible + path)
            os.truncate(self._visible + path, length)
            removed_bytes = max(0, before.st_size - length)  # They are zeros if the file grows again.
            self._unsynced.setdefault(before.st_ino, []).append((length, removed_bytes))

    def create(self, path: str, mode: int, flags: int) -> int:
        os.close(os.open(self._synced + path, os.O_WRONLY | os.O_CREAT, mode | 0o600))
        fd = self._open(path, flags | os.O_CREAT, mode)
        self._unsynced.pop(os.fstat(fd).st_ino, None)  # A deleted file may have had this inode.
        return fd

    def open(self, path: str, flags: int) -> int:
        if flags & os.O_TRUNC:
            self.truncate(path, 0)
        return self._open(path, flags, 0)

    def _open(self, path: str, flags: int, mode: int) -> int:
        fd = os.open(self._visible + path, flags & ~os.O_APPEND, mode)  # The kernel says where each write goes.
        if flags & (os.O_SYNC | os.O_DSYNC):
            self._o_sync_fds.add(fd)
        return fd

    def release(self, _path: str, fd: int) -> int:
        self._o_sync_fds.discard(fd)
        os.close(fd)
        return 0

    def read(self, _path: str, size: int, offset: int, fd: int) -> bytes:
        return os.pread(fd, size, offset)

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

    def _apply_to_both(self, change: Callable[..., None], path: str, *arguments: Any) -> None:
        change(self._visible + path, *arguments)
        change(self._synced + path, *arguments)


def _unmount_on_eof(folder: str) -> None:
    sys.stdin.read()
    subprocess.run(["fusermount3", "-uz", folder], check=False)


def main() -> None:
    """Mount the backing folder `argv[1]` at `argv[2]`, until stdin closes."""
    disk, folder = sys.argv[1:3]
    threading.Thread(target=_unmount_on_eof, args=(folder,), daemon=True).start()
    mfusepy.FUSE(FuseDisk(Path(disk)), folder, foreground=True, attr_timeout=0)


if __name__ == "__main__":
    main()
