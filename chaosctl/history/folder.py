"""Creates, finds and reads the folders of runs: results/<experiment>/<UTC time>-<seed>/, and `latest` beside it.

Results may come from somebody else. So the only link that is followed in them is `latest`, to a folder beside it.
"""

import difflib
import json
import os
import re
import stat
from collections.abc import Sequence
from itertools import count
from pathlib import Path
from typing import Any, TypeVar

import msgspec
import tomli

from chaosctl.errors import BadInput, Diagnostic, cannot_read, cannot_write
from chaosctl.experiment.subject import service_text
from chaosctl.history.findings import BaselineComparison, Findings, Measured
from chaosctl.history.recording import Recording, RunInfo
from chaosctl.history.records import FaultRow, MessageRow, Operation, is_torn, read_events, read_rows

FORMAT = 1
"""The version of these files, as `format` in run.json; raised when a reader of the old form would misread the new."""

EXPERIMENT, RUN, VERDICT, METRICS = "experiment.toml", "run.json", "verdict.json", "metrics.json"
HISTORY, EVENTS, MESSAGES, FAULTS = "history.jsonl", "events.jsonl", "messages.jsonl", "faults.jsonl"
BASELINE = "baseline.json"
HTML, JUNIT = "report.html", "junit.xml"
LATEST = "latest"
LAST_COMMAND = ".last-command.json"


LOG_BYTES = 65_536
"""So much of the end of a log is read."""


def create(results: Path, experiment: str, seed: int, started: str) -> Path:
    """Make the folder of a new run and point `latest` at it; raises RunError where that can't be done.

    `started` is the UTC time as text ("2026-07-01T12:00:00Z"). Runs that start in the same second with the same seed
    get folders of their own: a number follows.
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
    """Return a path inside results, which need not exist; raises BadInput where it may lead somewhere else."""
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
    """Return the name as one that can be a folder's and leads nowhere else: letters, digits, and . _ - between."""
    return re.sub(r"[^A-Za-z0-9._-]+", "-", name).strip(".-")[:100] or "unnamed"


def write_json(path: Path, content: Any) -> None:
    """Write a JSON file for people and programs, whole or not at all; raises RunError where it can't be written."""
    _write(path, msgspec.json.format(msgspec.json.encode(content), indent=2) + b"\n")


def write_text(path: Path, text: str) -> None:
    """Write a text file, whole or not at all; raises RunError where it can't be written."""
    _write(path, text.encode())


def _write(path: Path, data: bytes) -> None:
    half = path.with_name(f".{path.name}.half")
    try:
        half.unlink(missing_ok=True)
        with half.open("xb") as file:  # Neither this nor `replace` follows a link.
            file.write(data)
        half.replace(path)
    except OSError as error:
        raise cannot_write(path, error) from error


def last_lines(log: Path) -> list[str]:
    """Return the last lines of what a node wrote to stderr, which may be more than fits into memory."""
    try:
        with log.open("rb") as file:
            file.seek(max(0, file.seek(0, os.SEEK_END) - LOG_BYTES))
            return file.read().decode(errors="replace").splitlines()
    except OSError:
        return []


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
    """Replace `latest` in one step, so that nobody ever finds none; a text file with the name where links fail."""
    latest, new = folder.parent / LATEST, folder.parent / f".{LATEST}-{folder.name}"
    try:
        new.unlink(missing_ok=True)
        try:
            new.symlink_to(folder.name, target_is_directory=True)
        except (OSError, NotImplementedError):
            new.write_text(folder.name + "\n", encoding="utf-8")
        os.replace(new, latest)
    except OSError:  # A copy of the results may hold a real folder of this name: a convenience must not stop the run.
        new.unlink(missing_ok=True)


# Finds runs and reads them again. Whatever is wrong with a folder is told as BadInput, never as a traceback.


Kind = TypeVar("Kind")


class ServiceText(msgspec.Struct):
    """How a service was started, or where it ran."""

    start: list[str] = []
    endpoints: list[str] = []
    kind: str = ""
    options: dict[str, Any] = {}


class SystemText(msgspec.Struct):
    """What was tested, as the experiment file says it."""

    broken: str = ""
    command: list[str] = []
    service: ServiceText | None = None
    options: dict[str, Any] = {}

    @property
    def yours(self) -> str:
        """The user's program, in a few words."""
        if self.service is not None:
            return service_text(self.service.start, self.service.endpoints, self.service.kind)
        return f"your node {' '.join(self.command)}".strip()


