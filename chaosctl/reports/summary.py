"""What follows a report's opening, in words: checks, thresholds, metrics by phase, problems. No layout."""

from collections.abc import Mapping, Sequence

import msgspec

from chaosctl.history.findings import Measured, MeasuredValue, ThresholdResult
from chaosctl.history.folder import StoredRun
from chaosctl.metrics import METRICS
from chaosctl.reports.story import described_metrics
from chaosctl.reports.words import SLICES, amount, bounds, time_text, with_deadline
from chaosctl.text import printable

PHASES = ("before", "faults", "after", "all")

MOST_METRICS = 8
"""Metrics that a report shows where not all are asked for."""

MAIN = ("longest-unavailability", "takeover-time", "recovery-time", "latency-p50", "latency-p95", "throughput")
"""What most readers want to know besides what the experiment names."""


class Statement(msgspec.Struct, frozen=True):
    """One check or limit: pass, fail or unknown, its name, and what there is to say."""

    valid: str
    name: str
    text: str


class MetricRow(msgspec.Struct, frozen=True):
    """One metric of one side: its values in the order of the table's phases, "" where there was no sample."""

    name: str
    values: tuple[str, ...]


def checks(run: StoredRun) -> list[Statement]:
    """Return what each check said, the worst first."""
    found = run.verdict.checks if run.verdict is not None else {}
    statements = [Statement(check.valid, printable(name), printable(check.why)) for name, check in found.items()]
    return sorted(statements, key=lambda statement: _badness(statement.valid))


def thresholds(run: StoredRun) -> list[Statement]:
    """Return each threshold beside what was measured, the worst first."""
    found = run.verdict.thresholds if run.verdict is not None else []
    return sorted(thresholds_of(run, found), key=lambda statement: _badness(statement.valid))


def thresholds_of(run: StoredRun, found: Sequence[ThresholdResult]) -> list[Statement]:
    """Return these thresholds beside what was measured, in their order."""
    return [Statement(one.valid, _threshold_name(one), _threshold_text(run, one)) for one in found]


def metric_table(run: StoredRun, *, is_whole: bool) -> tuple[tuple[str, ...], list[MetricRow]]:
    """Return phases and rows: all metrics of the whole run and of its sides, or the main ones of the whole run.

    Those of nodes and operations are in --json. A run without faults has but one phase, which is the whole.
    """
    phases = PHASES if any(row.phase == "applied" for row in run.recording.faults) else PHASES[-1:]
    measured = run.metrics or {}
    rows = []
    for name in _all_metrics(measured) if is_whole else main_metrics(run):
        metric = measured[name]
        values = [value for value in metric.values if not value.f and not value.node and (is_whole or not value.side)]
        slices = dict.fromkeys((value.side, str(value.extra.get("type", ""))) for value in values)
        for side, kind in sorted(slices, key=_kind_order):
            mine = {v.phase: v for v in values if v.side == side and str(v.extra.get("type", "")) == kind}
            rows.append(
                MetricRow(_row_name(run, name, kind, side), tuple(_cell(metric, mine.get(phase)) for phase in phases))
            )
    return phases, rows


def metrics_title(run: StoredRun) -> str:
    """Return the heading of the table of metrics."""
    return "metrics (disturbed)" if run.verdict is not None and run.verdict.disturbance else "metrics"


def main_metrics(run: StoredRun) -> list[str]:
    """Return the metrics that a report shows by default: those of its opening first."""
    measured = run.metrics or {}
    limits = [limit.metric for limit in (run.verdict.thresholds if run.verdict else [])]
    first = ["availability", *limits, *described_metrics(run.experiment.description), *MAIN]
    return [name for name in dict.fromkeys([*first, *_all_metrics(measured)]) if name in measured][:MOST_METRICS]


def _all_metrics(measured: Mapping[str, Measured]) -> list[str]:
    return [*(name for name in METRICS if name in measured), *sorted(set(measured) - set(METRICS))]


