"""A saved `sweep`, `explore`, `verify` or `compare`, in each format of `chaosctl report`."""

from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import cast
from xml.etree.ElementTree import Element

from chaosctl.cli.output import print_data, print_json
from chaosctl.cli.searches import print_search_report
from chaosctl.recording.files.folder import read_json, validate_json, write_text
from chaosctl.recording.files.measurements import MetricKey
from chaosctl.recording.files.origin import read_origin
from chaosctl.recording.files.search_documents import CompareDocument, SweepDocument, VerifyDocument
from chaosctl.recording.files.verdict_document import Verdict
from chaosctl.reports.ci.junit import suite_of_search
from chaosctl.reports.ci.markdown import compare_markdown, screen_markdown
from chaosctl.reports.ci.tidy_csv import MeasuredRun, Measurement, runs_of_review
from chaosctl.reports.html.compare_page import compare_page
from chaosctl.reports.html.search_page import review_page, search_page
from chaosctl.reports.screen.blocks import Screen
from chaosctl.reports.screen.layout import print_screen
from chaosctl.reports.searches.compare_screen import compare_screen
from chaosctl.reports.searches.finished_search import FinishedSearch
from chaosctl.reports.searches.review_screen import review_screen
from chaosctl.reports.searches.saved_searches import COMPARISON_FILES
from chaosctl.reports.terminal.console import standard_console
from chaosctl.search.review.document import REVIEW_FILE, ReviewDocument


@dataclass
class ReportedSearch:
    """The document in RESULTS/EXPERIMENT/FOLDER. Its members raise BadInput if it is damaged."""

    file: Path

    @cached_property
    def search(self) -> FinishedSearch | None:
        """None for a comparison."""
        return None if self.file.name in COMPARISON_FILES else FinishedSearch.read(self.file)

    @cached_property
    def review(self) -> ReviewDocument | None:
        """None unless it is a design review."""
        return validate_json(self.file, read_json(self.file), ReviewDocument) if self.file.name == REVIEW_FILE else None

    @cached_property
    def document(self) -> SweepDocument | VerifyDocument | CompareDocument | ReviewDocument:
        if self.review:
            return self.review
        return self.search.document if self.search else validate_json(self.file, read_json(self.file), CompareDocument)

    @cached_property
    def screen(self) -> Screen:
        if self.review:
            return review_screen(self.review)
        return self.search.screen() if self.search else compare_screen(self._comparison)

    @property
    def is_unexpected(self) -> bool:
        return self.screen.headline.result is not Verdict.PASS

    def kept_runs(self) -> list[Path]:
        return self.search.kept_runs() if self.search else []

    def print(self, *, as_json: bool, as_markdown: bool, show_all: bool) -> None:
        if as_json:
            print_json(self.document)
        elif self.search:
            print_search_report(self.search, as_markdown=as_markdown, show_all=show_all)
        elif as_markdown:
            print_data(screen_markdown(self.screen) if self.review else compare_markdown(self._comparison))
        else:
            screen = review_screen(self.review, show_all=show_all) if self.review else self.screen
            print_screen(screen, standard_console(), is_whole=True)

    def write_page(self) -> Path:
        """Write the page beside the document, and return its path."""
        page = self.file.with_suffix(".html")
        if self.search:
            write_text(page, search_page(self.search))
        elif self.review:
            write_text(page, review_page(self.review, self.file.parent))
        else:
            write_text(page, compare_page(self._comparison, self.file.parent))
        return page

    def junit_suite(self) -> Element:
        return suite_of_search(self.screen, self._sweep)

    @property
    def _comparison(self) -> CompareDocument:
        return cast("CompareDocument", self.document)

    @property
    def _sweep(self) -> SweepDocument | None:
        return cast("SweepDocument", self.document) if self.file.stem in ("sweep", "explore") else None

    def csv_rows(self) -> list[MeasuredRun]:
        return list(runs_of_review(self.review)) if self.review else [self._summary()]

    def _summary(self) -> MeasuredRun:
        """Return the verdict, with the medians of a sweep. A document does not keep the values of each seed."""
        origin = read_origin(self.file.parent)
        headline = self.screen.headline
        verdict = headline.result or "error"
        if headline.result is Verdict.PASS and self.search:
            verdict = self.search.document["expected"]
        rows = MeasuredRun(headline.name, origin.text if origin else "", None, verdict, "median", str(self.file.parent))
        if self._sweep:
            for key, summary in self._sweep["metrics"].items():
                bounds = [summary[end]["median"] for end in ("lower_bounds", "upper_bounds") if end in summary]
                rows.values[MetricKey.parse(key)] = Measurement.of(
                    summary.get("median"),
                    summary.get("unit", ""),
                    bounds if len(bounds) > 1 else (),
                    is_lower_bound="median" in summary.get("at_least", ()),
                )
        return rows
