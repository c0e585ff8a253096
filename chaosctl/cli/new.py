"""`chaosctl new`: write an experiment file to start from."""

import json
import re
from pathlib import Path
from typing import Annotated

import typer

from chaosctl.catalogue import catalogue, load_pattern, load_workload
from chaosctl.cli.output import print_json
from chaosctl.errors import BadInput, cannot_write
from chaosctl.experiment.schema import schema
from chaosctl.experiment.starter import starter
from chaosctl.experiment.suggestions import unknown


def new(
    name: Annotated[str | None, typer.Argument()] = None,
    *,
    pattern: Annotated[
        str | None, typer.Option("--pattern", "-p", metavar="NAME", help="Pattern to test. See: chaosctl list patterns")
    ] = None,
    schema: Annotated[
        bool, typer.Option("--schema", help="Print the JSON Schema of experiment files for your editor.")
    ] = False,
    as_json: Annotated[bool, typer.Option("--json", help="Print the name of the file as JSON.")] = False,
) -> None:
    """Write a commented experiment file.

    NAME is the name of the experiment or of the file. chaosctl does not overwrite a file.

    Example: chaosctl new my-split --pattern raft-election
    """
    if schema:
        print_schema()
        return
    if name is None or pattern is None:
        raise BadInput("name the experiment and its pattern: chaosctl new my-split --pattern raft-election")
    path = Path(name if name.endswith(".toml") else f"{name}.toml")
    if not re.fullmatch(r"[A-Za-z0-9][A-Za-z0-9._-]{0,99}", path.stem):
        raise BadInput(f"{name}: a name consists of letters, digits and hyphens.")
    if pattern not in catalogue().patterns:
        raise BadInput(f"--pattern: {unknown('pattern', pattern, catalogue().patterns)}")
    chosen = load_pattern(pattern)
    text = starter(path.stem, str(path), chosen, load_workload(chosen.workloads[0]).Options)
    _create_file(path, text)
    if as_json:
        print_json({"file": str(path)})
    else:
        typer.echo(f"{path}: written. To run it: chaosctl run {path}")


def print_schema() -> None:
    """Print the JSON Schema of experiment files on stdout."""
    typer.echo(json.dumps(schema(catalogue()), indent=2))


def _create_file(path: Path, text: str) -> None:
    """Raise BadInput if the file exists or its folder does not. Otherwise write it."""
    try:
        with path.open("x", encoding="utf-8") as file:
            file.write(text)
    except FileExistsError:
        raise BadInput(f"{path}: this file already exists. Choose another name.") from None
    except FileNotFoundError:
        raise BadInput(f"{path}: no such folder: {path.parent}.") from None
    except OSError as error:
        raise cannot_write(path, error) from None
