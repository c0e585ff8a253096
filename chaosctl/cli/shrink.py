"""`chaosctl sweep`: many seeds of an experiment in simulation, on all cores."""

from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from chaosctl.cli.options import Results
from chaosctl.cli.output import print_json, seconds_of
from chaosctl.cli.progress import ProgressLine, interruptible
from chaosctl.errors import BadInput, ExitCode

if TYPE_CHECKING:
    from chaosctl.experiment.model import Experiment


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
    from chaosctl.reports import shrink_text  # noqa: PLC0415
    from chaosctl.search.shrink import Budget, as_document, write_file  # noqa: PLC0415
    from chaosctl.search.shrink import shrink as shrink_all  # noqa: PLC0415

    experiment, recorded = _find(run, results)
    budget = Budget(tries, seconds_of("--time", seconds))
    with interruptible(), ProgressLine() as line:
        chosen = seed if seed is not None else recorded
        found = shrink_all(experiment, chosen, budget, lambda seen: line.show(seen.progress))
    document = as_document(found, write_file(found, results))
    if as_json:
        print_json(document)
    else:
        typer.echo(shrink_text.render(document) + "\n")
    raise typer.Exit(ExitCode.PASSED)


def _find(name: str, results: Path) -> "tuple[Experiment, int]":
    """Return the experiment and the seed of a run, or of an experiment; raises BadInput where it is neither."""
    from chaosctl.catalogue import catalogue  # noqa: PLC0415
    from chaosctl.cli.plans import plan_of  # noqa: PLC0415
    from chaosctl.experiment.library import find  # noqa: PLC0415
    from chaosctl.experiment.load import load_file  # noqa: PLC0415
    from chaosctl.history.folder import (  # noqa: PLC0415
        EXPERIMENT,
        RUN,
        find_runs,
        read_run,
    )
    from chaosctl.search.recorded import recorded_experiment  # noqa: PLC0415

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
        run = read_run(folder)
        experiment = recorded_experiment(run)
        if experiment.system.is_yours:
            advice = f"If you trust them, name the file: chaosctl shrink {folder / EXPERIMENT}"
            raise BadInput(f"{folder}: shrinking starts the programs that this run names. {advice}") from None
        return experiment, int(run.about["seed"])
    if path.name == EXPERIMENT and path.with_name(RUN).is_file():
        return experiment, int(read_run(path.parent).about["seed"])
    return experiment, experiment.seed or 0
