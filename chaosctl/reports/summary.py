"""The content of a report after its opening: checks, thresholds, metrics by phase, and problems.

A slice is the part of a metric for one side of a partition, or for one type, such as failed operations. The metrics
table has a row per slice and a column per phase. All text is printable, but not yet escaped for HTML or Markdown.
"""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

import msgspec

from chaosctl.history.event_types.runner import LimitReached, Problem
from chaosctl.history.events import events_of
from chaosctl.history.findings import ThresholdResult
from chaosctl.history.folder import StoredRun
from chaosctl.history.measurements import Measured, MeasuredValue, RunMetrics
from chaosctl.metrics import METRICS
from chaosctl.reports.words import SLICES, amount, bounds, join_nonempty, time_text, with_deadline
from chaosctl.text import printable

PHASES = ("before", "faults", "after", "all")

MAX_METRICS = 10
"""The number of metrics in a report without `--all`."""

DEFAULT_METRICS = (
    "longest-unavailability",
    "lost-writes",
    "stale-reads",
    "takeover-time",
    "recovery-time",
    "latency-p50",
    "latency-p95",
    "throughput",
)
"""Shown by default, after the metrics that the experiment names."""


class Statement(msgspec.Struct, frozen=True):
    """The result of one check or threshold. `valid` is pass, fail or unknown."""

    valid: str
    name: str
    text: str


class MetricRow(msgspec.Struct, frozen=True):
    """One slice of a metric, with a formatted value per phase. A phase without a sample has ""."""

    name: str
    values: tuple[str, ...]


class MetricTable(NamedTuple):
    """Metrics with one column per phase."""

    phases: tuple[str, ...]
    rows: list[MetricRow]


def checks(run: StoredRun) -> list[Statement]:
    """Return the result of each check, the worst first."""
    results = run.verdict.checks if run.verdict is not None else {}
    statements = [Statement(check.valid, printable(name), printable(check.why)) for name, check in results.items()]
    return sorted(statements, key=lambda statement: _worst_first(statement.valid))


def thresholds(run: StoredRun) -> list[Statement]:
    """Return each threshold with its measured value, the worst first."""
    results = run.verdict.thresholds if run.verdict is not None else []
    return sorted(thresholds_of(run, results), key=lambda statement: _worst_first(statement.valid))


def thresholds_of(run: StoredRun, results: Sequence[ThresholdResult]) -> list[Statement]:
    """Return the given thresholds with their measured values, in the same order."""
    return [
        Statement(threshold.valid, _threshold_name(threshold), _threshold_text(run, threshold)) for threshold in results
    ]


def metric_table(run: StoredRun, *, is_whole: bool) -> MetricTable:
    """Return the phases and rows of the metrics table: the main metrics, or with `is_whole` all, also by side.

    Values per node and per operation are only in `--json`. A run without faults has a single phase.
    """
    phases = PHASES if any(row.phase == "applied" for row in run.recording.faults) else PHASES[-1:]
    measured = run.metrics or RunMetrics()
    rows: list[MetricRow] = []
    for name in _all_metrics(measured) if is_whole else main_metrics(run):
        metric = measured[name]
        values = [value for value in metric.values if not value.f and not value.node and (is_whole or not value.side)]
        rows += _metric_rows(run, name, metric, values, phases)
    return MetricTable(phases, rows)


def metrics_title(run: StoredRun) -> str:
    return "metrics (disturbed)" if run.verdict is not None and run.verdict.disturbance else "metrics"


def main_metrics(run: StoredRun) -> list[str]:
    """Return the metrics that a report shows by default: those of its opening first."""
    measured = run.metrics or RunMetrics()
    by_importance = ["availability"]
    if run.verdict is not None:
        by_importance += [threshold.metric for threshold in run.verdict.thresholds]
    by_importance += [*run.experiment.highlight, *DEFAULT_METRICS, *_all_metrics(measured)]

    available = [name for name in dict.fromkeys(by_importance) if name in measured]
    return available[:MAX_METRICS]


def thresholds_beside(run: StoredRun) -> dict[tuple[str, str], list[Statement]]:
    """Return the thresholds for each cell of the metrics table, keyed by row name and phase."""
    by_cell: dict[tuple[str, str], list[Statement]] = {}
    for threshold in run.verdict.thresholds if run.verdict is not None else []:
        if not threshold.f:
            label = _row_name(run, threshold.metric, threshold.type, threshold.side)
            statement = Statement(threshold.valid, label, bounds(threshold.min, threshold.max, _unit(run, threshold)))
            by_cell.setdefault((label, threshold.phase), []).append(statement)
    return by_cell


