"""Disks that can lose power, after which a service finds only the data that it had synced.

For root, each data folder is a loop-mounted ext4 image. A power cut shuts the file system down without flushing the
page cache, like `godown` in xfstests. The next start mounts the image again, and Linux replays the journal. Note that
Linux also writes data back by itself, usually after 5 to 30 s.

Other users cannot mount ext4. They get a `fuse_disk`, which understands the same ioctl.

The order of calls: `mount_power_cut_disks` at the start of a run. For each fault, the runner kills the node and calls
`cut_power`, and the node calls `restore_power` when it restarts. `remove_disk` comes last.
"""

import errno
import os
import struct
import subprocess
import sys
import time
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from importlib.util import find_spec
from pathlib import Path

from chaosctl.runner.data_folders import BACKING_STORE_NAME
from chaosctl.runner.data_folders.shared_memory import remove_shared_memory
from chaosctl.services.disk.unsynced import note_files
from chaosctl.services.process.programs import find_program, python_command
from chaosctl.support.errors import MissingRequirement, pip_install_command
from chaosctl.support.libc import call_libc

DISK_BYTES = 4 * 1024**3
"""The image is sparse, so it takes only the space that is written."""

# The ioctl that shuts down an ext4 file system, and its argument that skips all flushing.
EXT4_IOC_SHUTDOWN = 0x8004587D
EXT4_GOING_FLAGS_NOLOGFLUSH = 2

# The two folders in the backing store of a FUSE disk: the files as programs see them, and as of their last sync.
VISIBLE_COPY = "seen"
SYNCED_COPY = "synced"

POLL_S = 0.01

FUSE_MOUNT_TIMEOUT_S = 60

MAX_STDERR_CHARS = 300


@contextmanager
def mount_power_cut_disks(folders: Iterable[Path]) -> Iterator[None]:
    """Mount a new disk on each of these empty folders. Raises MissingRequirement if this machine cannot."""
    with ExitStack() as stack:
        for folder in folders:
            if os.geteuid() == 0:
                _create_ext4_disk(folder)
            else:
                stack.enter_context(_fuse_disk(folder))
        yield


def can_lose_power(folder: Path) -> bool:
    """Return whether a data folder is on one of these disks."""
    return folder.with_name(BACKING_STORE_NAME).exists()


def sync_disk(folder_fd: int) -> None:
    """Sync all that a node has written to its disk. Blocks.

    Open the folder in the thread that mounted the disk. Older threads are in another mount namespace, and would find
    an empty folder under its path.
    """
    for _, _, names, parent_fd in os.fwalk(dir_fd=folder_fd):
        for name in (*names, "."):
            with suppress(OSError):  # It may be a socket, or the running node may have deleted it.
                descriptor = os.open(name, os.O_RDONLY | os.O_NONBLOCK, dir_fd=parent_fd)
                try:
                    os.fsync(descriptor)
                finally:
                    os.close(descriptor)


def cut_power(folder: Path) -> None:
    """Discard the unsynced writes of a node that has just been killed."""
    import fcntl  # noqa: PLC0415 - Windows lacks it.

    # A killed PostgreSQL leaves shared memory behind. Remove it now, because the file that names it may not survive.
    remove_shared_memory(folder)
    note_files(folder)
    descriptor = os.open(folder, os.O_RDONLY)
    try:
        fcntl.ioctl(descriptor, EXT4_IOC_SHUTDOWN, struct.pack("I", EXT4_GOING_FLAGS_NOLOGFLUSH))
    finally:
        os.close(descriptor)


def restore_power(folder: Path, timeout: float) -> None:
    """Remount a disk that lost power. Raises OSError if processes still use it after `timeout` seconds."""
    if not _is_shut_down(folder):
        return
    os.chdir("/")  # The caller works in the folder, which would keep the disk busy.
    _unmount(folder, timeout)
    _mount(folder)
    os.chdir(folder)


# The ext4 disk, for root.


def _create_ext4_disk(folder: Path) -> None:
    mkfs = find_program("mkfs.ext4")
    if not mkfs:
        raise MissingRequirement("a power cut needs mkfs.ext4. Run: apt-get install e2fsprogs")
    disk = folder.with_name(BACKING_STORE_NAME)
    with disk.open("wb") as file:
        file.truncate(DISK_BYTES)
    try:
        _run_or_raise(mkfs, "-q", "-J", "size=16", str(disk))  # With a journal of 16 MiB.
        _mount(folder)
        folder.joinpath("lost+found").rmdir()  # Some servers refuse a folder that is not empty.
    except OSError as error:
        raise MissingRequirement(
            f"a power cut needs a disk for each node, which root cannot mount here: {error}\n"
            "Start a container with: --privileged"
        ) from error


def _mount(folder: Path) -> None:
    # noinit_itable keeps Linux from zeroing the inode tables in the background.
    # barrier=0 skips flushes of the host's disk, which never loses power.
    # noauto_da_alloc stops ext4 from writing out a file that replaces another one, which hides a missing sync.
    options = "loop,noinit_itable,barrier=0,noauto_da_alloc"
    image = folder.with_name(BACKING_STORE_NAME)
    _run_or_raise("mount", "-t", "ext4", "-o", options, str(image), str(folder))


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


def _run_or_raise(*command: str) -> None:
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    if result.returncode:
        raise OSError(result.stderr.strip()[-MAX_STDERR_CHARS:])


def _is_shut_down(folder: Path) -> bool:
    """Return whether the disk has lost power: ext4 then answers every write with an I/O error."""
    if sys.platform != "linux":
        raise NotImplementedError
    try:
        os.close(os.open(folder, os.O_TMPFILE | os.O_RDWR))
    except OSError as error:
        return error.errno == errno.EIO
    return False


# The FUSE disk, for other users.


@contextmanager
def _fuse_disk(folder: Path) -> Iterator[None]:
    """Mount a FUSE disk on the folder for the duration of the block."""
    _require_fuse()
    backing_store = folder.with_name(BACKING_STORE_NAME)
    (backing_store / VISIBLE_COPY).mkdir(parents=True)
    (backing_store / SYNCED_COPY).mkdir(parents=True)

    with subprocess.Popen(
        python_command("chaosctl.services.disk.fuse_disk", str(backing_store), str(folder)),
        stdin=subprocess.PIPE,  # The process unmounts and exits when this closes.
        stdout=subprocess.DEVNULL,
        stderr=subprocess.PIPE,
        start_new_session=True,
    ) as process:
        deadline = time.monotonic() + FUSE_MOUNT_TIMEOUT_S
        while not folder.is_mount():
            if time.monotonic() > deadline:
                process.kill()
                raise MissingRequirement(
                    f"a power cut needs root, or FUSE. FUSE did not mount within {FUSE_MOUNT_TIMEOUT_S} s."
                )
            if process.poll() is not None:
                stderr = process.stderr.read().decode(errors="replace").strip() if process.stderr else ""
                raise MissingRequirement(
                    f"a power cut needs root, or FUSE, which does not work here: {stderr[-MAX_STDERR_CHARS:]}"
                )
            time.sleep(POLL_S)
        yield


def _require_fuse() -> None:
    """Raise MissingRequirement, with the commands that install them, unless FUSE and its Python binding are there."""
    install_commands = []
    if not find_program("fusermount3"):
        install_commands.append("apt-get install fuse3")
    if not find_spec("mfusepy"):
        install_commands.append(pip_install_command("mfusepy"))
    if install_commands:
        raise MissingRequirement(f"a power cut needs root, or FUSE. Run: {' && '.join(install_commands)}")
