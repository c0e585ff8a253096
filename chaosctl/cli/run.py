"""`chaosctl run`: run experiments, record and print their results, and exit with the worst verdict.

All files are validated before the first one runs. After that, an error in one experiment does not stop the others,
but Ctrl-C does. With --baseline, each experiment is also compared with its saved results: see `baselines.py`.
"""

from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from chaosctl.analysis.history.files.folder import BASELINE_FILE, write_json
from chaosctl.analysis.history.files.run_lookup import CommandRuns, save_command
from chaosctl.analysis.history.files.stored_run import read_results, read_run
from chaosctl.cli import report_error_to_github
from chaosctl.cli.options import Dask, Experiments, Overrides, Results, WithBaseline
from chaosctl.cli.output import file_for_github, in_github, print_notice, report_to_github, stdout_symbols
from chaosctl.cli.progress import showing_progress
from chaosctl.cli.report import print_comparison, print_run
from chaosctl.cli.running import run_one, runs_on_cluster
from chaosctl.experiment.library import find_experiment
from chaosctl.reports.commands import run_command
from chaosctl.reports.terminal import full, screen
from chaosctl.runner.folders import expand_folders
from chaosctl.runner.plan import Plan
from chaosctl.runner.planning import load_plans
from chaosctl.support.errors import BadInput, ChaosctlError, ExitCode, naming_errors
from chaosctl.support.masking import mask

if TYPE_CHECKING:
    from chaosctl.cli.baselines import SavedBaseline

Simulate = Annotated[bool, typer.Option("--simulate", help="Run in simulation. The same seed gives the same result.")]
Seed = Annotated[
    int | None, typer.Option(min=0, metavar="NUMBER", help="Use this seed instead of the one in the file.")
]
Slowdown = Annotated[
    float | None,
    typer.Option(
        min=1,
        max=1000,
        metavar="FACTOR",
        help="Stretch all times of a pattern by this factor, so that a busy machine causes no false timeouts. "
        "Default: chosen automatically.",
    ),
]

SUGGESTED_TIME = "10m"


def run(
    experiments: Experiments,
    *,
    simulate: Simulate = False,
    seed: Seed = None,
    slowdown: Slowdown = None,
    overrides: Overrides = None,
    baseline: WithBaseline = False,
    dask: Dask = None,
    results: Results = Path("results"),
    show_all: Annotated[bool, typer.Option("--all", help="Show the whole report, with all metrics.")] = False,
    as_json: Annotated[bool, typer.Option("--json", help="Print one JSON object per run.")] = False,
    verbose: Annotated[bool, typer.Option("--verbose", "-v", help="Show what nodes write to stderr.")] = False,
    quiet: Annotated[bool, typer.Option("--quiet", "-q", help="Print only the verdict.")] = False,
) -> None:
    """Run experiments. Exit with 0 if they end as expected.

    EXPERIMENTS are files, folders, or names of built-in experiments. A folder stands for all experiments in it and in
    its subfolders.

    Example: chaosctl run raft-election/leader-crash
    """
    with recorded_command(results, " ".join(experiments)) as command, ExitStack() as stack:
        experiments = expand_folders(experiments, print_notice)
        has_summary = len(experiments) > 1 and not (as_json or quiet)
        printer = _RunPrinter(as_json=as_json, quiet=quiet, has_summary=has_summary, show_all=show_all)
        longer_commands: dict[str, str] = {}
        if dask:
            if simulate or slowdown or verbose:
                raise BadInput("--dask: runs real processes, without --simulate, --slowdown and --verbose.")
            runs = stack.enter_context(runs_on_cluster(dask, experiments, seed, overrides or [], results))
        else:
            plans = load_plans(experiments, seed=seed, overrides=overrides or [], simulate=simulate)
            _require_slowdown_possible(plans, slowdown, simulate=simulate)
            if baseline:  # A later run that is not compared says nothing about a regression.
                plans = [replace(plan, origin=plan.origin and plan.origin.with_option("--baseline")) for plan in plans]
            run_here = partial(
                run_one, results=results, simulate=simulate, verbose=verbose, quiet=quiet, slowdown=slowdown
            )
            runs = [lambda plan=plan: run_here(plan).without_rows() for plan in plans]  # type: ignore[misc]
            options = ["--time", SUGGESTED_TIME, *(word for each in overrides or [] for word in ("--set", each))]
            longer_commands = {
                name: run_command(name, *mask(options), results=results, command="explore")
                for name, plan in zip(experiments, plans, strict=True)
                if plan.subject.has_default_plan
            }
        # Read the baselines now, so that a missing one is reported before anything runs.
        baselines = _read_baselines(experiments, overrides or []) if baseline else {}

        # Each stays an error until it has a result, so that the reports of an interrupted command cannot be all green.
        command.errors = dict.fromkeys(experiments, "The command ended before this experiment had a result.")
        codes: list[ExitCode] = []
        for name, finish_run in zip(experiments, runs, strict=True):
            try:
                with naming_errors(name, when=len(experiments) > 1):
                    result = finish_run()
            except ChaosctlError as error:
                # The other experiments still run, so that one CI job reports on all of them.
                codes.append(error.exit_code)
                command.errors[name] = str(error)
                printer.show_error(name, error)
                continue
            command.add(result.folder)
            codes.append(result.exit_code)

            if baseline and not result.interrupted:
                codes.append(_show_with_baseline(result.folder, baselines[name], results, printer))
            else:
                printer.show(result.folder, longer_commands.get(name, ""))
            command.errors.pop(name, None)
            printer.finish(name, result.folder)
            if result.interrupted:
                break
    printer.summarize(experiments)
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


