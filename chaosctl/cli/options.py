"""Arguments and options that several commands share."""

from pathlib import Path
from typing import Annotated

import typer

from chaosctl.support.errors import BadInput


def parse_seconds(option: str, text: str, default_unit: str = "") -> float:
    """Parse the value of an option, such as "60s". With a `default_unit`, it may be a bare number. Raises BadInput."""
    from chaosctl.experiment.values import parse_duration  # noqa: PLC0415 - `--help` needs no pydantic.

    has_unit = text.strip()[-1:].isalpha()
    try:
        return parse_duration(text if has_unit else text.strip() + default_unit)
    except ValueError as error:
        raise BadInput(f"{option}: {error}") from error


def _complete_experiment(incomplete: str) -> list[str]:
    from chaosctl.experiment import library  # noqa: PLC0415 - only needed for shell completion.

    return [name for name in library.built_in_names() if name.startswith(incomplete)]


Experiments = Annotated[list[str], typer.Argument(autocompletion=_complete_experiment)]

ExperimentName = Annotated[str, typer.Argument(autocompletion=_complete_experiment)]

Overrides = Annotated[
    list[str] | None,
    typer.Option("--set", metavar="KEY=VALUE", help="Override a key of the file: workload.clients=16."),
]

FirstSeed = Annotated[int, typer.Option(min=0, metavar="NUMBER", help="Start at this seed. Default: 0")]

Results = Annotated[Path, typer.Option(metavar="DIR", help="Write results to this directory. Default: results")]

RecordedResults = Annotated[Path, typer.Option(metavar="DIR", help="Look for runs in this directory. Default: results")]

WithBaseline = Annotated[
    bool, typer.Option("--baseline", help="Compare with the saved baseline. Exit with 1 if worse.")
]

AsCsv = Annotated[bool, typer.Option("--csv", help="Print CSV, with one row for each value of each run.")]

Dask = Annotated[str | None, typer.Option(metavar="ADDRESS", help="Run on the Dask cluster with this scheduler.")]

Workers = Annotated[
    int | None,
    typer.Option(
        min=1, metavar="NUMBER", help="Number of processes, or of an application's instances. Default: automatic."
    ),
]
