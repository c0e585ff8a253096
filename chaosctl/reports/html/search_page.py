"""The parts from which the HTML pages of `sweep`, `explore`, `verify` and `compare` are built.

These commands are called searches, because they run an experiment many times: with many seeds, with many faults, or in
several variants.

The page of the first three is a `Header` and a list of `TitledTable`s, which templates/search.html.j2 draws. A table
without rows is left out, and one with `is_folded` starts collapsed. Every page may link to the pages of single runs,
which `write_run_page` writes.
"""

import os
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Literal
from urllib.parse import quote

from chaosctl.recording.files.folder import HTML_REPORT_FILE, write_text
from chaosctl.recording.files.stored_run import read_run
from chaosctl.reports.html.page import render, render_template, tone_of
from chaosctl.reports.searches import Headline

WORST_RUN_NOTE = "The worst run has the worst verdict, and among those the lowest availability."


@dataclass(frozen=True)
class Header:
    """The verdict at the top of a page, and the sentences below it."""

    headline: Headline
    exit_code: int
    lines: list[str]
    tested: str
    """The line that names the system under test."""

    @property
    def tone(self) -> str:
        return tone_of(self.headline.verdict, self.exit_code)


@dataclass(frozen=True)
class TitledTable:
    """A titled table. A row with a single cell is a section heading. `commands` may have a command for each row."""

    title: str
    heads: Sequence[str]
    rows: Sequence[Sequence["str | RunLink"]]
    note: str = ""
    kind: Literal["texts", "numbers"] = "texts"
    is_folded: bool = False
    commands: Sequence[str] = ()


@dataclass(frozen=True)
class RunLink:
    """A link to the page of a single run."""

    text: str
    href: str


def render_search_page(search_name: str, header: Header, tables: Iterable[TitledTable]) -> str:
    """Render the tables that have rows."""
    shown = [table for table in tables if table.rows]
    return render_template("search.html.j2", title=f"{search_name}: {header.headline}", header=header, tables=shown)


def write_run_page(run_folder: Path, linked_from: Path) -> RunLink:
    """Write a run's page into its folder. Return a link that is relative to the folder `linked_from`."""
    run = read_run(run_folder)
    write_text(run_folder / HTML_REPORT_FILE, render(run))
    href = quote(os.path.relpath(run_folder / HTML_REPORT_FILE, linked_from).replace(os.sep, "/"))
    return RunLink(f"seed {run.metadata['seed']}", href)
