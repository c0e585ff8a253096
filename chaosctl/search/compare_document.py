"""Run variants of an experiment with the same seeds, and put their verdicts and metrics side by side.

`variants` turns the command line into columns, `compare` runs them, and `as_document` summarises the seeds. All numbers
come from the metrics of the single runs.

Simulations use all cores. On processes, the variants take turns (A B A B) with one slowdown, so that a busy machine
affects all of them alike.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from math import comb
from statistics import fmean, median, median_high
from typing import Any

from chaosctl.errors import ExitCode
from chaosctl.history.phases import AFTER, ALL, BEFORE, FAULTS
from chaosctl.metrics import METRICS, load
from chaosctl.search.compare import (
    WINDOWS,
    Column,
    Comparison,
    Outcome,
    interval,
)

SCHEMA = 1

PAIRS, VALUES = 6, 4
"""The fewest seeds that the sign test can tell anything of, and the fewest that can stand apart by no chance."""


def as_document(comparison: Comparison) -> dict[str, Any]:
    """Return the document."""
    return {
        "schema": SCHEMA,
        "runtime": comparison.runtime,
        "slowdown": comparison.slowdown,
        "first_seed": comparison.seeds.start,
        "seeds": len(comparison.seeds),
        "exit_code": int(comparison.exit_code),
        "is_interrupted": comparison.is_interrupted,
        "columns": [_column(column) for column in comparison.columns],
        "metrics": _measurements([column.outcomes for column in comparison.columns]),
    }


def _column(column: Column) -> dict[str, Any]:
    seen = column.seen
    verdicts = {word: found for word in ("pass", "fail", "unknown", "broken") if (found := seen.having(word))}
    violated = dict.fromkeys(check for result in seen.results for check in result.violated)
    return {
        "label": list(column.label),
        "experiment": column.experiment.name,
        "set": list(column.overrides),
        "expected": column.experiment.expect.verdict,
        "deadline": column.experiment.workload.timeout,
        "exit_code": int(seen.exit_code),
        "verdicts": {word: len(found) for word, found in verdicts.items()},
        "violated": {check: sum(check in result.violated for result in seen.results) for check in violated},
        "checked": sorted({check for outcome in column.outcomes.values() for check in outcome.checked}),
        "disturbed": sum(outcome.is_disturbed for outcome in column.outcomes.values()),
        "availability_over_time": _mean_availability(column.outcomes.values()),
        "why": {word: {"seed": found[0].seed, "why": found[0].why} for word, found in verdicts.items()},
        "died": {str(seed): how for seed, how in column.died.items()},
        "runs": [outcome.run for outcome in column.outcomes.values() if outcome.run],
    }


def _measurements(columns: Sequence[Mapping[int, Outcome]]) -> list[dict[str, Any]]:
    names = {name for outcomes in columns for outcome in outcomes.values() for name in outcome.metrics}
    return [_measurement(name, columns) for name in sorted(names, key=_order)]


def _mean_availability(outcomes: Iterable[Outcome]) -> list[tuple[float, float]]:
    """Return (time in s, mean of the seeds). A median would hide outages that come at another time with each seed."""
    windows = [window for outcome in outcomes for window in outcome.windows]
    step_ns = max((window.end_ns for window in windows), default=1) / WINDOWS  # Runs may differ in length.
    shares: defaultdict[int, list[float]] = defaultdict(list)
    for window in windows:
        if window.share is not None:
            shares[int((window.start_ns + window.end_ns) / 2 / step_ns)].append(window.share)
    return [(round((step + 0.5) * step_ns / 1e9, 6), round(fmean(shares[step]), 6)) for step in sorted(shares)]


def _order(name: str) -> tuple[int, int, str]:
    metric, phase, *rest = name.split("/")
    return list(METRICS).index(metric), (BEFORE, FAULTS, AFTER, ALL).index(phase), "/".join(rest)


def _measurement(name: str, columns: Sequence[Mapping[int, Outcome]]) -> dict[str, Any]:
    metric, phase, *rest = name.split("/")
    definition = load(metric)
    samples = [
        {seed: outcome.metrics[name] for seed, outcome in outcomes.items() if name in outcome.metrics}
        for outcomes in columns
    ]
    values = [_value(metric, found, outcomes) for found, outcomes in zip(samples, columns, strict=True)]
    for found, value in zip(samples[1:], values[1:], strict=True):
        if value is not None and samples[0]:
            value.update(_against(samples[0], found, definition.better))
    return {
        "metric": metric,
        "phase": phase,
        "slice": rest,
        "unit": definition.unit,
        "better": definition.better,
        "values": values,
    }


def _value(metric: str, found: Mapping[int, float], outcomes: Mapping[int, Outcome]) -> dict[str, Any] | None:
    """Return a column's value; None where no seed has any."""
    if not found:
        return None
    unended = [value for seed, value in found.items() if metric in outcomes[seed].at_least]
    return {
        "median": median(found.values()),
        "min": min(found.values()),
        "max": max(found.values()),
        "seeds": len(found),
        "at_least": any(value <= median_high(found.values()) for value in unended),
    }


