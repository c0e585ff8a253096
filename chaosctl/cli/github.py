"""Output for GitHub Actions: annotations and the job summary.

An annotation is a line of output such as `::error file=raft.toml,line=3::...`, which GitHub shows at that line of the
file. The job summary is Markdown that GitHub shows on the page of the workflow run.
"""

import os
from collections.abc import Iterable
from pathlib import Path

import typer


def in_github() -> bool:
    """Return whether this is a step of a GitHub workflow."""
    return os.environ.get("GITHUB_ACTIONS") == "true"


def report_to_github(annotations: Iterable[str], summary: str) -> None:
    """Write annotations to stderr, and append a Markdown summary to `$GITHUB_STEP_SUMMARY`."""
    for line in annotations:
        typer.echo(line, err=True)
    if file := os.environ.get("GITHUB_STEP_SUMMARY"):
        with Path(file).open("a", encoding="utf-8") as stream:
            stream.write(summary + "\n")


def file_for_github(experiment: Path) -> str:
    """Return a path relative to the root of the repository, as annotations require."""
    return os.path.relpath(experiment, os.environ.get("GITHUB_WORKSPACE", "."))
