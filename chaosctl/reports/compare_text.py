"""Render a comparison's document as text or Markdown: a headline, then a table with one column per variant.

The short table has one value per metric and variant. The detailed table adds differences, confidence intervals and
verdict counts. A table that is too wide is split into blocks. Each detailed block repeats the first column, because the
differences refer to it.
"""

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, replace
from textwrap import wrap

from chaosctl.errors import ExitCode
from chaosctl.history.search_documents import (
    ColumnSummary,
    ColumnValue,
    ComparedMetric,
    CompareDocument,
    label_text,
)
from chaosctl.reports.markdown import escape
from chaosctl.reports.symbols import UNICODE, Symbols
from chaosctl.reports.words import PHASES, SLICES, Headline, amount, join_nonempty, with_deadline
from chaosctl.text import printable

COMMON = (
    "availability",
    "latency-p50",
    "latency-p95",
    "throughput",
    "longest-unavailability",
    "recovery-time",
    "lost-writes",
    "stale-reads",
    "convergence-time",
)
"""Metrics from the clients' history. Every table has those that were measured, whatever the system."""

SPECIFIC = (
    "conflicting-writes",
    "damaging-writes",
    "tasks-repeated",
    "in-doubt-time",
    "takeover-time",
    "messages-per-operation",
)
"""Metrics that need a view into the system. The short table has them only if the variants differ in them."""

DURING_FAULTS = {"availability", "latency-p50", "latency-p95", "throughput"}
"""Shown for the time of the faults. The others cover the whole run: outages and losses can outlast their fault."""

HEADLINES = {
    ExitCode.PASSED: ("pass", "AS EXPECTED"),
    ExitCode.UNKNOWN: ("unknown", "UNKNOWN"),
    ExitCode.RUN_ERROR: ("fail", "RUN ERROR"),
    ExitCode.INTERRUPTED: ("fail", "INTERRUPTED"),
    ExitCode.REGRESSED: ("fail", "NOT AS EXPECTED"),
}
"""For each exit code, the verdict whose sign the headline shows, and its words."""

MAX_NAMES = 3
"""Experiments that the first line names; the columns name them all."""

MAX_PERCENT = 1000
"""Larger changes are shown as a factor."""

SIDES = {"majority", "minority"}
OUTCOMES = {"ok", "fail", "info"}

GAP = 2
"""Spaces between columns."""

LEGEND = (
    "Each value is the median of the seeds. Changes are relative to the first column; [ ] is their 95 % confidence"
    " interval. Better and worse: significant at the 5 % level. [n]: only n seeds have a value. >=: lasted to the end"
    " of the run. For each phase and side of a metric, use --metric NAME."
)
DETAILS_HINT = "To see changes with confidence intervals, and every check, add --all."


@dataclass(frozen=True)
class Cell:
    """A formatted value, its difference from the first column, the confidence interval, and "better" or "worse"."""

    value: str = ""
    difference: str = ""
    interval: str = ""
    rating: str = ""
    is_missing: bool = False
    is_partial: bool = False
    """Whether only some of the seeds have a value."""
    is_lower_bound: bool = False

    @property
    def parts(self) -> tuple[str, str, str, str]:
        return self.value, self.difference, self.interval, self.rating

    @property
    def text(self) -> str:
        """All parts on one line, without alignment."""
        return join_nonempty(" ", *self.parts)


@dataclass(frozen=True)
class Row:
    """A table row. One without cells is a section heading, and the rows of that section have it as their `title`."""

    label: str
    cells: tuple[Cell, ...] = ()
    title: str = ""


def render(
    document: CompareDocument,
    symbols: Symbols,
    width: int,
    metrics: Collection[str] = (),
    *,
    details: bool = False,
) -> str:
    """Return the text. If `metrics` are given, show all their slices instead of the default metrics."""
    table = list(rows(document, symbols, metrics) if details else short_rows(document, metrics))
    keys, heads = _heads(document["columns"])
    lines = [str(headline(document, symbols))]
    for block in _blocks(table, keys, heads, width, repeated=[0] if details else []):
        lines += ["", *_table(table, keys, heads, block)]
    legend = LEGEND if details else f"{short_legend(document, table)} {DETAILS_HINT}"
    lines.append("")
    for paragraph in (legend, *column_notes(document)):
        lines += wrap(paragraph, width, subsequent_indent="  ")
    return "\n".join(line.rstrip() for line in lines)


