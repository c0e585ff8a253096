"""A folder that can lose what was never synced, for users who may not mount a disk (Linux, FUSE).

Each file lies on the real disk twice: as programs see it, and as it was when it was last synced. A power cut makes the
first like the second. New names, renames and deletions count as synced at once; a real disk may lose them, too.

Run as a program with the places of both and of the folder, it serves the folder until its stdin ends.
"""

import errno
import os
import shutil
import subprocess
import sys
import threading
import time
from pathlib import Path
from typing import Any

import mfusepy

from chaosctl.linux.power_cut import SHUTDOWN

STATUS = ("st_gid", "st_mode", "st_nlink", "st_size", "st_uid")
SPACE = ("f_bavail", "f_bfree", "f_blocks", "f_bsize", "f_favail", "f_ffree", "f_files", "f_flag", "f_frsize")


class FuseDisk(mfusepy.Operations):  # type: ignore[misc]
    """What the kernel asks. Paths begin with a slash; raises OSError as the calls of os do."""

    use_ns = True

    def __init__(self, disk: Path) -> None:
        self._seen, self._synced = (str(disk / place) for place in ("seen", "synced"))
        self._unsynced: dict[str, list[tuple[int, int]]] = {}
        self._syncing: set[int] = set()
        self._lock = threading.RLock()

    def ioctl(self, _path: str, request: int, *_arguments: Any) -> int:
        """Lose what was not synced, if the request is the one that cuts the power of an ext4."""
        if request != SHUTDOWN:
            raise OSError(errno.ENOTTY, os.strerror(errno.ENOTTY))
        with self._lock:
            for path in self._unsynced:
                shutil.copyfile(self._synced + path, self._seen + path)
            self._unsynced.clear()
        return 0

    def fsync(self, path: str, _only_data: int, _file: int) -> int:
        """Copy what was written since the last sync."""
        with self._lock:
            if path in self._unsynced:
                with open(self._seen + path, "rb") as seen, open(self._synced + path, "r+b") as synced:
                    for offset, size in self._unsynced.pop(path):
                        synced.seek(offset)
                        synced.write(os.pread(seen.fileno(), size, offset))
                    synced.truncate(os.fstat(seen.fileno()).st_size)
        return 0

    def write(self, path: str, data: bytes, offset: int, file: int) -> int:
        """Write, and sync where the file was opened so."""
        with self._lock:
            size = os.pwrite(file, data, offset)
            self._unsynced.setdefault(path, []).append((offset, size))
            if file in self._syncing:
                self.fsync(path, 1, file)
        return size

    def truncate(self, path: str, length: int, _file: int | None = None) -> None:
        """Change the size of a file."""
        with self._lock:
            os.truncate(self._seen + path, length)
            self._unsynced.setdefault(path, []).append((length, 0))

    def create(self, path: str, mode: int, flags: int) -> int:
        """Make an empty file, and open it."""
        os.close(os.open(self._synced + path, os.O_WRONLY | os.O_CREAT, mode | 0o600))
        return self._open(path, flags | os.O_CREAT, mode)

    def open(self, path: str, flags: int) -> int:
        """Open a file."""
        return self._open(path, flags, 0)

    def _open(self, path: str, flags: int, mode: int) -> int:
        file = os.open(self._seen + path, flags & ~os.O_APPEND, mode)  # The kernel says where each write goes.
        if flags & (os.O_SYNC | os.O_DSYNC):
            self._syncing.add(file)
        return file

    def release(self, _path: str, file: int) -> int:
        """Close a file."""
        self._syncing.discard(file)
        os.close(file)
        return 0

    def read(self, _path: str, size: int, offset: int, file: int) -> bytes:
        """Read from an open file."""
        return os.pread(file, size, offset)

    def unlink(self, path: str) -> None:
        """Delete a file."""
        with self._lock:
            self._unsynced.pop(path, None)
            self._both(os.unlink, path)

    def rename(self, old: str, new: str) -> None:
        """Rename a file or a folder. What it replaces is gone."""
        with self._lock:
            for place in (self._seen, self._synced):
                os.rename(place + old, place + new)
            self._unsynced.pop(new, None)
            for path in [path for path in self._unsynced if path == old or path.startswith(f"{old}/")]:
                self._unsynced[new + path.removeprefix(old)] = self._unsynced.pop(path)

    def link(self, target: str, source: str) -> None:
        """Give a file a second name."""
        for place in (self._seen, self._synced):
            os.link(place + source, place + target)

    def symlink(self, target: str, source: str) -> None:
        """Make a symbolic link."""
        for place in (self._seen, self._synced):
            os.symlink(source, place + target)

    def mkdir(self, path: str, mode: int) -> None:
        """Make a folder."""
        self._both(os.mkdir, path, mode)

    def rmdir(self, path: str) -> None:
        """Delete an empty folder."""
        self._both(os.rmdir, path)

    def chmod(self, path: str, mode: int) -> None:
        """Change who may use a file."""
        os.chmod(self._seen + path, mode)

    def utimens(self, path: str, times: tuple[int, int] | None = None) -> None:
        """Change the times of a file."""
        os.utime(self._seen + path, ns=times or (time.time_ns(),) * 2)

    def getattr(self, path: str, _file: int | None = None) -> dict[str, int]:
        """Return the status of a file."""
        found = os.lstat(self._seen + path)
        times = {f"st_{time}": getattr(found, f"st_{time}_ns") for time in ("atime", "mtime", "ctime")}
        return {name: getattr(found, name) for name in STATUS} | times

    def readdir(self, path: str, _file: int) -> list[str]:
        """Return the names in a folder."""
        return [".", "..", *os.listdir(self._seen + path)]

    def readlink(self, path: str) -> str:
        """Return where a symbolic link leads."""
        return os.readlink(self._seen + path)

    def statfs(self, _path: str) -> dict[str, int]:
        """Return how much room there is."""
        found = os.statvfs(self._seen)
        return {name: getattr(found, name) for name in SPACE}

    def _both(self, change: Any, path: str, *arguments: Any) -> None:
        change(self._seen + path, *arguments)
        change(self._synced + path, *arguments)


def _unmount_at_end(folder: str) -> None:
    sys.stdin.read()
    subprocess.run(["fusermount3", "-uz", folder], check=False)


def main() -> None:
    """Serve the folder."""
    disk, folder = sys.argv[1:3]
    threading.Thread(target=_unmount_at_end, args=(folder,), daemon=True).start()
    mfusepy.FUSE(FuseDisk(Path(disk)), folder, foreground=True, attr_timeout=0)


if __name__ == "__main__":
    main()
