"""What commands write besides a run's report: JSON, a line of progress, pages, and words for GitHub."""

import os
import shutil
import signal
import sys
import time
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from types import TracebackType
from typing import TYPE_CHECKING, Any

import msgspec
import typer

from chaosctl.errors import BadInput, ExitCode

if TYPE_CHECKING:
    from chaosctl.history.findings import BaselineComparison

# What `--json` prints of everything but a run: one line, one object, with the version of its schema.
#
# docs/commands.schema.json says what is in it, a definition a command; a run's own is docs/report.schema.json.


SCHEMA = 1
"""Raised when a key changes its meaning or goes away; new keys come without."""


def print_json(document: Mapping[str, Any]) -> None:
    """Print a document on stdout."""
    typer.echo(msgspec.json.encode({"schema": SCHEMA} | dict(document)).decode())


def print_comparison(found: "BaselineComparison", *, as_json: bool = False, quiet: bool = False) -> None:
    """Print on stdout what changed since the baseline."""
    from chaosctl.reports.baseline_text import render  # noqa: PLC0415
    from chaosctl.reports.symbols import symbols_for  # noqa: PLC0415

    if as_json:
        print_json({"baseline": msgspec.to_builtins(found)})
    else:
        typer.echo(render(found, symbols_for(sys.stdout.encoding or "ascii"), quiet=quiet))


def exit_code_of(found: "BaselineComparison") -> ExitCode:
    """Return 1 where anything got worse."""
    return ExitCode.REGRESSED if found.worse else ExitCode.PASSED


def in_github() -> bool:
    """Return whether this is a step of a GitHub workflow."""
    return os.environ.get("GITHUB_ACTIONS") == "true"


def tell_github(annotations: Iterable[str], summary: str) -> None:
    """Write annotations to stderr, which GitHub reads too, and a summary to the file that it names."""
    for line in annotations:
        typer.echo(line, err=True)
    if file := os.environ.get("GITHUB_STEP_SUMMARY"):
        with Path(file).open("a", encoding="utf-8") as written:
            written.write(summary + "\n")


def file_for_github(experiment: Path) -> str:
    """Return a file as GitHub names it: from the root of the repository."""
    return os.path.relpath(experiment, os.environ.get("GITHUB_WORKSPACE", "."))


# What commands that run many simulations share: a time limit, a way to stop, a line of progress, a page.
#
# The line is on stderr, so that stdout holds the result alone.


EVERY_S = 0.2
"""So often the line is written anew."""


class ProgressLine:
    """One line on a terminal's stderr, written anew now and then and gone at the end; nothing where nobody looks on."""

    def __init__(self) -> None:
        self._is_shown = sys.stderr.isatty()
        self._shown_at = 0.0

    def __enter__(self) -> "ProgressLine":
        return self

    def __exit__(self, *_: type[BaseException] | BaseException | TracebackType | None) -> None:
        self._write("")

    def show(self, text: str) -> None:
        """Show a text, unless one was shown a moment ago."""
        if self._is_shown and time.monotonic() - self._shown_at >= EVERY_S:
            self._shown_at = time.monotonic()
            self._write(text[: shutil.get_terminal_size().columns - 1])

    def _write(self, text: str) -> None:
        if self._is_shown:
            print(f"\r\x1b[K{text}", end="", file=sys.stderr, flush=True)


def seconds_of(option: str, text: str) -> float:
    """Return the seconds that an option's text says; raises BadInput."""
    from chaosctl.experiment.values import parse_duration  # noqa: PLC0415 - `--help` needs no pydantic.

    try:
        return parse_duration(text)
    except ValueError as error:
        raise BadInput(f"{option}: {error}") from error


@contextmanager
def interruptible() -> Iterator[None]:
    """Have Ctrl-C and SIGTERM end a search in order, with what it has seen so far."""
    before = {number: signal.signal(number, signal.default_int_handler) for number in (signal.SIGINT, signal.SIGTERM)}
    try:
        yield
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)


def write_page(path: Path, text: str) -> None:
    """Write a page and say where on stderr; raises RunError where that can't be done."""
    from chaosctl.history.folder import write_text  # noqa: PLC0415

    path.parent.mkdir(parents=True, exist_ok=True)
    write_text(path, text)
    sys.stderr.write(f"{path}\n")
