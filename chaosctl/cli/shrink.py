"""`chaosctl shrink`: reduce a failing run to the smallest experiment that still fails."""

from pathlib import Path
from typing import Annotated

import typer

from chaosctl.catalogue import catalogue
from chaosctl.cli.options import Results, seconds_of
from chaosctl.cli.output import print_json
from chaosctl.cli.plans import plan_of
from chaosctl.cli.progress import ProgressLine, interruptible
from chaosctl.errors import BadInput, ExitCode
from chaosctl.experiment.library import find
from chaosctl.experiment.load import load_file
from chaosctl.experiment.model import Experiment
from chaosctl.history.folder import EXPERIMENT, RUN, find_runs, read_run
from chaosctl.reports import shrink_text
from chaosctl.search.recorded import recorded_experiment
from chaosctl.search.shrink import Budget, as_document, write_file
from chaosctl.search.shrink import shrink as shrink_all
from chaosctl.text import shell_argument


def shrink(
    run: Annotated[str, typer.Argument()],
    *,
    seed: Annotated[
        int | None, typer.Option(min=0, metavar="NUMBER", help="Seed that fails. Default: the seed of the run")
    ] = None,
    tries: Annotated[int, typer.Option(min=1, metavar="NUMBER", help="Maximum number of runs. Default: 1000")] = 1000,
    seconds: Annotated[str, typer.Option("--time", metavar="TIME", help="Stop after this time. Default: 5m")] = "5m",
    results: Results = Path("results"),
    as_json: Annotated[bool, typer.Option("--json", help="Print one JSON object.")] = False,
) -> None:
    """Find the smallest experiment that still fails.

    RUN is a run folder, an experiment file or the name of a built-in experiment. chaosctl removes faults, operations,
    clients and nodes, and runs each result. It must fail all checks that the first run failed. A real system may not
    fail in every run, so chaosctl tries each result up to 3 times.

    Example: chaosctl shrink split-brain/two-three-both-serve --seed 7
    """
    experiment, recorded_seed = _experiment_and_seed(run, results)
    budget = Budget(tries, seconds_of("--time", seconds))
    with interruptible(), ProgressLine() as line:
        failing_seed = seed if seed is not None else recorded_seed
        result = shrink_all(experiment, failing_seed, budget, lambda state: line.show(state.progress))
    document = as_document(result, write_file(result, results))
    if as_json:
        print_json(document)
    else:
        typer.echo(shrink_text.render(document) + "\n")
    raise typer.Exit(ExitCode.PASSED)


def _experiment_and_seed(name: str, results: Path) -> tuple[Experiment, int]:
    """Resolve `name` as an experiment, or else as a recorded run. Raises BadInput if it is neither."""
    try:
        path = find(name)
        experiment = load_file(path, catalogue())
        if experiment.system.is_yours:
            experiment = plan_of(experiment, path, seed=0, simulate=False).experiment
    except BadInput as no_experiment:
        if Path(name).is_file():
            raise
        try:
            folder = find_runs([name], results)[0]
        except BadInput as no_run:
            raise BadInput([*no_experiment.diagnostics, *no_run.diagnostics]) from None
        return _read_run_folder(folder)
    if path.name == EXPERIMENT and path.with_name(RUN).is_file():  # The copy in a run folder.
        return experiment, int(read_run(path.parent).about["seed"])
    return experiment, experiment.seed or 0


def _read_run_folder(folder: Path) -> tuple[Experiment, int]:
    """Return the experiment and seed of a recorded run. Raises BadInput if it would start programs.

    A run folder may come from anyone, so its programs start only if the user names its experiment file explicitly.
    """
    run = read_run(folder)
    experiment = recorded_experiment(run)
    if experiment.system.is_yours:
        advice = f"If you trust them, name the file: chaosctl shrink {shell_argument(folder / EXPERIMENT)}"
        raise BadInput(f"{folder}: shrinking starts the programs that this run names. {advice}") from None
    return experiment, int(run.about["seed"])
