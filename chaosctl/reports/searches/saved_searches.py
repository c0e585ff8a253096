"""Finds the searches and comparisons in a results folder, and tells whether a run came after them.

A search that passes records no run, so its document is all that there is to report.
"""

import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from chaosctl.recording.files.folder import LAST_COMMAND_FILE, RUN_FILE, safe_join
from chaosctl.recording.files.origin import read_origin
from chaosctl.recording.files.run_lookup import read_last_command, runs_of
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
    return sorted(file for file in files if not file.parent.is_symlink())  # Skip the link `latest`.


def newest_document(folder: Path) -> Path | None:
    """Return the document of the search or comparison that a folder stands for, or None if it stands for a run.

    It is either the folder of that document, or RESULTS/EXPERIMENT. Raises BadInput if a document is damaged.
    """
    for name in (*(f"{command}.json" for command in SEARCH_COMMANDS), *COMPARISON_FILES):
        if not (folder / RUN_FILE).exists() and (folder / name).exists():
            return safe_join(folder, name)
    files = [file for name in SEARCH_COMMANDS for file in folder.glob(f"{name}/{name}.json")]
    files += comparison_files(folder)[-1:]
    for file in sorted(files, key=_written_ns, reverse=True):
        if file.name in COMPARISON_FILES:  # A review shares its folder with the runs of the same name.
            if all(run.name < file.parent.name for run in runs_of(folder)):
                return safe_join(file.parent, file.name)
        elif is_after_all_runs(FinishedSearch.read(safe_join(folder, file.stem, file.name))):
            return file
    return None


def is_after_all_runs(search: FinishedSearch) -> bool:
    """Return whether no run came after this search. Names tell that, because a download loses the times of files."""
    names = [run.name for run in runs_of(search.folder)]
    last_seen = search.document.get("newest_run", "")
    if last_seen in names:
        return last_seen == names[-1]
    return all(name < last_seen for name in names)  # That run was deleted. A name begins with the time of its run.


def documents_since_last_run(results: Path) -> list[Path]:
    """Return the newest document of each experiment, if it came after the last `chaosctl run`. The newest is last.

    Only the times of files order the results of different experiments. Raises BadInput if a document is damaged.
    """
    experiments = [folder for folder in _experiments(results) if any(folder.glob("*/*.json"))]
    last_run_ns = max((_last_own_run_ns(folder) for folder in experiments), default=0)
    with suppress(BadInput):
        if read_last_command(results).errors:  # Such a command may have left no run.
            last_run_ns = max(last_run_ns, _written_ns(results / LAST_COMMAND_FILE))
    documents = []
    for folder in experiments:
        candidates = [*search_files(folder), *comparison_files(folder)]
        if any(_written_ns(file) >= last_run_ns for file in candidates) and (file := newest_document(folder)):
            documents.append(file)
    return sorted(documents, key=_written_ns)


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


def _last_own_run_ns(experiment: Path) -> int:
    """Return when the newest run ended that no search has recorded, or 0 if there is none."""
    run = next(filter(read_origin, reversed(runs_of(experiment))), None)
    return 0 if run is None else _written_ns(run / RUN_FILE)


def _written_ns(file: Path) -> int:
    return file.lstat().st_mtime_ns
