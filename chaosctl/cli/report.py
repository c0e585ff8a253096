"""`chaosctl report`: render recorded runs for the terminal, or as Markdown, JSON, CSV, HTML or JUnit XML.

It can also print a transcript of all messages, or save a *baseline*: results with which later runs are compared.
Other commands call `print_run` to show the run that they have just recorded.
"""

import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Annotated

import msgspec
import typer

from chaosctl.analysis.history.files.folder import (
    HTML_INDEX_FILE,
    HTML_REPORT_FILE,
    JUNIT_FILE,
    create_run_folder,
    write_text,
)
from chaosctl.analysis.history.files.origin import distinct_name, newest_of_each_origin, read_origin
from chaosctl.analysis.history.files.run_lookup import find_runs, read_last_command, runs_of
from chaosctl.analysis.history.files.search_documents import BaselineComparison
from chaosctl.analysis.history.files.stored_run import StoredRun, is_unexpected, read_run
from chaosctl.cli.options import AsCsv, RecordedResults, parse_seconds
from chaosctl.cli.output import print_json, stdout_symbols, terminal_width
from chaosctl.cli.progress import showing_progress
from chaosctl.reports.search_result import SearchResult, read_search_result
from chaosctl.support import progress
from chaosctl.support.errors import BadInput
from chaosctl.support.text import printable, shell_argument
from chaosctl.support.units import NS_PER_S


def report(
    runs: Annotated[list[str] | None, typer.Argument()] = None,
    *,
    as_json: Annotated[bool, typer.Option("--json", help="Print one JSON object per run.")] = False,
    as_markdown: Annotated[bool, typer.Option("--markdown", help="Print Markdown.")] = False,
    as_csv: AsCsv = False,
    as_html: Annotated[bool, typer.Option("--html", help="Write report.html, and index.html for all results.")] = False,
    as_junit: Annotated[bool, typer.Option("--junit", help="Write junit.xml to the run folder, for CI.")] = False,
    as_transcript: Annotated[
        bool, typer.Option("--transcript", help="Print every event and message, one per line.")
    ] = False,
    save_baseline: Annotated[
        bool, typer.Option("--save-baseline", help="Simulate the experiments RUNS and save a baseline for each.")
    ] = False,
    show_all: Annotated[bool, typer.Option("--all", help="Show all metrics, not only the main ones.")] = False,
    start: Annotated[
        str | None, typer.Option("--from", metavar="TIME", help="Start the transcript at this time: 1500ms.")
    ] = None,
    end: Annotated[
        str | None, typer.Option("--to", metavar="TIME", help="End the transcript before this time.")
    ] = None,
    results: RecordedResults = Path("results"),
) -> None:
    """Show a run: what happened, metrics and evidence.

    RUNS are run folders, or experiment names for their newest run. Default: the newest run.
    By default, --csv, --html and --junit cover all runs of the last command. --html also writes index.html, with
    the newest verdict of each experiment and search in the results folder. Unless you name a run folder, reports also
    point out unexpected results of the last command, and of other files or options with the same experiment name.

    Example: chaosctl report raft-election/leader-crash --markdown
    """
    as_files = as_html or as_junit
    if [as_json, as_csv, as_markdown, as_transcript, save_baseline, as_files].count(True) > 1:
        raise BadInput(
            "choose one of --json, --csv, --markdown, --transcript, --save-baseline, or files (--html, --junit)."
        )

    if save_baseline:
        _save_baselines(runs or [])
    elif as_files:
        _write_files(runs or [], results, as_html=as_html, as_junit=as_junit)
    elif as_csv:
        _print_csv(runs or [], results)
    elif as_transcript:
        _print_transcripts(find_runs(runs or [], results), start, end)
    else:
        folders = find_runs(runs or [], results)
        hidden = _hidden_failures(runs or [], folders, results)
        # A page for CI has them in full. A script that reads the JSON of one file still gets a single object.
        in_full = [run for run in hidden if as_markdown or (as_json and not _shares_file(run, folders))]
        for folder in in_full + folders:
            print_run(folder, as_json=as_json, as_markdown=as_markdown, show_all=show_all)
        for run in hidden:
            if run not in in_full:
                name = distinct_name(printable(run.parent.name), run)
                typer.echo(f"! {name} was not as expected: chaosctl report {shell_argument(run)}", err=as_json)


