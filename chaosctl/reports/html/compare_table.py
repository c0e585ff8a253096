"""The table of a comparison's page, with a column for each variant.

                                   multi-paxos PASS        eventual FAIL
    Over time      partition          ████                    ████
                   lost writes                                ▂▅▃▂
    Consistency    lost-writes     0                       24 (21 to 30)  worse
    Downtime       downtime        0.117 s  worse          0.052 s
    Availability   availability    60 %  worse             100 %
    Cost           latency-p50     6 ms  worse             2 ms

A colour says what happened, so a cell is red if any seed had damage, and amber if any seed was unavailable. "Worse" is
a claim about the designs, so it needs a difference that chance does not explain (`search/compare/differences.py`).
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from itertools import groupby
from typing import Literal, NamedTuple

from chaosctl.analysis.metrics import METRICS, measures_damage
from chaosctl.recording.files.search_documents import (
    ColumnSummary,
    ColumnValue,
    ComparedMetric,
    CompareDocument,
    Series,
    label_text,
)
from chaosctl.reports.html.plots import AvailabilitySpan, Scale
from chaosctl.reports.html.search_page import RunLink
from chaosctl.reports.searches import compare_text
from chaosctl.reports.wording.formatting import PHASE_LABELS, format_compared, format_median, format_metric, time_text
from chaosctl.search.seed_job import RUN_ERROR_VERDICT
from chaosctl.support.errors import ExitCode
from chaosctl.support.text import abbreviate, printable
from chaosctl.support.units import NS_PER_S, to_ns

METRICS_BY_GROUP = {
    "Consistency": ("convergence-time", "dual-leader-time", "siblings"),
    "Downtime": ("downtime", "detection-time", "failover-time", "recovery-after-fault", "leader-convergence-time"),
    "Availability": ("availability",),
}
COST = "Cost"
"""The group of all other metrics that measure no damage."""

SERIES_ORDER = ("fault", "anomaly", "availability")

Tone = Literal["", "red", "amber", "violet"]


class VariantHead(NamedTuple):
    """The top of a column. `verdict` is the worst of its seeds, and `verdict_text` counts them if they differ."""

    label: str
    verdict: str
    verdict_text: str
    expectation: str
    """Such as "expected pass", or empty if the variant did what its file expects."""
    description: str
    worst_run: RunLink | None


class StripRow(NamedTuple):
    """One `Series` over time, with the spans of each variant. The `share` of a span is its height."""

    kind: str
    name: str
    spans: list[list[AvailabilitySpan]]


class ValueCell(NamedTuple):
    """What one variant has in one row. An empty `text` means that it was not measured."""

    text: str = ""
    tone: Tone = ""
    spread: str = ""
    rating: str = ""
    change: str = ""
    """The difference from the first variant, with its confidence interval."""


class ValueRow(NamedTuple):
    """A metric, or the failed checks. `phase` is empty if the table shows the metric only for the whole run."""

    label: str
    phase: str
    cells: list[ValueCell]


class VariantTable(NamedTuple):
    """All that templates/compare.html.j2 draws. Its texts are printable, but not escaped."""

    heads: list[VariantHead]
    scale: Scale
    strips: list[StripRow]
    groups: dict[str, list[ValueRow]]


def variant_table(document: CompareDocument, runs: Mapping[int, RunLink]) -> VariantTable:
    """Return the table. `runs` has the worst run of each variant, by column number."""
    heads = [_head(column, document, runs.get(number)) for number, column in enumerate(document["columns"])]
    window_count = max((len(series["values"]) for series in compare_text.all_series(document)), default=1)
    scale = Scale(to_ns(document["window_s"]) * window_count)
    return VariantTable(heads, scale, list(_strip_rows(document, scale)), _groups(document))


def has_failed(column: ColumnSummary) -> bool:
    verdicts = column["verdicts"]
    return "fail" in verdicts or RUN_ERROR_VERDICT in verdicts or bool(column["died"])


def _head(column: ColumnSummary, document: CompareDocument, worst_run: RunLink | None) -> VariantHead:
    verdict = "pass" if column["verdicts"].keys() == {"pass"} else "unknown"
    label = label_text(column["label"])
    return VariantHead(
        label=printable(label),
        verdict="fail" if has_failed(column) else verdict,
        verdict_text=compare_text.verdict_cell(column).value,
        expectation="" if column["exit_code"] == ExitCode.PASSED else f"expected {column['expected']}",
        description=printable(document.get("label_meanings", {}).get(label, "")),
        worst_run=worst_run,
    )


# The strips.


def _strip_rows(document: CompareDocument, scale: Scale) -> Iterator[StripRow]:
    """Yield a row for each series that any variant has. An *anomaly* is a series that counts damage."""
    window_ns = to_ns(document["window_s"])
    columns = document["columns"]
    by_row: defaultdict[tuple[str, str], dict[int, Series]] = defaultdict(dict)
    for number, column in enumerate(columns):
        for series in column["over_time"]:
            by_row[series["kind"], series["name"]][number] = series

    for kind, name in sorted(by_row, key=lambda row: SERIES_ORDER.index(row[0])):
        by_column = by_row[kind, name]
        highest = max(map(_peak, by_column.values())) if kind == "anomaly" else 1  # All variants share a scale.
        spans: list[list[AvailabilitySpan]] = [[] for _ in columns]
        for number, series in by_column.items():
            spans[number] += _spans(series, window_ns, scale, highest)
        yield StripRow(kind, printable(name), spans)


def _peak(series: Series) -> float:
    return max(filter(None, series["values"]), default=0)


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


# The numbers.


def _groups(document: CompareDocument) -> dict[str, list[ValueRow]]:
    columns = document["columns"]
    groups: dict[str, list[ValueRow]] = {name: [] for name in (*METRICS_BY_GROUP, COST)}
    groups["Consistency"].append(ValueRow("failed checks", "", [_failed_checks_cell(column) for column in columns]))
    shown = _shown_metrics(document)
    shown_by_phase = {metric["metric"] for metric in shown if metric["phase"] != "all"}
    for metric in shown:
        phase = PHASE_LABELS[metric["phase"]] if metric["metric"] in shown_by_phase else ""
        cells = [_value_cell(metric, number, document) for number in range(len(columns))]
        groups[_group_of(metric["metric"])].append(ValueRow(compare_text.slice_label(metric, columns), phase, cells))

    for name in METRICS_BY_GROUP:
        if not groups[name]:
            groups[name].append(ValueRow(name.lower(), "", [ValueCell() for _ in columns]))
    if any(map(_missed_thresholds, columns)):
        cells = [_failures_cell(_missed_thresholds(column), column) for column in columns]
        groups["Thresholds"] = [ValueRow("missed", "", cells)]
    return groups


def _group_of(metric_name: str) -> str:
    if measures_damage(metric_name):
        return "Consistency"
    return next((group for group, names in METRICS_BY_GROUP.items() if metric_name in names), COST)


def _shown_metrics(document: CompareDocument) -> list[ComparedMetric]:
    """Return the usual metrics of the terminal's table, any damage, and all slices of those that the user named."""
    unnamed = document.copy()
    unnamed["named_metrics"] = []
    candidates = compare_text.table_metrics(unnamed, details=False)
    for metric in document["metrics"]:
        is_total = metric["phase"] == "all" and not metric["slice"]
        if is_total and any(value and _tone(metric, value) == "red" for value in metric["values"]):
            candidates.append(metric)
    candidates += compare_text.table_metrics(document, details=False)
    return [metric for number, metric in enumerate(candidates) if metric not in candidates[:number]]


