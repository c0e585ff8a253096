"""The HTML page of `sweep`, `explore`, `verify` and a design review: the screen, its details, and links to runs."""

import os
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import quote

import msgspec

from chaosctl.recording.files.folder import HTML_REPORT_FILE, safe_join, write_text
from chaosctl.recording.files.stored_run import read_run
from chaosctl.reports.html.page import render, render_template
from chaosctl.reports.html.stamps import stamp_of, stamp_of_run, stamped
from chaosctl.reports.searches.finished_search import FinishedSearch
from chaosctl.reports.searches.review_screen import review_screen
from chaosctl.search.review.document import ReviewDocument

WORST_RUN_NOTE = (
    "The worst run is the first that failed, or else an unknown one, or else that with the longest downtime."
)


@dataclass(frozen=True)
class RunLink:
    """A link to the page of a single run."""

    text: str
    href: str


def search_page(search: FinishedSearch) -> str:
    """Return the page, for a folder beside the runs. Also write a page for each of its runs that still exists."""
    screen, whole = search.screen(), search.screen(show_all=True)
    links = [write_run_page(run, search.folder / "search") for run in search.kept_runs()]
    title = f"{screen.headline.label}: {screen.headline.name}"
    html = render_template("search.html.j2", title=title, screen=screen, whole=whole, links=links)
    return stamped(html, stamp_of_search(search))


def review_page(document: ReviewDocument, folder: Path) -> str:
    """Return the page, for the review's `folder`. Also write a page for each cell whose run is recorded there."""
    runs = [cell["run"] for design in document["designs"] for cell in design["cells"] if cell["run"]]
    folders = {run: safe_join(folder, *run.split("/")) for run in runs}
    pages = {run: write_run_page(path, folder).href for run, path in folders.items() if path.is_dir()}
    commands = review_screen(document, show_all=True).commands
    return render_template("review.html.j2", screen=review_screen(document, pages=pages), commands=commands)


def stamp_of_search(search: FinishedSearch) -> str:
    """Return a stamp that changes with the document of a search, and with the runs to which its page links."""
    runs = [(run.name, stamp_of_run(run), (run / HTML_REPORT_FILE).is_file()) for run in search.kept_runs()]
    return stamp_of(msgspec.json.encode(search.document, order="sorted"), runs)


def write_run_page(run_folder: Path, linked_from: Path) -> RunLink:
    """Write a run's page into its folder. Return a link that is relative to the folder `linked_from`."""
    run = read_run(run_folder)
    write_text(run_folder / HTML_REPORT_FILE, render(run))
    href = quote(os.path.relpath(run_folder / HTML_REPORT_FILE, linked_from).replace(os.sep, "/"))
    return RunLink(f"seed {run.metadata['seed']}", href)
