"""The pages of a comparison, a sweep and an exploration, rendered from their JSON documents.

A comparison runs several variants of an experiment, and has a column for each. A sweep runs one experiment with many
seeds. An exploration tries faults at many places, which its document calls sites.

A page is a header and a list of parts, which templates/search.html.j2 draws according to their `kind`: a `Table`, a
`Picture` with bars or box plots, or an `Overlay` of curves. Comparisons and sweeps link to the pages of single runs.
"""

import math
import os
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import quote

from chaosctl.history.folder import HTML, read_run, write_text
from chaosctl.history.phases import Phases
from chaosctl.history.search_documents import (
    ColumnSummary,
    ComparedMetric,
    CompareDocument,
    ExploreDocument,
    SweepDocument,
    label_text,
)
from chaosctl.reports import compare_text, explore_text, sweep_text
from chaosctl.reports.commands import rerun_command
from chaosctl.reports.html.page import fill, render, tone_of
from chaosctl.reports.html.plots import BOTTOM_Y
from chaosctl.reports.html.timeline import Band, Scale, bands
from chaosctl.reports.symbols import UNICODE
from chaosctl.reports.words import PHASES, SLICES, Headline, amount, join_nonempty
from chaosctl.text import printable, shell_argument

MAX_ROWS = 300
"""Per table or picture. The JSON document has all rows."""

MAX_LISTED_SEEDS = 10

OVERLAY_HEIGHT = 200
"""SVG units between an availability of 0 and of 100 %."""

WORST_RUN_NOTE = "The worst run has the worst verdict, and among those the lowest availability."

SPREAD_NOTE = "Line: minimum to maximum. Box: 5th to 95th percentile. Blue mark: median."

PLACES_NOTE = "A place is a message, or a step of a node: pre is before the step, and post after it."

BOX_PLOT_NOTE = "Box: minimum to maximum of all seeds. Blue mark: median. The last table has the differences."

RATING_NOTE = " Worse and better: than the first row, by more than chance."


@dataclass(frozen=True)
class Bar:
    """A bar that shows `count` out of `of`. `is_bad` colours it as a failure."""

    label: str
    count: int
    of: int
    text: str
    is_bad: bool = False

    @property
    def width(self) -> float:
        """In percent of the picture's width."""
        return round(100 * self.count / max(1, self.of), 2)


@dataclass(frozen=True)
class Spread:
    """A box plot, in percent of the picture's width. The box spans `inner_low` to `inner_high`."""

    label: str
    low: float
    inner_low: float
    middle: float
    inner_high: float
    high: float
    text: str
    axis: tuple[str, ...]
    rating: str = ""


@dataclass(frozen=True)
class Picture:
    """A titled chart. `kind` is "bars" or "spreads", and `is_folded` collapses it at first."""

    title: str
    rows: Sequence[Bar] | Sequence[Spread]
    kind: str
    note: str = ""
    is_folded: bool = False


@dataclass(frozen=True)
class RunLink:
    """A link to the page of a single run, and that run's phases."""

    text: str
    href: str
    phases: Phases


@dataclass(frozen=True)
class Curve:
    """One variant's availability over time, as an SVG path."""

    label: str
    path: str
    has_failed: bool


@dataclass(frozen=True)
class Overlay:
    """The curves of all variants on the same axes. `ticks` are (y, label)."""

    title: str
    rows: Sequence[Curve]
    scale: Scale
    ticks: Sequence[tuple[float, str]]
    bands: Sequence[Band]
    note: str
    kind: str = "overlay"
    is_folded: bool = False


@dataclass(frozen=True)
class Table:
    """A titled table. A row with a single cell is a section heading. `commands` may have a command for each row."""

    title: str
    heads: Sequence[str]
    rows: Sequence[Sequence[str | RunLink]]
    note: str = ""
    kind: str = "texts"
    is_folded: bool = False
    commands: Sequence[str] = ()


def write_run_page(run_folder: Path, linked_from: Path) -> RunLink:
    """Write a run's page into its folder. Return a link that is relative to the folder `linked_from`."""
    run = read_run(run_folder)
    write_text(run_folder / HTML, render(run))
    href = quote(os.path.relpath(run_folder / HTML, linked_from))
    return RunLink(f"seed {run.about['seed']}", href, Phases.of(run.recording))


