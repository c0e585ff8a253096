"""Makes the disk of a real program slow, by holding back each system call that waits for the disk.

Those are the syncs, and the writes to a file that was opened with O_SYNC or O_DSYNC. Other writes and all reads go on,
as they do while the page cache serves them.

We hold the calls with `call_filter.py`. A slow file system would need root or FUSE, and a frozen file system keeps even
a killed process waiting. A held call, in contrast, ends with SIGKILL, and fails as soon as our process is gone. The
call has not begun either, so a power cut loses what it would have synced.

The price is that every write passes through us, because the filter cannot tell how a file was opened. This overhead
would distort a run that holds syncs only for a moment, so such a run filters only the `SYNC_CALLS`, and no writes.
"""

import os
import stat
import threading
import time
from collections.abc import Callable
from typing import NamedTuple, NoReturn

from chaosctl.services.process.call_filter import INT_MASK, SystemCall, answer
from chaosctl.support.capabilities import access_to_process

SYNCS = ("fsync", "fdatasync", "syncfs", "sync")

# From linux/mman.h and linux/fs.h.
MS_SYNC = 4
SYNC_FILE_RANGE_WAIT_BEFORE, SYNC_FILE_RANGE_WAIT_AFTER = 1, 4
RWF_DSYNC, RWF_SYNC = 2, 4

SYNC_FLAGS = {
    "msync": (2, MS_SYNC),
    "sync_file_range": (3, SYNC_FILE_RANGE_WAIT_BEFORE | SYNC_FILE_RANGE_WAIT_AFTER),
    "pwritev2": (5, RWF_DSYNC | RWF_SYNC),
}
"""The calls that sync only on request: which argument has their flags, and the flags that ask for it."""

WRITES = ("write", "writev", "pwrite64", "pwritev", "pwritev2", "sendfile")
"""The calls that write to the descriptor in their first argument."""

DISK_CALLS = frozenset((*SYNCS, *SYNC_FLAGS, *WRITES))
SYNC_CALLS = DISK_CALLS.difference(WRITES)


class _HeldSync(NamedTuple):
    """A call that waits for the slow disk."""

    call: SystemCall
    began_s: float


class SlowDisk:
    """Answers the `calls` of one node. It calls `report_effect` for the first sync that each delay holds back."""

    def __init__(self, calls: frozenset[str], report_effect: Callable[[], None]) -> None:
        self.calls = calls
        self._report_effect = report_effect
        self._delay_s = 0.0
        self._has_reported = False
        self._held: dict[int, _HeldSync] = {}  # By the thread that waits.
        self._changed = threading.Condition()

    def set_delay(self, delay_s: float) -> None:
        """Set how long each sync is held.

        This applies to the syncs that already wait too, so that a delay of 0 releases them when the fault ends.
        """
        with self._changed:
            self._delay_s = delay_s
            self._has_reported = False
            self._changed.notify()

    def answer_or_hold(self, filter_fd: int, call: SystemCall) -> None:
        if not (self._delay_s and waits_for_disk(call)):
            answer(filter_fd, call)
            return
        with self._changed:
            self._held[call.thread_id] = _HeldSync(call, time.monotonic())
            self._changed.notify()

    def release_forever(self, filter_fd: int) -> NoReturn:
        """Let each held call go on when its delay is over."""
        with self._changed:
            while True:
                if not self._held:
                    self._changed.wait()
                    continue
                if self._delay_s and not self._has_reported:
                    self._has_reported = True
                    self._report_effect()
                call, began_s = min(self._held.values(), key=lambda held: held.began_s)
                left_s = began_s + self._delay_s - time.monotonic()
                if left_s > 0:
                    self._changed.wait(min(left_s, threading.TIMEOUT_MAX))
                else:
                    del self._held[call.thread_id]
                    answer(filter_fd, call)


def waits_for_disk(call: SystemCall) -> bool:
    """Return whether a call is a sync, or a write that includes one."""
    index, flags = SYNC_FLAGS.get(call.name, (0, 0))
    if call.name in SYNCS or call.arguments[index] & flags:
        return True
    return call.name in WRITES and _is_synchronous_file(call.thread_id, call.arguments[0] & INT_MASK)


def position_and_flags(thread_id: int, descriptor: int) -> tuple[int, int]:
    """Return the offset of an open file, and its flags, such as O_APPEND. Raises OSError."""
    with open(f"/proc/{thread_id}/fdinfo/{descriptor}", "rb", buffering=0) as info:
        _, position, _, flags, *_ = info.read().split()  # Such as "pos: 12 flags: 0102 ...".
    return int(position), int(flags, base=8)


def _is_synchronous_file(thread_id: int, descriptor: int) -> bool:
    try:
        with access_to_process(thread_id):
            if not stat.S_ISREG(os.stat(f"/proc/{thread_id}/fd/{descriptor}").st_mode):
                return False
            _, flags = position_and_flags(thread_id, descriptor)
    except OSError:  # The descriptor is not open, or the process has ended or hides its files.
        return False
    return bool(flags & os.O_DSYNC)  # O_SYNC includes this bit.
