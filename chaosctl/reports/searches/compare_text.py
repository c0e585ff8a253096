"""Render the result of `chaosctl compare`, which runs several variants of an experiment with the same seeds.

    2 seeds are too few to tell a difference from noise. Use --seeds 9 or more.
    ✓ AS EXPECTED  2 variants of raft-election-leader-crash; 2 seeds each, simulation

    nodes                            3          5
    verdict                       pass       pass
    during faults
      availability              57.5 %       72 %
    whole run
      failover-time            0.141 s   0.0996 s

Each variant is a column, and each value is the median over the seeds. The details (`--all`) add the failed checks,
and each column's difference from the first with a confidence interval.

A metric is measured for each phase: before, during and after the faults, and the whole run. It may be split further by
side of a partition, by outcome or by operation. Each such measurement is a slice (`ComparedMetric`), and can get a row.

`table_rows` chooses the rows and formats their cells, for text and Markdown.
"""

from collections.abc import Collection, Iterator, Sequence
from functools import partial
from typing import NamedTuple

from chaosctl.analysis.facts.phases import MINORITY
from chaosctl.analysis.metrics.clients import MIN_CHART_OPERATIONS
from chaosctl.experiment.model import SIDES
from chaosctl.recording.files.measurements import REGION_PREFIX
from chaosctl.recording.files.search_documents import (
    ColumnSummary,
    ColumnValue,
    ComparedMetric,
    CompareDocument,
    LabelPart,
    Series,
    label_text,
)
from chaosctl.reports.ci import markdown
from chaosctl.reports.searches import CLIENT_METRICS, INTERNAL_METRICS, Headline, compare_answer
from chaosctl.reports.searches.contrasts import main_contrasts
from chaosctl.reports.terminal import timeline
from chaosctl.reports.terminal.parts import wrap_text
from chaosctl.reports.wording import formatting
from chaosctl.reports.wording.formatting import (
    CLIENT_KINDS,
    OF_CLIENT_TIME,
    PHASE_LABELS,
    format_compared,
    format_median,
    format_ratio,
    join_nonempty,
    with_deadline,
)
from chaosctl.reports.wording.symbols import UNICODE, Symbols
from chaosctl.search.compare.differences import METRICS_DURING_FAULTS, is_shown_on_request
from chaosctl.support.errors import ExitCode
from chaosctl.support.text import align_left, align_table, printable, text_width
from chaosctl.support.units import to_ns

VERDICT_AND_LABEL = {
    ExitCode.PASSED: ("pass", "AS EXPECTED"),
    ExitCode.UNKNOWN: ("unknown", "UNKNOWN"),
    ExitCode.RUN_ERROR: ("fail", "RUN ERROR"),
    ExitCode.INTERRUPTED: ("fail", "INTERRUPTED"),
    ExitCode.REGRESSED: ("fail", "NOT AS EXPECTED"),
}
"""For each exit code, the verdict whose sign the headline shows, and its words."""

MAX_NAMED_EXPERIMENTS = 3
"""With more experiments than this, the headline only counts them. The columns still name them all."""

DETAILS_LEGEND = (
    "Changes are relative to the first column; [ ] is their 95 % confidence interval. Better and worse: significant at"
    " the 5 % level, tested separately, so a few may be noise. For each phase and side of a metric, use --metric NAME."
)
DETAILS_HINT = "To see changes with confidence intervals, and every check, add --all."


class VariantCell(NamedTuple):
    """One variant's value in one row, as text."""

    value: str = ""
    change: str = ""
    """The difference from the first column, its confidence interval, and "better" or "worse" if it is significant."""
    is_lower_bound: bool = False
    """Whether `value` has the mark ">=", which the legend must then explain."""
    lacks_seeds: bool = False
    """Whether only some seeds have a value. `value` then ends in a mark such as "[3]", which the legend explains."""


NOT_MEASURED = VariantCell("-")


