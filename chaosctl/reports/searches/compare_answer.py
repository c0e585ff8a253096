"""The sentences with which a comparison begins: its largest differences that chance does not explain.

    With hot = 1, tcc has 3.9 times the throughput of two-phase-commit (487 against 125 per second).

`search/compare/differences.py` finds the differences. This module chooses among them, and words them.
"""

import math
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import combinations
from typing import NamedTuple

from chaosctl.analysis.history.files.search_documents import (
    ColumnSummary,
    ColumnValue,
    ComparedMetric,
    CompareDocument,
    Difference,
    LabelPart,
)
from chaosctl.experiment.values import parse_duration
from chaosctl.reports.formatting import OF_CLIENT_TIME, PHASE_LABELS, SLICE_LABELS, format_compared, join_nonempty
from chaosctl.reports.searches import CLIENT_METRICS
from chaosctl.support.text import plural, printable

MAX_METRICS = 4
"""Metrics that get a sentence, besides those that the user names."""

MAX_FAILED_VARIANTS = 3

LATENCIES = {"latency-p50", "latency-p95", "latency-p99", "latency-max"}
"""They rise together, so they share one sentence."""

SMALL_VALUES = {"s": 0.1, "ms": 10}
"""By unit, and otherwise 1. They rank low: a recovery of 2 ms instead of 0 is infinitely longer, but no news."""

WHY_UNCLEAR = "Any difference is tiny, or may be chance."

MIN_FACTOR = 1.5
"""A smaller ratio is worded without a factor."""


class Side(NamedTuple):
    """One of the two variants of a difference. `name` is the part of its label that the other one lacks."""

    name: LabelPart
    column: ColumnSummary
    value: ColumnValue


class Contrast(NamedTuple):
    """A `Difference` with all that its sentence needs. `setting` is what both labels have."""

    metric: ComparedMetric
    higher: Side
    lower: Side
    setting: list[LabelPart]

    @classmethod
    def of(cls, difference: Difference, document: CompareDocument) -> "Contrast":
        metric = document["metrics"][difference["metric"]]
        higher, lower = document["columns"][difference["higher"]], document["columns"][difference["lower"]]
        high, low = metric["values"][difference["higher"]], metric["values"][difference["lower"]]
        assert high, "a difference needs two values"
        assert low, "a difference needs two values"
        parts = list(zip(higher["label"], lower["label"], strict=True))
        names = next((pair for pair in parts if pair[0] != pair[1]), parts[0])
        setting = [ours for ours, theirs in parts if ours == theirs]
        return cls(metric, Side(names[0], higher, high), Side(names[1], lower, low), setting)


def sentences(document: CompareDocument) -> list[str]:
    """Return the answer: the metrics that the user named, the variants that failed, and the largest differences."""
    if document["is_interrupted"]:
        return ["The comparison was interrupted, so it shows only the runs that had finished."]
    if len(document["columns"]) == 1:
        return []
    contrasts, named = main_contrasts(document), document["named_metrics"]
    too_few = _too_few_seeds(document)
    lines: list[str] = []
    for name in named:
        about_it = [_sentence(one, document["seeds"]) for one in contrasts if one.metric["metric"] == name]
        lines += about_it or _without_difference(name, document, has_enough_seeds=not too_few)
    lines += _failures(document["columns"])
    lines += [_sentence(one, document["seeds"]) for one in contrasts if one.metric["metric"] not in named]
    if too_few or not contrasts:
        lines.append(too_few or f"In {document['seeds']} seeds, no median clearly differs. {WHY_UNCLEAR}")
    return [printable(line) for line in lines]


def main_contrasts(document: CompareDocument) -> list[Contrast]:
    """Return the largest difference of each main metric, and its opposite if another setting or phase has that."""
    named = document["named_metrics"]
    contrasts = [Contrast.of(difference, document) for difference in document["differences"]]
    by_topic: dict[str, list[Contrast]] = {name: [] for name in named}
    # With two systems and a varied number, the question is how the systems differ.
    contrasts.sort(key=lambda one: (number_of(one.higher.name) is not None, -_size(one, document["highlight"])))
    for contrast in contrasts:
        name = contrast.metric["metric"]
        by_topic.setdefault("latency" if name in LATENCIES and name not in named else name, []).append(contrast)

    chosen = []
    for largest, *others in filter(None, list(by_topic.values())[: len(named) + MAX_METRICS]):
        swapped = (largest.lower.name, largest.higher.name)
        opposites = [other for other in others if (other.higher.name, other.lower.name) == swapped]
        chosen += [largest, *opposites[:1]]
    return chosen


def number_of(part: LabelPart) -> float | None:
    """Return a value of `--vary` as a number, in seconds if it is a duration. Return None for any other label."""
    for parse in (float, parse_duration):
        with suppress(ValueError):
            number = parse(part["value"].strip('"'))
            return number if part["key"] and math.isfinite(number) else None
    return None


