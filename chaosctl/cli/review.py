"""`chaosctl compare` for a design review: runs its cells, and saves and prints its table."""

from dataclasses import dataclass, replace
from pathlib import Path

from chaosctl.cli.output import print_data, print_json, print_notice, stdout_symbols, write_page
from chaosctl.cli.progress import searching
from chaosctl.experiment.review import Review
from chaosctl.recording.files.folder import write_search_document
from chaosctl.recording.files.origin import Origin, write_origin
from chaosctl.reports.ci import markdown, tidy_csv
from chaosctl.reports.screen.blocks import Screen
from chaosctl.reports.screen.layout import headline_text, print_screen, screen_lines
from chaosctl.reports.searches.review_screen import review_screen
from chaosctl.reports.terminal.console import standard_console
from chaosctl.reports.wording.symbols import UNICODE
from chaosctl.search.review import create_folder, record_runs, run_review
from chaosctl.search.review.document import REVIEW_FILE, ReviewDocument


def run_and_save(
    review: Review,
    seeds: range,
    results: Path,
    origin: Origin,
    *,
    dask: str | None,
    workers: int | None,
    full_length: bool,
) -> ReviewDocument:
    """Fill the cells with progress on stderr, and save the document. Ctrl-C leaves the unfinished cells unknown."""
    folder = create_folder(review, seeds, results)
    with searching() as line:

        def show_progress(finished: int, total: int) -> None:
            line.show_or_log(f"compare: {finished:,} of {total:,} runs")

        show_progress(0, len(review.designs) * (len(review.faults) * len(seeds) + 1))
        document = run_review(review, seeds, folder, dask, show_progress, workers, full_length=full_length)
    screen = review_screen(document)
    document["headline"] = headline_text(screen.headline, UNICODE).plain
    document["answer"] = screen.answer
    write_search_document(folder / REVIEW_FILE, document)
    write_origin(folder, origin)
    return document


@dataclass(frozen=True, kw_only=True)
class ReviewOutput:
    """The options that choose what `compare` prints and writes. `show_all` adds the command of every cell."""

    as_json: bool
    as_markdown: bool
    as_csv: bool
    as_html: bool
    show_all: bool

    def write(self, document: ReviewDocument, workers: int | None) -> None:
        screen = review_screen(document, show_all=self.show_all)
        if self.as_json:
            print_json(document)
        elif self.as_csv:
            _print_csv(document, screen)
        elif self.as_markdown:
            print_data(review_markdown(screen, has_commands=self.show_all))
        else:
            print_screen(screen, standard_console(), is_whole=self.show_all)
        if self.as_html:
            _write_html(document, workers)


def review_markdown(screen: Screen, *, has_commands: bool = False) -> str:
    """Return the table for a design document, whose readers lack the folder that the commands name."""
    return markdown.screen_markdown(screen if has_commands else replace(screen, commands=[]))


def _print_csv(document: ReviewDocument, screen: Screen) -> None:
    """Print the cells on stdout, and what explains the exit code on stderr."""
    print_data(tidy_csv.render(list(tidy_csv.runs_of_review(document))))
    for line in screen_lines(replace(screen, matrix=None), stdout_symbols(), is_whole=True):
        print_notice(line.plain)


def _write_html(document: ReviewDocument, workers: int | None) -> None:
    """Record the run of each cell, and write the page that opens them. After Ctrl-C, the page has only the table."""
    from chaosctl.reports.html.search_page import review_page  # noqa: PLC0415 - slow to import.

    file = Path(document["folder"], REVIEW_FILE)
    if not document["is_interrupted"]:
        with searching() as line:
            line.draw("compare: recording the run of each cell")
            record_runs(document, file.parent, workers)
        write_search_document(file, document)
    write_page(file.with_suffix(".html"), review_page(document, file.parent))