class ComparisonRow(NamedTuple):
    """A table row. One without cells is the heading of a section."""

    label: str
    cells: Sequence[VariantCell] = ()
    section: str | None = None
    """The label of the heading that this row is below."""

    @property
    def texts(self) -> list[str]:
        """The cells without alignment."""
        return [join_nonempty(" ", cell.value, cell.change) for cell in self.cells]


def render(document: CompareDocument, symbols: Symbols, width: int, *, details: bool = False) -> str:
    """Return the text for a terminal."""
    table = list(table_rows(document, symbols, details=details))
    labels = [column["label"] for column in document["columns"]]
    wrapped = partial(wrap_text, width=width, subsequent_indent="  ")
    answer = [wrap_text(sentence, width) for sentence in compare_answer.sentences(document)]
    lines = opening(document, wrapped(str(headline(document, symbols))), answer)
    lines += _timeline_lines(document, symbols, width)
    if meanings := _label_meanings(document):
        lines += ["", *map(wrapped, meanings)]
    lines += _table_lines(table, labels, width, repeat_first_column=details)  # The differences refer to that column.

    lines.append("")
    about_details = DETAILS_LEGEND if details else DETAILS_HINT
    for paragraph in (legend(document, table, about_details), *column_notes(document)):
        lines += wrap_text(paragraph, width, subsequent_indent="  ").splitlines()
    return "\n".join(line.rstrip() for line in lines)


def render_markdown(document: CompareDocument, *, details: bool = False) -> str:
    """Return the comparison as one Markdown table. The arguments are those of `render`."""
    rows = list(table_rows(document, UNICODE, details=details))
    headings = ["", *(printable(label_text(column["label"])) for column in document["columns"])]
    body = [[join_nonempty(", ", row.section, row.label), *row.texts] for row in rows if row.cells]
    answer = [markdown.escape(sentence) for sentence in compare_answer.sentences(document)]
    blocks = [
        *opening(document, f"**{markdown.escape(str(headline(document, UNICODE)))}**", answer),
        markdown.table([headings, *body]),
        markdown.escape(legend(document, rows, DETAILS_LEGEND if details else "")),
        *(f"- {markdown.escape(note)}" for note in column_notes(document)),
    ]
    return "\n\n".join(blocks)


# The text around the table.


def headline(document: CompareDocument, symbols: Symbols) -> Headline:
    """Return one line with the overall result and the subject of the comparison."""
    verdict, label = VERDICT_AND_LABEL[ExitCode(document["exit_code"])]
    names = list(dict.fromkeys(printable(column["experiment"]) for column in document["columns"]))
    column_count = len(document["columns"])
    if len(names) > MAX_NAMED_EXPERIMENTS:
        experiments = f"{len(names)} experiments"
    elif len(names) == 1 and column_count > 1:
        experiments = f"{column_count} variants of {names[0]}"
    else:
        experiments = ", ".join(names)

    seeds = "1 seed" if document["seeds"] == 1 else f"{document['seeds']} seeds each"
    if document["is_interrupted"] and document["seeds"]:
        seeds = f"up to {seeds}"
    slower = f", all {document['slowdown']:g} times slower than real time" if document["slowdown"] > 1 else ""
    subject = f"{experiments}; {seeds}, {printable(document['runtime'])}{slower}"
    return Headline(verdict, f"{symbols.verdicts[verdict]} {label}", subject)


def _label_meanings(document: CompareDocument) -> list[str]:
    """Return a line for each option or experiment in the labels, which says what it is."""
    return [printable(f"{name}: {meaning}") for name, meaning in document.get("label_meanings", {}).items()]


def has_faults(document: CompareDocument) -> bool:
    """Return whether any variant had a fault. If none had, a picture over time says little."""
    return any(series["kind"] == "fault" for series in all_series(document))


def all_series(document: CompareDocument) -> list[Series]:
    """Return the series over time of all variants."""
    series = []
    for column in document["columns"]:
        series += column["over_time"]
    return series


