"""Creates, finds and reads run folders.

    results/
        .last-command.json                the runs of the last command, if it had several or an error
        bully-leader-crash/               one folder per experiment
            latest                        a link to its newest run
            2026-07-01T120000Z-42/        one run: UTC time and seed
                experiment.toml, run.json                                         what ran
                history.jsonl, events.jsonl.gz, messages.jsonl.gz, faults.jsonl   what happened
                verdict.json, metrics.json, baseline.json                         what follows from it

Results are untrusted, because they may come from another machine. The only link that chaosctl follows is `latest`, and
only to a sibling folder. Functions that read raise BadInput for a damaged folder. Those that write raise RunError.
"""

import difflib
import json
import os
import re
import stat
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, TypeVar

import msgspec
import tomli

from chaosctl import progress
from chaosctl.errors import BadInput, Diagnostic, cannot_read, cannot_write
from chaosctl.experiment.subject import APPLICATION_TEXT, service_text
from chaosctl.history.event_types import MalformedEventError
from chaosctl.history.event_types.runner import RunnerEvent
from chaosctl.history.findings import BaselineComparison, Findings
from chaosctl.history.log_files import is_torn
from chaosctl.history.measurements import Measured, RunMetrics
from chaosctl.history.recording import Recording, RunInfo
from chaosctl.history.records import Event, FaultRow, MessageRow, StoredRows, read_operations, read_rows
from chaosctl.node.messages import RUNNER

FORMAT = 1
"""The version of the folder's layout, stored as `format` in run.json."""

EXPERIMENT = "experiment.toml"
RUN = "run.json"
VERDICT = "verdict.json"
METRICS = "metrics.json"
HISTORY = "history.jsonl"
EVENTS = "events.jsonl.gz"
MESSAGES = "messages.jsonl.gz"
FAULTS = "faults.jsonl"
BASELINE = "baseline.json"
HTML = "report.html"
JUNIT = "junit.xml"
LATEST = "latest"
LAST_COMMAND = ".last-command.json"


LOGS = (HISTORY, EVENTS, FAULTS, MESSAGES)

MAX_LOG_TAIL_BYTES = 65_536
"""How much `last_lines` reads from the end of a log."""

MAX_NAME_CHARS = 100
"""Leaves room for a suffix within the 255 bytes of a file name."""

T = TypeVar("T")


# Creating a run, and writing its files.


def create(results: Path, experiment: str, seed: int, started: str) -> Path:
    """Create the folder of a new run, and point `latest` at it.

    `started` is a UTC time such as "2026-07-01T12:00:00Z". If the name is taken, a number is appended.
    """
    parent = below(results, safe_name(experiment))
    stem = f"{safe_name(started.replace(':', ''))}-{seed}"
    try:
        parent.mkdir(parents=True, exist_ok=True)
        folder = _make_unique(parent, stem)
    except OSError as error:
        raise cannot_write(parent, error) from error
    _point_latest_at(folder)
    return folder


def write_json(path: Path, content: object) -> None:
    """Write indented JSON atomically."""
    indented = msgspec.json.format(msgspec.json.encode(content), indent=2)
    _write_atomically(path, indented + b"\n")


def write_text(path: Path, text: str) -> None:
    """Write UTF-8 text atomically."""
    _write_atomically(path, text.encode())


def _make_unique(parent: Path, stem: str) -> Path:
    """Create the folder `stem`, or else `stem-2` and so on. `mkdir` is atomic, so parallel runs never share one."""
    folder = parent / stem
    number = 1
    while True:
        try:
            folder.mkdir()
        except FileExistsError:
            number += 1
            folder = parent / f"{stem}-{number}"
        else:
            return folder


def _point_latest_at(folder: Path) -> None:
    """Replace `latest` atomically. On file systems without links, it is a text file with the folder's name."""
    latest = folder.parent / LATEST
    new = folder.parent / f".{LATEST}-{folder.name}"
    try:
        new.unlink(missing_ok=True)
        try:
            new.symlink_to(folder.name, target_is_directory=True)
        except (OSError, NotImplementedError):
            new.write_text(folder.name + "\n", encoding="utf-8")
        os.replace(new, latest)
    except OSError:  # In copied results, `latest` may be a real folder. The run works without the link.
        new.unlink(missing_ok=True)


def _write_atomically(path: Path, data: bytes) -> None:
    temporary = path.with_name(f".{path.name}.half")
    try:
        temporary.unlink(missing_ok=True)
        with temporary.open("xb") as file:  # Neither this nor `replace` follows a link.
            file.write(data)
        temporary.replace(path)
    except OSError as error:
        raise cannot_write(path, error) from error


