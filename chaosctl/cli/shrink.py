"""`chaosctl shrink`: reduce a failing run to the smallest experiment that still fails.

This module finds the experiment and the seed that the user means, and prints the result. `search/shrink/` searches.
"""

import math
from pathlib import Path
from typing import Annotated

import typer

from chaosctl.cli.options import Results, parse_seconds
from chaosctl.cli.output import print_json
from chaosctl.cli.progress import searching
from chaosctl.cli.searches import print_finding
from chaosctl.experiment.library import find_experiment
from chaosctl.experiment.load import load_file
from chaosctl.experiment.model import Experiment
from chaosctl.recording.files.folder import EXPERIMENT_FILE, RUN_FILE
from chaosctl.recording.files.run_lookup import find_runs
from chaosctl.recording.files.stored_run import StoredRun, read_run
from chaosctl.reports.screen.layout import print_screen
from chaosctl.reports.searches.shrink_screen import shrink_screen
from chaosctl.reports.terminal.console import standard_console
from chaosctl.runner.catalogue import catalogue
from chaosctl.runner.subjects import subject_of
from chaosctl.search.recorded import recorded_experiment
from chaosctl.search.shrink import Budget, save
from chaosctl.search.shrink import shrink as shrink_experiment
from chaosctl.support.errors import BadInput, ExitCode
from chaosctl.support.text import shell_argument

REAL_SYSTEM_TIME_S = 300.0


def shrink(
    run: Annotated[str, typer.Argument()],
    *,
    seed: Annotated[
        int | None, typer.Option(min=0, metavar="NUMBER", help="Seed that fails. Default: the seed of the run")
    ] = None,
    limit: Annotated[
        int | None, typer.Option(min=1, metavar="NUMBER", help="Maximum number of runs. Default: no limit")
    ] = None,
    seconds: Annotated[
        str | None, typer.Option("--time", metavar="TIME", help="Stop after this time. Default: 5m on real systems")
    ] = None,
    results: Results = Path("results"),
    show_all: Annotated[bool, typer.Option("--all", help="Also list what was removed and changed.")] = False,
    as_json: Annotated[bool, typer.Option("--json", help="Print one JSON object.")] = False,
) -> None:
    """Find the smallest experiment that still fails.

    RUN is a run directory, an experiment file or the name of a built-in experiment. chaosctl removes faults,
    operations and nodes, and runs each candidate.

    A simulation must keep its gravest violation, and may get another seed. The result is a regression test, and the
    trace of its run. The search ends after a fixed amount of work, which takes about two minutes at most.

    A real system must fail all checks that the first run failed. It may not fail in every run, so chaosctl tries each
    candidate up to 3 times.

    Example: chaosctl shrink split-brain/no-quorum --seed 7
    """
    experiment, recorded_seed = _experiment_and_seed(run, results)
    budget = Budget(runs=limit or math.inf, seconds=_time_limit_s(seconds, experiment))
    failing_seed = seed if seed is not None else recorded_seed
    with searching() as line:
        result = shrink_experiment(experiment, failing_seed, budget, lambda state: line.show(state.progress))

    document = save(result, results)
    if as_json:
        print_json(document)
    else:
        smallest = read_run(Path(document["run"])) if "run" in document else None
        screen = shrink_screen(document, smallest, show_all=show_all)
        if show_all:
            print_screen(screen, standard_console(), is_whole=True)
        else:
            print_finding(screen, smallest)
    raise typer.Exit(ExitCode.PASSED)


def _time_limit_s(seconds: str | None, experiment: Experiment) -> float:
    """A simulation has no default, because its result would then depend on the speed of the machine."""
    if seconds is not None:
        return parse_seconds("--time", seconds)
    return math.inf if subject_of(experiment).default_runtime == "simulation" else REAL_SYSTEM_TIME_S


def _experiment_and_seed(name: str, results: Path) -> tuple[Experiment, int]:
    """Resolve `name` as an experiment, or else as a recorded run. Raises BadInput if it is neither."""
    try:
        path = find_experiment(name)
        experiment = _load_with_programs(path)
    except BadInput as experiment_error:
        if Path(name).is_file():  # The user means this file, so its errors are the answer.
            raise
        try:
            folder = find_runs([name], results)[0]
        except BadInput as run_error:
            raise BadInput([*experiment_error.diagnostics, *run_error.diagnostics]) from None
        return _read_run_folder(folder)
    if path.name == EXPERIMENT_FILE and path.with_name(RUN_FILE).is_file():
        # The user has named the copy of the experiment in a run folder, so the seed of that run is the one that failed.
        return experiment, int(_read_shrinkable_run(path.parent).metadata["seed"])
    return experiment, experiment.seed or 0


def _load_with_programs(path: Path) -> Experiment:
    """Load a file, and make the paths of its programs absolute, because the smaller experiments are saved elsewhere."""
    subject = subject_of(load_file(path, catalogue()))
    subject.locate_programs(path)
    return subject.experiment


def _read_shrinkable_run(folder: Path) -> StoredRun:
    """Read a run. Raises BadInput if `chaosctl verify` made it, because no experiment and seed repeat such a run."""
    run = read_run(folder)
    if run.recording.info.setup.is_counterexample:
        advice = f"See its steps with: chaosctl report {shell_argument(folder)}"
        raise BadInput(f"{folder}: `chaosctl verify` has already minimized this run. {advice}") from None
    return run


def _read_run_folder(folder: Path) -> tuple[Experiment, int]:
    """Return the experiment and seed of a recorded run. Raises BadInput if it would start programs.

    A run folder may come from anyone, so its programs start only if the user names its experiment file explicitly.
    """
    run = _read_shrinkable_run(folder)
    experiment = recorded_experiment(run)
    if subject_of(experiment).default_runtime != "simulation":
        advice = f"If you trust them, name the file: chaosctl shrink {shell_argument(folder / EXPERIMENT_FILE)}"
        raise BadInput(f"{folder}: shrinking starts the programs that this run names. {advice}") from None
    return experiment, int(run.metadata["seed"])
