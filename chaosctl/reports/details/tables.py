"""The content of a report below its verdict: checks, thresholds, metrics by phase, and problems.

    metrics              before   faults    after   whole run
    availability          100 %     71 %    100 %        87 %
    operations, ok           88       71      150         309
    operations, failed        0       29        0          29

The metrics table has a column per phase: before, during and after the faults, and the whole run. It has a row per
slice. A slice is the part of a metric for one side of a partition, one region, or one `type`, such as failures. A
value or threshold with `f` set covers only the operation of that name, and has no row. Neither has a slice that
is 0 in every phase: a note below the table names such metrics.

An outage has one length. Each slice would give it other bounds, and a phase has only a part of it. So `downtime` is
shown only for the whole run, and only in the first row that has this outage as its longest.

All text is free of control characters, but not yet escaped for HTML or Markdown.
"""

from collections import defaultdict
from collections.abc import Iterator
from typing import NamedTuple, get_args

import msgspec

from chaosctl.analysis.checks.evidence import count_text
from chaosctl.analysis.facts.visibility import visibility_of
from chaosctl.analysis.metrics import position_in_reports
from chaosctl.analysis.metrics.demand import Result, demand_of
from chaosctl.analysis.metrics.downtime import worst_downtime
from chaosctl.faults.command import Command
from chaosctl.recording.files.measurements import REGION_PREFIX, MeasuredValue, RunMetrics
from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.recording.files.verdict_document import ThresholdResult
from chaosctl.reports.screen.values import NOT_MEASURED, PHASE_HEADINGS, excluded_clients_text, measured_text
from chaosctl.reports.wording.formatting import (
    CLOSED_LOOP_NOTE,
    OF_CLIENT_TIME,
    join_nonempty,
    slice_label,
    time_text,
)
from chaosctl.reports.wording.threshold_text import threshold_text
from chaosctl.support.text import first_paragraph, printable


class ResultLine(msgspec.Struct, frozen=True):
    """The result of one check or threshold. `result` is pass, fail or unknown."""

    result: str
    name: str
    text: str


class MetricTable(NamedTuple):
    """Metrics with one column per phase."""

    phases: tuple[str, ...]
    rows: list[tuple[str, ...]]
    """The name of a slice, and its value in each phase. A phase without a sample has ""."""
    notes: list[str]
    """Sentences to print below the table."""


def about_lines(run: StoredRun) -> list[str]:
    """Return the description of the experiment, what identifies this run of it, and what its recording lacks."""
    info, metadata = run.recording.info, run.metadata
    settings = [f"seed {metadata.get('seed', '?')}"]
    if info.load.has_clients:
        settings.append(f"client timeout {info.timeout:g} s")
    if commit := run.version_of("commit"):
        settings.append(f"commit {commit}")
    if float(metadata.get("slowdown") or 1) > 1:
        settings.append(f"{metadata['slowdown']:g} times slower than real time")
    mechanism = {"streams": "a TCP proxy", "packets": "packet filters"}.get(str(metadata.get("mechanism")))
    if {type(row.fault) for row in run.recording.faults} == {Command}:
        mechanism = "your commands"
    if mechanism:
        settings.append(f"faults through {mechanism}")
    # A counterexample of `verify` has not the faults of its file, and no seed reproduces it.
    texts = [] if info.setup.is_counterexample else [first_paragraph(run.experiment.description), ", ".join(settings)]
    return [printable(text) for text in [*texts, *run.recording.notes] if text]


# Checks and thresholds.


def check_lines(run: StoredRun) -> list[ResultLine]:
    """Return the result of each check, the worst first."""
    results = run.verdict.checks if run.verdict is not None else {}
    lines = [ResultLine(check.result, printable(name), printable(check.why)) for name, check in results.items()]
    return sorted(lines, key=lambda line: {"fail": 0, "unknown": 1}.get(line.result, 2))


def threshold_lines(run: StoredRun) -> list[ResultLine]:
    """Return each threshold with its measured value, in the order of the experiment file."""
    return [
        ResultLine(each.result, threshold_text(each, unit_of(run, each.metric)), _finding(run, each))
        for each in run.thresholds
    ]


def _finding(run: StoredRun, threshold: ThresholdResult) -> str:
    """Return "94 %, from 412 samples", and then how the operations that have missed the threshold ended."""
    if threshold.value is None:
        return printable(join_nonempty(": ", NOT_MEASURED, threshold.why))
    value = join_nonempty(" ", measured_text(run, threshold.metric, threshold), time_share_words(run, threshold.metric))
    value = join_nonempty(", ", value, excluded_clients_text(run, threshold))
    basis = join_nonempty("; ", count_text(threshold.samples, "sample"), threshold.unanswered)
    explanation = " ".join(evidence.text for evidence in threshold.evidence)
    return printable(join_nonempty(". ", f"{value}, from {basis}", explanation))


# The metrics table.