def opening(document: CompareDocument, verdict: str, answer: list[str]) -> list[str]:
    """Return the first lines. The answer comes before the verdict, unless the exit code needs an explanation."""
    return [*answer, verdict] if document["exit_code"] == ExitCode.PASSED else [verdict, *answer]


def column_notes(document: CompareDocument) -> Iterator[str]:
    """Yield notes for each column: every verdict other than pass, faults that missed, disturbed runs and crashes."""
    yield from map(printable, document["unexcused"])
    for column in document["columns"]:
        label = printable(label_text(column["label"]))
        for verdict, example in column["why"].items():
            if verdict != "pass":
                yield f"{label}: {verdict}, seed {example['seed']}: {printable(example['why'])}"
        if misses := column["missed_step"]:
            yield f"{label}: {printable(misses)}"
        if count := column["disturbed"]:
            yield f"{label}: a busy machine disturbed the metrics in {count} of {document['seeds']} runs."
        if crashes := column["died"]:
            seed, reason = next(iter(crashes.items()))
            yield f"{label}: {len(crashes)} seeds crashed their worker process, first seed {seed}: {printable(reason)}"


def legend(document: CompareDocument, table: Sequence[ComparisonRow], last_sentence: str) -> str:
    """Explain the notation that occurs in a table."""
    cells = [cell for row in table for cell in row.cells]
    notes = []
    if document["seeds"] > 1:
        notes.append(f"Each value is the median of {document['seeds']} seeds.")
    if NOT_MEASURED in cells:
        notes.append("-: not measured.")
    if any(cell.lacks_seeds for cell in cells):
        notes.append("[n]: only n seeds have a value.")
    if any(cell.is_lower_bound for cell in cells):
        notes.append(">=: a lower bound.")
    return join_nonempty(" ", *notes, load_note(document), last_sentence)


def load_note(document: CompareDocument) -> str:
    """Return what a reader must know about the clients to understand the numbers."""
    is_closed_loop = any(column["is_closed_loop"] for column in document["columns"])
    of_time = f"Without a rate, availability is a percentage {OF_CLIENT_TIME}." if is_closed_loop else ""
    return join_nonempty(" ", of_time, _clients_note(document))


def _clients_note(document: CompareDocument) -> str:
    """Say which kind of clients the variants had."""
    columns = document["columns"]
    kinds = {column["client_kind"] for column in columns} & CLIENT_KINDS.keys()
    if not kinds:
        return ""
    if len(kinds) == 1:
        return f"Measured with {CLIENT_KINDS[kinds.pop()]}."
    sticky = [label_text(column["label"]) for column in columns if column["client_kind"] == "sticky"]
    return printable(f"Clients are sticky in {'; '.join(sticky)}, and fail over in the other variants.")


# Which metrics get a row.


def select_metrics(document: CompareDocument) -> Iterator[ComparedMetric]:
    """Select the measurements to show: all slices of the named metrics, or else the main slices of the usual ones.

    The usual ones include those that the experiments highlight, because their descriptions say to look at them.
    """
    metric_slices = document["metrics"]
    if document["named_metrics"]:
        for name in document["named_metrics"]:
            yield from (one for one in metric_slices if one["metric"] == name and is_shown_on_request(one["slice"]))
        return
    names = dict.fromkeys([*CLIENT_METRICS, *INTERNAL_METRICS, *document["highlight"]])
    usual = [one for name in names for one in _main_slices(name, metric_slices)]
    in_answer = [contrast.row for contrast in main_contrasts(document)]
    yield from usual
    yield from (one for one in metric_slices if one in in_answer and one not in usual)


def table_metrics(document: CompareDocument, *, details: bool) -> list[ComparedMetric]:
    """Return the measurements that get a row in a table."""
    metric_slices = list(select_metrics(document))
    if document["named_metrics"] or details:
        return metric_slices
    return [one for one in metric_slices if _is_worth_showing(one, document["highlight"])]