# Reading a run.


class StoredService(msgspec.Struct):
    """The `[system.service]` table of a stored experiment."""

    start: list[str] = []
    endpoints: list[str] = []
    kind: str = ""
    options: dict[str, Any] = {}


class StoredSystem(msgspec.Struct):
    """The `[system]` table of a stored experiment."""

    broken: str = ""
    command: list[str] = []
    service: StoredService | None = None
    services: dict[str, StoredService] = {}
    options: dict[str, Any] = {}

    @property
    def yours(self) -> str:
        """The user's program, in a few words."""
        if self.services:
            return APPLICATION_TEXT
        if self.service is not None:
            return service_text(self.service.start, self.service.endpoints, self.service.kind)
        return f"your node {' '.join(self.command)}".strip()


class StoredExpect(msgspec.Struct):
    """The `[expect]` table of a stored experiment."""

    violates: list[str] = []


class StoredExperiment(msgspec.Struct):
    """The parts of experiment.toml that reports show. Unlike `experiment.load`, reading them runs no user's code."""

    description: str = ""
    highlight: list[str] = []
    system: StoredSystem = msgspec.field(default_factory=StoredSystem)
    expect: StoredExpect = msgspec.field(default_factory=StoredExpect)


class StoredRun(msgspec.Struct, frozen=True):
    """The content of a run folder. `verdict` and `metrics` are None if the run did not finish."""

    folder: Path
    about: dict[str, Any]
    """The content of run.json."""
    recording: Recording
    verdict: Findings | None
    metrics: RunMetrics | None
    experiment: StoredExperiment = msgspec.field(default_factory=StoredExperiment)
    baseline: BaselineComparison | None = None
    """None if the run was not compared with a baseline."""

    @property
    def is_worse(self) -> bool:
        """Whether the experiment is worse than its baseline. This is a failure even if the run passed."""
        return self.baseline is not None and self.baseline.worse > 0


@progress.step("Reading the run")
def read_run(folder: Path) -> StoredRun:
    """Read a run folder. For an interrupted run, `recording.complete` is false and its notes say what is missing."""
    for name in (EXPERIMENT, RUN, VERDICT, METRICS, BASELINE, *LOGS):
        below(folder, name)  # Rejects links and special files.

    about = _read_run_json(folder)
    info = _convert(folder / RUN, about["declared"], RunInfo)
    recording = read_recording(folder, info)
    _validate_runner_events(folder / EVENTS, recording.events)
    recording.notes = _what_is_missing(folder, has_finished=bool(about.get("complete")))
    recording.complete = not recording.notes

    metrics = _read_optional(folder / METRICS, dict[str, Measured])
    return StoredRun(
        folder,
        about,
        recording,
        verdict=_read_optional(folder / VERDICT, Findings),
        metrics=None if metrics is None else RunMetrics(metrics),
        experiment=_read_experiment(folder / EXPERIMENT),
        baseline=_read_optional(folder / BASELINE, BaselineComparison),
    )


@progress.step("Reading operations")
def read_recording(folder: Path, info: RunInfo) -> Recording:
    """Read the rows of a run folder. Events and messages are read only on demand."""
    return Recording(
        info,
        operations=list(read_operations(folder / HISTORY)),
        events=StoredRows(folder / EVENTS, Event),
        faults=list(read_rows(folder / FAULTS, FaultRow)),
        messages=lambda: read_rows(folder / MESSAGES, MessageRow),
    )


def last_lines(log: Path) -> list[str]:
    """Return the tail of a log of any size, or no lines if it cannot be read."""
    try:
        with log.open("rb") as file:
            size = file.seek(0, os.SEEK_END)
            file.seek(max(0, size - MAX_LOG_TAIL_BYTES))
            return file.read().decode(errors="replace").splitlines()
    except OSError:
        return []


def _read_run_json(folder: Path) -> dict[str, Any]:
    """Return the content of run.json, after checking that chaosctl wrote it in a format that this version reads."""
    if not folder.is_dir():
        problem = "not a folder" if folder.exists() else "no such folder"
        raise BadInput(f"{folder}: {problem}")

    about = _read_json(folder / RUN)
    if about is None:
        raise BadInput(f"{folder}: not a run folder. It has no {RUN}.")
    if not isinstance(about, dict) or "declared" not in about:
        raise BadInput([Diagnostic(str(folder / RUN), 1, 1, "", "not written by chaosctl: `declared` is missing.")])

    version = about.get("format", FORMAT)
    if not isinstance(version, int) or version > FORMAT:
        what = f"a newer chaosctl wrote this run (format {version}). This one reads formats up to {FORMAT}."
        raise BadInput([Diagnostic(str(folder / RUN), 1, 1, "format", what)])
    return about


