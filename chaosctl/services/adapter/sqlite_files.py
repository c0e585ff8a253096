"""Finds the SQLite files that were written since some time, by their content. No traffic shows such a store.

It is also a script for containers, `sqlite_files.py TIME PLACE...`, and so needs only the library of Python 3.9.
"""

import os
import sys
from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import islice

HEADER = b"SQLite format 3\0"

CONTAINER_ROOT = "/proc/1/root"

MAX_FILES = 200_000
"""For each place."""

CODE_FOLDERS = ("__pycache__", "node_modules", "site-packages", ".git")
KERNEL_FOLDERS = (f"{CONTAINER_ROOT}/proc", f"{CONTAINER_ROOT}/sys")


def written_since(time_s: float, places: Iterable[str]) -> list[str]:
    """Return the databases that are among these files or below these folders."""
    found = set()
    for place in places:
        for file in islice(_files(place), MAX_FILES):
            with suppress(OSError):
                status = os.stat(file)
                database = file.removesuffix("-wal")  # A commit may change only this log, which a reader leaves empty.
                if status.st_mtime >= time_s and status.st_size and _has_header(database):
                    found.add(database)
    return sorted(found)


def _files(place: str) -> Iterator[str]:
    yield from (place, f"{place}-wal")
    for folder, subdirectories, names in os.walk(place):
        if folder in KERNEL_FOLDERS or os.path.isfile(f"{folder}/latest/run.json"):  # The latter has other runs.
            subdirectories.clear()
            continue
        subdirectories[:] = [name for name in subdirectories if name not in CODE_FOLDERS]
        yield from (f"{folder}/{name}" for name in names)


def _has_header(path: str) -> bool:
    with open(path, "rb", opener=_open_unnoticed) as file:
        return file.read(len(HEADER)) == HEADER


def _open_unnoticed(path: str, flags: int) -> int:
    """Keep the time of the last access, by which a search tells a log from a file that programs read."""
    try:
        return os.open(path, flags | getattr(os, "O_NOATIME", 0))
    except PermissionError:  # Only the owner may do that.
        return os.open(path, flags)


if __name__ == "__main__":
    os.listdir(CONTAINER_ROOT)  # Fails without access, which would otherwise look like no file.
    sys.stdout.write("\n".join(written_since(float(sys.argv[1]), sys.argv[2:])))
