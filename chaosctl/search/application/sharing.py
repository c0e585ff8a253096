"""Finds what the programs of an instance use, and those of a second instance on this machine would use too.

It runs in the process of the instance. It cannot see a file that only the program's code names, if that file is outside
the program's folder and closed again. A fixed port in the ephemeral range shows only when a second instance fails.
"""

import os
import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import islice
from pathlib import Path

from chaosctl.analysis.history.files.folder import LATEST_LINK
from chaosctl.experiment.model import Experiment
from chaosctl.services.adapter.commands import ABSOLUTE_PATH
from chaosctl.services.linux.addresses import EPHEMERAL_RANGE_FILE
from chaosctl.services.linux.process_tree import descendants
from chaosctl.support.masking import expand, mask

MAX_SCANNED_FILES = 30_000
"""For each folder."""

SKIPPED_FOLDERS = ("__pycache__", "node_modules", "site-packages")
"""They are large, and have code."""

LISTENING = "0A"
"""The state of a socket in /proc/net/tcp."""


def why_not_twice(experiment: Experiment, run_folder: Path, since_s: float) -> str:
    """Return why no second instance may run, or "". A file counts if it was written after the time `since_s`."""
    if experiment.system.compose:  # Containers have their own network, and copies of the project's files.
        return ""
    programs = descendants(os.getpid())
    if port := min(_fixed_ports(programs), default=None):
        return f"all would listen at port {port}. Use {{port:{port}}} in its place"
    if file := min(_written_files(experiment, programs, run_folder.resolve(), since_s), default=None):
        return f"all would share {mask(str(file))}. Put it below {{data}}"
    return ""


def _fixed_ports(programs: list[int]) -> Iterator[int]:
    """Yield the ports that neither chaosctl nor Linux has chosen. Those of a private network are not listed here."""
    sockets = {target for _link, target in _descriptors(programs)}
    reserved = re.findall(r"@chaosctl-port-([0-9]+)", Path("/proc/net/unix").read_text(errors="replace"))
    first_ephemeral, last_ephemeral = map(int, EPHEMERAL_RANGE_FILE.read_text().split())
    for table in Path("/proc/net").glob("tcp*"):
        for row in map(str.split, table.read_text().splitlines()[1:]):
            port = int(row[1].rpartition(":")[2], 16)
            is_chosen = str(port) in reserved or first_ephemeral <= port <= last_ephemeral
            if row[3] == LISTENING and f"socket:[{row[9]}]" in sockets and not is_chosen:
                yield port


def _written_files(experiment: Experiment, programs: list[int], run_folder: Path, since_s: float) -> set[Path]:
    """Return the new files outside `{data}` that programs have open, or that are where they might write."""

    def newer(files: Iterable[Path]) -> set[Path]:
        return {file for file in files if _is_newer(file, since_s) and run_folder not in file.parents}

    services = [service for service in experiment.system.services.values() if service.start]
    words = [str(word) for service in services for word in (*service.environment.values(), *(service.start or ()))]
    words += map(str, experiment.system.environment.values())
    places = {Path("/", path) for word in expand(words) for path in ABSOLUTE_PATH.findall(word)}
    places |= {Path(service.folder) for service in services if service.folder}
    found = newer(file for place in places for file in islice(_walk(place.resolve()), MAX_SCANNED_FILES))
    if found:  # Those that another process writes are not the application's, such as a `tee` of our output.
        found -= _open_for_writing(int(path.name) for path in Path("/proc").glob("[0-9]*"))
    return found | newer(_open_for_writing(programs) - _open_for_writing([os.getpid()]))


def _walk(place: Path) -> Iterator[Path]:
    yield place
    for folder, subfolders, names in os.walk(place):
        subfolders[:] = [
            name
            for name in subfolders
            if not (name.startswith(".") or name in SKIPPED_FOLDERS)
            and not os.path.islink(Path(folder, name, LATEST_LINK))  # Results.
        ]
        yield from (Path(folder, name) for name in names)


def _open_for_writing(pids: Iterable[int]) -> set[Path]:
    files = set()
    for link, target in _descriptors(pids):
        with suppress(OSError):
            if target.startswith("/") and not target.startswith(("/dev/", "/proc/")) and link.lstat().st_mode & 0o200:
                files.add(Path(target))
    return files


def _descriptors(pids: Iterable[int]) -> Iterator[tuple[Path, str]]:
    for pid in pids:
        with suppress(OSError):  # The process has ended, or is another user's.
            for link in Path(f"/proc/{pid}/fd").iterdir():
                with suppress(OSError):
                    yield link, str(link.readlink())


def _is_newer(file: Path, time_s: float) -> bool:
    with suppress(OSError):
        return file.is_file() and file.stat().st_mtime >= time_s
    return False