def _validate_runner_events(file: Path, events: Iterable[Event]) -> None:
    """Raise BadInput if an event of the runner does not fit its type. Verdicts and reports rely on their fields."""
    types = RunnerEvent.subtypes()
    for line, row in enumerate(events, 1):
        if row.role == RUNNER and row.event in types:
            try:
                types[row.event].from_row(row)
            except MalformedEventError as error:
                raise BadInput([Diagnostic(str(file), line, 1, "", f"invalid {error}")]) from error


def _what_is_missing(folder: Path, *, has_finished: bool) -> list[str]:
    """Return a sentence for each sign that a run was interrupted."""
    notes = [f"The last line of {name} is incomplete." for name in LOGS if is_torn(folder / name)]
    if not has_finished:
        notes.append("The run did not finish. The report shows what was recorded.")
    return notes


def _read_experiment(path: Path) -> StoredExperiment:
    try:
        return msgspec.convert(tomli.loads(path.read_text(encoding="utf-8")), StoredExperiment)
    except FileNotFoundError:
        return StoredExperiment()
    except OSError as error:
        raise cannot_read(path, error) from error
    except (ValueError, RecursionError) as error:  # The errors of tomli and msgspec are ValueErrors.
        raise BadInput(f"{path}: invalid run file: {error}") from error


def _read_optional(path: Path, kind: type[T]) -> T | None:
    content = _read_json(path)
    return None if content is None else _convert(path, content, kind)


def _read_json(path: Path) -> Any:
    """Return a JSON file's content, or None if the file does not exist."""
    try:
        return json.loads(path.read_bytes())
    except FileNotFoundError:
        return None
    except OSError as error:
        raise cannot_read(path, error) from error
    except json.JSONDecodeError as error:
        raise BadInput([Diagnostic(str(path), error.lineno, error.colno, "", f"not JSON: {error.msg}")]) from error
    except (UnicodeDecodeError, RecursionError) as error:
        raise BadInput([Diagnostic(str(path), 1, 1, "", f"not JSON: {error}")]) from error


def _convert(path: Path, content: Any, kind: type[T]) -> T:
    try:
        return msgspec.convert(content, kind)
    except msgspec.ValidationError as error:
        raise BadInput([Diagnostic(str(path), 1, 1, "", f"invalid run file: {error}")]) from error


# Finding the runs that a user names.


def find_runs(names: Sequence[str], results: Path) -> list[Path]:
    """Return the run folder for each name, or the newest run if there are no names.

    A name is a path (also relative to `results`), `latest`, or an experiment such as "bully/leader-crash", which means
    its newest run. BadInput lists all names that were not found.
    """
    if not names:
        return [_newest_of_all(results)]
    runs = []
    diagnostics = []
    for name in names:
        try:
            runs.append(_find_run(name, results))
        except BadInput as error:
            diagnostics.extend(error.diagnostics)
    if diagnostics:
        raise BadInput(diagnostics)
    return runs


def _find_run(name: str, results: Path) -> Path:
    if name == LATEST and not Path(name).exists():
        return _newest_of_all(results)

    experiment_folder = results / name.replace("/", "-")
    for path in (Path(name), results / name, experiment_folder):
        try:
            run = _run_at(_resolve(path, results))
        except (OSError, ValueError) as error:  # ValueError: a null byte in the name, or a `latest` that is no text.
            raise BadInput(f"{name}: cannot be read: {error}") from error
        if run is not None:
            return run
    raise _no_such_run(name, results)


def _run_at(folder: Path) -> Path | None:
    """Return the folder if it is a run, or else the newest run in it, if any."""
    if (folder / RUN).is_file():
        return folder
    return max(_runs_in(folder), key=_start_order, default=None)


def _no_such_run(name: str, results: Path) -> BadInput:
    if Path(name).exists():
        return BadInput(f"{name}: not a run folder. It has no {RUN}.")
    experiments = [path.name for path in results.glob("*") if path.is_dir()]
    similar = difflib.get_close_matches(name, experiments, n=1)
    hint = f'; did you mean "{similar[0]}"?' if similar else ""
    return BadInput(f"{name}: no such run in {results}{hint}")


def _resolve(path: Path, results: Path) -> Path:
    """Return the folder that a path refers to. Raises BadInput if a link leads out of the results."""
    if path.name != LATEST:
        _reject_links_in_results(path, results)
        return path

    experiment = path.parent
    _reject_links_in_results(experiment, results)
    if path.is_symlink():
        below(experiment, str(path.readlink()))  # Rejects a link to anything but a sibling.
    elif path.is_file():  # Where symlinks fail, it is a file with the name.
        return below(experiment, path.read_text(encoding="utf-8").strip())
    return path


