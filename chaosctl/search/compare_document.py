"""Summarise a comparison as a JSON document, and decide whether a new program is worse than the old one.

The document has each column's verdicts and each metric's median over the seeds. A value is marked better or worse than
the first column's if the difference is significant in a two-sided test.

For `compare --command`, only failed checks, missed thresholds and availability decide the exit code. Among dozens of
other metrics, some always differ by chance.
"""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from statistics import fmean, median, median_high

from chaosctl.errors import ExitCode
from chaosctl.history.measurements import MetricKey
from chaosctl.history.phases import AFTER, ALL, BEFORE, FAULTS
from chaosctl.history.search_documents import (
    ColumnDifference,
    ColumnSummary,
    ColumnValue,
    ComparedMetric,
    CompareDocument,
    label_text,
)
from chaosctl.metrics import load, position
from chaosctl.search.compare import WINDOWS, Column, Comparison, Outcome
from chaosctl.search.statistics import ALPHA, Sample, bootstrap_interval, is_significantly_higher

SCHEMA = 1

DECIDING_METRIC: tuple[str, str, list[str]] = ("availability", "all", [])
"""Name, phase and slice of the only metric that can fail `compare --command`."""


def as_document(comparison: Comparison) -> CompareDocument:
    """Return the document that `compare --json` prints."""
    return {
        "schema": SCHEMA,
        "runtime": comparison.runtime,
        "slowdown": comparison.slowdown,
        "first_seed": comparison.seeds.start,
        "seeds": len(comparison.seeds),
        "exit_code": int(comparison.exit_code),
        "is_interrupted": comparison.is_interrupted,
        "columns": [_column(column) for column in comparison.columns],
        "metrics": _measurements(comparison.columns),
    }


def what_got_worse(document: CompareDocument) -> list[str]:
    """Return a sentence for each regression of a later column against the first."""
    old, *new = document["columns"]
    regressions = []
    for number, column in enumerate(new, start=1):
        name = label_text(column["label"])
        for check, times in column["violated"].items():
            if check not in old["violated"]:
                regressions.append(f"{name}: {check} failed in {times} of {document['seeds']} seeds, and never before")
        for measured in document["metrics"]:
            value = measured["values"][number]
            decides = (measured["metric"], measured["phase"], measured["slice"]) == DECIDING_METRIC
            if decides and value and value.get("rating") == "worse":
                regressions.append(f"{name}: availability fell by {-value['difference']:.2%}")
    return regressions


def exit_code(document: CompareDocument, worse: list[str]) -> ExitCode:
    """Return the exit code of `compare --command`, given the regressions from `what_got_worse`."""
    _old, *new = document["columns"]
    if document["is_interrupted"]:
        return ExitCode.INTERRUPTED
    if any("broken" in column["verdicts"] or column["died"] for column in document["columns"]):
        return ExitCode.RUN_ERROR
    if worse:
        return ExitCode.REGRESSED
    return ExitCode.UNKNOWN if any("unknown" in column["verdicts"] for column in new) else ExitCode.PASSED


def _column(column: Column) -> ColumnSummary:
    sweep = column.sweep
    verdicts = {
        verdict: results for verdict in ("pass", "fail", "unknown", "broken") if (results := sweep.having(verdict))
    }
    violated = dict.fromkeys(check for result in sweep.results for check in result.violated)
    return {
        "label": list(column.label),
        "experiment": column.experiment.name,
        "set": list(column.overrides),
        "expected": column.experiment.expect.verdict,
        "deadline": column.experiment.workload.timeout,
        "exit_code": int(sweep.exit_code),
        "verdicts": {verdict: len(results) for verdict, results in verdicts.items()},
        "violated": {check: sum(check in result.violated for result in sweep.results) for check in violated},
        "checked": sorted({check for outcome in column.outcomes.values() for check in outcome.checked}),
        "disturbed": sum(outcome.is_disturbed for outcome in column.outcomes.values()),
        "availability_over_time": _mean_availability(column.outcomes.values()),
        "why": {verdict: {"seed": results[0].seed, "why": results[0].why} for verdict, results in verdicts.items()},
        "died": {str(seed): how for seed, how in column.died.items()},
        "runs": [outcome.run for outcome in column.outcomes.values() if outcome.run],
    }


