"""The HTML page of `chaosctl compare`, which runs several variants of an experiment with the same seeds.

It is rendered from the command's JSON document, which calls each variant a column. From the top, the page has:

- the answer, and a chart of each of its metrics: curves if a number was varied, and otherwise bars;
- a table with the median of each metric over the seeds;
- the availability of all variants over time, as curves on the same axes;
- the table again, with each variant's difference from the first. It starts collapsed.

`compare_text` supplies the rows of both tables, so they match those in the terminal.
"""

import math
from collections.abc import Iterable, Iterator, Mapping, Sequence

from chaosctl.analysis.history.files.search_documents import (
    ColumnSummary,
    ColumnValue,
    ComparedMetric,
    CompareDocument,
    LabelPart,
    label_text,
)
from chaosctl.reports.formatting import PHASE_LABELS, format_compared, format_metric, join_nonempty
from chaosctl.reports.html.plots import BOTTOM_Y, Scale, fault_bands
from chaosctl.reports.html.search_page import (
    WORST_RUN_NOTE,
    Bar,
    BarChart,
    Curve,
    Header,
    LineChart,
    Overlay,
    Point,
    RunLink,
    Table,
    render_search_page,
)
from chaosctl.reports.searches import Headline, compare_answer, compare_text
from chaosctl.reports.searches.compare_text import Row
from chaosctl.reports.symbols import UNICODE
from chaosctl.support.errors import ExitCode
from chaosctl.support.text import printable
from chaosctl.support.units import to_ns

PLOT_HEIGHT = 200
"""SVG units between the lowest and the highest tick."""

FIRST_X, LAST_X = 140, 930
"""Where a curve has its lowest and its highest number."""

MIN_RATIO_FOR_LOG_SCALE = 10

SPREAD_NOTE = "Each chart shows the median of the seeds. Whiskers reach from the lowest seed to the highest."


def compare_page(document: CompareDocument, runs: Mapping[int, RunLink]) -> str:
    """Return the page of a comparison. `runs` has the worst run of each variant, by column number."""
    columns = document["columns"]
    labels = [_variant_label(column) for column in columns]
    heads = ["", *labels]

    links: list[str | RunLink] = ["worst run"]
    links += [runs.get(number, "-") for number in range(len(columns))]
    short_rows = list(compare_text.table_rows(document, UNICODE, details=False))
    legend = compare_text.legend(document, short_rows, WORST_RUN_NOTE)
    overview = Table("Variants", heads, [links, *_row_texts(short_rows)], legend, kind="numbers")

    detailed_rows = list(compare_text.table_rows(document, UNICODE, details=True))
    legend = compare_text.legend(document, detailed_rows, compare_text.DETAILS_LEGEND)
    details = Table("Changes and checks", heads, _row_texts(detailed_rows), legend, kind="numbers", is_folded=True)

    overlay = _availability_overlay(document, runs.get(0))
    charts = _metric_charts(document)
    failed = [_variant_label(column) for column in columns if _has_failed(column)]
    return render_search_page("comparison", _header(document), [*charts, overview, overlay, details], failed)


def _header(document: CompareDocument) -> Header:
    """The answer is the heading, unless the exit code needs an explanation."""
    headline, exit_code = compare_text.headline(document, UNICODE), document["exit_code"]
    answer, notes = compare_answer.sentences(document), compare_text.column_notes(document)
    if answer and exit_code == ExitCode.PASSED:
        return Header(Headline(headline.verdict, "", answer[0]), exit_code, [*answer[1:], *notes], str(headline))
    return Header(headline, exit_code, [*answer, *notes])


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
    ticks = [(_y(percent / 100), f"{percent} %") for percent in (0, 25, 50, 75, 100)]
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
        points.append(f"{x} {_y(share)}")
    path = "M" + "L".join(points)  # Move to the first point, and draw a line to each of the others.
    return Curve(_variant_label(column), path, _has_failed(column))


def _y(share: float) -> float:
    return round(BOTTOM_Y - PLOT_HEIGHT * share, 1)


# The charts of the metrics.


def _metric_charts(document: CompareDocument) -> Iterator[BarChart | LineChart]:
    columns = document["columns"]
    axis = _varied_number(columns)
    for number, metric in enumerate(_plotted_metrics(document)):
        title = f"{compare_text.slice_label(metric, columns)}, {PHASE_LABELS[metric['phase']]}"
        note = SPREAD_NOTE if number == 0 else ""
        if axis is None:
            yield BarChart(title, list(_bars(metric, columns)), note)
        else:
            yield _line_chart(title, metric, columns, axis, note)