class ExpectText(msgspec.Struct):
    """What the experiment file expects of the checks."""

    violates: list[str] = []


class ExperimentText(msgspec.Struct):
    """What a report needs of the run's experiment.toml; a run without this file has the defaults."""

    description: str = ""
    system: SystemText = msgspec.field(default_factory=SystemText)
    expect: ExpectText = msgspec.field(default_factory=ExpectText)


class StoredRun(msgspec.Struct, frozen=True):
    """A run as its folder tells it. `about` is run.json; verdict and metrics are None where the run never got there.

    `baseline` says what is not as in the experiment's baseline; None where the run was not compared with it.
    """

    folder: Path
    about: dict[str, Any]
    recording: Recording
    verdict: Findings | None
    metrics: dict[str, Measured] | None
    experiment: ExperimentText = msgspec.field(default_factory=ExperimentText)
    baseline: BaselineComparison | None = None

    @property
    def is_worse(self) -> bool:
        """Return whether the experiment is worse than its baseline: a failure, whatever this run's verdict is."""
        return self.baseline is not None and self.baseline.worse > 0


def read_run(folder: Path) -> StoredRun:
    """Return the run in a folder; raises BadInput where it is none, is broken, or of a newer chaosctl.

    A run that died is read as far as it came: `recording.complete` is false and its notes say what is missing.
    """
    for name in (EXPERIMENT, RUN, VERDICT, METRICS, BASELINE, HISTORY, EVENTS, MESSAGES, FAULTS):
        below(folder, name)
    about = _about(folder)
    recording = read_recording(folder, _convert(folder / RUN, about.get("declared"), RunInfo))
    torn = [name for name in (HISTORY, EVENTS, FAULTS, MESSAGES) if is_torn(folder / name)]
    recording.notes.extend(f"The last line of {name} is incomplete." for name in torn)
    recording.complete = not torn and bool(about.get("complete", False))
    if not about.get("complete", False):
        recording.notes.append("The run did not finish. The report shows what was recorded.")
    verdict, metrics, baseline = (_json(folder / name) for name in (VERDICT, METRICS, BASELINE))
    findings = None if verdict is None else _convert(folder / VERDICT, verdict, Findings)
    measured = None if metrics is None else _convert(folder / METRICS, metrics, dict[str, Measured])
    return StoredRun(
        folder,
        about,
        recording,
        findings,
        measured,
        _experiment(folder / EXPERIMENT),
        None if baseline is None else _convert(folder / BASELINE, baseline, BaselineComparison),
    )


def read_recording(folder: Path, declared: RunInfo) -> Recording:
    """Return the rows of a run's folder; raises BadInput where they can't be read (messages: when they are)."""
    return Recording(
        declared,
        list(read_rows(folder / HISTORY, Operation)),
        list(read_events(folder / EVENTS)),
        list(read_rows(folder / FAULTS, FaultRow)),
        lambda: read_rows(folder / MESSAGES, MessageRow),
    )


def find_runs(names: Sequence[str], results: Path) -> list[Path]:
    """Return the folders of runs that a user names; of none the newest of all. Raises BadInput with all diagnostics.

    A name is a run's folder, an experiment (its newest run; also by its built-in name, "bully/leader-crash"),
    `latest` (the newest of all), or such a path below `results`.
    """
    if not names:
        return [_newest_of_all(results)]
    found, diagnostics = [], []
    for name in names:
        try:
            found.append(_find_run(name, results))
        except BadInput as error:
            diagnostics.extend(error.diagnostics)
    if diagnostics:
        raise BadInput(diagnostics)
    return found


class CommandRuns(msgspec.Struct):
    """What one command did, so that the reports for CI agree with its exit code."""

    runs: list[tuple[str, str]] = []
    """The folder of each run, as its two names below the results."""
    errors: dict[str, str] = {}
    """By experiment, why it gave no run."""
    newest: str = ""
    """The newest run of all when the command ended. Another one shows that a later command has run."""

    def add(self, folder: Path) -> None:
        """Add a run."""
        self.runs.append((folder.parent.name, folder.name))

    def folders(self, results: Path) -> list[Path]:
        """Return the folders of the runs."""
        return [below(results, experiment, run) for experiment, run in self.runs]


