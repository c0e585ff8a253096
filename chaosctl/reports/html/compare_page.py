"""The HTML page of `chaosctl compare`, which runs several variants of an experiment with the same seeds.

It is rendered from the command's JSON document, which calls each variant a column. From the top, the page has:

- the availability of all variants over time, as curves on the same axes;
- a table with the median of each metric over the seeds;
- a bar chart of each metric in which the variants differ;
- the table again, with each variant's difference from the first. It starts collapsed.

`compare_text` supplies the rows of both tables, so they match those in the terminal.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence

from chaosctl.analysis.history.files.search_documents import ColumnSummary, ComparedMetric, CompareDocument, label_text
from chaosctl.reports.formatting import PHASE_LABELS, format_metric, join_nonempty
from chaosctl.reports.html.plots import BOTTOM_Y, Scale, fault_bands
from chaosctl.reports.html.search_page import (
    MAX_ROWS,
    WORST_RUN_NOTE,
    Bar,
    BarChart,
    Curve,
    Header,
    Overlay,
    RunLink,
    Table,
    render_search_page,
)
from chaosctl.reports.searches import compare_text
from chaosctl.reports.searches.compare_text import Row
from chaosctl.reports.symbols import UNICODE
from chaosctl.support.text import printable
from chaosctl.support.units import to_ns

OVERLAY_HEIGHT = 200
"""SVG units between an availability of 0 and of 100 %."""

BARS_NOTE = "Each bar is the median of the seeds. Worse and better: than the first row, by more than chance."


def compare_page(document: CompareDocument, metrics: Sequence[str], runs: Mapping[int, RunLink]) -> str:
    """Return the page of a comparison.

    `metrics` are those that the user chose with `--metric`, or empty for the default ones. `runs` has the worst run of
    each variant, by column number.
    """
    header = Header(
        headline=compare_text.headline(document, UNICODE),
        exit_code=document["exit_code"],
        lines=list(compare_text.column_notes(document)),
    )
    columns = document["columns"]
    labels = [_variant_label(column) for column in columns]
    heads = ["", *labels]

    links: list[str | RunLink] = ["worst run"]
    links += [runs.get(number, "-") for number in range(len(columns))]
    short_rows = list(compare_text.table_rows(document, UNICODE, metrics, details=False))
    legend = compare_text.legend(document, short_rows, WORST_RUN_NOTE)
    overview = Table("Variants", heads, [links, *_row_texts(short_rows)], legend, kind="numbers")

    detailed_rows = list(compare_text.table_rows(document, UNICODE, metrics, details=True))
    legend = compare_text.legend(document, detailed_rows, compare_text.DETAILS_LEGEND)
    details = Table("Changes and checks", heads, _row_texts(detailed_rows), legend, kind="numbers", is_folded=True)

    overlay = _availability_overlay(document, runs.get(0))
    charts = _metric_charts(document, metrics, labels)
    failed = [_variant_label(column) for column in columns if _has_failed(column)]
    return render_search_page("comparison", header, [overlay, overview, *charts, details], failed)


def _variant_label(column: ColumnSummary) -> str:
    """Return a variant's name, with a mark if it did not pass.

    A system that loses data often has the best numbers. The mark keeps a reader from choosing it by its chart alone.
    """
    label = printable(label_text(column["label"]))
    if _has_failed(column):
        return f"{label} {UNICODE.verdicts['fail']}\N{NO-BREAK SPACE}failed"
    return f"{label} (unknown)" if "unknown" in column["verdicts"] else label


def _has_failed(column: ColumnSummary) -> bool:
    verdicts = column["verdicts"]
    return "fail" in verdicts or "broken" in verdicts or bool(column["died"])


def _row_texts(rows: Iterable[Row]) -> list[tuple[str, ...]]:
    return [(row.label, *row.texts) for row in rows]


def _availability_overlay(document: CompareDocument, first_run: RunLink | None) -> Overlay:
    """Return the variants' availability over time, over the faults of the first variant's run."""
    columns = [column for column in document["columns"] if column["availability_over_time"]]
    last_points = [column["availability_over_time"][-1] for column in columns]
    end_s = max((time_s for time_s, _share in last_points), default=1)
    scale = Scale(to_ns(end_s))

    curves = [_curve(column, scale) for column in columns]
    ticks = [(_availability_y(percent / 100), f"{percent} %") for percent in (0, 25, 50, 75, 100)]
    faults = fault_bands(first_run.phases, scale) if first_run else []

    note = "Each line is the mean of all seeds."
    if first_run and faults:
        kinds = ", ".join(dict.fromkeys(band.kind for band in faults))
        note += f" Shaded: the faults of the first variant with {first_run.text} ({kinds})."
    return Overlay("Availability over time", curves, scale, ticks, faults, note)


def _curve(column: ColumnSummary, scale: Scale) -> Curve:
    points = []
    for time_s, share in column["availability_over_time"]:
        x = scale.x(to_ns(time_s))
        points.append(f"{x} {_availability_y(share)}")
    path = "M" + "L".join(points)  # Move to the first point, and draw a line to each of the others.
    return Curve(_variant_label(column), path, _has_failed(column))


def _availability_y(share: float) -> float:
    return round(BOTTOM_Y - OVERLAY_HEIGHT * share, 1)


def _metric_charts(document: CompareDocument, metrics: Sequence[str], labels: Sequence[str]) -> Iterator[BarChart]:
    """Yield a chart of each metric in which the variants differ. Only the first has a legend."""
    selected = compare_text.select_metrics(document, metrics)
    differing = [metric for metric in selected if len({value["median"] for value in metric["values"] if value}) > 1]
    for number, metric in enumerate(differing[:MAX_ROWS]):
        title = f"{compare_text.slice_label(metric, document['columns'])}, {PHASE_LABELS[metric['phase']]}"
        yield BarChart(title, list(_bars(metric, labels)), BARS_NOTE if number == 0 else "")


def _bars(metric: ComparedMetric, labels: Sequence[str]) -> Iterator[Bar]:
    """Yield a bar for each variant that has the metric. Its text has the range of the seeds too."""
    unit = metric["unit"]
    values = [(label, value) for label, value in zip(labels, metric["values"], strict=True) if value]
    axis_end = 1 if unit == "share" else max(value["median"] for _, value in values)
    for label, value in values:
        median, low, high = (format_metric(number, unit) for number in (value["median"], value["min"], value["max"]))
        text = (">= " if value["at_least"] else "") + (median if low == high else f"{median} ({low} to {high})")
        rating = value.get("rating", "")
        yield Bar(label, value["median"], axis_end, join_nonempty(", ", text, rating), is_bad=rating == "worse")
