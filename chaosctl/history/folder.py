"""Creates, finds and reads run folders: results/<experiment>/<UTC time>-<seed>/.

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
from itertools import count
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


MAX_LOG_TAIL_BYTES = 65_536

T = TypeVar("T")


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
    """The parts of experiment.toml that reports show."""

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


def below(folder: Path, *names: str) -> Path:
    """Join untrusted names to a folder. Raises BadInput if the path leaves it or meets a link or a special file."""
    for name in names:
        if name == ".." or "/" in name or "\0" in name:
            raise BadInput(f"{folder}: invalid run file: {name!r} names something outside this folder.")
        folder /= name
        try:
            mode = folder.lstat().st_mode
        except OSError:
            continue  # The caller reports this when it uses the path.
        if not (stat.S_ISREG(mode) or stat.S_ISDIR(mode)):
            raise BadInput(
                f"{folder}: is a link or a special file, which chaosctl does not open in results. Remove it."
            )
    return folder


def safe_name(name: str) -> str:
    """Reduce a name to letters, digits, dots, underscores and hyphens, for use as a file name."""
    return re.sub(r"[^A-Za-z0-9._-]+", "-", name).strip(".-")[:100] or "unnamed"


def write_json(path: Path, content: Any) -> None:
    """Write indented JSON atomically."""
    _write_atomically(path, msgspec.json.format(msgspec.json.encode(content), indent=2) + b"\n")


def write_text(path: Path, text: str) -> None:
    """Write UTF-8 text atomically."""
    _write_atomically(path, text.encode())


def last_lines(log: Path) -> list[str]:
    """Return the tail of a log of any size, or no lines if it cannot be read."""
    try:
        with log.open("rb") as file:
            file.seek(max(0, file.seek(0, os.SEEK_END) - MAX_LOG_TAIL_BYTES))
            return file.read().decode(errors="replace").splitlines()
    except OSError:
        return []


@progress.step("Reading the run")
def read_run(folder: Path) -> StoredRun:
    """Read a run folder. For an interrupted run, `recording.complete` is false and its notes say what is missing."""
    for name in (EXPERIMENT, RUN, VERDICT, METRICS, BASELINE, HISTORY, EVENTS, MESSAGES, FAULTS):
        below(folder, name)  # Rejects links and special files.
    about = _read_run_json(folder)
    recording = read_recording(folder, _convert(folder / RUN, about.get("declared"), RunInfo))
    _validate_runner_events(folder / EVENTS, recording.events)
    torn = [name for name in (HISTORY, EVENTS, FAULTS, MESSAGES) if is_torn(folder / name)]
    recording.notes.extend(f"The last line of {name} is incomplete." for name in torn)
    recording.complete = not torn and bool(about.get("complete", False))
    if not about.get("complete", False):
        recording.notes.append("The run did not finish. The report shows what was recorded.")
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
        list(read_operations(folder / HISTORY)),
        StoredRows(folder / EVENTS, Event),
        list(read_rows(folder / FAULTS, FaultRow)),
        lambda: read_rows(folder / MESSAGES, MessageRow),
    )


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
        if any(name == ".." or "/" in name for names in command.runs for name in names):
            raise BadInput(f"{file}: invalid run file: it names a folder outside {results}.")
        if command.newest == _newest_name(results):
            return command
    command = CommandRuns()
    command.add(_newest_of_all(results))
    return command


def _write_atomically(path: Path, data: bytes) -> None:
    temporary = path.with_name(f".{path.name}.half")
    try:
        temporary.unlink(missing_ok=True)
        with temporary.open("xb") as file:  # Neither this nor `replace` follows a link.
            file.write(data)
        temporary.replace(path)
    except OSError as error:
        raise cannot_write(path, error) from error


def _make_unique(parent: Path, stem: str) -> Path:
    for attempt in count(1):
        folder = parent / (stem if attempt == 1 else f"{stem}-{attempt}")
        try:
            folder.mkdir()
        except FileExistsError:
            continue
        return folder
    raise AssertionError("count() does not end")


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


def _newest_name(results: Path) -> str:
    try:
        return _newest_of_all(results).relative_to(results).as_posix()
    except BadInput:
        return ""


def _find_run(name: str, results: Path) -> Path:
    if name == LATEST and not Path(name).exists():
        return _newest_of_all(results)
    for path in (Path(name), results / name, results / name.replace("/", "-")):
        try:
            candidate = _resolve(path, results)
            if (candidate / RUN).is_file():
                return candidate
            if runs := _runs_in(candidate):
                return max(runs, key=_start_order)
        except (OSError, ValueError) as error:  # ValueError: a null byte in the name, or a `latest` that is no text.
            raise BadInput(f"{name}: cannot be read: {error}") from error
    if Path(name).exists():
        raise BadInput(f"{name}: not a run folder. It has no {RUN}.")
    experiments = [path.name for path in results.glob("*") if path.is_dir()]
    similar = difflib.get_close_matches(name, experiments, 1)
    hint = f'; did you mean "{similar[0]}"?' if similar else ""
    raise BadInput(f"{name}: no such run in {results}{hint}")


def _resolve(path: Path, results: Path) -> Path:
    """Return the folder that a path refers to. Raises BadInput if a link leads out of the results."""
    folder = path.parent if path.name == LATEST else path
    if (inside := Path(os.path.relpath(folder, results))).parts[:1] != ("..",):
        below(results, *inside.parts)
    if path.name == LATEST and path.is_symlink():
        below(folder, str(path.readlink()))
    elif path.name == LATEST and path.is_file():  # Where symlinks fail, it is a file with the name.
        return below(folder, path.read_text(encoding="utf-8").strip())
    return path


def _newest_of_all(results: Path) -> Path:
    try:
        runs = [run for experiment in results.glob("*") if not experiment.is_symlink() for run in _runs_in(experiment)]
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
    return run.name.partition("Z-")[0], (run / RUN).lstat().st_mtime_ns


def _validate_runner_events(file: Path, events: Iterable[Event]) -> None:
    """Raise BadInput if an event of the runner does not fit its type. Verdicts and reports rely on their fields."""
    types = RunnerEvent.subtypes()
    for line, row in enumerate(events, 1):
        if row.role == RUNNER and row.event in types:
            try:
                types[row.event].from_row(row)
            except MalformedEventError as error:
                raise BadInput([Diagnostic(str(file), line, 1, "", f"invalid {error}")]) from error


def _read_run_json(folder: Path) -> dict[str, Any]:
    if not folder.is_dir():
        raise BadInput(f"{folder}: {'not a folder' if folder.exists() else 'no such folder'}")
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
