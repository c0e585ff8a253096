"""`chaosctl run`: run experiments, record and print their results, and exit with the worst verdict."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Annotated

import typer

from chaosctl.cli.github import file_for_github, in_github, report_to_github
from chaosctl.cli.options import Experiments, Overrides, Results, WithBaseline
from chaosctl.cli.output import exit_code_of, print_comparison
from chaosctl.cli.plans import load_plans, run_one
from chaosctl.cli.report import print_run
from chaosctl.errors import BadInput, ChaosctlError, ExitCode
from chaosctl.experiment.library import find
from chaosctl.history.findings import BaselineComparison
from chaosctl.history.folder import BASELINE, CommandRuns, read_run, save_command, write_json
from chaosctl.runner.plan import Plan

Simulate = Annotated[bool, typer.Option("--simulate", help="Run in simulation. The same seed gives the same result.")]
Seed = Annotated[
    int | None, typer.Option(min=0, metavar="NUMBER", help="Use this seed instead of the one in the file.")
]
Slowdown = Annotated[
    float | None,
    typer.Option(min=1, max=1000, metavar="FACTOR", help="Run slower by this factor. Default: chosen automatically."),
]


def run(
    experiments: Experiments,
    *,
    simulate: Simulate = False,
    seed: Seed = None,
    slowdown: Slowdown = None,
    overrides: Overrides = None,
    baseline: WithBaseline = False,
    results: Results = Path("results"),
    show_all: Annotated[bool, typer.Option("--all", help="Show all metrics, not only the main ones.")] = False,
    as_json: Annotated[bool, typer.Option("--json", help="Print one JSON object per run.")] = False,
    verbose: Annotated[bool, typer.Option("--verbose", "-v", help="Show what nodes write to stderr.")] = False,
    quiet: Annotated[bool, typer.Option("--quiet", "-q", help="Print only the verdict.")] = False,
) -> None:
    """Run experiments. The exit code reports the verdict.

    EXPERIMENTS are files or names of built-in experiments.

    Example: chaosctl run raft-election/leader-crash
    """
    with recorded_command(results, " ".join(experiments)) as command:
        plans = load_plans(experiments, seed=seed, overrides=overrides or [], simulate=simulate)
        if slowdown is not None:
            _check_slowdown(plans, simulate=simulate)
        comparers = _baseline_comparers(experiments, overrides or []) if baseline else {}

        codes: list[ExitCode] = []
        for name, plan in zip(experiments, plans, strict=True):
            try:
                result = run_one(plan, results, simulate=simulate, verbose=verbose, slowdown=slowdown)
            except ChaosctlError as error:
                # The other experiments still run, so that one CI job reports on all of them.
                typer.echo(str(error), err=True)
                codes.append(error.exit_code)
                command.errors[name] = str(error)
                continue
            codes.append(result.exit_code)
            assert result.folder is not None, "a recorded run has a folder"
            command.add(result.folder)

            comparison = None
            if baseline and not result.interrupted:
                comparison = comparers[name]()
                write_json(result.folder / BASELINE, comparison)
                codes.append(exit_code_of(comparison))

            print_run(result.folder, as_json=as_json, quiet=quiet, show_all=show_all)
            if comparison is not None and as_json:  # The text report already includes it.
                print_comparison(comparison, as_json=True)
            if in_github():
                _report_to_github(result.folder, name)
            if result.interrupted:
                break
    raise typer.Exit(ExitCode.worst(codes))


@contextmanager
def recorded_command(results: Path, name: str) -> Iterator[CommandRuns]:
    """Record the runs of a command for `report --junit`. An error that ends the command is recorded under `name`."""
    command = CommandRuns()
    try:
        yield command
    except ChaosctlError as error:
        command.errors[name] = str(error)
        raise
    finally:
        save_command(results, command)


def _baseline_comparers(names: Sequence[str], overrides: Sequence[str]) -> dict[str, Callable[[], BaselineComparison]]:
    """Return for each experiment a function that compares it with its baseline.

    The baselines are read now, so that a missing one raises BadInput before anything runs.
    """
    from chaosctl.cli.baselines import compare_with_baseline, read_baselines  # noqa: PLC0415 - slow to import.

    return {
        name: partial(compare_with_baseline, experiment, saved, name)
        for name, (experiment, saved) in zip(names, read_baselines(names, overrides), strict=True)
    }


def _check_slowdown(plans: list[Plan], *, simulate: bool) -> None:
    """Raise BadInput if --slowdown cannot be applied to all plans."""
    if simulate:
        raise BadInput("--slowdown: has no effect with --simulate. Remove one of the two options.")
    unsupported = [plan.experiment.name for plan in plans if not plan.can_run_slower]
    if unsupported:
        names = ", ".join(unsupported)
        raise BadInput(f"--slowdown: {names} uses your own program or a real server. chaosctl cannot slow it down.")


def _report_to_github(folder: Path, name: str) -> None:
    """Show a run in a GitHub workflow: annotations in the experiment's file, and a summary."""
    from chaosctl.reports import github, markdown  # noqa: PLC0415 - slow to import.

    run, file = read_run(folder), find(name)
    annotations = github.annotations(run, file_for_github(file), file.read_text(encoding="utf-8"))
    report_to_github(annotations, markdown.render(run))
