"""Reads the files that Linux has for each thread in /proc.

A run reads hundreds of them per second. Python's file objects and paths would cost more than the reads, so this module
uses descriptors.
"""

import os

READ_BYTES = 4096


def read_thread_files(pid: int, name: str, max_threads: int | None = None) -> dict[str, bytes]:
    """Return the file `name` of each thread of a process, by the thread's ID. Threads that have exited are left out."""
    try:
        threads = os.listdir(f"/proc/{pid}/task")
    except OSError:  # The process has exited, or this system has no such folder.
        return {}
    contents = {}
    for thread in threads[:max_threads]:
        try:
            contents[thread] = _read(f"/proc/{pid}/task/{thread}/{name}")
        except OSError:  # The thread has exited, or this kernel has no such file.
            continue
    return contents


def _read(path: str) -> bytes:
    descriptor = os.open(path, os.O_RDONLY)
    try:
        content = b""
        while chunk := os.read(descriptor, READ_BYTES):
            content += chunk
        return content
    finally:
        os.close(descriptor)