def _measurements(columns: Sequence[Column]) -> list[ComparedMetric]:
    outcomes = [column.outcomes for column in columns]
    compared: dict[str, ComparedMetric] = {}
    for column in columns:
        column.experiment.code.activate()  # It may have metrics of its own.
        names = {name for outcome in column.outcomes.values() for name in outcome.metrics}
        compared |= {name: _measurement(name, outcomes) for name in names - compared.keys()}
    return [compared[name] for name in sorted(compared, key=_order)]


def _mean_availability(outcomes: Iterable[Outcome]) -> list[tuple[float, float]]:
    """Return (time in s, mean of the seeds). A median would hide outages that come at another time with each seed."""
    # Runs may differ in length, so their windows are sorted into buckets that span the longest run.
    windows = [window for outcome in outcomes for window in outcome.windows]
    bucket_ns = max((window.end_ns for window in windows), default=1) / WINDOWS
    buckets: defaultdict[int, list[float]] = defaultdict(list)
    for window in windows:
        if window.share is not None:
            middle_ns = (window.start_ns + window.end_ns) / 2
            buckets[int(middle_ns / bucket_ns)].append(window.share)

    points = []
    for number, shares in sorted(buckets.items()):
        middle_s = (number + 0.5) * bucket_ns / 1e9
        points.append((round(middle_s, 6), round(fmean(shares), 6)))
    return points


def _order(name: str) -> tuple[int, str, int, str]:
    """Return a sort key: metrics as in the registry, then phases by time, then slices by name."""
    metric, phase, slices = MetricKey.parse(name)
    return position(metric), metric, (BEFORE, FAULTS, AFTER, ALL).index(phase), "/".join(slices)


def _measurement(name: str, columns: Sequence[Mapping[int, Outcome]]) -> ComparedMetric:
    """Summarise one key, such as "availability/faults", in each column. A column is its outcomes by seed."""
    metric, phase, slices = MetricKey.parse(name)
    definition = load(metric)

    first, *others = columns
    reference = _sample(name, first)
    values = [_value(metric, reference, first)]
    for outcomes in others:
        sample = _sample(name, outcomes)
        value = _value(metric, sample, outcomes)
        if value is not None and reference:
            value = {**value, **_difference(reference, sample, definition.better)}
        values.append(value)

    return {
        "metric": metric,
        "phase": phase,
        "slice": list(slices),
        "unit": definition.unit,
        "better": definition.better,
        "values": values,
    }


def _sample(name: str, outcomes: Mapping[int, Outcome]) -> Sample:
    return {seed: outcome.metrics[name] for seed, outcome in outcomes.items() if name in outcome.metrics}


def _value(metric: str, sample: Sample, outcomes: Mapping[int, Outcome]) -> ColumnValue | None:
    """Summarise one column's sample of a metric. Return None if no seed has a value."""
    if not sample:
        return None
    # A lower bound above the median cannot move it, however large its true value is.
    lower_bounds = [value for seed, value in sample.items() if metric in outcomes[seed].at_least]
    return {
        "median": median(sample.values()),
        "min": min(sample.values()),
        "max": max(sample.values()),
        "seeds": len(sample),
        "at_least": any(value <= median_high(sample.values()) for value in lower_bounds),
    }


def _difference(reference: Sample, sample: Sample, better: str) -> ColumnDifference:
    """Compare a column with the first one. `better` is "higher", "lower", or "" for a neutral metric."""
    difference = median(sample.values()) - median(reference.values())
    changes = [sample[seed] - reference[seed] for seed in sample if seed in reference]
    higher, lower = (sample, reference) if difference > 0 else (reference, sample)
    rating = ""
    if better and difference and is_significantly_higher(higher, lower, ALPHA / 2):
        direction = "higher" if difference > 0 else "lower"
        rating = "better" if direction == better else "worse"
    return {
        "difference": difference,
        "interval": bootstrap_interval(reference, sample),
        "higher_in": sum(change > 0 for change in changes),
        "lower_in": sum(change < 0 for change in changes),
        "of": len(changes),
        "rating": rating,
    }