def _is_worth_showing(metric_slice: ComparedMetric, highlight: Collection[str]) -> bool:
    """Return whether a metric gets a row in the table without details.

    A highlighted metric always does. Any other metric must have been measured, and must be one of the CLIENT_METRICS or
    differ between the variants. With only one variant, every measured metric gets a row.
    """
    if metric_slice["metric"] in highlight:
        return True
    medians = [value["median"] if value else None for value in metric_slice["values"]]
    if all(median is None for median in medians):
        return False
    return metric_slice["metric"] in CLIENT_METRICS or len(set(medians)) > 1 or len(medians) == 1


def _main_slices(metric: str, metric_slices: Sequence[ComparedMetric]) -> Iterator[ComparedMetric]:
    """Yield the slices of a metric that the table shows by default, in its main phase."""
    candidates = [metric_slice for metric_slice in metric_slices if metric_slice["metric"] == metric]
    has_fault_phase = any(metric_slice["phase"] == "faults" for metric_slice in candidates)
    phase = "faults" if has_fault_phase and metric in METRICS_DURING_FAULTS else "all"
    for metric_slice in candidates:
        if metric_slice["phase"] == phase and _is_main_slice(metric, metric_slice["slice"]):
            yield metric_slice


def _is_main_slice(metric: str, parts: list[str]) -> bool:
    if not parts:  # The total.
        return True
    if metric == "downtime":  # Its total leaves out the clients that a partition has isolated.
        return parts == [MINORITY]
    if metric == "availability" and set(parts).issubset(SIDES):
        return True
    is_of_region = all(part.startswith(REGION_PREFIX) for part in parts)
    return is_of_region and metric in ("availability", "latency-p50")


# The rows.


def table_rows(document: CompareDocument, symbols: Symbols, *, details: bool) -> Iterator[ComparisonRow]:
    """Yield the verdicts, then one row per metric below the heading of its phase."""
    columns = document["columns"]
    yield ComparisonRow("verdict", [verdict_cell(column) for column in columns])
    if details or any(_verdict_counts(column).keys() != {"pass"} for column in columns):
        yield ComparisonRow("expected", [_expectation_cell(column, symbols) for column in columns])
    if details:
        yield from _failed_check_rows(columns)

    metric_slices = table_metrics(document, details=details)
    for phase, title in PHASE_LABELS.items():
        in_phase = [metric_slice for metric_slice in metric_slices if metric_slice["phase"] == phase]
        if in_phase:
            yield ComparisonRow(title)
        for metric_slice in in_phase:
            unit, seeds = metric_slice["unit"], document["seeds"]
            cells = [_metric_cell(value, unit, seeds, details=details) for value in metric_slice["values"]]
            yield ComparisonRow(slice_label(metric_slice, columns), cells, title)


def slice_label(metric_slice: ComparedMetric, columns: Sequence[ColumnSummary]) -> str:
    """Return "availability, timeout 0.5 s" or "availability, minority side"."""
    metric = printable(metric_slice["metric"])
    if not metric_slice["slice"]:
        return with_deadline(metric, {column["deadline"] for column in columns})
    slices = [printable(formatting.slice_label(part)) for part in metric_slice["slice"]]
    return ", ".join([metric, *slices])


def verdict_cell(column: ColumnSummary) -> VariantCell:
    """Show a column's verdict, or a count per verdict if the seeds disagree."""
    counts = _verdict_counts(column)
    if not counts:
        return NOT_MEASURED
    if len(counts) == 1:
        return VariantCell(next(iter(counts)))
    return VariantCell(", ".join(f"{count} {verdict}" for verdict, count in counts.items()))


def _verdict_counts(column: ColumnSummary) -> dict[str, int]:
    labels = {"error": "run error"}
    return {labels.get(verdict, verdict): count for verdict, count in column["verdicts"].items() if count}


def _failed_check_rows(columns: Sequence[ColumnSummary]) -> Iterator[ComparisonRow]:
    """Yield in how many seeds each check failed. A column in which it was never decided has "-", not 0."""
    title = "failed checks (seeds)"
    violated = dict.fromkeys(check for column in columns for check in column["violated"])
    if violated:
        yield ComparisonRow(title)
    for check in violated:
        counts = [str(column["violated"].get(check, 0)) if check in column["checked"] else "-" for column in columns]
        yield ComparisonRow(printable(check), tuple(map(VariantCell, counts)), title)


