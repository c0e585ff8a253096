"""The HTML page of `compare --vary KEY=LOW..HIGH`: the answer, each metric plotted against the setting, and a table."""

import math
from collections.abc import Mapping

from chaosctl.recording.files.search_documents import CompareDocument
from chaosctl.reports.html.search_page import (
    FIRST_X,
    LAST_X,
    SPREAD_NOTE,
    WORST_RUN_NOTE,
    Curve,
    CurvePoint,
    Header,
    LineChart,
    RunLink,
    TitledTable,
    chart_x,
    chart_y,
    render_search_page,
    round_ticks,
)
from chaosctl.reports.searches import Headline, compare_text, range_answer, range_text
from chaosctl.reports.searches.range_text import Plot
from chaosctl.reports.wording.formatting import format_limit
from chaosctl.reports.wording.symbols import UNICODE
from chaosctl.search.compare.value_range import Axis
from chaosctl.support.errors import ExitCode
from chaosctl.support.text import printable

CHAR_WIDTH = 6
"""The width of one character in the label of a tick, in SVG units."""

MAX_LOG_TICKS = 8

CHART_NOTE = f"{SPREAD_NOTE} All seeds pass in the green area, and a red line is a threshold."


def range_page(document: CompareDocument, runs: Mapping[int, RunLink]) -> str:
    """Return the page. `runs` has the worst run of each value, by column number."""
    headline = compare_text.headline(document, UNICODE)
    exit_code = document["exit_code"]
    answer = range_answer.sentences(document)
    meanings = compare_text.label_meanings(document)
    answer += compare_text.column_notes(document)
    header = Header(headline, exit_code, answer, remarks=meanings)
    if exit_code == ExitCode.PASSED:
        header = Header(Headline("pass", "", answer[0]), exit_code, answer[1:], str(headline), meanings)

    heads, *texts = range_text.table_rows(document)
    rows: list[list[str | RunLink]] = []
    for cells, value in zip(texts, document["range"]["values"], strict=True):
        link = None if value["column"] is None else runs.get(value["column"])
        rows.append([*cells, link or "-"])
    note = f"{range_text.table_legend(document)} {WORST_RUN_NOTE}"

    parts: list[LineChart | TitledTable] = []
    for number, plot in enumerate(range_text.plots(document)):
        parts.append(_chart(plot, document, CHART_NOTE if number == 0 else ""))
    parts.append(TitledTable("Values", [*heads, "worst run"], rows, note, kind="numbers"))
    return render_search_page("comparison", header, parts)


def _chart(plot: Plot, document: CompareDocument, note: str) -> LineChart:
    x_title, x_axis = range_text.setting_axis(document)
    y_axis, ticks = _y_axis(plot)
    tried = document["range"]["values"]
    x_of = {each["text"]: chart_x(x_axis.position(each["number"])) for each in tried}

    def y_of(number: float) -> float:
        return chart_y(y_axis.position(number))

    points = []
    for each, value in plot.points:
        text = f"{printable(range_answer.value_text(each))}: {compare_text.spread_text(value, plot.unit)}"
        spread_y = (y_of(value["min"]), y_of(value["max"]))
        mark = "≥" if value["at_least"] else ""
        points.append(CurvePoint(x_of[each["text"]], y_of(value["median"]), spread_y, mark, text))
    x_ticks = range_text.spaced_ticks(document, LAST_X - FIRST_X, CHAR_WIDTH)
    return LineChart(
        plot.title,
        [Curve.through(points, plot.name)],
        x_title,
        x_ticks=[(round(FIRST_X + place, 1), label) for place, label in x_ticks],
        y_ticks=[(y_of(tick), format_limit(tick, plot.unit)) for tick in ticks],
        note=note,
        passing_x=[(x_of[low], x_of[high]) for low, high in document["range"]["holds"]],
        thresholds_y=[y_of(bound) for bound in plot.bounds],
    )


def _y_axis(plot: Plot) -> tuple[Axis, list[float]]:
    """Return an axis that spans a plot, with round ticks."""
    low, high = plot.axis
    if plot.axis.is_logarithmic:
        powers = range(math.floor(math.log10(low)), math.ceil(math.log10(high)) + 1)
        round_numbers = [size * 10.0**power for power in powers for size in (1, 2, 5)]
        ticks = [number for number in round_numbers if low <= number <= high]
        stride = math.ceil(len(ticks) / MAX_LOG_TICKS)
        return plot.axis, ticks[::stride]
    ticks = round_ticks(min(0, low), high or 1)  # The axis includes 0, so that a small difference looks small.
    return Axis(ticks[0], ticks[-1]), ticks