def thresholds_beside(run: StoredRun) -> dict[tuple[str, str], list[Statement]]:
    """Return the thresholds that stand beside a cell of the table of metrics, by its row's name and its phase."""
    found: dict[tuple[str, str], list[Statement]] = {}
    for one in run.verdict.thresholds if run.verdict is not None else []:
        if not one.f:
            label = _row_name(run, one.metric, one.type, one.side)
            statement = Statement(one.valid, label, bounds(one.min, one.max, _unit(run, one)))
            found.setdefault((label, one.phase), []).append(statement)
    return found


def _row_name(run: StoredRun, metric: str, *slices: str | None) -> str:
    """Return "operations, indeterminate" or "availability in 0.5 s, minority side"."""
    named = with_deadline(metric, {run.recording.declared.timeout})
    return printable(", ".join([named, *(SLICES.get(part, part) for part in slices if part)]))


def problems(run: StoredRun) -> list[str]:
    """Return what makes the run less than whole: broken off, faults that never were, nodes that misbehaved."""
    found = [printable(note) for note in run.recording.notes]
    for fault in run.recording.faults:
        if fault.phase == "never":
            found.append(printable(f'Fault "{fault.name}" did not start: {fault.why}.'))
        elif fault.phase == "healed" and not fault.touched and not run.recording.declared.is_stepwise:
            found.append(printable(f'Fault "{fault.name}" had no effect. It ended at {time_text(fault.time)}.'))
    counted = run.about.get("problems") or {}
    if isinstance(counted, dict):
        for node, kinds in counted.items():
            shown = (
                ", ".join(
                    f"{'exited on its own' if kind == 'died' else kind} {count}x" for kind, count in kinds.items()
                )
                if isinstance(kinds, dict)
                else kinds
            )
            found.append(printable(f"{node}: {shown}"))
    return found + [printable(text) for text in _first_of_each_problem(run)]


def _first_of_each_problem(run: StoredRun) -> list[str]:
    """Return, for each node and problem, when it was first seen, with the reason and the line."""
    first: dict[tuple[str, str], str] = {}
    for event in run.recording.events:
        if event.fields.get("problem") and (event.node, event.event) not in first:
            details = [event.fields[key] for key in ("why", "line", "said") if event.fields.get(key)]
            if details:
                told = ": ".join([event.event, *map(str, details)])
                first[event.node, event.event] = f"{event.node} at {time_text(event.time)}: {told}"
    return list(first.values())


def _badness(valid: str) -> int:
    return {"fail": 0, "unknown": 1}.get(valid, 2)


def _kind_order(side_and_kind: tuple[str, str]) -> tuple[str, int]:
    side, kind = side_and_kind
    return side, {"ok": 0, "fail": 1, "info": 2}.get(kind, 3)


def _cell(figure: Measured, value: MeasuredValue | None) -> str:
    if value is None:
        return ""
    at_least = ">= " if value.extra.get("at_least") else ""
    return at_least + amount(value.value, figure.unit)


def _threshold_name(one: ThresholdResult) -> str:
    slices = [one.phase if one.phase != "all" else "", one.side or "", one.f or ""]
    inside, named = ", ".join(part for part in slices if part), f"{one.metric} {one.type or ''}".strip()
    return printable(f"{named} ({inside})" if inside else named)


def _threshold_text(run: StoredRun, one: ThresholdResult) -> str:
    """Return "94.2 %, threshold: at least 95 % (412 samples)"."""
    unit = _unit(run, one)
    asked = f"threshold: {bounds(one.min, one.max, unit)}"
    if one.value is None:
        return printable(f"not measured, {asked}" + (f": {one.why}" if one.why else ""))
    samples = "1 sample" if one.samples == 1 else f"{one.samples} samples"
    return f"{'>= ' * one.is_lower_bound}{amount(one.value, unit)}, {asked} ({samples})"


def _unit(run: StoredRun, one: ThresholdResult) -> str:
    return run.metrics[one.metric].unit if run.metrics and one.metric in run.metrics else ""
