"""All commands, and how `--help` looks: groups, one short line per option, and the exit codes."""

from pathlib import Path
from typing import Annotated

import typer


def _complete(incomplete: str) -> list[str]:
    from chaosctl.experiment import library  # noqa: PLC0415 - only a shell asks.

    return [name for name in library.names() if name.startswith(incomplete)]


Experiments = Annotated[list[str], typer.Argument(autocompletion=_complete)]

ExperimentName = Annotated[str, typer.Argument(autocompletion=_complete)]

Overrides = Annotated[
    list[str] | None,
    typer.Option("--set", metavar="KEY=VALUE", help="Override a key of the file: workload.clients=16."),
]

Results = Annotated[Path, typer.Option(metavar="FOLDER", help="Write results to this folder. Default: results")]

Recorded = Annotated[Path, typer.Option(metavar="FOLDER", help="Look for runs in this folder. Default: results")]

WithBaseline = Annotated[
    bool, typer.Option("--baseline", help="Compare with the saved baseline. Exit with 1 if worse.")
]

Workers = Annotated[
    int | None, typer.Option(min=1, metavar="NUMBER", help="Number of processes. Default: one per core.")
]
"""Arguments and options that several commands have."""
