"""The links at the top of a page: to the index, and to the page of the search or comparison that made its run.

A page is rendered with an empty line for them, so that it has no dead link wherever it is put. Whoever writes the index
then fills that line in all pages, with links to only those files that exist.
"""

import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from urllib.parse import quote

from chaosctl.recording.files.folder import HTML_INDEX_FILE, HTML_REPORT_FILE, safe_join, write_text
from chaosctl.reports.html.stamps import INDEX_STAMP, has_stamp
from chaosctl.reports.searches.finished_search import FinishedSearch
from chaosctl.reports.searches.saved_searches import comparison_files, search_files
from chaosctl.support.errors import ChaosctlError

LINE_START = '<nav class="way-up"'
"""How the line begins in templates/page.html.j2. No text of a user can do so, because that is escaped."""

PARENT_NAMES = {
    "compare.html": "Comparison",
    "review.html": "Design review",
    "sweep.html": "Sweep",
    "explore.html": "Exploration",
    "verify.html": "Verification",
    HTML_REPORT_FILE: "Parent run",
}


def link_pages(results: Path) -> None:
    """Bring the links of all pages in a results folder up to date. A page that cannot be written stays as it is."""
    for experiment in results.glob("*/"):
        with suppress(OSError):  # A folder that we cannot look into is not ours.
            searches = _search_pages(experiment)
            for page in _pages_of(experiment):
                with suppress(ChaosctlError, OSError, UnicodeError):
                    safe_join(results, *page.relative_to(results).parts)  # This skips `latest`.
                    _set_links(page, results / HTML_INDEX_FILE, searches)


def link_page(page: Path) -> None:
    """Bring the links of one page up to date. Outside a results folder with an index, it gets none."""
    page = page.resolve()
    for folder in page.parents[2:]:
        with suppress(ChaosctlError, OSError):
            if has_stamp(folder / HTML_INDEX_FILE, INDEX_STAMP):
                _set_links(page, folder / HTML_INDEX_FILE, _search_pages(page.parent.parent))
                return


def is_current(page: Path, stamp: str | None) -> bool:
    """Return whether a page has this stamp, if any, and a line for links, which those of earlier releases lack."""
    if page.is_symlink() or not page.is_file():
        return False
    with suppress(OSError, UnicodeError):
        return bool(_line_of_links(page)) and (stamp is None or has_stamp(page, stamp))
    return False


def relative_link(page: Path, folder: Path) -> str:
    """Return the `href` of a page, for another page in `folder`."""
    return quote(os.fsencode(os.path.relpath(page, folder).replace(os.sep, "/")))


def _pages_of(experiment: Path) -> Iterator[Path]:
    yield from (page for page in experiment.glob("*/*.html") if page.name in PARENT_NAMES)
    for file in comparison_files(experiment):
        yield from file.parent.glob(f"*/*/*/{HTML_REPORT_FILE}")


def _search_pages(experiment: Path) -> dict[Path, Path]:
    """Return the page of the search that has kept each run, by the folder of the run."""
    pages: dict[Path, Path] = {}
    for file in search_files(experiment):
        page = file.with_suffix(".html")
        with suppress(ChaosctlError):  # The index reports a damaged search.
            if page.is_file():
                search = FinishedSearch.read(safe_join(experiment, file.parent.name, file.name))
                pages |= dict.fromkeys(search.kept_runs(), page)
    return pages


def _enclosing_page(page: Path, results: Path) -> Path | None:
    """Return the page of RESULTS/EXPERIMENT/FOLDER, if this one lies in a folder below that."""
    experiment, folder, *below = page.relative_to(results).parts
    candidates = [results / experiment / folder / name for name in PARENT_NAMES] if len(below) > 1 else []
    return next(filter(Path.is_file, candidates), None)


def _set_links(page: Path, index: Path, search_pages: dict[Path, Path]) -> None:
    names = {index: "All results"}
    if parent := search_pages.get(page.parent) or _enclosing_page(page, index.parent):
        names[parent] = PARENT_NAMES[parent.name]
    links = [f'<a href="{relative_link(file, page.parent)}">{name}</a>' for file, name in names.items()]
    old, new = _line_of_links(page), f'{LINE_START} aria-label="Results">{"".join(links)}</nav>\n'
    if old and old != new:
        write_text(page, page.read_text(encoding="utf-8").replace(old, new, 1))


def _line_of_links(page: Path) -> str:
    """Return that line, or "". We read no further, because a folder may have many large pages."""
    with page.open(encoding="utf-8") as lines:
        return next((line for line in lines if line.startswith(LINE_START)), "")