def save_command(results: Path, command: CommandRuns) -> None:
    """Record what a command did, unless the newest run says it all; raises RunError where it can't be written."""
    if not results.is_dir():
        return
    if command.errors or len(command.runs) > 1:
        write_json(results / LAST_COMMAND, msgspec.structs.replace(command, newest=_newest_name(results)))
    else:
        (results / LAST_COMMAND).unlink(missing_ok=True)


def last_command(results: Path) -> CommandRuns:
    """Return what the last command did; raises BadInput where there is nothing, or it can't be read."""
    file = below(results, LAST_COMMAND)
    if file.is_file():
        command = _convert(file, _json(file), CommandRuns)
        if any(name == ".." or "/" in name for names in command.runs for name in names):
            raise BadInput(f"{file}: invalid run file: it names a folder outside {results}.")
        if command.newest == _newest_name(results):
            return command
    command = CommandRuns()
    command.add(_newest_of_all(results))
    return command


def _newest_name(results: Path) -> str:
    try:
        return _newest_of_all(results).relative_to(results).as_posix()
    except BadInput:
        return ""


def _find_run(name: str, results: Path) -> Path:
    if name == LATEST and not Path(name).exists():
        return _newest_of_all(results)
    for candidate in (Path(name), results / name, results / name.replace("/", "-")):
        try:
            candidate = _checked(candidate, results)  # noqa: PLW2901
            if (candidate / RUN).is_file():
                return candidate
            if runs := _runs_in(candidate):
                return max(runs, key=_age)
        except (OSError, ValueError) as error:  # ValueError: a null byte in the name, or a `latest` that is no text.
            raise BadInput(f"{name}: cannot be read: {error}") from error
    if Path(name).exists():
        raise BadInput(f"{name}: not a run folder. It has no {RUN}.")
    experiments = [path.name for path in results.glob("*") if path.is_dir()]
    near = difflib.get_close_matches(name, experiments, 1)
    hint = f'; did you mean "{near[0]}"?' if near else ""
    raise BadInput(f"{name}: no such run in {results}{hint}")


def _checked(path: Path, results: Path) -> Path:
    """Return the folder that a path means; raises BadInput where a link in results leads elsewhere."""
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
    return max(runs, key=_age)


def _runs_in(experiment: Path) -> list[Path]:
    """Return the runs' folders in an experiment's, `latest` being none of its own."""
    return [path.parent for path in experiment.glob(f"*/{RUN}") if not path.parent.is_symlink()]


def _age(run: Path) -> tuple[str, int]:
    """Order runs by the time in their names; those of one second by when they ended."""
    return run.name.partition("Z-")[0], (run / RUN).lstat().st_mtime_ns


def _about(folder: Path) -> dict[str, Any]:
    if not folder.is_dir():
        raise BadInput(f"{folder}: {'not a folder' if folder.exists() else 'no such folder'}")
    about = _json(folder / RUN)
    if about is None:
        raise BadInput(f"{folder}: not a run folder. It has no {RUN}.")
    if not isinstance(about, dict) or "declared" not in about:
        raise BadInput([Diagnostic(str(folder / RUN), 1, 1, "", "not written by chaosctl: `declared` is missing.")])
    version = about.get("format", FORMAT)
    if not isinstance(version, int) or version > FORMAT:
        what = f"a newer chaosctl wrote this run (format {version}). This one reads formats up to {FORMAT}."
        raise BadInput([Diagnostic(str(folder / RUN), 1, 1, "format", what)])
    return about


def _experiment(path: Path) -> ExperimentText:
    try:
        return msgspec.convert(tomli.loads(path.read_text(encoding="utf-8")), ExperimentText)
    except FileNotFoundError:
        return ExperimentText()
    except OSError as error:
        raise cannot_read(path, error) from error
    except (ValueError, RecursionError) as error:  # Each of tomli's and msgspec's is a ValueError.
        raise BadInput(f"{path}: invalid run file: {error}") from error


def _json(path: Path) -> Any:
    """Return a JSON file's content; None where there is no such file."""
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


def _convert(path: Path, content: Any, kind: type[Kind]) -> Kind:
    try:
        return msgspec.convert(content, kind)
    except msgspec.ValidationError as error:
        raise BadInput([Diagnostic(str(path), 1, 1, "", f"invalid run file: {error}")]) from error
