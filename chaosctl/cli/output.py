"""What commands write besides a run's report: JSON, a line of progress, pages, and words for GitHub."""

import sys
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any

import msgspec
import typer

from chaosctl.errors import BadInput, ExitCode

if TYPE_CHECKING:
    from chaosctl.history.findings import BaselineComparison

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


def seconds_of(option: str, text: str) -> float:
    """Return the seconds that an option's text says; raises BadInput."""
    from chaosctl.experiment.values import parse_duration  # noqa: PLC0415 - `--help` needs no pydantic.

    try:
        return parse_duration(text)
    except ValueError as error:
        raise BadInput(f"{option}: {error}") from error


def write_page(path: Path, text: str) -> None:
    """Write a page and say where on stderr; raises RunError where that can't be done."""
    from chaosctl.history.folder import write_text  # noqa: PLC0415

    path.parent.mkdir(parents=True, exist_ok=True)
    write_text(path, text)
    sys.stderr.write(f"{path}\n")
