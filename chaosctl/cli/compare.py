"""`chaosctl compare`: run several experiments, or variants of one, with the same seeds and tabulate the results.

This module turns the options into columns, and prints and saves the result. `search/compare/` runs the columns. A
design review goes to review.py instead.

A *column* is one variant, with its runs for all seeds. All output is rendered from the *document*, which is saved as
compare.json.
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Annotated

import typer

from chaosctl.analysis.metrics import METRICS
from chaosctl.cli.options import AsCsv, Dask, Experiments, FirstSeed, Overrides, Results, Workers
from chaosctl.cli.output import (
    file_for_github,
    in_github,
    print_data,
    print_json,
    print_notice,
    print_text,
    report_to_github,
    stdout_symbols,
    write_page,
)
from chaosctl.cli.progress import searching
from chaosctl.cli.review import ReviewOutput, review_markdown, run_and_save
from chaosctl.experiment.library import find_experiment
from chaosctl.experiment.load import load_file
from chaosctl.experiment.model import Experiment
from chaosctl.experiment.pattern_model import PatternExperiment
from chaosctl.experiment.suggestions import unknown_name_text
from chaosctl.experiment.toml.diagnostics import diagnostic_without_line
from chaosctl.experiment.toml.docstrings import option_docstrings
from chaosctl.recording.files.folder import write_json, write_search_document
from chaosctl.recording.files.origin import Origin, write_origin
from chaosctl.recording.files.search_documents import FAILED_SEEDS_FILE, CompareDocument, label_text
from chaosctl.reports.ci import github, markdown, tidy_csv
from chaosctl.reports.screen.blocks import Screen
from chaosctl.reports.screen.layout import headline_text, print_screen, screen_lines, screen_text
from chaosctl.reports.searches.compare_screen import DETAILS_FILE, compare_screen, details_table
from chaosctl.reports.searches.review_screen import review_screen
from chaosctl.reports.terminal.console import standard_console
from chaosctl.reports.wording.symbols import UNICODE
from chaosctl.runner.catalogue import catalogue
from chaosctl.runner.subjects import subject_of
from chaosctl.search.compare import (
    Column,
    Comparison,
    create_folder,
    fill_columns,
    keep_worst_runs,
    prepare_process_runs,
    simulate_job,
)
from chaosctl.search.compare.columns import ColumnSpec, list_columns
from chaosctl.search.compare.document import as_document, failed_seeds
from chaosctl.search.compare.loading import load_with_equal_timers
from chaosctl.search.compare.names import MAX_NAME_WIDTH, variant_names
from chaosctl.search.compare.review_rows import load_rows, only_cell
from chaosctl.search.pool import simulation_pool
from chaosctl.search.review.document import ReviewDocument
from chaosctl.support.errors import BadInput, ExitCode, resolve_all
from chaosctl.support.text import align_table, first_paragraph, printable, text_width
from chaosctl.support.user_code import is_user_file

DEFAULT_SEEDS = {"simulation": 20, "processes": 4}
"""Number of seeds by runtime."""

NOT_FOR_REVIEWS = {
    "--processes": "a design review is always simulated, because its faults last minutes or hours.",
    "--broken": "a design review has no broken variants. To review one, add a design with `system.broken`.",
    "--metric": "a design review shows only harms. To judge another metric, add it to `expect.thresholds`.",
}
"""Why a design review rejects each of these options."""


def compare(
    experiments: Experiments,
    *,
    broken: Annotated[
        str | None, typer.Option(metavar="NAMES", help="Add columns for these broken variants: a,b.")
    ] = None,
    vary: Annotated[
        list[str] | None,
        typer.Option(metavar="KEY=VALUES", help="Add a column for each value: workload.clients=1,4,16."),
    ] = None,
    seeds: Annotated[
        int | None,
        typer.Option(
            min=1, metavar="NUMBER", help="Number of seeds. Default: 20, 4 with --processes, or 1 for a design review"
        ),
    ] = None,
    first_seed: FirstSeed = 0,
    simulate: Annotated[
        bool | None, typer.Option("--simulate/--processes", help="Default: in simulation if all files allow it.")
    ] = None,
    metrics: Annotated[
        list[str] | None,
        typer.Option(
            "--metric",
            metavar="NAME",
            help="Show this metric, also during faults, and for each side or region in which the variants differ.",
        ),
    ] = None,
    cell: Annotated[
        str | None, typer.Option(metavar="DESIGN/FAULT", help="Run only this cell of a design review.")
    ] = None,
    full_length: Annotated[
        bool, typer.Option("--full-length", help="Simulate each fault of a design review whole, at the full rate.")
    ] = False,
    workers: Workers = None,
    dask: Dask = None,
    overrides: Overrides = None,
    results: Results = Path("results"),
    details: Annotated[
        bool,
        typer.Option("--all", help="Also show every metric, with its range and change, or the command of each cell."),
    ] = False,
    as_json: Annotated[bool, typer.Option("--json", help="Print one JSON object.")] = False,
    as_markdown: Annotated[bool, typer.Option("--markdown", help="Print Markdown.")] = False,
    as_csv: AsCsv = False,
    as_html: Annotated[bool, typer.Option("--html", help="Also write compare.html, or review.html.")] = False,
) -> None:
    """Run variants side by side with the same seeds.

    Each experiment, broken variant or value becomes a column. If you repeat --vary, chaosctl runs every combination. A
    broken variant is expected to fail on at least one seed. A file whose faults have `per_year` gives the table of a
    design review: its designs against its faults, with the cost per year.

    Example: chaosctl compare raft-election/leader-crash --vary system.nodes=3,5,7
    """
    if [as_json, as_markdown, as_csv].count(True) > 1:
        raise BadInput("choose one of --json, --markdown and --csv.")
    metrics, vary, overrides = metrics or [], vary or [], overrides or []
    broken_variants = broken.split(",") if broken else []
    resolve_all(_require_known_metric, metrics)

    first_file, *_ = resolve_all(find_experiment, experiments)
    if review := load_rows(experiments, vary, overrides):
        _refuse_for_review({"--processes": simulate is False, "--broken": bool(broken), "--metric": bool(metrics)})
        origin = Origin.of(first_file, overrides, *experiments[1:], *(f"--vary {each}" for each in vary))
        output = ReviewOutput(
            as_json=as_json, as_markdown=as_markdown, as_csv=as_csv, as_html=as_html, show_all=details
        )
        seed_range = range(first_seed, first_seed + (seeds or 1))
        reviewed = run_and_save(
            only_cell(review, cell), seed_range, results, origin, dask=dask, workers=workers, full_length=full_length
        )
        output.write(reviewed, workers)
        if in_github():
            _report_review_to_github(reviewed, first_file)
        raise typer.Exit(reviewed["exit_code"])

    _refuse_without_review({"--cell": cell is not None, "--full-length": full_length})
    specs = _list_specs(experiments, broken_variants, vary, overrides)
    runtime = _choose_runtime(specs, overrides, dask, workers, simulate=simulate)
    seed_range = range(first_seed, first_seed + (seeds or DEFAULT_SEEDS[runtime]))

    columns = load_with_equal_timers(specs, overrides, simulate=runtime == "simulation")
    comparison = Comparison(columns, seed_range, runtime)
    folder = create_folder(comparison, results)
    _run_columns(comparison, folder, dask, workers)

    document = as_document(comparison, metrics)
    document["label_meanings"] = _explain_labels(comparison.columns, vary)
    document["folder"] = str(folder)
    screen = compare_screen(document)
    document["headline"] = headline_text(screen.headline, UNICODE).plain
    document["answer"] = screen.answer
    _save(comparison, document, screen, folder)
    write_origin(folder, Origin.of(first_file, overrides, *experiments[1:], runtime))

    if as_json:
        print_json(document)
    elif as_csv:
        _print_csv(comparison, screen)
    elif as_markdown:
        print_data(_markdown(document, details=details))
    else:
        print_screen(screen, standard_console(), is_whole=details)
        if details:
            print_text("\n" + stdout_symbols().spell(_details(document)))
    if as_html:
        _write_html(comparison, document, folder)
    if in_github():
        _report_to_github(screen, document["exit_code"], _markdown(document, details=True), first_file)
    raise typer.Exit(document["exit_code"])


# From the options to the runs.


def _require_known_metric(name: str) -> None:
    if name not in METRICS and not is_user_file(name):
        raise BadInput([diagnostic_without_line("--metric", unknown_name_text("metric", name, sorted(METRICS)))])


def _refuse_for_review(is_given_by_option: Mapping[str, bool]) -> None:
    given = [option for option, is_given in is_given_by_option.items() if is_given]
    if given:
        raise BadInput([diagnostic_without_line(option, NOT_FOR_REVIEWS[option]) for option in given])


def _refuse_without_review(is_given_by_option: Mapping[str, bool]) -> None:
    problem = "applies only to a design review, which is a file whose faults have `per_year`."
    given = [option for option, is_given in is_given_by_option.items() if is_given]
    if given:
        raise BadInput([diagnostic_without_line(option, problem) for option in given])


def _list_specs(
    experiments: Sequence[str], broken: Sequence[str], varied: Sequence[str], overrides: Sequence[str]
) -> list[ColumnSpec]:
    """Return the columns that the options list. A file need be valid only with its overrides and varied values."""
    is_file_broken = False
    if broken:
        variants = _valid_experiments(list_columns(experiments, (), varied), overrides)
        is_file_broken = any(experiment.system.broken_variant for experiment in variants)
    return list_columns(experiments, broken, varied, is_file_broken=is_file_broken)


def _choose_runtime(
    specs: Sequence[ColumnSpec],
    overrides: Sequence[str],
    dask: str | None,
    workers: int | None,
    *,
    simulate: bool | None,
) -> str:
    """Return the runtime that the user asks for, or else "simulation" if all columns allow it. Raises BadInput."""
    if simulate is None:
        simulate = all(map(_can_simulate, _valid_experiments(specs, overrides)))
    if simulate:
        return "simulation"
    for option, value in (("--dask", dask), ("--workers", workers)):
        if value is not None:
            raise BadInput(f"{option}: needs a simulation, but this comparison runs on real processes.")
    return "processes"


def _valid_experiments(specs: Sequence[ColumnSpec], overrides: Sequence[str]) -> Iterator[Experiment]:
    """Yield the experiment of each valid column. Loading the columns later reports the errors of all the others."""
    for spec in specs:
        with suppress(BadInput):
            yield load_file(find_experiment(spec.experiment), catalogue(), (*overrides, *spec.overrides))


def _can_simulate(experiment: Experiment) -> bool:
    return isinstance(experiment, PatternExperiment) and "simulation" in experiment.expect.runtimes


def _run_columns(comparison: Comparison, folder: Path, dask: str | None, workers: int | None) -> None:
    """Run the columns with every seed, and show the progress."""
    is_simulated = comparison.runtime == "simulation"
    run_jobs = (
        simulation_pool(simulate_job, dask, workers).run if is_simulated else prepare_process_runs(comparison, folder)
    )
    with searching() as line:

        def show_progress(state: Comparison) -> None:
            line.show(f"compare: {state.finished_count:,} of {len(state.columns) * len(state.seeds):,} runs")

        fill_columns(comparison, run_jobs, show_progress)


# What this command adds to the document.


def _explain_labels(columns: Sequence[Column], varied: Sequence[str]) -> dict[str, str]:
    return _explain_names(columns) | _explain_experiments(columns) | _explain_options(varied, columns[0].experiment)


def _explain_names(columns: Sequence[Column]) -> dict[str, str]:
    """Return the whole label of each variant whose name may have left a part of it out."""
    labels = [column.label for column in columns]
    texts_by_name = dict(zip(variant_names(labels), map(label_text, labels), strict=True))
    return {name: text for name, text in texts_by_name.items() if text_width(text) > MAX_NAME_WIDTH and text != name}


def _explain_options(varied: Sequence[str], experiment: Experiment) -> dict[str, str]:
    """Return the docstring of each varied option of a built-in pattern or workload, because "hotspot=1" says little."""
    workload = subject_of(experiment).workload_kind
    meanings = {}
    for text in varied:
        key, _, _values = text.partition("=")
        table, _, name = key.strip().rpartition(".")
        if table == "workload.options" and workload in catalogue().workloads:
            meanings[name] = option_docstrings(catalogue().workload_options(workload)).get(name)
        elif table == "system.options" and experiment.system.subject in catalogue().patterns:
            meanings[name] = option_docstrings(catalogue().load_pattern(experiment.system.subject).options).get(name)
    return {name: meaning for name, meaning in meanings.items() if meaning}


def _explain_experiments(columns: Sequence[Column]) -> dict[str, str]:
    """Return the description of each column's experiment by the column's label.

    A column with overrides is left out, because an override could make the description untrue.
    """
    described = [column for column in columns if column.experiment.description and not column.overrides]
    return {label_text(column.label): first_paragraph(column.experiment.description) for column in described}


# Output.


def _save(comparison: Comparison, document: CompareDocument, screen: Screen, folder: Path) -> None:
    write_json(folder / FAILED_SEEDS_FILE, [failed_seeds(column) for column in comparison.columns])
    write_search_document(folder / "compare.json", document)
    (folder / DETAILS_FILE).write_text(f"{screen_text(screen, is_whole=True)}\n\n{_details(document)}\n", "utf-8")


def _details(document: CompareDocument) -> str:
    meanings = [printable(f"{name}: {meaning}") for name, meaning in document.get("label_meanings", {}).items()]
    return "\n".join([*align_table(details_table(document)), "", *meanings]).rstrip()


def _markdown(document: CompareDocument, *, details: bool) -> str:
    text = markdown.compare_markdown(document)
    return f"{text}\n{markdown.table(details_table(document))}\n" if details else text


def _print_csv(comparison: Comparison, screen: Screen) -> None:
    """Print the values of all runs on stdout, and what explains the exit code on stderr."""
    runs: list[tidy_csv.MeasuredRun] = []
    for column in comparison.columns:
        runs += tidy_csv.runs_of_sweep(column.as_sweep(), label_text(column.label), column.label)
    print_data(tidy_csv.render(runs))
    for line in screen_lines(replace(screen, strip=None, table=None), stdout_symbols(), is_whole=True):
        print_notice(line.plain)


def _report_to_github(screen: Screen, exit_code: int, summary: str, experiment: Path) -> None:
    """Write the job summary, and an annotation if the result is not as expected."""
    annotations = []
    if exit_code != ExitCode.PASSED:
        verdict = "fail" if exit_code == ExitCode.REGRESSED else "unknown"
        title = f"{screen.headline.label}: {screen.headline.name}"
        annotations = [github.format_annotation(verdict, file_for_github(experiment), 1, title, screen.answer)]
    report_to_github(annotations, summary)


def _report_review_to_github(document: ReviewDocument, experiment: Path) -> None:
    screen = review_screen(document)
    _report_to_github(screen, document["exit_code"], review_markdown(screen), experiment)


def _write_html(comparison: Comparison, document: CompareDocument, folder: Path) -> None:
    """Write compare.html, and a page for the worst run of each column, to which it links."""
    from chaosctl.reports.html.compare_page import compare_page  # noqa: PLC0415 - slow to import.
    from chaosctl.reports.html.search_page import write_run_page  # noqa: PLC0415 - slow to import.

    worst_runs = {} if comparison.is_interrupted else keep_worst_runs(comparison, folder)
    for run in worst_runs.values():
        write_run_page(run, folder)
    write_page(folder / "compare.html", compare_page(document, folder))