def _against(first: Mapping[int, float], other: Mapping[int, float], better: str) -> dict[str, Any]:
    """Return how a column differs from the first, and in how many of the seeds that both have a value for."""
    difference = median(other.values()) - median(first.values())
    changes = [other[seed] - first[seed] for seed in other if seed in first]
    higher, lower = sum(change > 0 for change in changes), sum(change < 0 for change in changes)
    judged = ""
    if (
        better
        and difference
        and _is_significant(first.values(), other.values(), (higher, lower), is_higher=difference > 0)
    ):
        judged = "better" if (difference > 0) == (better == "higher") else "worse"
    return {
        "difference": difference,
        "interval": interval(first, other),
        "higher_in": higher,
        "lower_in": lower,
        "of": len(changes),
        "judged": judged,
    }


def _is_significant(
    first: Collection[float], other: Collection[float], changed: tuple[int, int], *, is_higher: bool
) -> bool:
    """Return whether the medians differ, this way, by more than chance; `changed` counts seeds that rose and fell."""
    above, below = (other, first) if is_higher else (first, other)
    if min(len(first), len(other)) < PAIRS:
        return min(len(first), len(other)) >= VALUES and min(above) > max(below)
    rose, fell = changed if is_higher else changed[::-1]
    tail = sum(comb(rose + fell, against) for against in range(fell + 1)) / 2 ** (rose + fell)
    return rose > fell and 2 * tail <= 0.05


DECIDES: tuple[str, str, list[str]] = ("availability", "all", [])
"""The metric that decides, its phase and slice."""


def what_got_worse(document: dict[str, Any]) -> list[str]:
    """Return what is worse in any column than in the first, each in a sentence; of a comparison's document."""
    old, *new = document["columns"]
    found = []
    for number, column in enumerate(new, start=1):
        name = " ".join(column["label"])
        for check, times in column["violated"].items():
            if check not in old["violated"]:
                found.append(f"{name}: {check} failed in {times} of {document['seeds']} seeds, and never before")
        for measured in document["metrics"]:
            value = measured["values"][number]
            decides = (measured["metric"], measured["phase"], measured["slice"]) == DECIDES
            if decides and value and value.get("judged") == "worse":
                found.append(f"{name}: availability fell by {-value['difference']:.2%}")
    return found


def exit_code(document: dict[str, Any], worse: list[str]) -> ExitCode:
    """Return 1 where something is worse; else 3 where a run broke, 4 where some run of the new ones proved nothing."""
    _old, *new = document["columns"]
    if document["is_interrupted"]:
        return ExitCode.INTERRUPTED
    if any("broken" in column["verdicts"] or column["died"] for column in document["columns"]):
        return ExitCode.RUN_ERROR
    if worse:
        return ExitCode.REGRESSED
    return ExitCode.UNKNOWN if any("unknown" in column["verdicts"] for column in new) else ExitCode.PASSED