def render_markdown(document: CompareDocument, metrics: Collection[str] = (), *, details: bool = False) -> str:
    """Return the comparison as one Markdown table. The arguments are those of `render`."""
    heads = [escape(printable(label_text(column["label"]))) for column in document["columns"]]
    table = list(rows(document, UNICODE, metrics) if details else short_rows(document, metrics))
    lines = [f"**{escape(str(headline(document, UNICODE)))}**", ""]
    lines += [f"| | {' | '.join(heads)} |", "|---|" + "---:|" * len(heads)]
    for row in table:
        if row.cells:
            label = f"{row.title}, {row.label}" if row.title else row.label
            cells = " | ".join(escape(cell.text) for cell in row.cells)
            lines.append(f"| {escape(label)} | {cells} |")
    legend = LEGEND if details else short_legend(document, table)
    return "\n".join([*lines, "", escape(legend), *(f"\n- {escape(why)}" for why in column_notes(document))])


def short_rows(document: CompareDocument, metrics: Collection[str]) -> Iterator[Row]:
    """Yield the rows of the short table: the verdicts, then one row per metric."""
    columns = document["columns"]
    verdicts = [_verdict_cell(column) for column in columns]
    yield Row("verdict", tuple(verdicts))
    if any(_verdict_counts(column).keys() != {"pass"} for column in columns):
        yield Row("expected", tuple(Cell(column["expected"]) for column in columns))
    measurements = [
        measured for measured in shown(document["metrics"], metrics) if metrics or is_worth_showing(measured)
    ]
    for phase, title in PHASES.items():
        in_phase = [measured for measured in measurements if measured["phase"] == phase]
        if in_phase:
            yield Row(title)
        for measured in in_phase:
            label = _short_label(measured, columns)
            cells = (_median_cell(value, measured["unit"], document["seeds"]) for value in measured["values"])
            yield Row(label, tuple(cells), title)


def short_legend(document: CompareDocument, table: Sequence[Row]) -> str:
    """Explain the notation that occurs in the short table."""
    cells = [cell for row in table for cell in row.cells]
    notes = []
    if document["seeds"] > 1:
        notes.append(f"Each value is the median of {document['seeds']} seeds.")
    if any(cell.is_missing for cell in cells):
        notes.append("-: not measured.")
    if any(cell.is_partial for cell in cells):
        notes.append("[n]: only n seeds have a value.")
    if any(cell.is_lower_bound for cell in cells):
        notes.append(">=: a lower bound.")
    return " ".join(notes)


def is_worth_showing(measured: ComparedMetric) -> bool:
    """Return whether a metric is worth a row: it is a common one, its medians differ, or there is only one column."""
    medians = [_median(value) for value in measured["values"]]
    if all(median is None for median in medians):
        return False
    return measured["metric"] in COMMON or len(set(medians)) > 1 or len(medians) == 1


def headline(document: CompareDocument, symbols: Symbols) -> Headline:
    """Return one line with the overall result and the subject of the comparison."""
    sign, word = HEADLINES[ExitCode(document["exit_code"])]
    names = list(dict.fromkeys(printable(column["experiment"]) for column in document["columns"]))
    count = len(document["columns"])
    what = f"{count} variants of {names[0]}" if len(names) == 1 and count > 1 else ", ".join(names)
    if len(names) > MAX_NAMES:
        what = f"{len(names)} experiments"
    seeds = "1 seed" if document["seeds"] == 1 else f"{document['seeds']} seeds each"
    slower = f", all {document['slowdown']:g} times slower than real time" if document["slowdown"] > 1 else ""
    subject = f"{what}; {seeds}, {printable(document['runtime'])}{slower}"
    return Headline(sign, f"{symbols.verdicts[sign]} {word}", subject)


def column_notes(document: CompareDocument) -> Iterator[str]:
    """Yield notes for each column: an example of every verdict other than pass, disturbed runs, and worker crashes."""
    for column in document["columns"]:
        label = printable(label_text(column["label"]))
        for word, example in column["why"].items():
            if word != "pass":
                yield f"{label}: {word}, seed {example['seed']}: {printable(example['why'])}"
        if count := column["disturbed"]:
            yield f"{label}: a busy machine disturbed the metrics in {count} of {document['seeds']} runs."
        if died := column["died"]:
            seed, how = next(iter(died.items()))
            yield f"{label}: {len(died)} seeds ended their worker process, first seed {seed}: {printable(how)}"


def rows(document: CompareDocument, symbols: Symbols, metrics: Collection[str]) -> Iterator[Row]:
    """Yield the rows of the detailed table."""
    columns = document["columns"]
    yield from _verdict_rows(columns)
    yield from _failed_check_rows(columns)
    yield Row("expected", tuple(_expectation_cell(column, symbols) for column in columns))
    deadlines = {column["deadline"] for column in columns}
    by_metric: dict[str, list[ComparedMetric]] = {}
    for measured in shown(document["metrics"], metrics):
        by_metric.setdefault(measured["metric"], []).append(measured)
    for metric, measurements in by_metric.items():
        yield from _metric_rows(measurements, with_deadline(printable(metric), deadlines), document["seeds"])


