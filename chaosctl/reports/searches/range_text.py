"""Render the result of `compare --vary KEY=LOW..HIGH`: the answer, and each metric plotted against the setting.

    latency-p95, threshold: at most 100 ms
    1000 ms ┤                    ●   ●
            │                │ ●
     100 ms ┤╌╌╌╌╌╌╌╌╌╌╌╌│╌╌●●╌╌╌╌╌╌╌╌
            │      ●     ●
    19.2 ms ┤●
    verdict  ✓     ✓     ✓  ✗✗ ✗ ✗   ✗
             10          70        120

The HTML page has the same `plots` and `table_rows`.
"""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from chaosctl.recording.files.search_documents import ColumnValue, ComparedMetric, CompareDocument, TriedValue
from chaosctl.reports.ci import markdown
from chaosctl.reports.searches import compare_text, range_answer
from chaosctl.reports.searches.range_answer import threshold_name, value_text
from chaosctl.reports.terminal.parts import wrap_text
from chaosctl.reports.wording.formatting import format_compared, format_limit, format_limits
from chaosctl.reports.wording.symbols import UNICODE, Symbols
from chaosctl.search.compare.value_range import Axis
from chaosctl.support.text import align_table, printable

USUAL_METRICS = ("availability", "latency-p95")
"""What is plotted if neither the file nor `--metric` names anything."""

PLOT_ROWS = 7
MAX_PLOT_COLUMNS = 72

SPARE_COLUMNS = 8
"""Room beside a plot for its axis, and for the last label below it."""

MIN_LABEL_SPACING_CHARS = 3

PLOT_SIGNS = {
    "median": ("●", "o"),
    "at least": ("▲", "^"),
    "spread": ("│", "|"),
    "threshold": ("╌", "-"),
    "axis": ("│", "|"),
    "tick": ("┤", "+"),
}
"""The character for each element of a plot, in Unicode and in ASCII."""


class Plot(NamedTuple):
    """One metric, plotted against the varied setting.

    Each point has a value of the setting, and what the seeds measured with that value. `min`, `max` and `strict`
    describe the metric's threshold, if it has one.
    """

    name: str
    unit: str
    points: list[tuple[TriedValue, ColumnValue]]
    min: float | None = None
    max: float | None = None
    strict: bool = False

    @property
    def bounds(self) -> list[float]:
        return [bound for bound in (self.min, self.max) if bound is not None]

    @property
    def axis(self) -> Axis:
        """The y axis. It spans the values of all seeds, and also the threshold, with which a reader compares them."""
        numbers = list(self.bounds)
        for _, value in self.points:
            numbers += [value["min"], value["max"]]
        return Axis(min(numbers), max(numbers))

    @property
    def title(self) -> str:
        title = axis_title(self.name, self.axis)
        if self.bounds:
            title += f", threshold: {format_limits(self.min, self.max, self.unit, strict=self.strict)}"
        return title


def render(document: CompareDocument, symbols: Symbols, width: int, *, details: bool = False) -> str:
    """Return the text for a terminal. With `details`, it also has the table."""
    answer = [wrap_text(sentence, width) for sentence in range_answer.sentences(document)]
    lines = compare_text.opening(document, wrap_text(str(compare_text.headline(document, symbols)), width), answer)
    lines += _plot_lines(document, symbols, width)
    if details:
        lines += ["", *align_table(table_rows(document))]
    lines.append("")
    hint = table_legend(document) if details else "For the numbers, add --all."
    plotted = {plot.name for plot in plots(document)}
    unplotted = [printable(name) for name in document["named_metrics"] if name not in plotted]
    notes = [f"{name} has no plot, because no run has a value of it for the whole run." for name in unplotted]
    notes += (*compare_text.label_meanings(document), *compare_text.column_notes(document))
    paragraphs = (f"{_plot_legend(document, symbols)} {hint}", *notes)
    lines += [wrap_text(paragraph, width) for paragraph in paragraphs]
    if command := document["range"]["command"]:
        lines.append(f"  Next: {command}")
    return "\n".join(line.rstrip() for line in lines)


