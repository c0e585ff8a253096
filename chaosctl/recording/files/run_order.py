"""Which runs the folder of an experiment has, and in which order they started. Every reader asks `start_order`.

Users rename runs, and a cache or a download resets the times of files, so the order comes from `started_at` in
run.json. If that is missing, because the run is damaged or older than format 6, we take the last moment at which the
run may have started, so that no earlier run can stand for it:

    its folder has a name such as "2026-07-01T120000Z-42"    the end of that second
    its folder was renamed                                   the time of its oldest file

A copy moves the time of a file forward, where a pass would hide a later failure. So a renamed run without `started_at`
counts as the oldest if it was as expected.
"""

import os
import re
import stat
from contextlib import suppress
from datetime import UTC, datetime
from functools import lru_cache
from pathlib import Path

import msgspec

from chaosctl.recording.files.folder import DIGESTS_FILE, EVENTS_FILE, LATEST_LINK, RUN_FILE
from chaosctl.recording.files.stored_run import is_unexpected

RUN_NAME = re.compile(r"\d{4}-\d\d-\d\dT\d{6}Z(?=-)")

RUN_MARKS = (RUN_FILE, DIGESTS_FILE, EVENTS_FILE)
"""A folder with any of these files is a run, so one that has lost its run.json still counts."""

LONG_AGO = datetime.min.replace(tzinfo=UTC)

MAX_CACHED_STARTS = 50_000
"""A command orders the same runs several times. This is a choice, which only bounds the memory of the cache."""


def runs_of(experiment: Path) -> list[Path]:
    """Return the run folders in an experiment's folder, the oldest first. Damaged runs are among them."""
    try:
        with os.scandir(experiment) as entries:
            names = [entry.name for entry in entries if entry.is_dir(follow_symlinks=False) and _is_run(entry.path)]
    except (FileNotFoundError, NotADirectoryError, PermissionError):
        return []
    runs = [experiment / name for name in names if name != LATEST_LINK]
    if LATEST_LINK in names and not _is_copy(experiment / LATEST_LINK, runs):
        runs.append(experiment / LATEST_LINK)
    return sorted(runs, key=start_order)


def start_order(folder: Path) -> tuple[datetime, int, str]:
    """Return the sort key of a run or a comparison. If two have the same start, the last to end is the newer."""
    status = _status_of_run_file(folder)
    start = _recorded_start(folder, status) or _named_start(folder) or _assumed_start(folder)
    return start, status.st_mtime_ns if status else 0, folder.name


def start_of(folder: Path) -> str:
    """Return when a run started, such as "2026-07-01T12:00:00Z", or "" if neither its run.json nor its name says so.

    Such texts sort by time. The folder need not exist any more.
    """
    start = _recorded_start(folder, _status_of_run_file(folder)) or _named_start(folder)
    return start.isoformat(timespec="seconds").replace("+00:00", "Z") if start else ""


def _is_run(folder: str) -> bool:
    return any(os.path.lexists(f"{folder}/{name}") for name in RUN_MARKS)


def _is_copy(latest: Path, runs: list[Path]) -> bool:
    """Return whether a folder `latest`, which an upload has made of the link, only repeats one of these runs."""
    start = _recorded_start(latest, _status_of_run_file(latest))
    if start is None:
        return bool(runs)
    return any(_recorded_start(run, _status_of_run_file(run)) == start for run in runs)


class _Start(msgspec.Struct):
    """The part of run.json that orders runs. Decoding skips the rest, which keeps thousands of runs quick."""

    started_at: datetime


def _status_of_run_file(folder: Path) -> os.stat_result | None:
    with suppress(OSError, ValueError):  # ValueError: a null byte in a stored name.
        return os.lstat(f"{folder}/{RUN_FILE}")
    return None


def _recorded_start(folder: Path, status: os.stat_result | None) -> datetime | None:
    if status is None or not stat.S_ISREG(status.st_mode):
        return None
    return _read_start(f"{folder}/{RUN_FILE}", (status.st_ino, status.st_size, status.st_ctime_ns))


@lru_cache(MAX_CACHED_STARTS)
def _read_start(file: str, _version: tuple[int, ...]) -> datetime | None:
    """`_version` changes with the file, and so renews the cache. Whoever reads the whole run reports any damage."""
    with suppress(OSError, ValueError, OverflowError, RecursionError, msgspec.MsgspecError), open(file, "rb") as stream:
        return msgspec.json.decode(stream.read(), type=_Start).started_at.astimezone(UTC)
    return None


def _named_start(folder: Path) -> datetime | None:
    if match := RUN_NAME.search(folder.name):
        with suppress(ValueError):  # No such date.
            return datetime.fromisoformat(match[0]).replace(microsecond=999_999)
    return None


def _assumed_start(folder: Path) -> datetime:
    if is_unexpected(folder):
        with suppress(OSError, ValueError, OverflowError):
            return datetime.fromtimestamp(min(file.lstat().st_mtime for file in folder.iterdir()), UTC)
    return LONG_AGO
