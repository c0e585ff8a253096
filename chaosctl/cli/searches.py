"""Shows the result of `sweep`, `explore`, `verify` or `shrink`: when the search has ended, and later in `report`."""

from dataclasses import replace
from pathlib import Path

from rich.console import Group

from chaosctl.cli.output import print_data, print_json, renew_index, save_search, stdout_symbols, write_page
from chaosctl.recording.files.folder import safe_join
from chaosctl.recording.files.origin import Origin
from chaosctl.recording.files.search_documents import SweepDocument, VerifyDocument
from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.reports.screen.blocks import Screen
from chaosctl.reports.screen.layout import COLUMNS, print_screen
from chaosctl.reports.searches.finished_search import FinishedSearch, newest_run_name
from chaosctl.reports.sequence.of_run import trace_of
from chaosctl.reports.terminal import full, parts
from chaosctl.reports.terminal.console import standard_console
from chaosctl.support.text import safe_name


def show_search(
    command: str,
    document: SweepDocument | VerifyDocument,
    origin: Origin,
    results: Path,
    *,
    as_json: bool,
    as_html: bool,
) -> Screen:
    """Print and save the result of a search, and return its screen. Raises RunError if it cannot be saved."""
    search = FinishedSearch(document, safe_join(results, safe_name(document["experiment"])))
    screen = search.screen()
    document["headline"], document["answer"] = screen.headline.label, screen.answer
    document["newest_run"] = newest_run_name(search.folder)
    if as_json:
        print_json(document)
    else:
        print_finding(screen, search.reported_run())
    page = None
    if as_html:
        from chaosctl.reports.html.search_page import search_page  # noqa: PLC0415 - slow to import.

        page = search_page(search)
    had_page = any(search.folder.glob(f"{command}*/{command}.html"))
    folder = save_search(results, document["experiment"], command, document, origin)
    if page:
        write_page(folder / f"{command}.html", page)
    elif had_page:  # Saving has moved or removed it, and other pages still link to it.
        renew_index(results)
    return screen


def print_finding(screen: Screen, run: StoredRun | None) -> None:
    """Print a screen that may tell a run. The trace of a shrunk run follows it, because it shows what the bug is."""
    console = standard_console()
    if run and (trace := trace_of(run)):
        print_screen(replace(screen, strip=None, steps=()), console)
        console.print(Group("", parts.trace_block(trace, stdout_symbols(), max(COLUMNS, console.width))), crop=False)
        return
    # Only the steps of an ordinary run are an excerpt. Others, such as those of a counterexample, are of no use if cut.
    is_excerpt = run is not None and not run.recording.info.setup.is_counterexample
    print_screen(screen, console, is_whole=bool(screen.steps) and not is_excerpt)


def print_search_report(search: FinishedSearch, *, as_markdown: bool, show_all: bool) -> None:
    """Print the whole screen of a saved search, and then the report of the run that it tells."""
    screen = search.screen(show_all=show_all)
    if show_all:
        screen = replace(screen, commands=screen.commands[:-1])  # The last one leads to this report.
    if as_markdown:
        from chaosctl.reports.ci.markdown import screen_markdown  # noqa: PLC0415 - slow to import.

        print_data(screen_markdown(screen))
    elif run := search.reported_run():
        full.render(run, screen, standard_console(), show_all=show_all)
    else:
        print_screen(screen, standard_console(), is_whole=True)
