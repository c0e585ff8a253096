"""`chaosctl explore`: inject each single fault, or pair of faults, at every point and message of an experiment."""

from pathlib import Path
from typing import Annotated

import typer

from chaosctl.cli.options import ExperimentName, Overrides, Results, Workers, seconds_of
from chaosctl.cli.output import print_json, stdout_symbols, terminal_width, write_page
from chaosctl.cli.plans import load_plans
from chaosctl.cli.progress import ProgressLine, interruptible
from chaosctl.history.folder import below, safe_name
from chaosctl.reports import explore_text
from chaosctl.search.explore import Breadth, as_document, local_workers, write_files
from chaosctl.search.explore import explore as explore_all
from chaosctl.search.pool import cores


def explore(
    experiment: ExperimentName,
    *,
    pairs: Annotated[bool, typer.Option("--pairs", help="Also try every pair of faults.")] = False,
    limit: Annotated[
        int | None, typer.Option(min=1, metavar="NUMBER", help="Try at most this number of schedules.")
    ] = None,
    seconds: Annotated[
        str | None,
        typer.Option("--time", metavar="TIME", help="Stop after this time, for example 60s."),
    ] = None,
    occurrences: Annotated[
        int,
        typer.Option(
            min=1, metavar="NUMBER", help="Test the first occurrences of repeated points and messages. Default: 3"
        ),
    ] = 3,
    workers: Workers = None,
    overrides: Overrides = None,
    results: Results = Path("results"),
    as_json: Annotated[bool, typer.Option("--json", help="Print one JSON object.")] = False,
    as_html: Annotated[bool, typer.Option("--html", help="Also write explore.html.")] = False,
) -> None:
    """Try every single fault at every point and message.

    chaosctl crashes or stalls a node at each named point, and drops, delays or duplicates each message. Use an
    experiment with few operations. chaosctl ignores its thresholds and its faults, except those of kind "operator". It
    writes an experiment file for each failure.

    Example: chaosctl explore two-phase-commit/explore --pairs --time 60s
    """
    plan = load_plans([experiment], seed=None, overrides=overrides or [], simulate=True)[0]
    limit_s = seconds_of("--time", seconds) if seconds else None
    breadth = Breadth(pairs, limit, limit_s, occurrences)
    pool = local_workers(workers or cores())
    seed = plan.experiment.seed or 0
    with interruptible(), ProgressLine() as line:
        result = explore_all(plan.experiment, seed, breadth, pool, lambda state: line.show(state.progress))
    document = as_document(result, write_files(result, results))
    if as_json:
        print_json(document)
    else:
        width = terminal_width()
        typer.echo(explore_text.render(document, stdout_symbols(), width) + "\n")
    if as_html:
        from chaosctl.reports.html.searches import explore_page  # noqa: PLC0415 - slow to import.

        write_page(below(results, safe_name(plan.experiment.name), "explore") / "explore.html", explore_page(document))
    raise typer.Exit(result.exit_code)