@dataclass
class _RunPrinter:
    """Shows each finished run as the options ask, and then a summary of several."""

    as_json: bool
    quiet: bool
    has_summary: bool
    show_all: bool
    summaries: list[screen.ExperimentSummary] = field(default_factory=list)
    """One per experiment that has ended, in order. Only used if `has_summary` is set."""

    @showing_progress()
    def show(self, folder: Path, longer_command: str = "") -> None:
        if self.as_json or self.quiet or self.show_all:
            print_run(folder, as_json=self.as_json, quiet=self.quiet, show_all=self.show_all)
        else:
            screen.render(read_run(folder), full.standard_console(), longer_command)

    @showing_progress()
    def finish(self, name: str, folder: Path) -> None:
        """Note a run for the summaries, once its folder has all results."""
        if self.has_summary:
            self.summaries.append(screen.ExperimentSummary.of(read_run(folder), stdout_symbols()))
            typer.echo()
        if in_github():
            _report_to_github(folder, name)

    def show_error(self, name: str, error: ChaosctlError) -> None:
        print_notice(str(error))
        if in_github():
            report_error_to_github(error)
        self.summaries.append(screen.ExperimentSummary.without_run(name, "see the error above"))

    def summarize(self, names: Sequence[str]) -> None:
        """Print one line per experiment, including those that an interruption kept from starting."""
        if not self.has_summary:
            return
        skipped_names = names[len(self.summaries) :]
        skipped = [
            screen.ExperimentSummary.without_run(name, "not started", is_interrupted=True) for name in skipped_names
        ]
        screen.render_summary([*self.summaries, *skipped], full.standard_console())


def _show_with_baseline(folder: Path, saved: "SavedBaseline", results: Path, printer: _RunPrinter) -> ExitCode:
    """Show a run and its comparison with the baseline, and return the exit code of the comparison.

    The comparison may take minutes, so a run with an unexpected verdict does not wait for it.
    """
    verdict, _metrics = read_results(folder)
    is_expected = verdict is not None and verdict.as_expected
    if not is_expected:
        printer.show(folder)
        if verdict is None or any(check.result == "fail" for check in verdict.checks.values()):
            typer.echo(f"{saved.name} was not compared with its baseline, because the run has failed.", err=True)
            return ExitCode.UNKNOWN

    comparison = saved.compare(results)
    write_json(folder / BASELINE_FILE, comparison)
    if is_expected:
        printer.show(folder)  # As text, this includes the comparison.
    if printer.as_json or not is_expected:
        print_comparison(comparison, as_json=printer.as_json, quiet=printer.quiet)
    return comparison.exit_code


def _read_baselines(names: Sequence[str], overrides: Sequence[str]) -> dict[str, "SavedBaseline"]:
    from chaosctl.cli.baselines import read_baselines  # noqa: PLC0415 - slow to import.

    return {saved.name: saved for saved in read_baselines(names, overrides)}


def _require_slowdown_possible(plans: list[Plan], slowdown: float | None, *, simulate: bool) -> None:
    """Raise BadInput if --slowdown cannot be applied to all plans."""
    if slowdown is None:
        return
    if simulate:
        raise BadInput("--slowdown: has no effect with --simulate. Remove one of the two options.")
    real_time_experiments = [plan.experiment.name for plan in plans if not plan.subject.can_run_slower]
    if real_time_experiments:
        names = ", ".join(real_time_experiments)
        raise BadInput(f"--slowdown: {names} uses your own program or a real server. chaosctl cannot slow it down.")


def _report_to_github(folder: Path, name: str) -> None:
    """Show a run in a GitHub workflow: annotations in the experiment's file, and a summary."""
    from chaosctl.reports.ci import github, markdown  # noqa: PLC0415 - slow to import.

    run = read_run(folder)
    file = find_experiment(name)
    annotations = github.run_annotations(run, file_for_github(file), file.read_text(encoding="utf-8"))
    report_to_github(annotations, markdown.render(run))