def shown(measurements: Sequence[ComparedMetric], metrics: Collection[str]) -> Iterator[ComparedMetric]:
    """Select the measurements to show: all slices of `metrics`, or else the main slices of each default metric."""
    if metrics:
        for measured in measurements:
            if measured["metric"] in metrics and set(measured["slice"]) <= SIDES | OUTCOMES:
                yield measured
    else:
        for metric in COMMON + SPECIFIC:
            yield from _main_slices(metric, measurements)


def cell(value: ColumnValue | None, unit: str, seeds: int) -> Cell:
    """Format one column's value of a metric, with its difference. `seeds` is the number of seeds that ran."""
    median = _median_cell(value, unit, seeds)
    if value is None or "difference" not in value:
        return median
    return replace(median, difference=_difference(value, unit), interval=_interval(value, unit), rating=value["rating"])


def _main_slices(metric: str, measurements: Sequence[ComparedMetric]) -> Iterator[ComparedMetric]:
    """Yield a metric's total in its main phase. Availability also has each side of a partition."""
    candidates = [measured for measured in measurements if measured["metric"] == metric]
    has_faults = any(measured["phase"] == "faults" for measured in candidates)
    phase = "faults" if has_faults and metric in DURING_FAULTS else "all"
    slices = SIDES if metric == "availability" else set()
    for measured in candidates:
        if measured["phase"] == phase and slices.issuperset(measured["slice"]):
            yield measured


def _short_label(measured: ComparedMetric, columns: Sequence[ColumnSummary]) -> str:
    """Return "availability in 0.5 s" or "availability, minority side"."""
    metric = printable(measured["metric"])
    if not measured["slice"]:
        return with_deadline(metric, {column["deadline"] for column in columns})
    slices = [SLICES.get(part, printable(part)) for part in measured["slice"]]
    return ", ".join([metric, *slices])


def _verdict_rows(columns: Sequence[ColumnSummary]) -> Iterator[Row]:
    title = "verdicts (seeds)"
    yield Row(title)
    for verdict in ("pass", "fail", "unknown", "broken"):
        counts = [column["verdicts"].get(verdict, 0) for column in columns]
        if any(counts):
            yield Row(verdict, tuple(Cell(str(count)) for count in counts), title)


def _failed_check_rows(columns: Sequence[ColumnSummary]) -> Iterator[Row]:
    """Yield in how many seeds each check failed. A column in which it was never decided has "-", not 0."""
    title = "failed checks (seeds)"
    violated = dict.fromkeys(check for column in columns for check in column["violated"])
    if violated:
        yield Row(title)
    for check in violated:
        counts = [str(column["violated"].get(check, 0)) if check in column["checked"] else "-" for column in columns]
        yield Row(printable(check), tuple(map(Cell, counts)), title)


def _expectation_cell(column: ColumnSummary, symbols: Symbols) -> Cell:
    """Show the expected verdict, and a sign for whether the column met it."""
    sign, _word = HEADLINES[ExitCode(column["exit_code"])]
    return Cell(f"{column['expected']} {symbols.verdicts[sign]}")


def _median_cell(value: ColumnValue | None, unit: str, seeds: int) -> Cell:
    if value is None:
        return Cell("-", is_missing=True)
    is_partial = value["seeds"] < seeds
    prefix = ">= " if value["at_least"] else ""
    suffix = f" [{value['seeds']}]" if is_partial else ""
    text = prefix + _short(value["median"], unit) + suffix
    return Cell(text, is_partial=is_partial, is_lower_bound=value["at_least"])


def _verdict_cell(column: ColumnSummary) -> Cell:
    """Show a column's verdict, or a count per verdict if the seeds disagree."""
    counts = _verdict_counts(column)
    if not counts:
        return Cell("-", is_missing=True)
    if len(counts) == 1:
        return Cell(next(iter(counts)))
    return Cell(", ".join(f"{count} {verdict}" for verdict, count in counts.items()))


def _verdict_counts(column: ColumnSummary) -> dict[str, int]:
    labels = {"broken": "run error"}
    return {labels.get(verdict, verdict): count for verdict, count in column["verdicts"].items() if count}


def _median(value: ColumnValue | None) -> float | None:
    return None if value is None else value["median"]


def _metric_rows(measurements: Sequence[ComparedMetric], metric: str, seeds: int) -> Iterator[Row]:
    """Yield one row for a metric with a single measurement, or else a section with a row for each."""
    is_section = len(measurements) > 1
    if is_section:
        yield Row(metric)
    for measured in measurements:
        cells = tuple(cell(value, measured["unit"], seeds) for value in measured["values"])
        if is_section:
            label = ", ".join([PHASES.get(measured["phase"], measured["phase"]), *measured["slice"]])
            yield Row(printable(label), cells, title=metric)
        else:
            yield Row(printable(metric), cells)