def _plotted_metrics(document: CompareDocument) -> list[ComparedMetric]:
    """Return the metrics that the user named, then those of the answer. Without any, those that vary in the table."""
    in_answer = [contrast.metric for contrast in compare_answer.main_contrasts(document)]
    in_table = list(compare_text.select_metrics(document))
    metrics = []
    for name in document["named_metrics"]:
        whole_run = [one for one in in_table if one["metric"] == name and one["phase"] == "all"]
        metrics += [one for one in in_answer if one["metric"] == name] or whole_run[:1]
    metrics += in_answer
    unique = [one for number, one in enumerate(metrics) if one not in metrics[:number]]
    return unique or [one for one in in_table if len({value["median"] for value in one["values"] if value}) > 1]


def _bars(metric: ComparedMetric, columns: Sequence[ColumnSummary]) -> Iterator[Bar]:
    axis_end = _round_values(metric)[-1]
    for column, value in zip(columns, metric["values"], strict=True):
        label = _variant_label(column)
        if value:
            text = _value_text(value, metric["unit"])
            yield Bar(label, value["median"], axis_end, text, _has_failed(column), (value["min"], value["max"]))
        else:
            yield Bar(label, 0, axis_end, "not measured")


def _varied_number(columns: Sequence[ColumnSummary]) -> int | None:
    """Return the position in the labels of the number that has the most values, or None if no number was varied."""
    counts = {}
    for position, parts in enumerate(zip(*(column["label"] for column in columns), strict=True)):
        numbers = {compare_answer.number_of(part) for part in parts}
        if None not in numbers and len(numbers) > 1:
            counts[position] = len(numbers)
    return max(counts, key=counts.__getitem__, default=None)


def _line_chart(
    title: str, metric: ComparedMetric, columns: Sequence[ColumnSummary], axis: int, note: str
) -> LineChart:
    """Plot a metric over the part `axis` of the labels. Columns that agree in all other parts share a curve."""
    x_title, x_of = _x_axis([column["label"][axis] for column in columns])
    unit, ticks = metric["unit"], _round_values(metric)

    def y_of(value: float) -> float:
        return _y((value - ticks[0]) / (ticks[-1] - ticks[0]))

    points_by_label: dict[str, list[Point]] = {}
    for column, value in zip(columns, metric["values"], strict=True):
        label = column["label"]
        points = points_by_label.setdefault(label_text(label[:axis] + label[axis + 1 :]) or column["experiment"], [])
        if value:
            mark = join_nonempty(", ", "at least" if value["at_least"] else "", "failed" if _has_failed(column) else "")
            text = f"{_variant_label(column)}: {_value_text(value, unit)}"
            spread_y = (y_of(value["min"]), y_of(value["max"]))
            points.append(Point(x_of[label[axis]["value"]], y_of(value["median"]), spread_y, mark, text))

    curves = [_curve_through(points, printable(label)) for label, points in points_by_label.items()]
    x_ticks = [(x, printable(text.strip('"'))) for text, x in x_of.items()]
    return LineChart(title, curves, x_title, x_ticks, [(y_of(tick), format_metric(tick, unit)) for tick in ticks], note)


def _x_axis(parts: Sequence[LabelPart]) -> tuple[str, dict[str, float]]:
    """Return the title of the axis for a varied number, and the x of each value."""
    title = printable(parts[0]["key"])
    numbers = {part["value"]: compare_answer.number_of(part) or 0 for part in parts}
    if 0 < MIN_RATIO_FOR_LOG_SCALE * min(numbers.values()) <= max(numbers.values()):
        title += " (log scale)"
        numbers = {text: math.log(number) for text, number in numbers.items()}
    low, high = min(numbers.values()), max(numbers.values())
    stretch = (LAST_X - FIRST_X) / (high - low)
    return title, {text: round(FIRST_X + stretch * (number - low), 1) for text, number in numbers.items()}


def _curve_through(points: Sequence[Point], label: str) -> Curve:
    if not points:
        return Curve(f"{label} (not measured)", "", has_failed=False)
    path = "M" + "L".join(f"{point.x} {point.y}" for point in sorted(points, key=lambda point: point.x))
    return Curve(label, path, has_failed=False, points=points)


def _round_values(metric: ComparedMetric) -> list[float]:
    """Return about five ticks that span all seeds. They include 0, so that a small difference looks small."""
    values = list(filter(None, metric["values"]))
    low = min(0, *(value["min"] for value in values))
    high = max(1 if metric["unit"] == "share" else 0, *(value["max"] for value in values)) or 1
    power = 10.0 ** math.floor(math.log10((high - low) / 5))
    step = next(size * power for size in (1, 2, 5, 10, 20) if 5 * size * power >= high - low)
    return [number * step for number in range(math.floor(low / step), math.ceil(high / step) + 1)]


def _value_text(value: ColumnValue, unit: str) -> str:
    """Return a median with the range of its seeds."""
    median, low, high = (format_compared(number, unit) for number in (value["median"], value["min"], value["max"]))
    return (">= " if value["at_least"] else "") + (median if low == high else f"{median} ({low} to {high})")
