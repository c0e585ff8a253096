"""`chaosctl new`: write an example program with its experiments, or an experiment for a built-in pattern."""

import json
import os
import re
import shlex
from pathlib import Path
from typing import Annotated

import typer

from chaosctl.catalogue import catalogue, load_pattern, load_workload
from chaosctl.cli.output import print_json
from chaosctl.errors import BadInput, cannot_write
from chaosctl.experiment.examples import EXAMPLES
from chaosctl.experiment.schema import schema
from chaosctl.experiment.starter import starter
from chaosctl.experiment.suggestions import unknown

CHOICES = """\
  chaosctl new service                 an HTTP service with three nodes
  chaosctl new application             an API with PostgreSQL and Redis
  chaosctl new pattern                 a protocol that runs in simulation
  chaosctl new my-test --pattern raft  an experiment for a built-in pattern"""


def new(
    name: Annotated[str | None, typer.Argument()] = None,
    *,
    pattern: Annotated[
        str | None, typer.Option("--pattern", "-p", metavar="NAME", help="Pattern to test. See: chaosctl list patterns")
    ] = None,
    schema: Annotated[
        bool, typer.Option("--schema", help="Print the JSON Schema of experiment files for your editor.")
    ] = False,
    as_json: Annotated[bool, typer.Option("--json", help="Print the names of the files as JSON.")] = False,
) -> None:
    """Write a program or an experiment to start from.

    NAME is service, application or pattern. Each is a small program with a bug, and an experiment that finds it.
    With --pattern, NAME is the name of a new experiment for a built-in pattern. chaosctl does not overwrite a file.

    Example: chaosctl new service
    """
    if schema:
        print_schema()
        return
    if name is None:
        raise BadInput(f"Choose what to write:\n{CHOICES}")
    if pattern is not None:
        path = Path(name if name.endswith(".toml") else f"{name}.toml")
        files = {path: _experiment_text(path, pattern)}
        advice = f"Next: chaosctl run {shlex.quote(str(path))}"
    elif name in EXAMPLES:
        files = EXAMPLES[name].read()
        advice = EXAMPLES[name].advice
    else:
        raise BadInput(f"{unknown('example', name, list(EXAMPLES))}\n{CHOICES}")
    _create_files(files)
    written = [str(path) for path in files]
    if as_json:
        print_json({"files": written})
    else:
        typer.echo(f"Wrote {', '.join(written)}.\n{advice}")


def print_schema() -> None:
    """Print the JSON Schema of experiment files on stdout."""
    typer.echo(json.dumps(schema(catalogue()), indent=2))


def _experiment_text(path: Path, pattern: str) -> str:
    if not re.fullmatch(r"[A-Za-z0-9][A-Za-z0-9._-]{0,99}", path.stem):
        raise BadInput(f"{path}: a name consists of letters, digits and hyphens.")
    if pattern not in catalogue().patterns:
        raise BadInput(f"--pattern: {unknown('pattern', pattern, catalogue().patterns)}")
    chosen = load_pattern(pattern)
    return starter(path.stem, str(path), chosen, load_workload(chosen.workloads[0]).Options)


def _create_files(files: dict[Path, str]) -> None:
    """Write each text to its file. If one of the files exists, raise BadInput and write none."""
    for path in files:
        if os.path.lexists(path):
            raise BadInput(f"{path}: this file already exists. Move it away, or use another folder.")
    for path, text in files.items():
        try:
            with path.open("x", encoding="utf-8") as file:
                file.write(text)
        except FileNotFoundError:
            raise BadInput(f"{path}: no such folder: {path.parent}.") from None
        except OSError as error:
            raise cannot_write(path, error) from None