def _interval(value: ColumnValue, unit: str) -> str:
    """Format a confidence interval in the metric's unit, or in percentage points for a share.

    It is not relative to the first median. That median is uncertain too, so a fall could seem to exceed 100 %.
    """
    if value["interval"] is None or not value["difference"]:
        return ""
    if unit == "share":
        low, high = (_signed(100 * end) for end in value["interval"])
    else:
        low, high = (f"{end:+.3g}" if abs(end) < 1000 else f"{end:+,.0f}" for end in value["interval"])
    return f"[{low} {high}]"


def _difference(value: ColumnValue, unit: str) -> str:
    """Format a difference in percentage points for a share, otherwise in percent."""
    difference = value["difference"]
    if not difference:
        return "="
    if unit == "share":
        return f"{_signed(100 * difference)}pp"
    before = value["median"] - difference
    if before and difference / before >= MAX_PERCENT / 100:
        return f"x{value['median'] / before:,.0f}"
    return f"{_signed(100 * difference / before)}%" if before else f"+{_short(difference, unit)}"


def _signed(number: float) -> str:
    if abs(number) < 0.05:
        return "~0"
    return f"{number:+.1f}" if abs(number) < 9.95 else f"{number:+,.0f}"


def _short(value: float, unit: str) -> str:
    """Format a value with three significant digits. Shares keep their usual precision."""
    if unit == "share":
        return amount(value, unit)
    return amount(float(f"{value:.3g}") if abs(value) < 1000 else round(value), unit)


def _heads(columns: Sequence[ColumnSummary]) -> tuple[list[str], list[list[str]]]:
    """Return the key of each header line, and each column's header cells.

    All columns vary the same keys, so each key is shown only once, on the left.
    """
    keys = [printable(part["key"]) for part in columns[0]["label"]]
    return keys, [[printable(part["value"]) for part in column["label"]] for column in columns]


def _blocks(
    rows: Sequence[Row], keys: Sequence[str], heads: Sequence[Sequence[str]], width: int, repeated: Sequence[int]
) -> Iterator[list[int]]:
    """Split the column indexes into blocks that fit `width`. Later blocks start with the `repeated` columns."""
    room = width - _label_width(rows, keys)
    block: list[int] = []
    for column in range(len(heads)):
        needed = sum(GAP + _column_width(rows, heads, index) for index in [*block, column])
        if needed > room and len(block) > len(repeated):
            yield block
            block = [*repeated]
        block.append(column)
    yield block


def _table(
    rows: Sequence[Row], keys: Sequence[str], heads: Sequence[Sequence[str]], block: Sequence[int]
) -> Iterator[str]:
    """Yield the header lines and the rows, for the column indexes in `block`."""
    gap = " " * GAP
    label_width = _label_width(rows, keys)
    widths = [_column_width(rows, heads, column) for column in block]
    has_differences = any(cell.difference for row in rows for cell in row.cells)
    pad = str.ljust if has_differences else str.rjust

    def line(label: str, cells: Sequence[str]) -> str:
        return gap.join([label.ljust(label_width), *map(pad, cells, widths)])

    block_heads = [heads[column] for column in block]
    for number, key in enumerate(keys):
        yield line(key, [head[number] if number < len(head) else "" for head in block_heads])
    for row in rows:
        label = gap + row.label if row.title else row.label
        if row.cells:
            yield line(label, [_aligned(row.cells[column], _part_widths(rows, column)) for column in block])
        else:
            yield label


def _label_width(rows: Sequence[Row], keys: Sequence[str]) -> int:
    return max(*(len(row.label) + (GAP if row.title else 0) for row in rows), *map(len, keys))


def _column_width(rows: Sequence[Row], heads: Sequence[Sequence[str]], column: int) -> int:
    cells = sum(width + 1 for width in _part_widths(rows, column) if width) - 1
    return max(cells, *(len(part) for part in heads[column]))


def _part_widths(rows: Sequence[Row], column: int) -> list[int]:
    """Return the width that each of `Cell.parts` needs in a column."""
    cells = [row.cells[column].parts for row in rows if row.cells]
    return [max(map(len, texts)) for texts in zip(*cells, strict=True)]


def _aligned(cell: Cell, widths: Sequence[int]) -> str:
    """Pad the parts of a cell, so that they line up with those above and below."""
    value_width, difference_width, interval_width, _ = widths
    value = cell.value.rjust(value_width)
    difference = cell.difference.rjust(difference_width)
    interval = cell.interval.ljust(interval_width)
    return join_nonempty(" ", value, difference, interval, cell.rating).rstrip()