def render_markdown(document: CompareDocument) -> str:
    answer = [markdown.escape(sentence) for sentence in range_answer.sentences(document)]
    headline = f"**{markdown.escape(str(compare_text.headline(document, UNICODE)))}**"
    table = markdown.table(table_rows(document))
    return "\n\n".join([*compare_text.opening(document, headline, answer), table, table_legend(document)])


def plots(document: CompareDocument) -> list[Plot]:
    """Return a plot for each threshold and each `--metric`. If there are none, return those of the usual metrics."""
    tried, thresholds = document["range"]["values"], document["range"]["thresholds"]

    def plot_of(metric: ComparedMetric, name: str) -> Plot:
        points = []
        for each in tried:
            if each["column"] is None:  # The experiment is not valid with this value.
                continue
            if value := metric["values"][each["column"]]:
                points.append((each, value))
        return Plot(name, metric["unit"], points)

    found = []
    for threshold in thresholds:
        plot = plot_of(threshold, threshold_name(threshold))
        found.append(plot._replace(min=threshold["min"], max=threshold["max"], strict=threshold["strict"]))

    names = document["named_metrics"]
    if not names and not thresholds:
        names = [*USUAL_METRICS, *document["highlight"]]
    of_whole_run = {}
    for metric in document["metrics"]:
        if metric["phase"] == "all" and not metric["slice"]:
            of_whole_run[metric["metric"]] = metric
    for name in names:
        if name in of_whole_run and all(plot.name != name for plot in found):
            found.append(plot_of(of_whole_run[name], printable(name)))
    return [plot for plot in found if plot.points]


def setting_axis(document: CompareDocument) -> tuple[str, Axis]:
    """Return the title and the scale of the varied setting."""
    tried = document["range"]["values"]
    axis = Axis(tried[0]["number"], tried[-1]["number"])
    return axis_title(printable(document["range"]["key"]), axis), axis


def axis_title(name: str, axis: Axis) -> str:
    return f"{name} (log scale)" if axis.is_logarithmic else name


def spaced_ticks(document: CompareDocument, length: float, char_width: float) -> list[tuple[float, str]]:
    """Return the place and the label of as many tried values as fit on an axis of this length.

    The two ends of the axis get their labels first, then the ends of each range that holds, and then the other values.
    """
    tried = document["range"]["values"]
    _, axis = setting_axis(document)
    borders = [each for each in tried if any(each["text"] in ends for ends in document["range"]["holds"])]
    ticks: list[tuple[float, str]] = []

    def has_room(place: float, label: str) -> bool:
        for other_place, other_label in ticks:
            needed_chars = (len(label) + len(other_label)) / 2 + MIN_LABEL_SPACING_CHARS
            if abs(place - other_place) < char_width * needed_chars:
                return False
        return True

    for value in (tried[0], tried[-1], *borders, *tried):
        place = length * axis.position(value["number"])
        label = printable(value_text(value))
        if has_room(place, label):
            ticks.append((place, label))
    return sorted(ticks)


def table_rows(document: CompareDocument) -> list[list[str]]:
    """Return the headings, and a row for each value."""
    shown = plots(document)
    setting = document["columns"][0]["label"][0]
    rows = [[printable(setting["key"]), "verdict", *(plot.name for plot in shown)]]
    for tried in document["range"]["values"]:
        column = None if tried["column"] is None else document["columns"][tried["column"]]
        cells = [printable(value_text(tried)), compare_text.verdict_cell(column).value if column else "not valid"]
        for plot in shown:
            texts = (compare_text.spread_text(value, plot.unit) for each, value in plot.points if each is tried)
            cells.append(next(texts, "-"))
        rows.append(cells)
    return rows


def table_legend(document: CompareDocument) -> str:
    return f"The table has the median of {document['seeds']} seeds, and in parentheses the lowest and the highest."


# The plots in a terminal.


