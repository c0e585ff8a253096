"""`chaosctl sweep`: many seeds of an experiment in simulation, on all cores."""

import shutil
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from chaosctl.cli.github import file_for_github, in_github, tell_github
from chaosctl.cli.options import Experiments, Overrides, Results
from chaosctl.cli.output import print_json, write_page
from chaosctl.cli.progress import ProgressLine, interruptible
from chaosctl.errors import BadInput, Diagnostic, ExitCode

if TYPE_CHECKING:
    from chaosctl.search.compare import Comparison
    from chaosctl.search.variants import Variant

SEEDS = {"simulation": 20, "processes": 4}
"""Number of seeds if the user names none."""

TABLE_WIDTH = 80
"""Columns of the table that is kept."""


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
    from chaosctl.experiment.library import find  # noqa: PLC0415
    from chaosctl.reports.html.searches import compare_page, write_run_page  # noqa: PLC0415
    from chaosctl.search.compare import Comparison, keep_examples  # noqa: PLC0415
    from chaosctl.search.compare_document import as_document  # noqa: PLC0415
    from chaosctl.search.variants import variants  # noqa: PLC0415

    if as_json and as_markdown:
        raise BadInput("choose --json or --markdown, not both.")
    metrics = _checked_metrics(metrics or [])
    if commands and (len(commands) == 1 or len(experiments) > 1 or broken or vary):
        raise BadInput("--command: use it at least twice, with one experiment, and without --broken and --vary.")
    files = _loaded(experiments)
    program = "system.service.start" if files[0].system.service else "system.command"
    columns = variants(experiments, broken.split(",") if broken else [], vary or [], commands or [], program=program)
    can_simulate = all("simulation" in file.expect.runtimes and not file.system.is_yours for file in files)
    is_simulated = can_simulate if simulate is None else simulate
    runtime = "simulation" if is_simulated else "processes"
    numbers = range(first, first + (seeds or SEEDS[runtime]))
    comparison = Comparison(_load(columns, overrides or [], simulate=is_simulated), numbers, runtime)
    folder = _carry_out(comparison, results)
    document = as_document(comparison) | {"folder": str(folder)}
    if commands:
        _judge_commands(document)
    _show(document, folder, metrics, "json" if as_json else "markdown" if as_markdown else "text", details=details)
    if as_html:
        kept = {} if comparison.is_interrupted else keep_examples(comparison, folder)
        runs = {number: write_run_page(run, folder) for number, run in kept.items()}
        write_page(folder / "compare.html", compare_page(document, metrics, runs))
    if in_github():
        _tell_github(document, find(experiments[0]), metrics)
    raise typer.Exit(document["exit_code"])


def _judge_commands(document: dict[str, Any]) -> None:
    """Say on stderr what is worse in a later command than in the first, and let that decide the exit code."""
    from chaosctl.search.compare_document import exit_code, what_got_worse  # noqa: PLC0415

    worse = what_got_worse(document)
    for sentence in worse:
        typer.echo(f"worse: {sentence}", err=True)
    document["exit_code"] = int(exit_code(document, worse))


def _tell_github(document: dict[str, Any], experiment: Path, metrics: Sequence[str]) -> None:
    """Show a comparison in a GitHub workflow: a summary, and an annotation where it is not as expected."""
    from chaosctl.reports import compare_text, github  # noqa: PLC0415
    from chaosctl.reports.symbols import UNICODE  # noqa: PLC0415

    annotations = []
    if document["exit_code"]:
        valid = "fail" if document["exit_code"] == ExitCode.REGRESSED else "unknown"
        message = compare_text.headline(document, UNICODE)
        annotations = [github.command(valid, file_for_github(experiment), 1, "Comparison", message)]
    tell_github(annotations, compare_text.render_markdown(document, metrics, details=True))


def _checked_metrics(names: Sequence[str]) -> list[str]:
    """Return the names; raises BadInput if one is not a metric."""
    from chaosctl.experiment.suggestions import unknown  # noqa: PLC0415
    from chaosctl.metrics import METRICS  # noqa: PLC0415

    found = list(names)
    if wrong := [name for name in found if name not in METRICS]:
        raise BadInput([Diagnostic("--metric", 0, 0, "", unknown("metric", name, sorted(METRICS))) for name in wrong])
    return found


def _loaded(names: Sequence[str]) -> list[Any]:
    """Return the experiments; raises BadInput."""
    from chaosctl.catalogue import catalogue  # noqa: PLC0415
    from chaosctl.experiment.library import find  # noqa: PLC0415
    from chaosctl.experiment.load import load_file  # noqa: PLC0415

    return [load_file(find(name), catalogue()) for name in names]


def _load(variants: Sequence["Variant"], overrides: Sequence[str], *, simulate: bool) -> list[Any]:
    """Return the columns; raises BadInput with the diagnostics of all of them."""
    from chaosctl.cli.plans import load_plan  # noqa: PLC0415
    from chaosctl.experiment.library import find  # noqa: PLC0415
    from chaosctl.search.compare import Column  # noqa: PLC0415

    columns: list[Column] = []
    diagnostics: dict[Diagnostic, None] = {}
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


def _carry_out(comparison: "Comparison", results: Path) -> Path:
    """Run everything, and return the folder that it is kept in."""
    from chaosctl.search.compare import compare, new_folder, on_processes, simulated  # noqa: PLC0415
    from chaosctl.search.pool import cores  # noqa: PLC0415

    folder = new_folder(comparison, results)
    is_simulated = comparison.runtime == "simulation"
    run = simulated(cores()) if is_simulated else on_processes(comparison, folder)
    whole = len(comparison.columns) * len(comparison.seeds)
    with interruptible(), ProgressLine() as line:
        compare(comparison, run, lambda so_far: line.show(f"compare: {so_far.done:,} of {whole:,} runs"))
    return folder


def _show(document: dict[str, Any], folder: Path, metrics: Sequence[str], form: str, *, details: bool) -> None:
    """Keep the document and the table in the folder, and print one of them."""
    from chaosctl.history.folder import write_json  # noqa: PLC0415
    from chaosctl.reports.compare_text import render, render_markdown  # noqa: PLC0415
    from chaosctl.reports.symbols import UNICODE, symbols_for  # noqa: PLC0415

    write_json(folder / "compare.json", document)
    table = render(document, UNICODE, TABLE_WIDTH, metrics, details=True)
    (folder / "table.txt").write_text(table + "\n", encoding="utf-8")
    if form == "json":
        print_json(document)
    elif form == "markdown":
        typer.echo(render_markdown(document, metrics, details=details))
    else:
        width = max(TABLE_WIDTH, shutil.get_terminal_size().columns)
        typer.echo(render(document, symbols_for(sys.stdout.encoding or "ascii"), width, metrics, details=details))
        typer.echo(str(folder))
