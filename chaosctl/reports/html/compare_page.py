"""The HTML page of `chaosctl compare`, which runs several variants of an experiment with the same seeds.

It is rendered from the command's JSON document, which calls each variant a column. From the top, the page has:

- the answer, which is a few sentences about the largest differences;
- all variants over one time axis, with a *strip* for each series, such as a fault, availability or stale reads.
  Without faults, this picture says little, so it comes after the table;
- a chart of each metric that differs most: curves if a numeric setting took three values or more, and otherwise bars;
- a table with the median of each metric over the seeds;
- the table again, with each variant's difference from the first. It starts collapsed.

`compare_text` supplies the rows of both tables, so they match those in the terminal.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import groupby
from typing import NamedTuple

from chaosctl.analysis.history.files.search_documents import (
    ColumnSummary,
    ComparedMetric,
    CompareDocument,
    LabelPart,
    Series,
    label_text,
)
from chaosctl.reports.html.plots import AvailabilitySpan, Scale
from chaosctl.reports.html.range_page import range_page
from chaosctl.reports.html.search_page import (
    SPREAD_NOTE,
    WORST_RUN_NOTE,
    Bar,
    BarChart,
    Curve,
    CurvePoint,
    Header,
    LineChart,
    RunLink,
    Strip,
    Timelines,
    TitledTable,
    chart_x,
    chart_y,
    render_search_page,
    round_ticks,
)
from chaosctl.reports.searches import Headline, compare_answer, compare_text
from chaosctl.reports.searches.compare_text import ComparisonRow
from chaosctl.reports.searches.contrasts import main_contrasts, number_of
from chaosctl.reports.searches.range_text import axis_title
from chaosctl.reports.wording.formatting import (
    PHASE_LABELS,
    format_compared,
    format_median,
    format_metric,
    join_nonempty,
    time_text,
)
from chaosctl.reports.wording.symbols import UNICODE
from chaosctl.search.compare.value_range import Axis
from chaosctl.search.seed_job import RUN_ERROR_VERDICT
from chaosctl.support.errors import ExitCode
from chaosctl.support.text import printable
from chaosctl.support.units import NS_PER_S, to_ns


def compare_page(document: CompareDocument, runs: Mapping[int, RunLink]) -> str:
    """Return the page of a comparison. `runs` has the worst run of each variant, by column number."""
    if "range" in document:
        return range_page(document, runs)
    columns = document["columns"]
    labels = [_variant_label(column) for column in columns]
    heads = ["", *labels]

    links: list[str | RunLink] = ["worst run"]
    links += [runs.get(number, "-") for number in range(len(columns))]
    short_rows = list(compare_text.table_rows(document, UNICODE, details=False))
    legend = compare_text.legend(document, short_rows, WORST_RUN_NOTE)
    overview = TitledTable("Variants", heads, [links, *_row_texts(short_rows)], legend, kind="numbers")

    detailed_rows = list(compare_text.table_rows(document, UNICODE, details=True))
    legend = compare_text.legend(document, detailed_rows, compare_text.DETAILS_LEGEND)
    details = TitledTable(
        "Changes and checks", heads, _row_texts(detailed_rows), legend, kind="numbers", is_folded=True
    )

    timelines = _timelines(document)
    charts = list(_metric_charts(document))
    parts: list[BarChart | LineChart | TitledTable | Timelines]
    if compare_text.has_faults(document):
        parts = [timelines, *charts, overview, details]
    else:
        parts = [*charts, overview, timelines, details]
    failed = [_variant_label(column) for column in columns if _has_failed(column)]
    return render_search_page("comparison", _header(document), parts, failed)


def _header(document: CompareDocument) -> Header:
    """Return the top of the page. The answer is its heading, unless the exit code needs an explanation."""
    headline = compare_text.headline(document, UNICODE)
    exit_code = document["exit_code"]
    answer = compare_answer.sentences(document)
    notes = compare_text.column_notes(document)
    meanings = compare_text.label_meanings(document)
    if answer and exit_code == ExitCode.PASSED:
        has_failure = any(map(_has_failed, document["columns"]))  # Even an expected failure must not look green.
        heading = Headline("fail" if has_failure else "pass", "", " ".join(answer[:2]))
        return Header(heading, exit_code, [*answer[2:], *notes], str(headline), meanings)
    return Header(headline, exit_code, [*answer, *notes], remarks=meanings)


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
    return "fail" in verdicts or RUN_ERROR_VERDICT in verdicts or bool(column["died"])


def _row_texts(rows: Iterable[ComparisonRow]) -> list[tuple[str, ...]]:
    return [(row.label, *row.texts) for row in rows]


def _timelines(document: CompareDocument) -> Timelines:
    """Return the strips of all variants. An *anomaly* is a series that counts harm, such as stale reads."""
    columns = document["columns"]
    window_ns = to_ns(document["window_s"])
    anomaly_peaks: dict[str, float] = {}  # The same anomaly has the same scale in all variants.
    every_series = compare_text.all_series(document)
    for series in every_series:
        if series["kind"] == "anomaly":
            peak = max(filter(None, series["values"]), default=0)
            anomaly_peaks[series["name"]] = max(peak, anomaly_peaks.get(series["name"], 0))
    window_count = max((len(series["values"]) for series in every_series), default=1)
    scale = Scale(window_ns * window_count)

    rows = []
    for number, column in enumerate(columns):
        own = {series["name"] for series in column["over_time"]}
        if not own:
            continue
        # An empty strip shows that a variant is free of another's anomaly.
        empty = [Series(kind="anomaly", name=name, values=[]) for name in anomaly_peaks if name not in own]
        strips = []
        for series in column["over_time"] + empty:
            highest = anomaly_peaks[series["name"]] if series["kind"] == "anomaly" else 1
            spans = list(_spans(series, window_ns, scale, highest))
            strips.append(Strip(series["kind"], printable(series["name"]), spans, _total(series, number, document)))
        rows.append((_variant_label(column), strips))

    seeds = document["seeds"]
    note = f"The strips show the mean of {seeds} seeds, and the numbers their median." if seeds > 1 else ""
    if "lost writes" in anomaly_peaks:
        note += " A lost write is drawn at the time when it was acknowledged."
    return Timelines("What clients saw over time", rows, scale, note)


def _spans(series: Series, window_ns: int, scale: Scale, highest: float) -> Iterator[AvailabilitySpan]:
    """Join neighbouring windows with the same value."""
    end_ns = 0
    for value, windows in groupby(series["values"]):
        start_ns = end_ns
        end_ns += window_ns * len(list(windows))
        if value is None or (value == 0 and series["kind"] != "availability"):
            continue
        amounts = {
            "availability": format_metric(value, "share"),
            "fault": f"active in {value:.0%} of the seeds",
            "anomaly": format_compared(value * NS_PER_S / window_ns, "1/s"),
        }
        text = f"{amounts[series['kind']]} from {time_text(start_ns)} to {time_text(end_ns)}"
        left, right = scale.x(start_ns), scale.x(end_ns)
        yield AvailabilitySpan(left, round(right - left, 2), value / highest, text)


class _Total(NamedTuple):
    """A metric whose median is printed beside the strip of a series, and the words that follow that number."""

    words: str
    metric: str
    phase: str
    slice: tuple[str, ...] = ()


TOTALS_BY_SERIES = {
    "availability": [_Total("during faults", "availability", "faults"), _Total("overall", "availability", "all")],
    "majority side": [_Total("during faults", "availability", "faults", ("majority",))],
    "minority side": [_Total("during faults", "availability", "faults", ("minority",))],
    "larger side": [_Total("during faults", "availability", "faults", ("majority",))],
    "smaller side": [_Total("during faults", "availability", "faults", ("minority",))],
    "stale reads": [_Total("of all reads", "stale-reads", "all")],
    "lost writes": [_Total("in all", "lost-writes", "all")],
}


def _total(series: Series, column_index: int, document: CompareDocument) -> str:
    """Return the first total of a series that this variant has measured."""
    metrics_by_key = {(one["metric"], one["phase"], tuple(one["slice"])): one for one in document["metrics"]}
    for total in TOTALS_BY_SERIES.get(series["name"], []):
        metric = metrics_by_key.get((total.metric, total.phase, total.slice))
        if metric and (value := metric["values"][column_index]):
            return join_nonempty(" ", format_median(value, metric["unit"], at_least="at least"), total.words)
    return "" if series["kind"] == "fault" else "not measured"


# The charts of the metrics.


def _metric_charts(document: CompareDocument) -> Iterator[BarChart | LineChart]:
    columns = document["columns"]
    x_index = _index_of_x_part(columns)
    for number, metric in enumerate(_plotted_metrics(document)):
        title = f"{compare_text.slice_label(metric, columns)}, {PHASE_LABELS[metric['phase']]}"
        note = SPREAD_NOTE if number == 0 else ""
        if x_index is None:
            yield BarChart(title, list(_bars(metric, columns)), note)
        else:
            yield _line_chart(title, metric, columns, x_index, note)


def _plotted_metrics(document: CompareDocument) -> list[ComparedMetric]:
    """Return the metrics that get a chart: first those that the user named, then those that differ most.

    If there are neither, return the metrics of the table whose medians are not all equal.
    """
    in_answer = [contrast.row for contrast in main_contrasts(document)]
    in_table = list(compare_text.select_metrics(document))
    metrics = []
    for name in document["named_metrics"]:
        slices = [one for one in in_answer if one["metric"] == name]
        if not slices:
            of_whole_run = [one for one in in_table if one["metric"] == name and one["phase"] == "all"]
            slices = of_whole_run[:1]
        metrics += slices

    unique = []
    for metric in metrics + in_answer:
        if metric not in unique:
            unique.append(metric)
    if unique:
        return unique
    return [metric for metric in in_table if _has_different_medians(metric)]


def _has_different_medians(metric: ComparedMetric) -> bool:
    medians = {value["median"] for value in metric["values"] if value}
    return len(medians) > 1


def _bars(metric: ComparedMetric, columns: Sequence[ColumnSummary]) -> Iterator[Bar]:
    axis_end = _ticks_of(metric)[-1]
    for column, value in zip(columns, metric["values"], strict=True):
        label = _variant_label(column)
        if value:
            text = compare_text.spread_text(value, metric["unit"])
            yield Bar(label, value["median"], axis_end, text, _has_failed(column), (value["min"], value["max"]))
        else:
            yield Bar(label, 0, axis_end, "not measured")


def _index_of_x_part(columns: Sequence[ColumnSummary]) -> int | None:
    """Return which part of the variants' labels to use as the x axis of line charts, or None to draw bars.

    A label has a part for each varied setting, as in "lossy clients=4". We choose the numeric setting with the most
    values, and it must have at least three.
    """
    counts = {}
    labels = [column["label"] for column in columns]
    for position, parts in enumerate(zip(*labels, strict=True)):
        numbers = {number_of(part) for part in parts}
        if None not in numbers and len(numbers) > 2:
            counts[position] = len(numbers)
    return max(counts, key=counts.__getitem__, default=None)


def _line_chart(
    title: str, metric: ComparedMetric, columns: Sequence[ColumnSummary], x_index: int, note: str
) -> LineChart:
    """Plot a metric over the part of the labels at `x_index`. Columns that agree in all other parts share a curve."""
    x_title, x_by_value = _x_axis([column["label"][x_index] for column in columns])
    unit = metric["unit"]
    ticks = _ticks_of(metric)

    def y_of(value: float) -> float:
        return chart_y((value - ticks[0]) / (ticks[-1] - ticks[0]))

    points_by_label: dict[str, list[CurvePoint]] = {}
    for column, value in zip(columns, metric["values"], strict=True):
        label = column["label"]
        x_part = label[x_index]
        other_parts = label[:x_index] + label[x_index + 1 :]
        points = points_by_label.setdefault(label_text(other_parts) or column["experiment"], [])
        if value:
            marks = []
            if value["at_least"]:
                marks.append("at least")
            if _has_failed(column):
                marks.append("failed")
            text = f"{_variant_label(column)}: {compare_text.spread_text(value, unit)}"
            spread_y = (y_of(value["min"]), y_of(value["max"]))
            points.append(
                CurvePoint(x_by_value[x_part["value"]], y_of(value["median"]), spread_y, ", ".join(marks), text)
            )

    curves = [Curve.through(points, printable(label)) for label, points in points_by_label.items()]
    x_ticks = [(x, printable(text.strip('"'))) for text, x in x_by_value.items()]
    y_ticks = [(y_of(tick), format_metric(tick, unit)) for tick in ticks]
    return LineChart(title, curves, x_title, x_ticks, y_ticks, note)


def _x_axis(parts: Sequence[LabelPart]) -> tuple[str, dict[str, float]]:
    """Return the title of the axis for a varied number, and the x of each value."""
    numbers = {part["value"]: number_of(part) or 0 for part in parts}
    axis = Axis(min(numbers.values()), max(numbers.values()))
    title = axis_title(printable(parts[0]["key"]), axis)
    return title, {text: chart_x(axis.position(number)) for text, number in numbers.items()}


def _ticks_of(metric: ComparedMetric) -> list[float]:
    """Return about five ticks that span all seeds. They include 0, so that a small difference looks small."""
    values = list(filter(None, metric["values"]))
    low = min(0, *(value["min"] for value in values))
    high = max(value["max"] for value in values)
    if metric["unit"] == "share" or high <= 0:
        high = max(1, high)
    return round_ticks(low, high)
