"""Finds the run folders that a command such as `chaosctl report` should read.

Each run has a folder such as `results/bully-leader-crash/2026-07-01T120000Z-42`: experiment, start time and seed.
`run_order.py` decides which is the newest. The link `latest` beside them is for people and scripts: it may be stale, so
we take its name to mean the newest run. Results may come from another machine, so no link may lead out of them.

The user may name runs by path, by experiment or as `latest` (`find_runs`). Reports for CI cover everything that the
previous command did, so a command with several runs or an error leaves a record of them (`CommandRuns`).
"""

import difflib
import os
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

import msgspec

from chaosctl.experiment.library import resolve_name
from chaosctl.recording.files.folder import (
    LAST_COMMAND_FILE,
    LATEST_LINK,
    RUN_FILE,
    leaves_folder,
    read_json,
    safe_join,
    validate_json,
    write_json,
)
from chaosctl.recording.files.run_order import runs_of, start_of, start_order
from chaosctl.recording.files.stored_run import is_unexpected
from chaosctl.support.error_messages import cannot_read
from chaosctl.support.errors import BadInput, resolve_all

# Finding the runs that a user names.


def find_runs(names: Sequence[str], results: Path) -> list[Path]:
    """Return the run folder for each name, or the newest run if there are no names.

    A name is a path (also relative to `results`), `latest`, or an experiment such as "bully/leader-crash", which means
    its newest run. BadInput lists all names that were not found.
    """
    if not names:
        return [_newest_run(results)]
    return resolve_all(lambda name: _find_run(name, results), names)


def default_run(results: Path) -> Path:
    """Return the run to show if the user names none: the last command's first unexpected run, or else the newest."""
    for run in read_last_command(results).folders(results):
        if run.is_dir() and is_unexpected(run):
            return run
    return _newest_run(results)


def is_latest(run: Path) -> bool:
    """Return whether a run lies in the folder of an experiment, whose name then stands for it."""
    if not os.path.lexists(run.parent / LATEST_LINK):
        return False
    return any(newest.resolve() == run.resolve() for newest in runs_of(run.parent)[-1:])


def find_experiment_folder(name: str, results: Path) -> Path:
    """Return RESULTS/EXPERIMENT for the name of an experiment or of one of its runs. Raises BadInput."""
    try:
        run = find_runs([name], results)[0]
    except BadInput:
        folders = experiment_folders(name, results)
        if not folders:
            raise
        _reject_links_in_results(folders[0], results)
        return folders[0]
    return run.parent if run.name else run.resolve().parent


def experiment_folders(name: str, results: Path) -> list[Path]:
    """Return the folders that a name may mean, as far as they exist. Its own path comes first."""
    return [path for path in (Path(name), *_folders_by_name(name, results)) if os.path.isdir(path)]


def _folders_by_name(name: str, results: Path) -> list[Path]:
    """A name such as "paxos" may be short for a built-in experiment, and may also name one of the user's own."""
    return [results / name, *(results / each.replace("/", "-") for each in (name, resolve_name(name)) if each)]


def _find_run(name: str, results: Path) -> Path:
    if name == LATEST_LINK and not Path(name).exists():
        return _newest_run(results)

    for paths in ([Path(name)], _folders_by_name(name, results)):
        try:
            found = [_run_at(_follow_latest_link(path, results)) for path in paths]
        except (OSError, ValueError) as error:  # ValueError: a null byte in the name, or a `latest` that is no text.
            raise BadInput(f"{name}: cannot be read: {error}") from error
        runs = [run for run in found if run is not None]
        if runs:
            return max(runs, key=start_order)
    raise _no_such_run_error(name, results)


def _run_at(folder: Path) -> Path | None:
    """Return the folder if it is a run, or else the newest run in it, if any."""
    if (folder / RUN_FILE).is_file():
        return folder
    runs = runs_of(folder)
    return runs[-1] if runs else None


def _no_such_run_error(name: str, results: Path) -> BadInput:
    if Path(name).exists():
        return BadInput(f"{name}: not a run directory. It has no {RUN_FILE}.")
    experiments = [path.name for path in results.glob("*") if path.is_dir()]
    similar_names = difflib.get_close_matches(name, experiments, n=1)
    hint = f'; did you mean "{similar_names[0]}"?' if similar_names else ""
    return BadInput(f"{name}: no such run in {results}{hint}")


