"""Chooses the differences of a comparison that are worth a sentence or a chart.

`search/compare/differences.py` finds all differences that chance does not explain. Each is between two variants whose
labels differ in one part. If "saga hotspot=1" aborts more than "tcc hotspot=1", their `Contrast` has:

    metric_name          abort-rate
    higher.label_part    saga
    lower.label_part     tcc
    setting              hotspot=1
"""

import math
from collections.abc import Sequence
from contextlib import suppress
from typing import NamedTuple

from chaosctl.experiment.values import parse_duration
from chaosctl.recording.files.search_documents import (
    ColumnSummary,
    ColumnValue,
    ComparedMetric,
    CompareDocument,
    Difference,
    LabelPart,
)
from chaosctl.reports.searches import CLIENT_METRICS

MAX_METRICS = 4
"""How many metrics get a chart, besides those that the user names."""

LATENCIES = {"latency-p50", "latency-p95", "latency-p99", "latency-max"}
"""These metrics rise together, so they count as one topic and share one chart."""

SMALL_VALUES = {"s": 0.1, "ms": 10}
"""What counts as a small value in each unit. For any other unit, it is 1.

`_size` adds this to its divisor, so that a difference between small values ranks low. A recovery of 2 ms instead of 0
is infinitely longer, but no news.
"""

MIN_COST = 0.3
"""The smallest `_size` at which a disadvantage counts as the cost of an advantage."""


class ComparedVariant(NamedTuple):
    """One of the two variants of a difference. `label_part` is the part of its label that the other one lacks."""

    label_part: LabelPart
    column: ColumnSummary
    value: ColumnValue


class Contrast(NamedTuple):
    """A `Difference` with all that its sentence needs. `setting` is what both labels have."""

    row: ComparedMetric
    """One metric in one phase and slice, such as the availability of the minority side during faults."""
    higher: ComparedVariant
    lower: ComparedVariant
    setting: list[LabelPart]

    @classmethod
    def of(cls, difference: Difference, document: CompareDocument) -> "Contrast":
        row = document["metrics"][difference["metric"]]
        higher = document["columns"][difference["higher"]]
        lower = document["columns"][difference["lower"]]
        high, low = row["values"][difference["higher"]], row["values"][difference["lower"]]
        assert high, "a difference needs two values"
        assert low, "a difference needs two values"
        parts = list(zip(higher["label"], lower["label"], strict=True))
        differing = [(ours, theirs) for ours, theirs in parts if ours != theirs]
        higher_part, lower_part = differing[0] if differing else parts[0]
        setting = [ours for ours, theirs in parts if ours == theirs]
        return cls(row, ComparedVariant(higher_part, higher, high), ComparedVariant(lower_part, lower, low), setting)

    def variants_from(self, label_part: LabelPart) -> tuple[ComparedVariant, ComparedVariant]:
        """Return both variants, beginning with the variant whose label has this part."""
        return (self.higher, self.lower) if self.higher.label_part == label_part else (self.lower, self.higher)

    def reverses(self, other: "Contrast") -> bool:
        """Return whether the same two variants have swapped places."""
        return self.higher.label_part == other.lower.label_part and self.lower.label_part == other.higher.label_part

    def has_variants_of(self, other: "Contrast") -> bool:
        """Return whether the same two variants are in the same places."""
        return self.higher.column is other.higher.column and self.lower.column is other.lower.column

    @property
    def metric_name(self) -> str:
        return self.row["metric"]

    @property
    def winner(self) -> LabelPart | None:
        """The `label_part` of the better variant. None if the metric has no better direction."""
        return {"higher": self.higher.label_part, "lower": self.lower.label_part}.get(self.row["better"])