def _expectation_cell(column: ColumnSummary, symbols: Symbols) -> VariantCell:
    """Show the expected verdict, and a sign if the column did not meet it."""
    verdict, _label = VERDICT_AND_LABEL[ExitCode(column["exit_code"])]
    return VariantCell(column["expected"], "" if verdict == "pass" else symbols.verdicts[verdict])


# The cell of a metric.


def _metric_cell(value: ColumnValue | None, unit: str, seeds: int, *, details: bool) -> VariantCell:
    """Format one column's value of a metric, and with `details` its difference. `seeds` is how many seeds ran."""
    if value is None:
        return NOT_MEASURED
    is_lower_bound = value["at_least"]
    lacks_seeds = value["seeds"] < seeds
    suffix = f" [{value['seeds']}]" if lacks_seeds else ""
    change = ""
    if details and "difference" in value:
        change = join_nonempty(" ", change_text(value, unit), value["rating"])
    return VariantCell(format_median(value, unit) + suffix, change, is_lower_bound, lacks_seeds)


def change_text(value: ColumnValue, unit: str) -> str:
    """Return a column's difference from the first with its confidence interval, or "" if it has none."""
    if "difference" not in value:
        return ""
    return join_nonempty(" ", _format_difference(value, unit), _format_interval(value, unit))


def spread_text(value: ColumnValue, unit: str) -> str:
    """Return a median with the range of its seeds."""
    low, high = format_compared(value["min"], unit), format_compared(value["max"], unit)
    median = format_median(value, unit)
    return median if low == high else f"{median} ({low} to {high})"


def _format_interval(value: ColumnValue, unit: str) -> str:
    """Format the confidence interval of a difference in the metric's unit, or in percentage points for a share.

    The difference itself is shown in percent of the first column's median, but its interval is not. That median is
    uncertain too. If it is 10 ms and the interval reaches -12 ms, the latency would seem to fall by an impossible
    120 %.
    """
    if value["interval"] is None or not value["difference"]:
        return ""
    if unit == "share":
        low, high = (_format_signed(100 * end) for end in value["interval"])
    else:
        low, high = (f"{end:+.3g}" if abs(end) < 1000 else f"{end:+,.0f}" for end in value["interval"])
    return f"[{low} {high}]"


def _format_difference(value: ColumnValue, unit: str) -> str:
    """Format a column's difference from the first column.

    A share differs by percentage points, "-7.0pp". Other metrics differ as `format_ratio` says.
    If the first column has 0, there is no percentage, and the difference keeps its unit.
    """
    difference = value["difference"]
    if not difference:
        return "="
    if unit == "share":
        return f"{_format_signed(100 * difference)}pp"
    first_median = value["median"] - difference
    if first_median == 0:
        return f"+{format_compared(difference, unit)}"
    return format_ratio(value["median"] / first_median)


def _format_signed(number: float) -> str:
    """Format a change with its sign, and with one decimal if it rounds to less than 10."""
    if abs(number) < 0.05:
        return "~0"
    return f"{number:+.1f}" if abs(number) < 9.95 else f"{number:+,.0f}"


# The layout in a terminal.

MAX_TIMELINE_ROWS = 14


def _timeline_lines(document: CompareDocument, symbols: Symbols, width: int) -> list[str]:
    """Return the variants over one time axis, or nothing if they do not fit the first screen."""
    if not has_faults(document):
        return []
    columns = document["columns"]
    if any(_measured_windows(column) < MIN_CHART_OPERATIONS for column in columns):
        return []

    rows = _timeline_rows(columns, symbols)
    every_series = all_series(document)
    label_width = max(text_width(printable(label)) for label, _ in rows) + 2
    windows = max(len(series["values"]) for series in every_series)
    if len(rows) > MAX_TIMELINE_ROWS or label_width + windows > width:
        return []
    lines = [align_left(printable(label), label_width) + signs for label, signs in rows]
    axis = timeline.ticks(timeline.TimeAxis(windows, windows * to_ns(document["window_s"])))
    key = f"Operations over time: {symbols.levels[-1]} all ok  {symbols.outage} none ok"
    if any(series["kind"] == "anomaly" for series in every_series):
        key += "  x seen in some seed"
    return ["", key, *lines, " " * label_width + axis]