def sweep_page(document: SweepDocument, runs: Mapping[str, RunLink]) -> str:
    """Return the page of a sweep. `runs` has one run per kind of failure, or the worst run if none failed."""
    header = _Header(
        headline=sweep_text.headline(document, UNICODE),
        exit_code=document["exit_code"],
        lines=[*sweep_text.summary(document), *sweep_text.coverage(document)],
        tested=sweep_text.tested(document),
    )
    if document["groups"]:
        examples = _failed_seeds(document, runs)
    else:
        examples = Table("Single run", heads=(), rows=list(runs.items()), note=WORST_RUN_NOTE)
    return _page("sweep", header, [examples, _undecided_seeds(document), *_sweep_pictures(document)])


def explore_page(document: ExploreDocument) -> str:
    """Return the page of an exploration: its failures, and how many faults were tried and failed at each place."""
    header = _Header(
        headline=explore_text.headline(document, UNICODE),
        exit_code=document["exit_code"],
        lines=list(explore_text.summary(document)),
        tested=explore_text.tested(document),
    )
    return _page("exploration", header, [_counterexamples(document), *_site_pictures(document)])


def compare_page(document: CompareDocument, metrics: Sequence[str], runs: Mapping[int, RunLink]) -> str:
    """Return the page of a comparison. `runs` has the worst run of each variant, by column number."""
    header = _Header(
        headline=compare_text.headline(document, UNICODE),
        exit_code=document["exit_code"],
        lines=list(compare_text.column_notes(document)),
    )
    columns = document["columns"]
    labels = [_variant_label(column) for column in columns]
    heads = ["", *labels]

    links: list[str | RunLink] = ["worst run"]
    links += [runs.get(number, "-") for number in range(len(columns))]
    short_rows = list(compare_text.short_rows(document, metrics))
    legend = f"{compare_text.short_legend(document, short_rows)} {WORST_RUN_NOTE}"
    overview = Table("Variants", heads, [links, *_cells(short_rows)], legend, kind="numbers")

    detailed_rows = _cells(compare_text.rows(document, UNICODE, metrics))
    details = Table("Changes and checks", heads, detailed_rows, compare_text.LEGEND, kind="numbers", is_folded=True)

    return _page(
        "comparison",
        header,
        [_overlay(document, runs.get(0)), overview, *_differing_metrics(document, metrics, labels), details],
        failed=[_variant_label(column) for column in columns if _has_failed(column)],
    )


def _failed_seeds(document: SweepDocument, runs: Mapping[str, RunLink]) -> Table:
    rows = []
    commands = []
    for group in document["groups"]:
        checks = group["violates"]
        count = f"{group['count']:,}"
        rows.append((printable(checks), count, _seeds(group["seeds"]), runs[checks], printable(group["why"])))
        commands.append(f"chaosctl report {shell_argument(group['run'])}" if group["run"] else "")
    return Table("Failures", ("failed checks", "number", "seeds", "report", "reason"), rows, commands=commands)


def _undecided_seeds(document: SweepDocument) -> Table:
    groups = document["broken"] + document["unknown"]
    rows = [(f"{group['count']:,}", _seeds(group["seeds"]), printable(group["why"])) for group in groups]
    return Table("Seeds without a verdict", ("number", "seeds", "reason"), rows)


def _sweep_pictures(document: SweepDocument) -> Iterator[Picture]:
    """Yield the spread of the main metrics, that of the others, and how often rare events happened."""
    metrics = document["metrics"]
    shown = [name for name in metrics if sweep_text.is_shown(name)]
    main_names = sweep_text.main_metrics(shown)
    main = [_distribution(name, metrics[name]) for name in main_names]
    others = [_distribution(name, metrics[name]) for name in shown if name not in main_names]
    yield Picture("Metrics: spread over the seeds", main, "spreads", SPREAD_NOTE)
    yield Picture("More metrics", others, "spreads", SPREAD_NOTE, is_folded=True)

    events = document["sometimes"]
    bars = [_bar(printable(name), event["seeds"], of=document["seeds"]) for name, event in events.items()]
    yield Picture("Events: number of seeds in which they happened", bars, "bars", is_folded=True)