def main_contrasts(document: CompareDocument) -> list[Contrast]:
    """Return the differences that are worth a sentence or a chart.

    We take the largest difference of each metric that the user named, and of up to MAX_METRICS other metrics. If the
    same two variants swap places in another setting or phase, that opposite difference follows.
    """
    named = document["named_metrics"]
    contrasts = [Contrast.of(difference, document) for difference in document["differences"]]
    # Differences between systems come before differences between the values of a numeric setting. If a comparison has
    # both, its question is how the systems differ.
    contrasts.sort(key=lambda one: (number_of(one.higher.label_part) is not None, -_size(one, document["highlight"])))
    by_topic: dict[str, list[Contrast]] = {}
    for contrast in _with_downtime_before_failover(contrasts):
        metric_name = contrast.metric_name
        topic = "latency" if metric_name in LATENCIES and metric_name not in named else metric_name
        by_topic.setdefault(topic, []).append(contrast)

    chosen = []
    topics = list(dict.fromkeys([*named, *by_topic]))
    for topic in topics[: len(named) + MAX_METRICS]:
        if topic not in by_topic:  # A named metric may have no difference.
            continue
        largest, *others = by_topic[topic]
        opposites = [other for other in others if other.reverses(largest)]
        chosen += [largest, *opposites[:1]]
    if chosen:
        second = counterpart(chosen[0], document)
        if second and second not in chosen:
            chosen.append(second)  # compare_answer.py quotes it beside the first difference.
    return chosen


def _with_downtime_before_failover(contrasts: Sequence[Contrast]) -> list[Contrast]:
    """Put each downtime before the longer failover that has caused it, because clients see only the downtime."""
    downtimes = [contrast for contrast in contrasts if contrast.metric_name == "downtime"]
    ordered: list[Contrast] = []
    for contrast in contrasts:
        if contrast.metric_name == "failover-time":
            ordered += [each for each in downtimes if each.has_variants_of(contrast) and each not in ordered]
        if contrast not in ordered:
            ordered.append(contrast)
    return ordered


def counterpart(first: Contrast, document: CompareDocument) -> Contrast | None:
    """Return the difference for the sentence that follows `first`, or None if the two variants have no other.

    In order of preference, we choose:

    1. the opposite result for the same metric, in another setting or phase;
    2. the cost that the winner pays in another metric, above all in lost writes;
    3. the same metric in the setting where the variants are closest;
    4. a difference in another metric: availability if it differs, and otherwise the largest.
    """
    highlight = document["highlight"]
    topic = LATENCIES if first.metric_name in LATENCIES else {first.metric_name}
    other_settings, other_metrics, costs = [], [], []
    for other in _between_same_variants(first, document):
        if other.metric_name in topic:
            if other.higher.label_part == first.lower.label_part:
                return other
            if other.row == first.row:
                other_settings.append(other)
        elif other.setting == first.setting:
            other_metrics.append(other)
            if is_trade_off(first, other) and _size(other, highlight) >= MIN_COST:
                costs.append(other)

    if costs:
        return first_about("lost-writes", costs) or costs[0]
    if other_settings:
        return other_settings[-1]  # The smallest difference comes last.
    if other_metrics:
        return first_about("availability", other_metrics) or other_metrics[0]
    return None


def _between_same_variants(first: Contrast, document: CompareDocument) -> list[Contrast]:
    """Return the other differences between the two variants of this one, the largest first."""
    label_parts = (first.higher.label_part, first.lower.label_part)
    others = []
    for difference in document["differences"]:
        other = Contrast.of(difference, document)
        if other != first and other.higher.label_part in label_parts and other.lower.label_part in label_parts:
            others.append(other)
    return sorted(others, key=lambda other: -_size(other, document["highlight"]))


def first_about(metric_name: str, contrasts: Sequence[Contrast]) -> Contrast | None:
    return next((contrast for contrast in contrasts if contrast.metric_name == metric_name), None)


def is_trade_off(one: Contrast, other: Contrast) -> bool:
    return bool(one.winner and other.winner) and one.winner != other.winner


def _size(contrast: Contrast, highlight: Sequence[str]) -> float:
    """Return a difference relative to the higher value. It counts double for client and highlighted metrics."""
    # A latency that is only a lower bound is the timeout of failed requests. Downtime and availability say that better.
    if contrast.metric_name in LATENCIES and contrast.higher.value["at_least"]:
        return 0
    high, low = contrast.higher.value["median"], contrast.lower.value["median"]
    unit = contrast.row["unit"]
    scale = 1 if unit == "share" else abs(high) + SMALL_VALUES.get(unit, 1)
    weight = 2 if contrast.metric_name in (*CLIENT_METRICS, *highlight) else 1
    return weight * (high - low) / scale


def number_of(part: LabelPart) -> float | None:
    """Return a value of `--vary` as a number, in seconds if it is a duration. Return None for any other label."""
    for parse in (float, parse_duration):
        with suppress(ValueError):
            number = parse(part["value"].strip('"'))
            return number if part["key"] and math.isfinite(number) else None
    return None
