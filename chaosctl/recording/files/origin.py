"""Which file and options made a result, so that one result does not hide another with the same name.

The name of an experiment chooses its folder, and the name need not be unique: two files may both say `name = "store"`,
and one file may run with several values of `--set`. If only the newest result of a folder counted, a pass of one file
would hide a failure of the other. So each result records its file and options, its *origin*, in origin.json. A result
is replaced only by a newer result of the same origin.

A search, such as `explore`, has a result of its own. The single runs that it records therefore have no origin, and any
newer run replaces them.
"""

import os
from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, datetime
from hashlib import sha256
from pathlib import Path
from typing import NotRequired, Self, TypedDict

import msgspec

from chaosctl.experiment.library import built_in_name, built_in_names
from chaosctl.recording.files.folder import ORIGIN_FILE, read_json, safe_join, validate_json, write_json
from chaosctl.recording.files.run_order import runs_of
from chaosctl.support.checkout import current_checkout
from chaosctl.support.errors import BadInput
from chaosctl.support.masking import mask
from chaosctl.support.text import printable


class Origin(msgspec.Struct, frozen=True):
    """An experiment's file, and the options of the command that change what is tested."""

    file: str
    """The path of the experiment's file.

    origin.json stores the path relative to the parent of the results folder, so that it survives a move of the
    checkout.

    A built-in experiment has its name instead, because its path depends on where chaosctl is installed.
    """
    options: tuple[str, ...] = ()

    @classmethod
    def of(cls, file: Path, overrides: Sequence[str] = (), *options: str) -> Self:
        """Return the origin of a command with these arguments of `--set`."""
        name = built_in_name(file) or str(file.resolve())
        set_options = [f"--set {override}" for override in overrides]
        return cls(name, (*set_options, *options))

    def with_option(self, option: str) -> "Origin":
        return Origin(self.file, (*self.options, option))

    @property
    def overrides(self) -> list[str]:
        """The arguments of `--set`."""
        return [option.removeprefix("--set ") for option in self.options if option.startswith("--set ")]

    @property
    def text(self) -> str:
        """The origin as reports show it, such as "store.toml --set system.nodes=5"."""
        return printable(" ".join([self.file, *self.options]))

    @property
    def digest(self) -> str:
        """Twelve hex digits for the name of a folder."""
        return sha256(msgspec.json.encode(self)).hexdigest()[:12]

    def as_stored(self, results: Path) -> "Origin":
        """Return this origin as origin.json stores it: with a relative path, and without secrets."""
        file = Path(self.file)
        with suppress(ValueError):  # A file outside the project keeps its whole path.
            file = file.relative_to(results.resolve().parent)
        return Origin(_path_text(file), tuple(mask(list(self.options))))


class OriginDocument(TypedDict):
    """The content of origin.json."""

    file: str
    options: tuple[str, ...]
    path_in_checkout: NotRequired[str]
    written_at: NotRequired[str]
    """In UTC, since format 6. A search writes this file when it ends, so the time places it among the runs."""


def write_origin(folder: Path, origin: Origin) -> None:
    """Write the origin of the run or search in RESULTS/EXPERIMENT/FOLDER. Raises RunError."""
    stored = origin.as_stored(folder.parent.parent)
    content = OriginDocument(file=stored.file, options=stored.options, written_at=datetime.now(UTC).isoformat())
    with suppress(ValueError):  # A built-in experiment, or a file outside the checkout.
        content["path_in_checkout"] = _path_text(Path(origin.file).relative_to(current_checkout()))
    write_json(folder / ORIGIN_FILE, content)


def read_origin(folder: Path) -> Origin | None:
    """Return the origin of a run or search, or None if it has none that can be read."""
    with suppress(BadInput):
        file = safe_join(folder, ORIGIN_FILE)
        return validate_json(file, read_json(file), Origin)
    return None


def origin_written_at(folder: Path) -> datetime | None:
    """Return when a run began or a search ended, or None if its origin.json does not say."""
    with suppress(BadInput, ValueError, OverflowError):
        match read_json(safe_join(folder, ORIGIN_FILE)):
            case {"written_at": str(time)}:
                return datetime.fromisoformat(time).astimezone(UTC)
    return None


def experiment_argument(folder: Path) -> str | None:
    """Return how a command in the current folder names the experiment of a run, which may come from another checkout.

    The result is None unless that experiment is built in, or was a file of the run's checkout.
    """
    with suppress(BadInput):
        match read_json(safe_join(folder, ORIGIN_FILE)):
            case {"path_in_checkout": str(path)}:
                return os.path.relpath(current_checkout() / path)
            case {"file": str(name)} if name in built_in_names():
                return name
    return None


def file_argument(folder: Path) -> str | None:
    """Like `experiment_argument`, but also for a file outside the checkout. Without an origin, return None."""
    origin = read_origin(folder)
    if origin is None:
        return None
    return experiment_argument(folder) or str(folder.parent.parent.resolve().parent / origin.file)


def newest_of_each_origin(runs: Sequence[Path]) -> list[Path]:
    """Return the runs that no newer one has replaced. `runs` and the result have the oldest first."""
    newest: dict[Origin, Path] = {}
    for run in runs:
        if origin := read_origin(run):
            newest[origin] = run
    current = set(newest.values())
    if runs:
        current.add(runs[-1])  # Nothing has replaced the last run, even if it has no origin.
    return [run for run in runs if run in current]


def distinct_name(name: str, run: Path) -> str:
    """Return a run's name, with its origin if others share that name: "store (a.toml --simulate)"."""
    origin = read_origin(run)
    if origin is None or all(read_origin(other) in (None, origin) for other in runs_of(run.resolve().parent)):
        return name
    return f"{name} ({origin.text})"


def _path_text(path: Path) -> str:
    """Return a path with the same slashes on every system, and as the valid UTF-8 that JSON needs."""
    return os.fsencode(path.as_posix()).decode(errors="replace")