def _size(contrast: Contrast, highlight: Sequence[str]) -> float:
    """Return a difference relative to the higher value. It counts double for client and highlighted metrics."""
    high, low = contrast.higher.value["median"], contrast.lower.value["median"]
    unit = contrast.metric["unit"]
    scale = 1 if unit == "share" else abs(high) + SMALL_VALUES.get(unit, 1)
    weight = 2 if contrast.metric["metric"] in (*CLIENT_METRICS, *highlight) else 1
    return weight * (high - low) / scale


def _sentence(contrast: Contrast, seeds: int) -> str:
    metric, higher, lower, setting = contrast
    name, unit = metric["metric"], metric["unit"]
    high, low = higher.value["median"], lower.value["median"]
    if unit != "share" and low > 0 and high / low >= MIN_FACTOR and not lower.value["at_least"]:
        factor = f"{high / low:,.{1 if high < 10 * low else 0}f}"
        relation = f"{'at least ' if higher.value['at_least'] else ''}{factor} times the {name} of"
    else:
        relation = f"higher {name} than"

    phase = "" if metric["phase"] == "all" else PHASE_LABELS[metric["phase"]]
    scope = join_nonempty(", ", phase, *(SLICE_LABELS.get(part, part) for part in metric["slice"]))
    numbers = f"{_value_text(higher, metric, seeds)} against {_value_text(lower, metric, seeds)}"
    numbers = numbers.replace(" 1/s", "", 1).replace("1/s", "per second")
    claim = join_nonempty(" ", _side_text(higher), "has", relation, _side_text(lower), scope, f"({numbers}).")
    return f"With {_label_text(setting)}, {claim}" if setting else claim


def _value_text(side: Side, metric: ComparedMetric, seeds: int) -> str:
    value = side.value
    whole = f" {OF_CLIENT_TIME}" if metric["metric"] == "availability" and side.column["is_closed_loop"] else ""
    bound = "at least " if value["at_least"] else ""
    coverage = f" in {value['seeds']} of {seeds} seeds" if value["seeds"] < seeds else ""
    return bound + format_compared(value["median"], metric["unit"]) + whole + coverage


def _side_text(side: Side) -> str:
    """A system that loses data often has the best numbers, so its name never stands without its failure."""
    return _label_text([side.name]) + (" (failed)" if "fail" in side.column["verdicts"] else "")


def _label_text(label: Sequence[LabelPart]) -> str:
    return " and ".join(join_nonempty(" = ", part["key"], part["value"].strip('"')) for part in label)


def _failures(columns: Sequence[ColumnSummary]) -> Iterator[str]:
    failed = [column for column in columns if "fail" in column["verdicts"]]
    for column in failed[:MAX_FAILED_VARIANTS]:
        name = join_nonempty(" with ", _label_text(column["label"][:1]), _label_text(column["label"][1:]))
        seeds = sum(column["verdicts"].values())
        failure = f"{name} failed in {column['verdicts']['fail']} of {seeds} {plural(seeds, 'seed')}"
        yield join_nonempty(": ", failure, ", ".join(column["violated"])) + "."
    if others := failed[MAX_FAILED_VARIANTS:]:
        yield f"{len(others)} more {plural(len(others), 'variant')} failed."


def _without_difference(name: str, document: CompareDocument, *, has_enough_seeds: bool) -> Iterator[str]:
    """Say why a metric that the user named shows no difference."""
    rows = [list(filter(None, metric["values"])) for metric in document["metrics"] if metric["metric"] == name]
    pairs = [pair for row in rows for pair in combinations(row, 2)]
    if not pairs:
        yield f"{name} was not compared: fewer than two variants measured it."
    elif any(value["at_least"] for pair in pairs for value in pair):
        yield f"No difference in {name} is proven: some of its medians are only lower bounds."
    elif has_enough_seeds:
        yield f"The medians of {name} do not clearly differ. {WHY_UNCLEAR}"


def _too_few_seeds(document: CompareDocument) -> str:
    """Return a sentence if some variant has too few usable runs to prove a difference."""
    needed, seeds = document["seeds_needed"], document["seeds"]
    if seeds < needed:
        count = "1 seed is" if seeds == 1 else f"{seeds} seeds are"
        # More seeds show variation in more metrics. Those are more tests, so we ask for some more than are needed now.
        return f"{count} too few to tell a difference from chance. Use --seeds {needed + 2} or more."
    usable = min(
        sum(column["verdicts"].values()) - column["verdicts"].get("broken", 0) - column["disturbed"]
        for column in document["columns"]
    )
    if usable < needed:
        return f"Only {usable} of {seeds} runs of one variant ended undisturbed: too few to find all differences."
    return ""