def _newest_of_all(results: Path) -> Path:
    try:
        experiments = [path for path in results.glob("*") if not path.is_symlink()]
        runs = [run for experiment in experiments for run in _runs_in(experiment)]
    except OSError as error:
        raise cannot_read(results, error) from error
    if not runs:
        raise BadInput(f"{results}: contains no runs. Run `chaosctl run EXPERIMENT` first.")
    return max(runs, key=_start_order)


def _runs_in(experiment: Path) -> list[Path]:
    """Return an experiment's run folders, without the link `latest`."""
    return [path.parent for path in experiment.glob(f"*/{RUN}") if not path.parent.is_symlink()]


def _start_order(run: Path) -> tuple[str, int]:
    """Sort key: the start time in the folder's name, then the time at which the run ended."""
    started, _, _seed = run.name.partition("Z-")
    ended_ns = (run / RUN).lstat().st_mtime_ns
    return started, ended_ns


# The record of the last command.


class CommandRuns(msgspec.Struct):
    """What one command did, so that the reports for CI agree with its exit code."""

    runs: list[tuple[str, str]] = []
    """The folder of each run, as (experiment folder, run folder)."""
    errors: dict[str, str] = {}
    """The error of each experiment that could not run."""
    newest: str = ""
    """The newest run when the command ended. If there is a newer one, this record is out of date."""

    def add(self, folder: Path) -> None:
        self.runs.append((folder.parent.name, folder.name))

    def folders(self, results: Path) -> list[Path]:
        return [below(results, experiment, run) for experiment, run in self.runs]


def save_command(results: Path, command: CommandRuns) -> None:
    """Record the runs and errors of a command. A single run needs no record, since it is the newest."""
    if command.errors:  # An invalid experiment ends the command before any run has created the folder.
        with suppress(OSError):
            results.mkdir(parents=True, exist_ok=True)
    if not results.is_dir() or not os.access(results, os.W_OK):  # A second error would hide the first.
        return
    if command.errors or len(command.runs) > 1:
        write_json(results / LAST_COMMAND, msgspec.structs.replace(command, newest=_newest_name(results)))
    else:
        (results / LAST_COMMAND).unlink(missing_ok=True)


def last_command(results: Path) -> CommandRuns:
    """Return the runs and errors of the last command. Raises BadInput if there are none."""
    file = below(results, LAST_COMMAND)
    if file.is_file():
        command = _convert(file, _read_json(file), CommandRuns)
        if any(_leaves_folder(experiment) or _leaves_folder(run) for experiment, run in command.runs):
            raise BadInput(f"{file}: invalid run file: it names a folder outside {results}.")
        if command.newest == _newest_name(results):
            return command

    # Without a current record, the last command made a single run.
    command = CommandRuns()
    command.add(_newest_of_all(results))
    return command


def _newest_name(results: Path) -> str:
    """Return the newest run as "experiment/run", or "" if there is none."""
    try:
        return _newest_of_all(results).relative_to(results).as_posix()
    except BadInput:
        return ""


# Paths from untrusted names.


def below(folder: Path, *names: str) -> Path:
    """Join untrusted names to a folder. Raises BadInput if the path leaves it or meets a link or a special file."""
    path = folder
    for name in names:
        if _leaves_folder(name) or "\0" in name:
            raise BadInput(f"{path}: invalid run file: {name!r} names something outside this folder.")
        path /= name
        if _is_link_or_special(path):
            raise BadInput(f"{path}: is a link or a special file, which chaosctl does not open in results. Remove it.")
    return path


def safe_name(name: str) -> str:
    """Reduce a name to letters, digits, dots, underscores and hyphens, for use as a file name."""
    hyphenated = re.sub(r"[^A-Za-z0-9._-]+", "-", name)
    trimmed = hyphenated.strip(".-")[:MAX_NAME_CHARS]
    return trimmed or "unnamed"


def _reject_links_in_results(path: Path, results: Path) -> None:
    """Raise BadInput if a path passes a link below `results`. A path outside is the user's own choice."""
    relative = Path(os.path.relpath(path, results))
    if not relative.is_relative_to(".."):
        below(results, *relative.parts)


def _leaves_folder(name: str) -> bool:
    return name == ".." or "/" in name


def _is_link_or_special(path: Path) -> bool:
    try:
        mode = path.lstat().st_mode
    except OSError:
        return False  # The code that uses the path reports this.
    return not (stat.S_ISREG(mode) or stat.S_ISDIR(mode))