def _save_baselines(experiments: list[str]) -> None:
    if not experiments:
        raise BadInput("--save-baseline: name at least one experiment.")
    from chaosctl.cli.baselines import save_baselines  # noqa: PLC0415 - the other reports simulate nothing.

    save_baselines(experiments)


def _hidden_failures(names: list[str], shown: list[Path], results: Path) -> list[Path]:
    """Return the runs that were not as expected, and that a report of the newest runs, `shown`, would hide.

    They have the name of one of those but another origin, or without `names` they belong to the last command.
    """
    candidates: list[Path] = []
    if not names:
        with suppress(BadInput):
            candidates += read_last_command(results).folders(results)
    named_folders = {Path(name).name for name in names}
    for run in shown:
        if run.name not in named_folders:
            candidates += newest_of_each_origin(runs_of(run.parent))
    return [run for run in dict.fromkeys(candidates) if run not in shown and is_unexpected(run)]


def _shares_file(run: Path, others: list[Path]) -> bool:
    own = read_origin(run)
    return own is not None and own.file in {origin.file for other in others if (origin := read_origin(other))}


# Reports on stdout.


@showing_progress()
def print_run(
    folder: Path, *, as_json: bool = False, as_markdown: bool = False, quiet: bool = False, show_all: bool = False
) -> None:
    """Print one run, or with `quiet` only its verdict. Raises BadInput if the folder contains no run."""
    run = read_run(folder)
    # `chaosctl explore` leaves its findings in the folder of an application's run. They replace the usual report.
    if (result := read_search_result(folder)) is not None:
        print_search_result(result, as_json=as_json, as_markdown=as_markdown, show_all=show_all)
    elif as_json:
        from chaosctl.reports.ci import document  # noqa: PLC0415 - slow to import.

        print_json(document.as_json(run))
    elif as_markdown:
        from chaosctl.reports.ci import markdown  # noqa: PLC0415 - slow to import.

        typer.echo(markdown.render(run), nl=False)
    else:
        _print_text(run, quiet=quiet, show_all=show_all)


def print_search_result(
    result: SearchResult, *, as_json: bool = False, as_markdown: bool = False, show_all: bool = False
) -> None:
    if as_json:
        print_json(result.as_json())
    elif as_markdown:
        typer.echo(result.markdown())
    else:
        typer.echo(result.text(stdout_symbols(), terminal_width(), show_all=show_all))


def print_comparison(comparison: BaselineComparison, *, as_json: bool = False, quiet: bool = False) -> None:
    """Print on stdout what changed since the baseline, which holds the saved results of earlier simulations."""
    from chaosctl.reports.searches.baseline_text import render  # noqa: PLC0415 - slow to import.

    if as_json:
        print_json({"baseline": msgspec.to_builtins(comparison)})
    else:
        typer.echo(render(comparison, stdout_symbols(), quiet=quiet))


def _print_csv(names: list[str], results: Path) -> None:
    """Print the metrics of these runs, or else of the last command, including the experiments that it could not run."""
    from chaosctl.reports.ci import tidy_csv  # noqa: PLC0415 - slow to import.

    command = None if names else read_last_command(results)
    folders = command.folders(results) if command else find_runs(names, results)
    runs = [tidy_csv.recorded_run(folder) for folder in _hidden_failures(names, folders, results) + folders]
    if command:
        runs += [tidy_csv.MeasuredRun(name) for name in command.errors]
    typer.echo(tidy_csv.render(runs), nl=False)


