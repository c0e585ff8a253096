"""The HTML page of `sweep`, `explore`, `verify` and a design review: the screen, its details, and links to runs."""

from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import msgspec

from chaosctl.recording.files.folder import HTML_REPORT_FILE, safe_join, write_text
from chaosctl.recording.files.search_documents import SweepDocument
from chaosctl.recording.files.stored_run import read_run
from chaosctl.reports.html.navigation import is_current, relative_link
from chaosctl.reports.html.page import render, render_template
from chaosctl.reports.html.stamps import stamp_of, stamp_of_run, stamped
from chaosctl.reports.screen.blocks import NoteLine
from chaosctl.reports.searches.failed_seeds import seed_of, seeds_of_sweep
from chaosctl.reports.searches.finished_search import FinishedSearch
from chaosctl.reports.searches.review_screen import review_screen
from chaosctl.reports.searches.search_screen import counted
from chaosctl.reports.searches.sweep_screen import notes_on_groups, threshold_line
from chaosctl.search.review.document import ReviewCell, ReviewDocument
from chaosctl.support.text import printable


@dataclass(frozen=True)
class RunLink:
    """A link to the page of a single run."""

    text: str
    href: str


@dataclass(frozen=True)
class _ListedCell:
    """A cell of a review in the list of commands. Without a `page`, the table links to its `id` in that list."""

    id: str
    cell: ReviewCell
    page: str


def search_page(search: FinishedSearch) -> str:
    """Return the page, for a folder beside the runs. Also write a page for each of its runs that still exists."""
    screen, whole = search.screen(), search.screen(show_all=True)
    links = {run: write_run_page(run, search.folder / "search") for run in search.kept_runs()}
    failed_seeds, shown_notes = [], list(screen.notes)
    document = search.runs_document
    if document and not document["swarm"]:  # A seed alone does not repeat a run of `explore`.
        failed_seeds = list(seeds_of_sweep(document, search.folder))
        shown_notes += notes_on_groups(document)
    html = render_template(
        "search.html.j2",
        title=f"{screen.headline.label}: {screen.headline.name}",
        screen=screen,
        failed_seeds=failed_seeds,
        links=links,
        roles=search.roles_of_runs(),
        notes=[
            *(note for note in whole.notes if note not in shown_notes),
            *(_whole_lists(document) if document else ()),
        ],
        table=whole.table if whole.table != screen.table else None,
    )
    return stamped(html, stamp_of_search(search))


def review_page(document: ReviewDocument, folder: Path) -> str:
    """Return the page, for the review's `folder`. Also write a page for each cell whose run is recorded there."""
    cells = [cell for design in document["designs"] for cell in design["cells"] if cell["file"]]
    listed = [_ListedCell(f"cell-{number}", cell, _page_of(cell, folder)) for number, cell in enumerate(cells, 1)]
    links = {each.cell["file"]: each.page or f"#{each.id}" for each in listed}
    return render_template("review.html.j2", screen=review_screen(document, pages=links), cells=listed)


def _page_of(cell: ReviewCell, folder: Path) -> str:
    """Write the page of a cell's run and return its link, or "" if the run was not recorded."""
    if not cell["run"]:
        return ""
    run = safe_join(folder, *cell["run"].split("/"))
    return write_run_page(run, folder).href if run.is_dir() else ""


def stamp_of_search(search: FinishedSearch) -> str:
    """Return a stamp that changes with the document of a search, and with the runs to which its page links."""
    runs = [(run.name, stamp_of_run(run), (run / HTML_REPORT_FILE).is_file()) for run in search.kept_runs()]
    return stamp_of(msgspec.json.encode(search.document, order="sorted"), runs)


def write_run_page(run_folder: Path, linked_from: Path) -> RunLink:
    """Write a run's page into its folder, unless it is up to date. Return a link from the folder `linked_from`."""
    file = run_folder / HTML_REPORT_FILE
    if not is_current(file, stamp_of_run(run_folder)):
        write_text(file, render(read_run(run_folder)))
    return RunLink(f"seed {seed_of(run_folder)}", relative_link(file, linked_from))


def _whole_lists(document: SweepDocument) -> Iterator[NoteLine]:
    """Yield the lists that the first screen may end with "and 3 more"."""
    failed = [f"{name} in {counted(count, 'run')}" for name, count in document["failed_checks"].items()]
    untried = [threshold_line(document, each).name for each in document["thresholds"] if not each["is_tried"]]
    untried += [name for name in document["untried"] if name not in document["faults"]]
    for label, names in (("Violated", failed), ("Passed", document["passed_checks"]), ("Not tried", untried)):
        if names:
            yield NoteLine(label, ", ".join(map(printable, names)))
