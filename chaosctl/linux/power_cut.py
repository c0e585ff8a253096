"""Disks that lose power: after a cut, a node of a service finds only what it had synced (Linux).

Root mounts an ext4 file system in each node's data folder; it lies in a file beside it. A cut stops this file system at
once, as tests of journals do (xfstests, `godown`): what only the page cache has never reaches the file. At its next
start, the node mounts the file again, and Linux repairs it from its journal. Linux syncs by itself, too, mostly after 5
to 30 s. Other users may mount no ext4, and get a `fuse_disk`, which takes the same request.
"""

import errno
import fcntl
import os
import shutil
import struct
import subprocess
import sys
import time
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from importlib.util import find_spec
from pathlib import Path

from chaosctl.errors import Missing
from chaosctl.linux.namespaces import call
from chaosctl.linux.shared_memory import remove_shared_memory
from chaosctl.systems.system import path_of

DISK = "disk"
"""What a node's data folder shows, beside it: a file system in a file, or a folder."""

SIZE = 4 << 30
"""Bytes at most; the file takes what is written."""

SHUTDOWN, WITHOUT_JOURNAL = 0x8004587D, 2
"""Linux: EXT4_IOC_SHUTDOWN, and that not even the journal is written."""

PROGRAM = "import sys; sys.path[:] = sys.argv[3:]; from chaosctl.linux.fuse_disk import main; main()"
"""It imports what the runner would: `-m` would look in the user's folder first."""

POLL_S = 0.01


@contextmanager
def disks(folders: Iterable[Path]) -> Iterator[None]:
    """Put a new disk into each of these empty folders. Raises Missing where this machine does not permit it."""
    with ExitStack() as served:
        for folder in folders:
            if os.geteuid() == 0:
                _insert(folder)
            else:
                served.enter_context(_served(folder))
        yield


def sync_disk(folder: Path) -> None:
    """Sync all that a node has written to its disk."""
    for path in (*folder.rglob("*"), folder):
        with suppress(OSError):  # The node goes on, and may delete it; and there are sockets.
            descriptor = os.open(path, os.O_RDONLY | os.O_NONBLOCK)
            os.fsync(descriptor)
            os.close(descriptor)


def cut_power(folder: Path) -> None:
    """Lose what the node, which was just killed, has not synced."""
    remove_shared_memory(folder)  # The file that names it may be lost.
    descriptor = os.open(folder, os.O_RDONLY)
    try:
        fcntl.ioctl(descriptor, SHUTDOWN, struct.pack("I", WITHOUT_JOURNAL))
    finally:
        os.close(descriptor)


def restore_power(folder: Path, timeout: float) -> None:
    """Mount a disk again that has lost power, once nothing is left of the processes that used it; raises OSError."""
    if not _is_shut_down(folder):
        return
    os.chdir("/")
    deadline = time.monotonic() + timeout
    while True:
        try:
            call("umount2", os.fsencode(folder), 0)
            break
        except OSError as error:
            if error.errno != errno.EBUSY or time.monotonic() > deadline:
                raise
        time.sleep(POLL_S)
    _mount(folder)
    os.chdir(folder)


def remove_disk(folder: Path) -> None:
    """Remove what a data folder has shown, if anything."""
    disk = folder.with_name(DISK)
    shutil.rmtree(disk, ignore_errors=True)
    with suppress(OSError):
        disk.unlink()


def _insert(folder: Path) -> None:
    mkfs = path_of("mkfs.ext4")
    if not mkfs:
        raise Missing("a power cut needs mkfs.ext4. Run: apt-get install e2fsprogs")
    disk = folder.with_name(DISK)
    with disk.open("wb") as file:
        file.truncate(SIZE)
    try:
        _run(mkfs, "-q", "-J", "size=16", str(disk))
        _mount(folder)
        folder.joinpath("lost+found").rmdir()  # Some servers refuse a folder that is not empty.
    except OSError as error:
        raise Missing(f"a power cut needs a disk for each node, which root cannot mount here: {error}") from error


def _mount(folder: Path) -> None:
    # Without barriers a sync does not wait for the real disk. It need not: that one keeps its power.
    _run("mount", "-t", "ext4", "-o", "loop,noinit_itable,barrier=0", str(folder.with_name(DISK)), str(folder))


def _run(*command: str) -> None:
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        raise OSError(done.stderr.strip()[-300:])


def _is_shut_down(folder: Path) -> bool:
    try:
        os.close(os.open(folder, os.O_TMPFILE | os.O_RDWR))
    except OSError as error:
        return error.errno == errno.EIO
    return False


@contextmanager
def _served(folder: Path) -> Iterator[None]:
    """Have a process serve the folder, until left."""
    commands = {"apt-get install fuse3": path_of("fusermount3"), "pip install mfusepy": find_spec("mfusepy")}
    if missing := [command for command, found in commands.items() if not found]:
        raise Missing(f"a power cut needs root, or FUSE. Run: {' && '.join(missing)}")
    disk = folder.with_name(DISK)
    for place in ("seen", "synced"):
        (disk / place).mkdir(parents=True)
    command = [sys.executable, "-P", "-c", PROGRAM, str(disk), str(folder), *sys.path]
    with subprocess.Popen(
        command,
        stdin=subprocess.PIPE,  # Its end is the end of the process.
        stdout=subprocess.DEVNULL,
        stderr=subprocess.PIPE,
        start_new_session=True,
    ) as process:
        while not folder.is_mount():
            if process.poll() is not None:
                said = process.stderr.read().decode(errors="replace").strip() if process.stderr else ""
                raise Missing(f"a power cut needs root, or FUSE, which does not work here: {said[-300:]}")
            time.sleep(POLL_S)
        yield
