"""Removes the System V shared memory of killed PostgreSQL servers, which Linux would keep until it reboots.

A restarted server cleans up after its predecessor, so only the last server in each data directory leaks segments.
"""

from contextlib import suppress
from pathlib import Path

from chaosctl.linux.namespaces import call

IPC_RMID = 0


def remove_shared_memory(folder: Path) -> None:
    """Remove the segments of all servers whose data is in this folder, or up to two levels below it."""
    with suppress(OSError):  # A disk without power cannot be read.
        for lock_file in [file for depth in range(3) for file in folder.glob("*/" * depth + "postmaster.pid")]:
            lines = lock_file.read_bytes().splitlines()
            if len(lines) > 6:  # See PostgreSQL's pidfile.h: line 1 is the pid, line 7 a segment's key and id.
                _remove_segments(lines[0].lstrip(b"-"), lines[6].split()[1:])


def _remove_segments(pid: bytes, known_ids: list[bytes]) -> None:
    rows = map(bytes.split, Path("/proc/sysvipc/shm").read_bytes().splitlines())
    ids = {segment for _key, segment, _mode, _size, creator, *_ in rows if creator == pid}
    if ids.intersection(known_ids):  # Otherwise the pid has been reused.
        for segment in ids:
            call("shmctl", int(segment), IPC_RMID, None)