def _follow_latest_link(path: Path, results: Path) -> Path:
    """Return the folder that a path refers to. Raises BadInput if a link leads out of the results."""
    if path.name != LATEST_LINK:
        _reject_links_in_results(path, results)
        return path

    experiment = path.parent
    _reject_links_in_results(experiment, results)
    if path.is_symlink():
        safe_join(experiment, str(path.readlink()))  # Rejects a link to anything but a sibling.
    elif path.is_file():  # On a system without symlinks, `latest` is a file that contains the run's name.
        safe_join(experiment, path.read_text(encoding="utf-8").strip())
    return experiment


def _reject_links_in_results(path: Path, results: Path) -> None:
    """Raise BadInput if a path passes a link below `results`. A path outside is the user's own choice."""
    whole_path, whole_results = Path(os.path.abspath(path)), os.path.abspath(results)
    if whole_path.is_relative_to(whole_results):  # `relpath` would raise if they are on different drives.
        safe_join(results, *whole_path.relative_to(whole_results).parts)


def _newest_run(results: Path) -> Path:
    runs = _all_runs(results)
    if not runs:
        raise BadInput(f"{results}: contains no runs. Run `chaosctl run EXPERIMENT` first.")
    return max(runs, key=start_order)


def _all_runs(results: Path) -> list[Path]:
    runs = []
    try:
        for experiment in results.glob("*"):
            if not experiment.is_symlink():
                runs += runs_of(experiment)
    except OSError as error:
        raise cannot_read(results, error) from error
    return runs


# The record of the last command.


class CommandRuns(msgspec.Struct):
    """What one command did, so that the reports for CI agree with its exit code."""

    runs: list[tuple[str, str]] = []
    """The folder of each run, as (experiment folder, run folder)."""
    errors: dict[str, str] = {}
    """The error of each experiment that could not run."""
    newest: list[str] = []
    """The newest runs when the command ended. If they are others now, this record is out of date.

    We keep all that started in the same second, because the name of a deleted run tells its start no more exactly.
    """

    def add(self, folder: Path) -> None:
        """Record that the command made the run in this folder."""
        self.runs.append((folder.parent.name, folder.name))

    def folders(self, results: Path) -> list[Path]:
        """Return the folders of the command's runs."""
        return [safe_join(results, experiment, run) for experiment, run in self.runs]


def save_command(results: Path, command: CommandRuns) -> None:
    """Record the runs and errors of a command. A single run needs no record if its name shows it is the newest."""
    if command.errors:  # An invalid experiment ends the command before any run has created the folder.
        with suppress(OSError):
            results.mkdir(parents=True, exist_ok=True)
    if not results.is_dir() or not os.access(results, os.W_OK):
        # Writing would raise an error, which would hide the error that the command is about to report.
        return
    newest = _newest_run_names(results)
    is_ambiguous = bool(command.runs) and len(newest) > 1
    if command.errors or len(command.runs) > 1 or is_ambiguous:
        write_json(results / LAST_COMMAND_FILE, msgspec.structs.replace(command, newest=newest))
    else:
        (results / LAST_COMMAND_FILE).unlink(missing_ok=True)


def read_last_command(results: Path) -> CommandRuns:
    """Return the runs and errors of the last command. Raises BadInput if there are none."""
    file = safe_join(results, LAST_COMMAND_FILE)
    if file.is_file():
        command = validate_json(file, read_json(file), CommandRuns)
        if any(leaves_folder(experiment) or leaves_folder(run) for experiment, run in command.runs):
            raise BadInput(f"{file}: invalid run file: it names a directory outside {results}.")
        if _is_current(command, results):
            return command

    # Without a current record, the last command made a single run.
    command = CommandRuns()
    command.add(_newest_run(results))
    return command


def _is_current(command: CommandRuns, results: Path) -> bool:
    """Return whether no run came after a command, and something is left of it. Its runs may have been deleted since."""
    newest = _newest_run_names(results)
    if newest == command.newest:
        return True
    last_start = max((start_of(Path(name)) for name in command.newest), default="")
    is_left = bool(command.errors) or any(run.is_dir() for run in command.folders(results))
    return is_left and all(name in command.newest or start_of(results / name) < last_start for name in newest)


def _newest_run_names(results: Path) -> list[str]:
    """Return the runs that started in the same second as the newest one, as "experiment/run", sorted."""
    try:
        runs = _all_runs(results)
    except BadInput:
        return []
    starts = {run: start_of(run) for run in runs}
    last_start = max(starts.values(), default="")
    return sorted(run.relative_to(results).as_posix() for run in runs if starts[run] == last_start)
