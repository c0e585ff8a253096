"""`chaosctl run`: run experiments, show progress, write results, exit by verdict."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from chaosctl.cli.github import file_for_github, in_github, tell_github
from chaosctl.cli.options import Experiments, Overrides, Results, WithBaseline
from chaosctl.cli.output import exit_code_of, print_comparison
from chaosctl.errors import BadInput, ChaosctlError, ExitCode

if TYPE_CHECKING:
    from chaosctl.history.folder import CommandRuns


def run(
    experiments: Experiments,
    *,
    simulate: Annotated[
        bool, typer.Option("--simulate", help="Run in simulation. The same seed gives the same result.")
    ] = False,
    seed: Annotated[
        int | None, typer.Option(min=0, metavar="NUMBER", help="Use this seed instead of the one in the file.")
    ] = None,
    slowdown: Annotated[
        float | None,
        typer.Option(
            min=1, max=1000, metavar="FACTOR", help="Run slower by this factor. Default: chosen automatically."
        ),
    ] = None,
    overrides: Overrides = None,
    baseline: WithBaseline = False,
    results: Results = Path("results"),
    show_all: Annotated[bool, typer.Option("--all", help="Show all metrics, not only eight.")] = False,
    as_json: Annotated[bool, typer.Option("--json", help="Print one JSON object per run.")] = False,
    verbose: Annotated[bool, typer.Option("--verbose", "-v", help="Show what nodes write to stderr.")] = False,
    quiet: Annotated[bool, typer.Option("--quiet", "-q", help="Print only the verdict.")] = False,
) -> None:
    """Run experiments. The exit code reports the verdict.

    EXPERIMENTS are files or names of built-in experiments.

    Example: chaosctl run raft-election/leader-crash
    """
    from chaosctl.cli.baselines import compare_with_baseline, read_baselines  # noqa: PLC0415
    from chaosctl.cli.plans import load_plans, run_one  # noqa: PLC0415
    from chaosctl.history.folder import BASELINE, write_json  # noqa: PLC0415

    with recorded_command(results, " ".join(experiments)) as command:
        plans = load_plans(experiments, seed=seed, overrides=overrides or [], simulate=simulate)
        if slowdown is not None:
            _refuse_slowdown(plans, simulate=simulate)
        baselines = read_baselines(experiments, overrides or []) if baseline else [None] * len(plans)
        codes: list[ExitCode] = []
        for name, plan, before in zip(experiments, plans, baselines, strict=True):
            try:
                finished = run_one(plan, results, simulate=simulate, verbose=verbose, slowdown=slowdown)
            except ChaosctlError as error:
                typer.echo(str(error), err=True)
                codes.append(error.exit_code)
                command.errors[name] = str(error)
                continue
            codes.append(finished.exit_code)
            assert finished.folder is not None, "a run that is kept has a folder"
            command.add(finished.folder)
            compared = None
            if before is not None and not finished.interrupted:
                compared = compare_with_baseline(*before, name)
                write_json(finished.folder / BASELINE, compared)
                codes.append(exit_code_of(compared))
            show(finished, as_json=as_json, quiet=quiet, show_all=show_all)
            if compared is not None and as_json:
                print_comparison(compared, as_json=True)
            if in_github():
                _tell_github(finished.folder, name)
            if finished.interrupted:
                break
    raise typer.Exit(ExitCode.worst(codes))


@contextmanager
def recorded_command(results: Path, name: str) -> "Iterator[CommandRuns]":
    """Record the runs of a command for `report --junit`, and under `name` an error that ends it."""
    from chaosctl.history.folder import CommandRuns, save_command  # noqa: PLC0415

    command = CommandRuns()
    try:
        yield command
    except ChaosctlError as error:
        command.errors[name] = str(error)
        raise
    finally:
        save_command(results, command)


def _refuse_slowdown(plans: list[Any], *, simulate: bool) -> None:
    """Raise BadInput where --slowdown could not do what it says."""
    if simulate:
        raise BadInput("--slowdown: has no effect with --simulate. Remove one of the two options.")
    foreign = [plan.experiment.name for plan in plans if not plan.can_run_slower]
    if foreign:
        names = ", ".join(foreign)
        raise BadInput(f"--slowdown: {names} uses your own program or a real server. chaosctl cannot slow it down.")


def show(finished: Any, *, as_json: bool, quiet: bool = False, show_all: bool = False) -> None:
    """Print a finished run."""
    from chaosctl.cli.report import print_run  # noqa: PLC0415

    print_run(finished.folder, as_json=as_json, quiet=quiet, show_all=show_all)


def _tell_github(folder: Path, name: str) -> None:
    """Show a run in a GitHub workflow: annotations in the experiment's file, and a summary."""
    from chaosctl.experiment.library import find  # noqa: PLC0415
    from chaosctl.history.folder import read_run  # noqa: PLC0415
    from chaosctl.reports import github, markdown  # noqa: PLC0415

    run, file = read_run(folder), find(name)
    annotations = github.annotations(run, file_for_github(file), file.read_text(encoding="utf-8"))
    tell_github(annotations, markdown.render(run))
