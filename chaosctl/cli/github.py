"""What commands write besides a run's report: JSON, a line of progress, pages, and words for GitHub."""

import os
from collections.abc import Iterable
from pathlib import Path

import typer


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
