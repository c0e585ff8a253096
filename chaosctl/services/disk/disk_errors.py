"""Makes the syncs or the writes of a real program fail, if they are for a file in its data folder.

    fsync-error    EIO from each sync, and from each write that waits for the disk
    full           ENOSPC from each write, and from fallocate(2)

A call that fails here has not begun. So the data of a failed sync stays in the page cache, where the program can still
read it, until a power cut loses it.

Linux reports a failed sync only once, and then forgets that the data is not on the disk. A program that merely repeats
the sync therefore sees a success, as PostgreSQL did until 2019 ("fsyncgate"). We imitate that while the fault lasts:

    write    fsync: EIO    fsync: success, but nothing is synced    write    fsync: EIO

See A. Rebello et al., "Can Applications Recover from fsync Failures?" (USENIX ATC 2020). Unlike Linux, we cannot keep
a sync after the fault from saving that data after all.
"""

import errno
import os
import stat
from collections.abc import Callable
from pathlib import Path

from chaosctl.node.messages import ImpairDisk
from chaosctl.services.disk.slow_disk import SYNC_FLAGS, SYNCS, WRITES, waits_for_disk
from chaosctl.services.process.call_filter import INT_MASK, SystemCall, answer, feign_success
from chaosctl.support.capabilities import access_to_process

SPACE_CALLS = dict.fromkeys((*WRITES, "fallocate"), 0) | {"copy_file_range": 2, "splice": 2}
"""The calls that need disk space, each with the index of the argument that is the file's descriptor."""

FAILING_CALLS = frozenset((*SYNCS, *SYNC_FLAGS, *SPACE_CALLS)) - {"sync"}
"""The calls that a fault can make fail. sync(2) is not among them, because it cannot return an error."""

FALLOC_FL_PUNCH_HOLE = 2
"""The flag with which fallocate(2) frees space instead of taking it, from linux/falloc.h."""


class DiskErrors:
    """Fails the `FAILING_CALLS` of one node. It calls `report_effect` before the first error of each fault."""

    def __init__(self, data_folder: Path, report_effect: Callable[[], None]) -> None:
        self._folder = os.path.realpath(data_folder)
        self._report_effect = report_effect
        self._error_number = 0
        self._has_reported = False
        # For each path, what identifies its last failed sync (see `_repeats_failed_sync`). A write removes the entry.
        self._failed_syncs: dict[str, tuple[int, ...]] = {}

    def set_fault(self, fault: ImpairDisk) -> None:
        self._has_reported = False
        self._failed_syncs = {}
        if fault.fsync_error:
            self._error_number = errno.EIO
        elif fault.full:
            self._error_number = errno.ENOSPC
        else:
            self._error_number = 0

    def intercept(self, filter_fd: int, call: SystemCall) -> bool:
        """If the fault hits this call, answer it and return True. Otherwise leave it waiting, and return False."""
        error_number = self._error_number  # Another thread may end the fault meanwhile.
        if not error_number or call.name not in FAILING_CALLS:
            return False
        try:
            with access_to_process(call.thread_id):
                path = path_of(call)
                if not Path(path).is_relative_to(self._folder):
                    return False
                if call.name in SPACE_CALLS:
                    self._failed_syncs.pop(path, None)
                is_hit = waits_for_disk(call) if error_number == errno.EIO else _needs_space(call)
                is_retry = is_hit and call.name in ("fsync", "fdatasync") and self._repeats_failed_sync(call, path)
        except OSError:  # The descriptor is not open, or the process has ended or hides its files.
            return False

        if is_retry:
            feign_success(filter_fd, call)
        elif is_hit:
            if not self._has_reported:
                self._has_reported = True
                self._report_effect()
            answer(filter_fd, call, error_number)
        return is_hit

    def _repeats_failed_sync(self, call: SystemCall, path: str) -> bool:
        """Return whether this sync only repeats a failed sync, and remember it for the next comparison.

        A sync is a repetition if the same process uses the same descriptor, and the file has not changed in between.
        """
        status = os.stat(_descriptor_link(call))
        process = Path(f"/proc/{call.thread_id}")
        # The sync of a memory-mapped file never counts as a repetition. The program may have written to the file
        # without our seeing it, and Linux would then report a new error.
        if not stat.S_ISREG(status.st_mode) or os.fsencode(path) in (process / "maps").read_bytes():
            return False
        _, _, after_label = (process / "status").read_bytes().partition(b"\nTgid:")  # The process of this thread.
        pid = int(after_label.split()[0])
        this_sync = (pid, call.arguments[0] & INT_MASK, status.st_ino, status.st_size, status.st_ctime_ns)
        last_sync = self._failed_syncs.get(path)
        self._failed_syncs[path] = this_sync
        return last_sync == this_sync


def _descriptor_link(call: SystemCall) -> str:
    descriptor = call.arguments[SPACE_CALLS.get(call.name, 0)] & INT_MASK
    return f"/proc/{call.thread_id}/fd/{descriptor}"


def path_of(call: SystemCall) -> str:
    """Return the path of the file that a call is for. For a socket or a pipe, it is a name such as "pipe:[7]"."""
    if call.name != "msync":
        return os.readlink(_descriptor_link(call))
    for line in Path(f"/proc/{call.thread_id}/maps").read_bytes().splitlines():
        addresses, *_, path = line.split(maxsplit=5)
        start, end = (int(address, 16) for address in addresses.split(b"-"))
        if start <= call.arguments[0] < end:
            return os.fsdecode(path)
    return ""


def _needs_space(call: SystemCall) -> bool:
    frees_space = call.name == "fallocate" and call.arguments[1] & FALLOC_FL_PUNCH_HOLE
    return call.name in SPACE_CALLS and not frees_space and stat.S_ISREG(os.stat(_descriptor_link(call)).st_mode)
