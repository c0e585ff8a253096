"""Removes the System V shared memory of killed PostgreSQL servers, which would stay until the next reboot.

A restarted server cleans up after its predecessor, so only the last server in each data directory leaks segments.
That server has left its lock file, postmaster.pid, from which we learn which segments were its own.
"""

import ctypes
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

from chaosctl.support.libc import libc

LOCK_FILE_PATTERNS = ("postmaster.pid", "*/postmaster.pid", "*/*/postmaster.pid")

# Lines of postmaster.pid, counted from 0. See PostgreSQL's pidfile.h.
PID_LINE = 0
SEGMENT_LINE = 6  # The key and the ID of the server's main segment.


def remove_shared_memory(folder: Path) -> None:
    """Remove the segments of all servers whose data is in this folder, or up to two levels below it."""
    with suppress(OSError):  # A disk without power cannot be read.
        for pattern in LOCK_FILE_PATTERNS:
            for lock_file in folder.glob(pattern):
                _remove_segments(lock_file)


def _remove_segments(lock_file: Path) -> None:
    lines = lock_file.read_bytes().splitlines()
    if len(lines) <= SEGMENT_LINE:  # The server was killed early in its start.
        return
    pid = lines[PID_LINE].lstrip(b"-")  # It is negative in single-user mode.
    recorded_ids = lines[SEGMENT_LINE].split()[1:]
    segment_ids = _segments_created_by(pid) if sys.platform == "linux" else _main_segment(lines[SEGMENT_LINE])
    # The lock file names only the main segment, so we find the others by the pid of their creator. But Linux may have
    # given that pid to another program since. We trust it only if it also created the main segment.
    if segment_ids.intersection(recorded_ids):
        options = [word for segment_id in segment_ids for word in ("-m", segment_id.decode())]
        # In a container, not even root may remove the segments of another user.
        subprocess.run(["ipcrm", *options], user=lock_file.stat().st_uid, capture_output=True, check=False)


def _main_segment(line: bytes) -> set[bytes]:
    """Return the segment that has the recorded key now. On macOS, a server has no other, and the machine only 32."""
    return {b"%d" % libc().shmget(int(key), ctypes.c_size_t(0), 0) for key in line.split()[:1]}


def _segments_created_by(pid: bytes) -> set[bytes]:
    segment_ids = set()
    for line in Path("/proc/sysvipc/shm").read_bytes().splitlines():
        _key, segment_id, _mode, _size, creator_pid, *_ = line.split()
        if creator_pid == pid:
            segment_ids.add(segment_id)
    return segment_ids