def metric_table(run: StoredRun, *, show_all: bool) -> MetricTable:
    """Return the table of every metric. With `show_all`, it also has rows for sides and single faults.

    Values per node and per operation are only in `--json --all`. A run without faults has a single phase.
    """
    has_faults = any(row.phase == "applied" for row in run.recording.faults)
    phases = list(PHASE_HEADINGS) if has_faults else ["all"]
    metrics = run.metrics or RunMetrics()
    rows: list[tuple[str, ...]] = []
    zeros: list[str] = []
    same_outages = _rows_of_each_outage(metrics, show_all=show_all)
    repeats = {label for labels in same_outages for label in labels[1:]}
    for name in _metrics_in_registry_order(metrics):
        zero = measured_text(run, name, MeasuredValue(0))
        for part, by_phase in _slices_of(name, metrics, show_all=show_all):
            label = _row_name(name, part)
            if label in repeats:
                continue
            cells = [measured_text(run, name, by_phase.get(phase)) for phase in phases]
            is_zero_throughout = set(cells) <= {"", zero}
            is_zero_news = name == "availability" and bool(part.region)  # A whole region was never served.
            if not is_zero_throughout or is_zero_news:
                rows.append((label, *cells))
            elif any(cells) and name != "operations":
                zeros.append(label)
    headings = tuple(PHASE_HEADINGS[phase] for phase in phases)
    notes = [f"The same outage: {'; '.join(labels)}." for labels in same_outages]
    return MetricTable(headings, rows, [*notes, *_table_notes(run, metrics, zeros)])


def _rows_of_each_outage(metrics: RunMetrics, *, show_all: bool) -> list[list[str]]:
    """Return the names of the rows of `downtime` that share their longest outage, in one group for each."""
    labels = defaultdict(list)
    for part, by_phase in _slices_of("downtime", metrics, show_all=show_all):
        longest = by_phase["all"]
        if longest.value:
            labels[longest.value, longest.is_lower_bound].append(_row_name("downtime", part))
    return [group for group in labels.values() if len(group) > 1]


def _table_notes(run: StoredRun, metrics: RunMetrics, zeros: list[str]) -> Iterator[str]:
    """Yield the sentences below the table. `zeros` names the rows that it leaves out."""
    info = run.recording.info
    has_availability = "availability" in metrics
    if zeros:
        yield f"Zero throughout: {'; '.join(zeros)}."
    if (downtime := overall_value(run, "downtime")) and downtime.bound_f and not downtime.is_lower_bound:
        yield "An upper bound of downtime may rest on one kind of request, so a rare kind widens it."
    if (lost := overall_value(run, "lost-writes")) and "at_most" in lost.extra:
        yield f"lost-writes counts proven losses. The run cannot exclude up to {lost.extra['at_most']}."
    if lost and visibility_of(run.recording).unreplicated:
        yield "A write that is missing only on some nodes is not in lost-writes, because the others still have it."
    if has_availability and (ready_ns := demand_of(run.recording).startup.end_ns):
        yield f"The system was ready at {time_text(ready_ns)}. Earlier failures do not lower availability."
    if info.grace and "operations" in metrics:
        yield "Counts include the final recovery period (grace). Other overall values do not."
    if has_availability and info.load.is_closed_loop:
        yield CLOSED_LOOP_NOTE


class _Slice(NamedTuple):
    side: str
    region: str
    fault: str
    type: str


def _slices_of(metric: str, metrics: RunMetrics, *, show_all: bool) -> list[tuple[_Slice, dict[str, MeasuredValue]]]:
    """Return each slice with its values by phase. Sort by side, and then results from ok to indeterminate."""
    slices: dict[_Slice, dict[str, MeasuredValue]] = {}
    for value in metrics.values_of(metric):
        is_part_of_outage = metric == "downtime" and value.phase != "all"
        is_detail = bool(value.side or value.fault) and not show_all
        if not (value.f or value.node or is_part_of_outage or is_detail):
            slices.setdefault(_Slice(value.side, value.region, value.fault, value.type), {})[value.phase] = value
    ranks = {result: rank for rank, result in enumerate(get_args(Result))}
    ordered = sorted(slices, key=lambda part: (part.side, part.region, ranks.get(part.type, len(ranks))))
    return [(part, slices[part]) for part in ordered]


def _metrics_in_registry_order(measured: RunMetrics) -> list[str]:
    return sorted(measured, key=lambda name: (position_in_reports(name), name))


def _row_name(metric: str, part: _Slice) -> str:
    """Return "operations, failed", "availability, minority side" or "downtime, fault crash"."""
    words = [part.type, part.side, part.region and REGION_PREFIX + part.region]
    if part.fault:
        words.append(f"fault {part.fault}")
    labels = [slice_label(word) for word in words if word]
    return printable(", ".join([metric, *labels]))


# Looking up metrics. A run that did not finish has none, and a report must still be possible.


def overall_value(run: StoredRun, metric: str, phase: str = "all") -> MeasuredValue | None:
    """Return a metric's value over all clients, nodes and operations, or None if it has no sample.

    The downtime of the whole run is that of its worst region, as it is for a threshold.
    """
    if not run.metrics:
        return None
    if metric == "downtime" and phase == "all":
        return worst_downtime(run.metrics, run.experiment.workload.regions)
    outcome = "ok" if metric == "operations" else ""  # Operations are counted by outcome, without a total.
    measured = run.metrics.find(metric, phase=phase, type=outcome)
    return None if measured is None or measured.value is None else measured


def unit_of(run: StoredRun, metric: str) -> str:
    """Return the unit of a metric, or "" if the run did not measure it."""
    measured = run.metrics.get(metric) if run.metrics else None
    return measured.unit if measured is not None else ""


def time_share_words(run: StoredRun, metric: str) -> str:
    """Return the words which say that availability is a share of the clients' time, or "" if none are needed.

    Availability is a share of time if the workload has no rate. A reader would otherwise assume a share of operations.
    """
    return OF_CLIENT_TIME if metric == "availability" and run.recording.info.load.is_closed_loop else ""
