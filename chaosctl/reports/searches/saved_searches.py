"""Finds the searches and comparisons in a results folder, and tells whether a run came after them.

A search that passes records no run, so its document is all that there is to report.
"""

import os
from collections.abc import Iterator
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path

from chaosctl.recording.files.folder import LAST_COMMAND_FILE, LATEST_LINK, ORIGIN_FILE, RUN_FILE, safe_join
from chaosctl.recording.files.origin import origin_written_at, read_origin
from chaosctl.recording.files.run_lookup import read_last_command
from chaosctl.recording.files.run_order import LONG_AGO, runs_of, start_of, start_order
from chaosctl.reports.searches.finished_search import FinishedSearch
from chaosctl.support.errors import BadInput

SEARCH_COMMANDS = ("explore", "sweep", "verify")
COMPARISON_FILES = ("compare.json", "review.json")

RESUME_ADVICE = "To resume its simulations, run the same command again."


def search_files(experiment: Path) -> list[Path]:
    """Return the documents of all searches in RESULTS/EXPERIMENT, of whatever origin."""
    return [file for name in SEARCH_COMMANDS for file in sorted(experiment.glob(f"{name}*/{name}.json"))]


def comparison_files(folder: Path) -> list[Path]:
    """Return the documents of the comparisons and design reviews in RESULTS/EXPERIMENT, the oldest first."""
    files = [file for name in COMPARISON_FILES for file in folder.glob(f"*/{name}")]
    files = [file for file in files if not file.parent.is_symlink()]
    originals = [file for file in files if file.parent.name != LATEST_LINK]  # An upload turns that link into a copy.
    return sorted(originals or files, key=_comparison_order)


def newest_document(folder: Path) -> Path | None:
    """Return the document of the search or comparison that a folder stands for, or None if it stands for a run.

    It is either the folder of that document, or RESULTS/EXPERIMENT. Raises BadInput if a document is damaged.
    """
    for name in (*(f"{command}.json" for command in SEARCH_COMMANDS), *COMPARISON_FILES):
        if not (folder / RUN_FILE).exists() and (folder / name).exists():
            return safe_join(folder, name)
    files = [file for name in SEARCH_COMMANDS for file in folder.glob(f"{name}/{name}.json")]
    files += comparison_files(folder)[-1:]
    for file in sorted(files, key=_saved_at, reverse=True):
        if is_after_all_runs(safe_join(folder, file.parent.name, file.name)):
            return file
    return None


def is_after_all_runs(file: Path) -> bool:
    """Return whether no run of its experiment came after a search or comparison. Raises BadInput if it is damaged."""
    runs = runs_of(file.parent.parent)
    if not runs:
        return True
    newest_start, *_ = start_order(runs[-1])
    if ended_at := origin_written_at(file.parent):
        return newest_start < ended_at

    # An older chaosctl recorded no time, and a download loses those of files. Only the names of folders are left.
    if file.name in COMPARISON_FILES:
        return start_order(runs[-1]) < start_order(file.parent)
    last_seen = FinishedSearch.read(file).document.get("newest_run", "")
    if any(run.name == last_seen for run in runs):
        return last_seen == runs[-1].name
    last_start = start_of(Path(last_seen))  # That run was renamed or deleted.
    return bool(last_start) and start_of(runs[-1]) <= last_start


def documents_since_last_run(results: Path) -> list[Path]:
    """Return the newest document of each experiment, if it came after the last `chaosctl run`. The newest is last.

    Raises BadInput if a document is damaged.
    """
    experiments = _experiments(results)
    candidates = {folder: [*search_files(folder), *comparison_files(folder)] for folder in experiments}
    if not any(candidates.values()):
        return []
    last_run_at = max(map(_last_own_run_at, experiments))
    with suppress(BadInput):
        if read_last_command(results).errors:  # Such a command may have left no run.
            last_run_at = max(last_run_at, _saved_at(results / LAST_COMMAND_FILE))
    documents = []
    for folder, files in candidates.items():
        if any(_saved_at(file) >= last_run_at for file in files) and (file := newest_document(folder)):
            documents.append(file)
    return sorted(documents, key=_saved_at)


def unfinished_searches(experiment: Path) -> Iterator[Path]:
    """Yield the folders of the searches that were killed or are still running, such as RESULTS/EXPERIMENT/sweep.

    Such a search has a log of its seeds, and has saved no document since.
    """
    for command in SEARCH_COMMANDS:
        with suppress(OSError, BadInput):
            folder = safe_join(experiment, command)
            saved_ns = max(map(_written_ns, folder.glob(f"{command}.json")), default=0)
            if any(_written_ns(log) > saved_ns for log in folder.glob("seeds-*.jsonl")):
                yield folder


def _experiments(results: Path) -> list[Path]:
    return [folder for folder in sorted(results.glob("*")) if os.path.isdir(folder) and not folder.is_symlink()]


def _comparison_order(file: Path) -> tuple[datetime, str]:
    started_at, *_ = start_order(file.parent)
    return origin_written_at(file.parent) or started_at, file.parent.name


def _last_own_run_at(experiment: Path) -> datetime:
    """Return the time of the newest run that no search has recorded, or LONG_AGO if there is none."""
    run = next(filter(read_origin, reversed(runs_of(experiment))), None)
    return LONG_AGO if run is None else _saved_at(run / ORIGIN_FILE)


def _saved_at(file: Path) -> datetime:
    """Return the recorded time of the result to which a file belongs. An older result has only that of the file."""
    return origin_written_at(file.parent) or datetime.fromtimestamp(file.lstat().st_mtime, UTC)


def _written_ns(file: Path) -> int:
    return file.lstat().st_mtime_ns
