"""The parts from which the HTML pages of `sweep`, `explore`, `verify` and `compare` are built.

These commands are called searches, because they run an experiment many times: with many seeds, with many faults, or in
several variants.

A page is a `Header` and a list of parts: a `TitledTable` or a `LineChart`.
templates/search.html.j2 draws each part according to its `kind`. A part without rows is left out, and one with
`is_folded` starts collapsed. A table may link to the pages of single runs, which `write_run_page` writes.
"""

import math
import os
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Literal
from urllib.parse import quote

from chaosctl.recording.files.folder import HTML_REPORT_FILE, write_text
from chaosctl.recording.files.stored_run import read_run
from chaosctl.reports.html.page import render, render_template, tone_of
from chaosctl.reports.searches import Headline

WORST_RUN_NOTE = "The worst run has the worst verdict, and among those the lowest availability."

SPREAD_NOTE = "Each chart shows the median of the seeds. Whiskers reach from the lowest seed to the highest."

BOTTOM_Y = 216
PLOT_HEIGHT = 200
"""SVG units between the lowest and the highest tick of a `LineChart`."""

MAX_Y_STEPS = 5
"""`round_ticks` divides a range into about this many steps."""

FIRST_X, LAST_X = 160, 930
"""The x coordinates of the lowest and the highest value of the setting in a `LineChart`."""


@dataclass(frozen=True)
class Header:
    """The verdict at the top of a page, and the sentences below it."""

    headline: Headline
    exit_code: int
    lines: list[str]
    tested: str = ""
    """The line that names the system under test, if there is one."""
    remarks: Sequence[str] = ()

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


@dataclass(frozen=True)
class LineChart:
    """A metric plotted against a numeric setting that was varied. Ticks are (x, label) and (y, label)."""

    title: str
    rows: Sequence["Curve"]
    x_title: str
    x_ticks: Sequence[tuple[float, str]]
    y_ticks: Sequence[tuple[float, str]]
    note: str = ""
    passing_x: Sequence[tuple[float, float]] = ()
    """The left and right end of each area in which all seeds pass."""
    thresholds_y: Sequence[float] = ()
    kind: Literal["lines"] = "lines"
    is_folded: bool = False


@dataclass(frozen=True)
class CurvePoint:
    """A median on a curve, and the range of its seeds. `mark` is written beside it, and `text` is its tooltip."""

    x: float
    y: float
    spread_y: tuple[float, float]
    mark: str
    text: str


@dataclass(frozen=True)
class Curve:
    """One line of a chart, as an SVG path."""

    label: str
    path: str
    points: Sequence[CurvePoint] = ()

    @classmethod
    def through(cls, points: Sequence[CurvePoint], label: str) -> "Curve":
        if not points:
            return cls(f"{label} (not measured)", "")
        path = "M" + "L".join(f"{point.x} {point.y}" for point in sorted(points, key=lambda point: point.x))
        return cls(label, path, points=points)


def render_search_page(search_name: str, header: Header, parts: list[LineChart | TitledTable]) -> str:
    """Render the parts that have rows."""
    shown = [part for part in parts if part.rows]
    return render_template("search.html.j2", title=f"{search_name}: {header.headline}", header=header, parts=shown)


def write_run_page(run_folder: Path, linked_from: Path) -> RunLink:
    """Write a run's page into its folder. Return a link that is relative to the folder `linked_from`."""
    run = read_run(run_folder)
    write_text(run_folder / HTML_REPORT_FILE, render(run))
    href = quote(os.path.relpath(run_folder / HTML_REPORT_FILE, linked_from).replace(os.sep, "/"))
    return RunLink(f"seed {run.metadata['seed']}", href)


def chart_x(position: float) -> float:
    """Return the x in a `LineChart` for a position from 0 to 1."""
    return round(FIRST_X + (LAST_X - FIRST_X) * position, 1)


def chart_y(position: float) -> float:
    """Return the y in a `LineChart` for a position from 0, at the bottom, to 1."""
    return round(BOTTOM_Y - PLOT_HEIGHT * position, 1)


def round_ticks(low: float, high: float) -> list[float]:
    """Return about five round numbers at equal distances that span a range."""
    power = 10.0 ** math.floor(math.log10((high - low) / MAX_Y_STEPS))
    step = next(size * power for size in (1, 2, 5, 10, 20) if MAX_Y_STEPS * size * power >= high - low)
    return [number * step for number in range(math.floor(low / step), math.ceil(high / step) + 1)]
