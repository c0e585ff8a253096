"""Removes the System V shared memory of killed PostgreSQL servers, which Linux would keep until it reboots.

A restarted server cleans up after its predecessor, so only the last server in each data directory leaks segments.
"""

from contextlib import suppress
from pathlib import Path

from chaosctl.linux.namespaces import call_libc

IPC_RMID = 0

PID_LINE, SEGMENT_LINE = 0, 6
"""Lines of postmaster.pid, from 0: the server's pid, and a segment's key and ID. See PostgreSQL's pidfile.h."""

LOCK_FILES = ("postmaster.pid", "*/postmaster.pid", "*/*/postmaster.pid")


def remove_shared_memory(folder: Path) -> None:
    """Remove the segments of all servers whose data is in this folder, or up to two levels below it."""
    with suppress(OSError):  # A disk without power cannot be read.
        for pattern in LOCK_FILES:
            for lock_file in folder.glob(pattern):
                _remove_segments(lock_file)


def _remove_segments(lock_file: Path) -> None:
    lines = lock_file.read_bytes().splitlines()
    if len(lines) <= SEGMENT_LINE:  # The server was killed early in its start.
        return
    pid = lines[PID_LINE].lstrip(b"-")  # It is negative in single-user mode.
    recorded_ids = lines[SEGMENT_LINE].split()[1:]
    segment_ids = _segments_created_by(pid)
    if segment_ids.intersection(recorded_ids):  # Otherwise the pid has been reused.
        for segment_id in segment_ids:
            call_libc("shmctl", int(segment_id), IPC_RMID, None)


def _segments_created_by(pid: bytes) -> set[bytes]:
    rows = (line.split() for line in Path("/proc/sysvipc/shm").read_bytes().splitlines())
    return {segment_id for _key, segment_id, _mode, _size, creator, *_ in rows if creator == pid}