def problems(run: StoredRun) -> list[str]:
    """List irregularities: an incomplete recording, faults without effect, and misbehaving nodes."""
    lines = [printable(note) for note in run.recording.notes]
    for fault in run.recording.faults:
        if fault.phase == "never":
            lines.append(printable(f'Fault "{fault.name}" did not start: {fault.why}.'))
        elif fault.phase == "healed" and not fault.touched and not run.recording.info.is_stepwise:
            lines.append(printable(f'Fault "{fault.name}" had no effect. It ended at {time_text(fault.time)}.'))
    by_node = run.about.get("problems") or {}
    if isinstance(by_node, dict):
        lines += [printable(f"{node}: {_problem_counts(counts)}") for node, counts in by_node.items()]
    return lines + [printable(text) for text in _first_of_each_problem(run)]


def _metric_rows(
    run: StoredRun, name: str, metric: Measured, values: Sequence[MeasuredValue], phases: Sequence[str]
) -> Iterator[MetricRow]:
    """Yield a row for each side and type among the values of one metric."""
    slices: dict[tuple[str, str], dict[str, MeasuredValue]] = {}
    for value in values:
        by_phase = slices.setdefault((value.side, value.type), {})
        by_phase[value.phase] = value
    for side, kind in sorted(slices, key=_kind_order):
        cells = tuple(_cell(metric, slices[side, kind].get(phase)) for phase in phases)
        yield MetricRow(_row_name(run, name, kind, side), cells)


def _all_metrics(measured: RunMetrics) -> list[str]:
    built_in = [name for name in METRICS if name in measured]
    user_defined = sorted(name for name in measured if name not in METRICS)
    return built_in + user_defined


def _row_name(run: StoredRun, metric: str, *slices: str | None) -> str:
    """Return "operations, indeterminate" or "availability in 0.5 s, minority side"."""
    named = with_deadline(metric, {run.recording.info.timeout})
    return printable(", ".join([named, *(SLICES.get(part, part) for part in slices if part)]))


def _problem_counts(counts: object) -> str:
    """Format a node's problems from run.json, which is untrusted and may have any shape."""
    if not isinstance(counts, dict):
        return str(counts)
    return ", ".join(f"{'exited on its own' if kind == 'died' else kind} {count}x" for kind, count in counts.items())


def _first_of_each_problem(run: StoredRun) -> list[str]:
    """Return, for each node and problem, when it was first seen, with the reason and the line."""
    first: dict[tuple[str, str], str] = {}
    kinds = set(Problem.subtypes().values()) - {LimitReached}  # The verdict already states that one.
    for problem in events_of(run.recording, *kinds):
        if details := [detail for detail in (problem.why, problem.line) if detail]:
            text = ": ".join([problem.name, *details])
            first.setdefault((problem.node, problem.name), f"{problem.node} at {time_text(problem.time)}: {text}")
    return list(first.values())


def _worst_first(valid: str) -> int:
    return {"fail": 0, "unknown": 1}.get(valid, 2)


def _kind_order(side_and_kind: tuple[str, str]) -> tuple[str, int]:
    side, kind = side_and_kind
    return side, {"ok": 0, "fail": 1, "info": 2}.get(kind, 3)


def _cell(metric: Measured, value: MeasuredValue | None) -> str:
    if value is None:
        return ""
    at_least = ">= " if value.is_lower_bound else ""
    return at_least + amount(value.value, metric.unit)


def _threshold_name(threshold: ThresholdResult) -> str:
    """Return "availability", or with a scope "availability (faults, minority, write)"."""
    metric = join_nonempty(" ", threshold.metric, threshold.type)
    phase = "" if threshold.phase == "all" else threshold.phase
    scope = join_nonempty(", ", phase, threshold.side, threshold.f)
    return printable(f"{metric} ({scope})" if scope else metric)


def _threshold_text(run: StoredRun, threshold: ThresholdResult) -> str:
    """Return "94.2 %, threshold: at least 95 % (412 samples)"."""
    unit = _unit(run, threshold)
    required = f"threshold: {bounds(threshold.min, threshold.max, unit)}"
    if threshold.value is None:
        return printable(f"not measured, {required}" + (f": {threshold.why}" if threshold.why else ""))
    samples = "1 sample" if threshold.samples == 1 else f"{threshold.samples} samples"
    at_least = ">= " if threshold.is_lower_bound else ""
    return f"{at_least}{amount(threshold.value, unit)}, {required} ({samples})"


def _unit(run: StoredRun, threshold: ThresholdResult) -> str:
    return run.metrics[threshold.metric].unit if run.metrics and threshold.metric in run.metrics else ""