def _counterexamples(document: ExploreDocument) -> Table:
    rows = []
    commands = []
    for example in document["counterexamples"][:MAX_ROWS]:
        checks = ", ".join(map(printable, example["violates"]))
        rows.append((printable(example["faults"]), checks, printable(example["why"])))
        commands.append(rerun_command(example["file"], "--simulate") if example["file"] else "")
    return Table("Failures, the fewest faults first", ("faults", "failed checks", "reason"), rows, commands=commands)


def _site_pictures(document: ExploreDocument) -> Iterator[Picture]:
    """Yield how many faults failed at each place, and how many were tried there."""
    sites = sorted(document["sites"], key=lambda site: -site["counterexamples"])[:MAX_ROWS]
    axis_end = max((site["schedules"] for site in sites), default=1)
    tried = []
    failed = []
    for site in sites:
        label = printable(site["site"])
        tried.append(Bar(label, site["schedules"], of=axis_end, text=f"{site['schedules']:,}"))
        if site["counterexamples"]:
            failed.append(_bar(label, site["counterexamples"], of=site["schedules"], is_bad=True))

    legend = f"How many of the tried faults failed. {PLACES_NOTE}"
    yield Picture("Failures by place of the fault", failed, "bars", legend)
    legend = f"{len(sites):,} of {len(document['sites']):,} places, those with failures first. {PLACES_NOTE}"
    yield Picture("Tried faults by place", tried, "bars", legend, is_folded=bool(failed))


def _differing_metrics(document: CompareDocument, metrics: Sequence[str], labels: Sequence[str]) -> Iterator[Picture]:
    """Yield box plots of each metric in which the variants differ. Only the first picture has a legend."""
    shown = compare_text.shown(document["metrics"], metrics)
    differing = [measured for measured in shown if compare_text.is_worth_showing(measured) and _differs(measured)]
    values = [value for measured in differing for value in measured["values"] if value]

    legend = BOX_PLOT_NOTE
    if any(value.get("rating") for value in values):
        legend += RATING_NOTE
    for number, measured in enumerate(differing[:MAX_ROWS]):
        yield _box_plots(measured, labels, legend if number == 0 else "")


def _has_failed(column: ColumnSummary) -> bool:
    verdicts = column["verdicts"]
    return "fail" in verdicts or "broken" in verdicts or bool(column["died"])


def _variant_label(column: ColumnSummary) -> str:
    """Return a variant's name, marked unless it passed: a system that loses data often has the best numbers."""
    label = printable(label_text(column["label"]))
    if _has_failed(column):
        return f"{label} {UNICODE.verdicts['fail']}\N{NO-BREAK SPACE}failed"
    return f"{label} (unknown)" if "unknown" in column["verdicts"] else label


def _overlay(document: CompareDocument, first_run: RunLink | None) -> Overlay:
    """Return the variants' availability over time, over the faults of the first variant's run."""
    columns = [column for column in document["columns"] if column["availability_over_time"]]
    last_points = [column["availability_over_time"][-1] for column in columns]
    end_s = max((time_s for time_s, _share in last_points), default=1)
    scale = Scale(0, round(end_s * 1e9))

    curves = [_curve(column, scale) for column in columns]
    ticks = [(_availability_y(percent / 100), f"{percent} %") for percent in (0, 25, 50, 75, 100)]
    faults = bands(first_run.phases, scale) if first_run else []

    note = "Each line is the mean of all seeds."
    if first_run and faults:
        kinds = ", ".join(dict.fromkeys(band.kind for band in faults))
        note += f" Shaded: the faults of the first variant with {first_run.text} ({kinds})."
    return Overlay("Availability over time", curves, scale, ticks, faults, note)


def _curve(column: ColumnSummary, scale: Scale) -> Curve:
    points = []
    for time_s, share in column["availability_over_time"]:
        x = scale.x(round(time_s * 1e9))
        points.append(f"{x} {_availability_y(share)}")
    path = "M" + "L".join(points)  # Move to the first point, and draw a line to each of the others.
    return Curve(_variant_label(column), path, _has_failed(column))


def _availability_y(share: float) -> float:
    return round(BOTTOM_Y - OVERLAY_HEIGHT * share, 1)


