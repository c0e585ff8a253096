"""A disk that a fault can fill: a tmpfs that is remounted with its size reduced to its current usage.

It needs root. The mount lives in a private mount namespace, so it disappears with the run's last process. fsync does
nothing on a tmpfs, which is enough for crashes of a server but not for power cuts.
"""

import os
import shutil
import subprocess
import sys
from pathlib import Path

from chaosctl.errors import RunError
from chaosctl.linux.namespaces import call_libc

DISK_BYTES = 512 * 1024 * 1024
"""An upper bound. A tmpfs takes memory only for its content."""

# Flags of unshare(2), mount(2) and umount2(2).
CLONE_NEWNS = 0x20000
MS_REMOUNT = 32
MS_REC = 0x4000
MS_PRIVATE = 1 << 18
MNT_DETACH = 2


def enter_namespace() -> str:
    """Move the calling thread to a private mount namespace. Return the reason if that fails, otherwise ""."""
    if sys.platform != "linux" or os.geteuid() != 0:
        return "only root on Linux can fill a server's disk"
    try:
        call_libc("unshare", CLONE_NEWNS)
        call_libc("mount", b"none", b"/", None, MS_REC | MS_PRIVATE, None)
    except OSError as error:
        return f"chaosctl cannot mount a disk for a server: {error}"
    return ""


def put_on_small_disk(folder: Path) -> None:
    """Mount a tmpfs on a folder and keep its content. Blocks. Call it from the thread that entered the namespace."""
    original = folder.with_name(f"{folder.name}-made")
    folder.rename(original)
    folder.mkdir()
    _mount(folder, DISK_BYTES, flags=0)
    result = subprocess.run(["cp", "-a", f"{original}/.", str(folder)], capture_output=True, text=True, check=False)
    if result.returncode:
        raise RunError(f"{folder} could not be put on a small disk: {result.stderr.strip()[-300:]}")
    shutil.rmtree(original)


def fill(folder: Path) -> None:
    """Shrink the disk so that it has no free space."""
    usage = os.statvfs(folder)
    _mount(folder, (usage.f_blocks - usage.f_bfree) * usage.f_frsize, flags=MS_REMOUNT)


def free(folder: Path) -> None:
    """Undo `fill`."""
    _mount(folder, DISK_BYTES, flags=MS_REMOUNT)


def remove(folder: Path) -> None:
    """Unmount the disk, which discards its content."""
    call_libc("umount2", os.fsencode(folder), MNT_DETACH)


def _mount(folder: Path, size: int, *, flags: int) -> None:
    call_libc("mount", b"tmpfs", os.fsencode(folder), b"tmpfs", flags, f"size={size}".encode())