def _missed_thresholds(column: ColumnSummary) -> list[str]:
    return [name for name in column["violated"] if name in METRICS]


def _failed_checks_cell(column: ColumnSummary) -> ValueCell:
    failed = [name for name in column["violated"] if name not in METRICS]
    if failed:
        return _failures_cell(failed, column)
    if not column["checked"]:
        return ValueCell()
    return ValueCell("none, but not proven" if "unknown" in column["verdicts"] else "none")


def _failures_cell(names: Sequence[str], column: ColumnSummary) -> ValueCell:
    seed_count = sum(column["verdicts"].values())
    texts = []
    for name in names:
        count = column["violated"][name]
        texts.append(name if count == seed_count else f"{name} ({count} of {seed_count} seeds)")
    return ValueCell(printable(", ".join(texts)), "red") if texts else ValueCell("none")


def _value_cell(metric: ComparedMetric, number: int, document: CompareDocument) -> ValueCell:
    value, unit = metric["values"][number], metric["unit"]
    if value is None:
        return ValueCell()
    remarks = []
    low, high = format_compared(value["min"], unit), format_compared(value["max"], unit)
    if low != high:
        remarks.append(f"{low} to {high}")
    if value["seeds"] < document["seeds"]:
        remarks.append(f"in {value['seeds']} of {document['seeds']} seeds")
    return ValueCell(
        text=format_median(value, unit, at_least="at least"),
        tone=_tone(metric, value),
        spread=", ".join(remarks),
        rating=_rating(metric, number, document),
        change=compare_text.change_text(value, unit),
    )


def _tone(metric: ComparedMetric, value: ColumnValue) -> Tone:
    name = metric["metric"]
    if measures_damage(name) and value["max"] > 0:
        return "red"
    if name == "downtime" and value["max"] > 0:
        return "amber"
    if name == "availability" and value["min"] < 1:
        return "amber"
    return ""


def _rating(metric: ComparedMetric, number: int, document: CompareDocument) -> str:
    """Return "worse than #1, #3" for the variants that beat this one beyond chance, or "" if there are none."""
    winners = _rated_better(metric, number)
    for difference in document["differences"]:
        if document["metrics"][difference["metric"]] is not metric:
            continue
        if metric["better"] == "higher" and difference["lower"] == number:
            winners.add(difference["higher"])
        if metric["better"] == "lower" and difference["higher"] == number:
            winners.add(difference["lower"])
    if not winners:
        return ""
    if len(winners) == len(document["columns"]) - 1:
        return "worse" if len(winners) == 1 else "worst"
    return "worse than " + abbreviate([f"#{winner + 1}" for winner in sorted(winners)])


def _rated_better(metric: ComparedMetric, number: int) -> set[int]:
    """Return the variants that beat this one according to the terminal, which rates each against the first."""
    ratings = [value.get("rating") if value else None for value in metric["values"]]
    if number == 0:
        return {other for other, rating in enumerate(ratings) if rating == "better"}
    return {0} if ratings[number] == "worse" else set()