def _cells(rows: Iterable[compare_text.Row]) -> list[tuple[str, ...]]:
    return [(row.label, *(cell.text for cell in row.cells)) for row in rows]


def _differs(measured: ComparedMetric) -> bool:
    """Return whether at least two variants would get different box plots."""
    boxes = {(value["min"], value["median"], value["max"]) for value in measured["values"] if value}
    return len(boxes) > 1


def _bar(label: str, count: int, of: int, *, is_bad: bool = False) -> Bar:
    return Bar(label, count, of, f"{count:,} of {of:,}", is_bad)


@dataclass(frozen=True)
class _Header:
    headline: Headline
    exit_code: int
    lines: list[str]
    tested: str = ""

    @property
    def tone(self) -> str:
        return tone_of(self.headline.verdict, self.exit_code)


def _page(kind: str, header: _Header, parts: list[Picture | Table | Overlay], failed: Sequence[str] = ()) -> str:
    """Render the parts that have rows. `failed` lists the variant labels to mark."""
    shown = [part for part in parts if part.rows]
    return fill("search.html.j2", title=f"{kind}: {header.headline}", header=header, parts=shown, failed=failed)


def _seeds(seeds: Sequence[int]) -> str:
    listed = ", ".join(map(str, seeds[:MAX_LISTED_SEEDS]))
    return f"{listed}, ..." if len(seeds) > MAX_LISTED_SEEDS else listed


def _distribution(name: str, measured: Mapping[str, Any]) -> Spread:
    """Return the box plot of one metric over the seeds of a sweep."""
    unit = measured["unit"]
    text = amount(measured["median"], unit)
    lowest = amount(measured["min"], unit)
    highest = amount(measured["max"], unit)
    if lowest != highest:
        text += f" ({lowest} to {highest})"

    axis_end = _axis_end(measured["max"], unit)
    return Spread(
        label=printable(sweep_text.label(name)),
        low=_percent(measured["min"], axis_end),
        inner_low=_percent(measured["p5"], axis_end),
        middle=_percent(measured["median"], axis_end),
        inner_high=_percent(measured["p95"], axis_end),
        high=_percent(measured["max"], axis_end),
        text=text,
        axis=_axis_labels(axis_end, unit),
    )


def _axis_end(highest: float, unit: str) -> float:
    """Return 100 % for a share, else the next round number."""
    if unit == "share" or highest <= 0:
        return 1.0
    decade = 10.0 ** math.floor(math.log10(highest))
    return next(step * decade for step in (1, 2, 4, 6, 8, 10) if step * decade >= highest)


def _axis_labels(end: float, unit: str) -> tuple[str, ...]:
    return tuple(amount(value, unit) for value in (0, end / 2, end))


def _box_plots(measured: ComparedMetric, labels: Sequence[str], note: str) -> Picture:
    """Return a box plot of one metric for each variant, all on the same axis."""
    slices = [SLICES.get(part, part) for part in measured["slice"]]
    phase = PHASES.get(measured["phase"], measured["phase"])
    title = ", ".join([measured["metric"], *slices, phase])

    highest = max(value["max"] for value in measured["values"] if value is not None)
    spreads = _spreads(measured, labels, _axis_end(highest, measured["unit"]))
    return Picture(printable(title), list(spreads), "spreads", note)


def _spreads(measured: ComparedMetric, labels: Sequence[str], axis_end: float) -> Iterator[Spread]:
    """Yield a box from minimum to maximum for each variant that has the metric."""
    unit = measured["unit"]
    for label, value in zip(labels, measured["values"], strict=True):
        if value is None:
            continue
        low = _percent(value["min"], axis_end)
        high = _percent(value["max"], axis_end)
        cell = compare_text.cell(value, unit, value["seeds"])
        rating = value.get("rating", "")
        yield Spread(
            label=label,
            low=low,
            inner_low=low,
            middle=_percent(value["median"], axis_end),
            inner_high=high,
            high=high,
            text=join_nonempty(", ", cell.value, rating),
            axis=_axis_labels(axis_end, unit),
            rating=rating,
        )


def _percent(value: float, axis_end: float) -> float:
    """Return the position of a value on an axis that starts at 0."""
    return round(100 * max(0.0, value) / (axis_end or 1), 2)
