"""Disks that can lose power, after which a service finds only the data that it had synced.

For root, each data folder is a loop-mounted ext4 image. A power cut shuts the file system down without flushing the
page cache, like `godown` in xfstests. The next start mounts the image again, and Linux replays the journal. Note that
Linux also writes data back by itself, usually after 5 to 30 s.

Other users cannot mount ext4. They get a `fuse_disk`, which understands the same ioctl.
"""

import errno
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
from chaosctl.linux.namespaces import call_libc
from chaosctl.linux.programs import find_program
from chaosctl.linux.shared_memory import remove_shared_memory

DISK = "disk"
"""The name of the backing store next to a data folder: an image file, or a folder for FUSE."""

DISK_BYTES = 4 << 30
"""The image is sparse, so it takes only the space that is written."""

SHUTDOWN, NO_LOG_FLUSH = 0x8004587D, 2
"""EXT4_IOC_SHUTDOWN and EXT4_GOING_FLAGS_NOLOGFLUSH."""

PROGRAM = "import sys; sys.path[:] = sys.argv[3:]; from chaosctl.linux.fuse_disk import main; main()"
"""Uses the runner's import path. With `-m`, a module in the user's folder could shadow one of ours."""

POLL_S = 0.01

MAX_STDERR_CHARS = 300


@contextmanager
def disks(folders: Iterable[Path]) -> Iterator[None]:
    """Mount a new disk on each of these empty folders. Raises Missing if this machine does not permit it."""
    with ExitStack() as stack:
        for folder in folders:
            if os.geteuid() == 0:
                _create_ext4_disk(folder)
            else:
                stack.enter_context(_fuse_disk(folder))
        yield


def sync_disk(folder: Path) -> None:
    """Sync all that a node has written to its disk."""
    for path in (*folder.rglob("*"), folder):
        with suppress(OSError):  # The path may be a socket, or the running node may have deleted it.
            descriptor = os.open(path, os.O_RDONLY | os.O_NONBLOCK)
            try:
                os.fsync(descriptor)
            finally:
                os.close(descriptor)


def cut_power(folder: Path) -> None:
    """Discard the unsynced writes of a node that has just been killed."""
    import fcntl  # noqa: PLC0415 - simulations load this module, also on Windows.

    remove_shared_memory(folder)  # The file that names it may be lost.
    descriptor = os.open(folder, os.O_RDONLY)
    try:
        fcntl.ioctl(descriptor, SHUTDOWN, struct.pack("I", NO_LOG_FLUSH))
    finally:
        os.close(descriptor)


def restore_power(folder: Path, timeout: float) -> None:
    """Remount a disk that lost power. Raises OSError if processes still use it after `timeout` seconds."""
    if not _is_shut_down(folder):
        return
    os.chdir("/")
    _unmount(folder, timeout)
    _mount(folder)
    os.chdir(folder)


def remove_disk(folder: Path) -> None:
    """Delete the backing store of a data folder, if it has one."""
    disk = folder.with_name(DISK)
    shutil.rmtree(disk, ignore_errors=True)
    with suppress(OSError):
        disk.unlink()


def _create_ext4_disk(folder: Path) -> None:
    mkfs = find_program("mkfs.ext4")
    if not mkfs:
        raise Missing("a power cut needs mkfs.ext4. Run: apt-get install e2fsprogs")
    disk = folder.with_name(DISK)
    with disk.open("wb") as file:
        file.truncate(DISK_BYTES)
    try:
        _run(mkfs, "-q", "-J", "size=16", str(disk))
        _mount(folder)
        folder.joinpath("lost+found").rmdir()  # Some servers refuse a folder that is not empty.
    except OSError as error:
        raise Missing(f"a power cut needs a disk for each node, which root cannot mount here: {error}") from error


def _mount(folder: Path) -> None:
    # barrier=0 skips flushes of the host's disk, which never loses power.
    _run("mount", "-t", "ext4", "-o", "loop,noinit_itable,barrier=0", str(folder.with_name(DISK)), str(folder))


def _unmount(folder: Path, timeout: float) -> None:
    """Unmount a disk as soon as the killed processes have closed their files."""
    deadline = time.monotonic() + timeout
    while True:
        try:
            call_libc("umount2", os.fsencode(folder), 0)
            return
        except OSError as error:
            if error.errno != errno.EBUSY or time.monotonic() > deadline:
                raise
        time.sleep(POLL_S)


def _run(*command: str) -> None:
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    if result.returncode:
        raise OSError(result.stderr.strip()[-MAX_STDERR_CHARS:])


def _is_shut_down(folder: Path) -> bool:
    try:
        os.close(os.open(folder, os.O_TMPFILE | os.O_RDWR))
    except OSError as error:
        return error.errno == errno.EIO
    return False


@contextmanager
def _fuse_disk(folder: Path) -> Iterator[None]:
    """Mount a FUSE disk on the folder for the duration of the block."""
    commands = {"apt-get install fuse3": find_program("fusermount3"), "pip install mfusepy": find_spec("mfusepy")}
    if missing := [command for command, installed in commands.items() if not installed]:
        raise Missing(f"a power cut needs root, or FUSE. Run: {' && '.join(missing)}")
    disk = folder.with_name(DISK)
    for copy in ("seen", "synced"):
        (disk / copy).mkdir(parents=True)
    command = [sys.executable, "-P", "-c", PROGRAM, str(disk), str(folder), *sys.path]
    with subprocess.Popen(
        command,
        stdin=subprocess.PIPE,  # The process unmounts and exits when this closes.
        stdout=subprocess.DEVNULL,
        stderr=subprocess.PIPE,
        start_new_session=True,
    ) as process:
        while not folder.is_mount():
            if process.poll() is not None:
                stderr = process.stderr.read().decode(errors="replace").strip() if process.stderr else ""
                raise Missing(
                    f"a power cut needs root, or FUSE, which does not work here: {stderr[-MAX_STDERR_CHARS:]}"
                )
            time.sleep(POLL_S)
        yield
