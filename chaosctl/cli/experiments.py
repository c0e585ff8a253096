"""`chaosctl new`: write an experiment file to start from."""

import json
import re
import shutil
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from chaosctl.catalogue import catalogue, load_pattern, load_workload
from chaosctl.cli.help import Experiments, Overrides
from chaosctl.cli.output import print_json
from chaosctl.errors import BadInput, ExitCode, cannot_write

if TYPE_CHECKING:
    from chaosctl.experiment.model import Experiment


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
    from chaosctl.experiment.diagnostics import unknown  # noqa: PLC0415
    from chaosctl.experiment.starter import starter  # noqa: PLC0415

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
    _write(path, text)
    if as_json:
        print_json({"file": str(path)})
    else:
        typer.echo(f"{path}: written. To run it: chaosctl run {path}")


def print_schema() -> None:
    """Print the JSON Schema of experiment files on stdout."""
    from chaosctl.experiment.schema import schema  # noqa: PLC0415

    typer.echo(json.dumps(schema(catalogue()), indent=2))


def _write(path: Path, text: str) -> None:
    """Write a new file; raises BadInput where there is one already, or nowhere to write it."""
    try:
        with path.open("x", encoding="utf-8") as file:
            file.write(text)
    except FileExistsError:
        raise BadInput(f"{path}: this file already exists. Choose another name.") from None
    except FileNotFoundError:
        raise BadInput(f"{path}: no such folder: {path.parent}.") from None
    except OSError as error:
        raise cannot_write(path, error) from None


# `chaosctl validate`: check experiment files and draw their schedules, running nothing.


def validate(
    experiments: Experiments,
    *,
    overrides: Overrides = None,
    as_json: Annotated[bool, typer.Option("--json", help="Print one JSON object per experiment.")] = False,
) -> None:
    """Check experiment files and show when each fault happens.

    EXPERIMENTS are files or names of built-in experiments. Nothing is run.

    Example: chaosctl validate my-split.toml --set duration=30s
    """
    from chaosctl.experiment.library import find  # noqa: PLC0415
    from chaosctl.experiment.load import load_file  # noqa: PLC0415

    code = ExitCode.PASSED
    for name in experiments:
        try:
            _show(name, load_file(find(name), catalogue(), overrides or []), as_json=as_json)
        except BadInput as error:
            code = error.exit_code
            _complain(name, error, as_json=as_json)
    raise typer.Exit(code)


def _show(name: str, experiment: "Experiment", *, as_json: bool) -> None:
    from chaosctl.experiment.drawing import draw_schedule, glyphs_for  # noqa: PLC0415
    from chaosctl.experiment.timeouts import Timeouts  # noqa: PLC0415

    pattern = load_pattern(experiment.system.pattern) if experiment.system.pattern else None
    notes = list(Timeouts(experiment, pattern).notes())
    if as_json:
        print_json({"file": name, "valid": True, "name": experiment.name, "diagnostics": [], "notes": notes})
        return
    glyphs = glyphs_for(sys.stdout.encoding or "ascii")
    typer.echo(f"{name}: valid")
    for note in notes:
        typer.echo(note)
    typer.echo(draw_schedule(experiment, width=shutil.get_terminal_size().columns, glyphs=glyphs) + "\n")


def _complain(name: str, error: BadInput, *, as_json: bool) -> None:
    if not as_json:
        count = len(error.diagnostics)
        typer.echo(f"{error}\n{name}: {count} error{'s' * (count != 1)}\n", err=True)
        return
    keys = ("file", "line", "column", "path", "what")
    diagnostics: list[dict[str, Any]] = [{key: getattr(each, key) for key in keys} for each in error.diagnostics]
    print_json({"file": name, "valid": False, "diagnostics": diagnostics})