def _plot_lines(document: CompareDocument, symbols: Symbols, width: int) -> Iterator[str]:
    """Yield the plots one below the other, and below the last one the verdicts and the axis that they share."""
    shown = plots(document)
    title, axis = setting_axis(document)
    labels = [_row_labels(plot) for plot in shown]
    label_texts = [label for each in labels for label in each.values()]
    margin = max(map(len, ["verdict", *label_texts]))
    last_column = min(MAX_PLOT_COLUMNS, width - margin - SPARE_COLUMNS)

    def column_of(value: TriedValue) -> int:
        return round(last_column * axis.position(value["number"]))

    for plot, label_by_row in zip(shown, labels, strict=True):
        yield from ("", plot.title)
        grid = _grid(plot, [column_of(tried) for tried, _ in plot.points], last_column, symbols)
        for row in range(max(label_by_row), -1, -1):
            edge = _sign("tick" if row in label_by_row else "axis", symbols)
            yield f"{label_by_row.get(row, ''):>{margin}} {edge}{''.join(grid[row])}"

    sign_by_outcome = symbols.verdicts | {"error": "!", "rejected": "-"}
    verdicts = [" "] * (last_column + 1)
    for value in sorted(document["range"]["values"], key=lambda each: each["outcome"] != "pass"):
        # Close values share a place. The passes come first, so that none of them hides a failure.
        verdicts[column_of(value)] = sign_by_outcome[value["outcome"]]
    ticks = ""
    for place, label in spaced_ticks(document, last_column, char_width=1):
        ticks = ticks.ljust(margin + 2 + round(place) - len(label) // 2) + label
    yield from (
        "",
        f"{'verdict':>{margin}}  {''.join(verdicts)}",
        ticks,
        " " * (margin + 2) + title.center(last_column),
    )


def _row_of(number: float, plot: Plot) -> int:
    return round((PLOT_ROWS - 1) * plot.axis.position(number))


def _row_labels(plot: Plot) -> dict[int, str]:
    """Return the labels of the y axis by row: for the lowest row, the highest row, and each bound of the threshold.

    If all numbers of the plot are equal, these are all the same row.
    """
    ends = {_row_of(end, plot): format_compared(end, plot.unit) for end in plot.axis}
    bounds = {_row_of(bound, plot): format_limit(bound, plot.unit) for bound in plot.bounds}
    return bounds | ends


def _grid(plot: Plot, columns: Sequence[int], last_column: int, symbols: Symbols) -> list[list[str]]:
    """Return the characters of a plot by row, from the bottom. `columns` has the place of each point."""
    grid = [[" "] * (last_column + 1) for _ in range(PLOT_ROWS)]
    for bound in plot.bounds:
        grid[_row_of(bound, plot)] = [_sign("threshold", symbols)] * (last_column + 1)
    values = [(column, value) for column, (_, value) in zip(columns, plot.points, strict=True)]
    for column, value in values:
        for row in range(_row_of(value["min"], plot), _row_of(value["max"], plot) + 1):
            grid[row][column] = _sign("spread", symbols)
    for column, value in values:
        grid[_row_of(value["median"], plot)][column] = _sign("at least" if value["at_least"] else "median", symbols)
    return grid


def _plot_legend(document: CompareDocument, symbols: Symbols) -> str:
    shown = plots(document)
    meanings = {"median": "median", "spread": "lowest to highest seed"} if shown else {}
    if any(value["at_least"] for plot in shown for _, value in plot.points):
        meanings["at least"] = "median is at least this"
    if any(plot.bounds for plot in shown):
        meanings["threshold"] = "threshold"
    signs = [f"{_sign(name, symbols)} {meaning}" for name, meaning in meanings.items()]
    return ", ".join([*signs, f"{symbols.verdicts['pass']} all seeds pass."])


def _sign(name: str, symbols: Symbols) -> str:
    in_unicode, in_ascii = PLOT_SIGNS[name]
    return in_unicode if symbols is UNICODE else in_ascii
