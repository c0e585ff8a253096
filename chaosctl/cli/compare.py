"""`chaosctl compare`: run several experiments, or variants of one, with the same seeds and tabulate the results."""

import shutil
from collections.abc import Sequence
from pathlib import Path
from typing import Annotated

import typer

from chaosctl.catalogue import catalogue
from chaosctl.cli.github import file_for_github, in_github, report_to_github
from chaosctl.cli.options import Dask, Experiments, Overrides, Results
from chaosctl.cli.output import print_json, stdout_symbols, write_page
from chaosctl.cli.plans import load_plan
from chaosctl.cli.progress import ProgressLine, interruptible
from chaosctl.errors import BadInput, Diagnostic, ExitCode
from chaosctl.experiment.library import find
from chaosctl.experiment.load import load_file
from chaosctl.experiment.model import Experiment
from chaosctl.experiment.suggestions import unknown
from chaosctl.history.folder import write_json
from chaosctl.history.search_documents import CompareDocument
from chaosctl.metrics import METRICS
from chaosctl.registry import is_own_file
from chaosctl.reports import compare_text, github
from chaosctl.reports.compare_text import render, render_markdown
from chaosctl.reports.symbols import UNICODE
from chaosctl.search.compare import Column, Comparison, keep_examples, new_folder, on_processes, run_job
from chaosctl.search.compare import compare as run_comparison
from chaosctl.search.compare_document import as_document, exit_code, what_got_worse
from chaosctl.search.dask_pool import simulation_pool
from chaosctl.search.variants import Variant, variants

DEFAULT_SEEDS = {"simulation": 20, "processes": 4}
"""Number of seeds by runtime."""

TABLE_WIDTH = 80
"""Width of the saved table.txt, in characters."""


def compare(
    experiments: Experiments,
    *,
    broken: Annotated[
        str | None, typer.Option(metavar="NAMES", help="Add columns for these broken variants: a,b.")
    ] = None,
    commands: Annotated[
        list[str] | None,
        typer.Option("--command", metavar="COMMAND", help="Compare versions of your program: first the old one."),
    ] = None,
    vary: Annotated[
        list[str] | None,
        typer.Option(metavar="KEY=VALUES", help="Add a column for each value: workload.clients=1,4,16."),
    ] = None,
    seeds: Annotated[
        int | None, typer.Option(min=1, metavar="NUMBER", help="Number of seeds. Default: 20, or 4 with --processes")
    ] = None,
    first: Annotated[int, typer.Option("--from", min=0, metavar="SEED", help="First seed. Default: 0")] = 0,
    simulate: Annotated[
        bool | None, typer.Option("--simulate/--processes", help="Default: in simulation if all files allow it.")
    ] = None,
    metrics: Annotated[
        list[str] | None,
        typer.Option("--metric", metavar="NAME", help="Show this metric in each phase and on each side."),
    ] = None,
    dask: Dask = None,
    overrides: Overrides = None,
    results: Results = Path("results"),
    details: Annotated[bool, typer.Option("--all", help="Also show changes and every check.")] = False,
    as_json: Annotated[bool, typer.Option("--json", help="Print one JSON object.")] = False,
    as_markdown: Annotated[bool, typer.Option("--markdown", help="Print Markdown.")] = False,
    as_html: Annotated[bool, typer.Option("--html", help="Also write compare.html.")] = False,
) -> None:
    """Run variants side by side with the same seeds.

    Each experiment, broken variant or value becomes a column. If you repeat --vary, chaosctl runs every combination. A
    broken variant is expected to fail on at least one seed. With --command, the exit code is 1 if a later program fails
    a check that the first one passed, or if its availability is significantly lower.

    Example: chaosctl compare raft-election/leader-crash --vary system.nodes=3,5,7
    """
    if as_json and as_markdown:
        raise BadInput("choose --json or --markdown, not both.")
    metrics = _checked_metrics(metrics or [])
    if commands and (len(commands) == 1 or len(experiments) > 1 or broken or vary):
        raise BadInput("--command: use it at least twice, with one experiment, and without --broken and --vary.")

    files = [load_file(find(name), catalogue()) for name in experiments]
    program_key = "system.service.start" if files[0].system.service else "system.command"
    broken_names = broken.split(",") if broken else []
    compared = variants(experiments, broken_names, vary or [], commands or [], program=program_key)

    is_simulated = all(map(_can_simulate, files)) if simulate is None else simulate
    if dask is not None and not is_simulated:
        raise BadInput("--dask: needs a simulation, but this comparison runs on real processes.")
    runtime = "simulation" if is_simulated else "processes"
    seed_range = range(first, first + (seeds or DEFAULT_SEEDS[runtime]))
    columns = _load_columns(compared, overrides or [], simulate=is_simulated)
    comparison = Comparison(columns, seed_range, runtime)

    folder = _run_columns(comparison, results, dask)
    document = as_document(comparison)
    document["folder"] = str(folder)
    if commands:
        _report_regressions(document)
    _save(document, folder, metrics)

    if as_json:
        print_json(document)
    elif as_markdown:
        typer.echo(render_markdown(document, metrics, details=details))
    else:
        _print_table(document, metrics, details=details)
        typer.echo(str(folder))
    if as_html:
        _write_html(comparison, document, folder, metrics)
    if in_github():
        _report_to_github(document, find(experiments[0]), metrics)
    raise typer.Exit(document["exit_code"])