def _measured_windows(column: ColumnSummary) -> int:
    """Return in how many windows of time the availability of a variant has a value."""
    for series in column["over_time"]:
        if series["name"] == "availability":
            return sum(share is not None for share in series["values"])
    return 0


def _timeline_rows(columns: Sequence[ColumnSummary], symbols: Symbols) -> list[tuple[str, str]]:
    """Return the label and the signs of each row. A fault that looks the same in all variants has one row, on top."""
    signs_by_column = []
    for column in columns:
        signs_by_column.append({series["name"]: _signs(series, symbols) for series in column["over_time"]})

    shared_faults = {}
    for series in columns[0]["over_time"]:
        name = series["name"]
        signs = signs_by_column[0][name]
        if series["kind"] == "fault" and all(own.get(name) == signs for own in signs_by_column):
            shared_faults[name] = signs

    rows = list(shared_faults.items())
    for column, own in zip(columns, signs_by_column, strict=True):
        rows.append((label_text(column["label"]), own["availability"]))
        for name, signs in own.items():
            if name != "availability" and name not in shared_faults:
                rows.append((f"  {name}", signs))
    return rows


def _signs(series: Series, symbols: Symbols) -> str:
    """Return a series as a line of text, with one character for each window of time."""
    if series["kind"] == "availability":
        return "".join(" " if share is None else symbols.level(share) for share in series["values"])
    sign = "=" if series["kind"] == "fault" else "x"
    return "".join(sign if value else " " for value in series["values"]).rstrip()


def _table_lines(
    rows: Sequence[ComparisonRow], labels: Sequence[Sequence[LabelPart]], width: int, *, repeat_first_column: bool
) -> Iterator[str]:
    """Yield the table in blocks that fit `width`, each below an empty line. `labels` has the label of each column.

        nodes            3     5
        verdict       pass  pass
        availability  98 %  91 % -7.0pp [-8.1 -5.9] worse

    A table that is too wide is split into blocks of columns, one below the other.
    """
    rows = [*_header_rows(labels), *rows]
    repeated = [0] if repeat_first_column else []
    block: list[int] = []
    for column in range(len(labels)):
        # A block needs one column besides the repeated ones, even if that makes it too wide.
        if len(block) > len(repeated) and max(map(text_width, _block_lines(rows, [*block, column]))) > width:
            yield from ("", *_block_lines(rows, block))
            block = list(repeated)
        block.append(column)
    yield from ("", *_block_lines(rows, block))


def _header_rows(labels: Sequence[Sequence[LabelPart]]) -> Iterator[ComparisonRow]:
    """Yield a row for each setting that varies, such as `nodes`. All columns vary the same settings."""
    for number, part in enumerate(labels[0]):
        values = [label[number]["value"] if number < len(label) else "" for label in labels]
        yield ComparisonRow(printable(part["key"]), [VariantCell(printable(value)) for value in values])


def _block_lines(rows: Sequence[ComparisonRow], block: Sequence[int]) -> list[str]:
    """Return the lines of these columns. Values line up on their right, and changes on their left."""
    table = [[f"  {row.label}" if row.section else row.label] for row in rows]
    for column in block:
        cells = [row.cells[column] if row.cells else VariantCell() for row in rows]
        change_width = max(len(cell.change) for cell in cells)
        for texts, cell in zip(table, cells, strict=True):
            texts.append(f"{cell.value} {cell.change:<{change_width}}" if change_width else cell.value)
    return align_table(table)