def _print_transcripts(folders: list[Path], start: str | None, end: str | None) -> None:
    """Print what happened in each run, step by step, on stdout; `start` and `end` are run times such as 1500ms."""
    from chaosctl.reports.transcript import transcript  # noqa: PLC0415 - slow to import.

    start_ns = None if start is None else round(parse_seconds("--from", start) * NS_PER_S)
    end_ns = None if end is None else round(parse_seconds("--to", end) * NS_PER_S)
    for folder in folders:
        for line in transcript(read_run(folder), start_ns, end_ns):
            typer.echo(line)


def _print_text(run: StoredRun, *, quiet: bool, show_all: bool) -> None:
    """Print a run for the terminal, together with its comparison with the baseline, if it has one.

    A comparison that did not pass comes first. If that is the run's only problem, we leave out the report, unless
    `show_all` is set. One that passed comes last.
    """
    from chaosctl.reports.terminal import full  # noqa: PLC0415 - slow to import.

    if run.unmet_baseline:
        print_comparison(run.unmet_baseline, quiet=quiet)
        if run.verdict is not None and run.verdict.as_expected and not show_all:
            return
    console = full.standard_console()
    if quiet:
        full.render_headline(run, console)
    else:
        full.render(run, console, show_all=show_all)
    if run.baseline is not None and not run.unmet_baseline:
        print_comparison(run.baseline, quiet=quiet)


# Reports as files in the results folder.


def _write_files(runs: list[str], results: Path, *, as_html: bool, as_junit: bool) -> None:
    """Write the reports of these runs, or else of the last command. With `as_html`, also write the index."""
    from chaosctl.reports.html import index  # noqa: PLC0415 - slow to import.

    try:
        if runs:
            folders = find_runs(runs, results)
            _write_reports(_hidden_failures(runs, folders, results) + folders, as_html=as_html, as_junit=as_junit)
        elif not as_html or not index.has_only_searches(results):
            _write_last_command(results, as_html=as_html, as_junit=as_junit)
    finally:  # One damaged run must not cost a CI job the overview of the others.
        if as_html:
            with showing_progress(), progress.step(f"Writing {HTML_INDEX_FILE}"):
                file = index.write_index(results)
            if file:
                typer.echo(str(file))


@showing_progress()
def _write_reports(folders: list[Path], *, as_html: bool, as_junit: bool) -> None:
    """Write reports into the run folders and print their paths. Raises RunError if one cannot be written."""
    from chaosctl.reports.ci import junit  # noqa: PLC0415 - slow to import.
    from chaosctl.reports.html import page  # noqa: PLC0415 - slow to import.

    renderers: dict[str, Callable[[StoredRun], str]] = {}
    if as_html:
        renderers[HTML_REPORT_FILE] = page.render
    if as_junit:
        renderers[JUNIT_FILE] = junit.render

    for folder in folders:
        run = read_run(folder)
        for name, render in renderers.items():
            with progress.step(f"Writing {name}"):
                write_text(folder / name, render(run))
            typer.echo(str(folder / name))


def _write_last_command(results: Path, *, as_html: bool, as_junit: bool) -> None:
    """Write the reports of all runs of the last command. Experiments that gave no run are errors in JUnit."""
    from chaosctl.reports.ci import junit  # noqa: PLC0415 - slow to import.

    command = read_last_command(results)
    folders = command.folders(results)
    _write_reports(_hidden_failures([], folders, results) + folders, as_html=as_html, as_junit=as_junit)
    if command.errors and as_junit:
        now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        # These experiments have no run folder, so their errors get one of their own.
        file = create_run_folder(results, "not-run", 0, now) / JUNIT_FILE
        write_text(file, junit.render_errors(command.errors))
        typer.echo(str(file))
    elif command.errors:
        typer.echo(f"No report of {', '.join(command.errors)}: the last command got no result for it.", err=True)