def _can_simulate(experiment: Experiment) -> bool:
    return "simulation" in experiment.expect.runtimes and not experiment.system.is_yours


def _report_regressions(document: CompareDocument) -> None:
    """Print how later commands are worse than the first, and set the document's exit code accordingly."""
    worse = what_got_worse(document)
    for sentence in worse:
        typer.echo(f"worse: {sentence}", err=True)
    document["exit_code"] = int(exit_code(document, worse))


def _report_to_github(document: CompareDocument, experiment: Path, metrics: Sequence[str]) -> None:
    """Write the job summary, and an annotation if the result is not as expected."""
    annotations = []
    if document["exit_code"]:
        verdict = "fail" if document["exit_code"] == ExitCode.REGRESSED else "unknown"
        message = str(compare_text.headline(document, UNICODE))
        annotations = [github.command(verdict, file_for_github(experiment), 1, "Comparison", message)]
    report_to_github(annotations, compare_text.render_markdown(document, metrics, details=True))


def _checked_metrics(names: Sequence[str]) -> list[str]:
    """Return the names; raises BadInput if one is not a metric."""
    diagnostics = [
        Diagnostic("--metric", line=0, column=0, path="", what=unknown("metric", name, sorted(METRICS)))
        for name in names
        if name not in METRICS and not is_own_file(name)
    ]
    if diagnostics:
        raise BadInput(diagnostics)
    return list(names)


def _load_columns(variants: Sequence[Variant], overrides: Sequence[str], *, simulate: bool) -> list[Column]:
    """Load one column per variant. Raises BadInput with the errors of all of them."""
    columns: list[Column] = []
    diagnostics: dict[Diagnostic, None] = {}  # An ordered set: variants of one file repeat its errors.
    for variant in variants:
        changed = (*overrides, *variant.overrides)
        try:
            plan = load_plan(find(variant.experiment), seed=0, overrides=changed, simulate=simulate)
        except BadInput as error:
            diagnostics |= dict.fromkeys(error.diagnostics)
        else:
            columns.append(Column(variant.label, changed, plan.experiment))
    if diagnostics:
        raise BadInput(list(diagnostics))
    return columns


def _run_columns(comparison: Comparison, results: Path, dask: str | None) -> Path:
    """Run every column with every seed, and return the results folder."""
    folder = new_folder(comparison, results)
    is_simulated = comparison.runtime == "simulation"
    run = simulation_pool(run_job, dask).run if is_simulated else on_processes(comparison, folder)
    total = len(comparison.columns) * len(comparison.seeds)
    with interruptible(), ProgressLine() as line:
        run_comparison(comparison, run, lambda so_far: line.show(f"compare: {so_far.done:,} of {total:,} runs"))
    return folder


def _save(document: CompareDocument, folder: Path, metrics: Sequence[str]) -> None:
    write_json(folder / "compare.json", document)
    table = render(document, UNICODE, TABLE_WIDTH, metrics, details=True)
    (folder / "table.txt").write_text(table + "\n", encoding="utf-8")


def _print_table(document: CompareDocument, metrics: Sequence[str], *, details: bool) -> None:
    width = max(TABLE_WIDTH, shutil.get_terminal_size().columns)
    typer.echo(render(document, stdout_symbols(), width, metrics, details=details))


def _write_html(comparison: Comparison, document: CompareDocument, folder: Path, metrics: list[str]) -> None:
    """Write compare.html, and the pages of the example runs to which it links."""
    from chaosctl.reports.html.searches import compare_page, write_run_page  # noqa: PLC0415 - slow to import.

    examples = {} if comparison.is_interrupted else keep_examples(comparison, folder)
    runs = {number: write_run_page(run, folder) for number, run in examples.items()}
    write_page(folder / "compare.html", compare_page(document, metrics, runs))
