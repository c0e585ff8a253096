"""A disk that a fault can fill, so that a server's writes fail with "No space left on device".

The disk is a tmpfs, a file system in memory. `fill` writes nothing: it shrinks the tmpfs to the size of its content.
Call `enter_mount_namespace` once, then `put_on_small_disk` for each data folder, and then `fill` and `free` at will.

It needs root. The mount lives in a private mount namespace, so it disappears with the run's last process. The content
survives the crash of a server. But fsync does nothing on a tmpfs, so this disk cannot show what a power cut loses.
"""

import os
import shutil
import subprocess
import sys
from pathlib import Path

from chaosctl.support.errors import RunError
from chaosctl.support.libc import call_libc

DISK_BYTES = 512 * 1024 * 1024
"""An upper bound. A tmpfs takes memory only for its content."""

MAX_STDERR_CHARS = 300

# Flags of unshare(2), mount(2) and umount2(2).
CLONE_NEWNS = 0x20000
MS_REMOUNT = 32
MS_REC = 0x4000
MS_PRIVATE = 1 << 18
MNT_DETACH = 2


def enter_mount_namespace() -> str:
    """Move the calling thread to a private mount namespace. Return the reason if that fails, otherwise ""."""
    if sys.platform != "linux" or os.geteuid() != 0:
        return "only root on Linux can fill a server's disk"
    try:
        call_libc("unshare", CLONE_NEWNS)
        call_libc("mount", b"none", b"/", None, MS_REC | MS_PRIVATE, None)
    except OSError as error:
        return f"chaosctl cannot mount a disk for a server ({error.strerror}). Start a container with: --privileged"
    return ""


def put_on_small_disk(folder: Path) -> None:
    """Mount a tmpfs on a folder and keep its content. Blocks. Call it from the thread that entered the namespace."""
    original = folder.with_name(f"{folder.name}-original")
    folder.rename(original)
    folder.mkdir()
    _mount_tmpfs(folder, DISK_BYTES, flags=0)

    # Unlike shutil, `cp -a` keeps the owners of the files.
    result = subprocess.run(["cp", "-a", f"{original}/.", str(folder)], capture_output=True, text=True, check=False)
    if result.returncode:
        raise RunError(f"{folder} could not be put on a small disk: {result.stderr.strip()[-MAX_STDERR_CHARS:]}")
    shutil.rmtree(original)


def fill(folder: Path) -> None:
    """Shrink the disk so that it has no free space."""
    usage = os.statvfs(folder)
    used_bytes = (usage.f_blocks - usage.f_bfree) * usage.f_frsize
    _mount_tmpfs(folder, used_bytes, flags=MS_REMOUNT)


def free(folder: Path) -> None:
    """Undo `fill`."""
    _mount_tmpfs(folder, DISK_BYTES, flags=MS_REMOUNT)


def unmount(folder: Path) -> None:
    """Unmount the disk, which discards its content."""
    call_libc("umount2", os.fsencode(folder), MNT_DETACH)


def _mount_tmpfs(folder: Path, size_bytes: int, *, flags: int) -> None:
    call_libc("mount", b"tmpfs", os.fsencode(folder), b"tmpfs", flags, f"size={size_bytes}".encode())
