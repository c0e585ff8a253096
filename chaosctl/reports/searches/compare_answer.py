"""The *answer* of a comparison: the sentences that tell its largest difference that chance does not explain.

    eventual, which failed the linearizable check, lost 46 acknowledged writes, and multi-paxos none (medians of 9
    seeds). In return, eventual served 100 % of the operations on the minority side during faults, and
    multi-paxos none.

`search/compare/differences.py` finds the differences. This module chooses among them, and words them.

A difference is always between two variants whose labels differ in one part. Take "saga hot=1" and "tcc hot=1": we call
"saga" and "tcc" their *names*, and the shared "hot=1" their *setting*. The second sentence often tells the *price* of
the first difference, which is another metric in which the better variant is worse.
"""

import math
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import NamedTuple

from chaosctl.analysis.history.files.measurements import REGION_PREFIX
from chaosctl.analysis.history.files.search_documents import (
    ColumnSummary,
    ColumnValue,
    ComparedMetric,
    CompareDocument,
    Difference,
    LabelPart,
    label_text,
)
from chaosctl.analysis.metrics import METRICS
from chaosctl.experiment.model import SIDES
from chaosctl.experiment.values import parse_duration
from chaosctl.reports.searches import CLIENT_METRICS, range_answer
from chaosctl.reports.wording.formatting import (
    OF_CLIENT_TIME,
    PHASE_LABELS,
    PRINTED_UNITS,
    SLICE_LABELS,
    format_median,
    join_nonempty,
    slice_label,
)
from chaosctl.support.text import plural, printable

MAX_METRICS = 4
"""How many metrics get a chart, besides those that the user names."""

MAX_NAMES = 3
"""How many failed variants, or failed checks, one sentence names."""

LATENCIES = {"latency-p50", "latency-p95", "latency-p99", "latency-max"}
"""These metrics rise together, so they count as one topic and share one chart."""

SMALL_VALUES = {"s": 0.1, "ms": 10}
"""What counts as a small value in each unit. For any other unit, it is 1.

`_size` adds this to its divisor, so that a difference between small values ranks low. A recovery of 2 ms instead of 0
is infinitely longer, but no news.
"""

WHY_UNCLEAR = "Any difference is tiny, or may be chance."

MIN_PRICE = 0.3
"""The smallest `_size` at which a disadvantage counts as the price of an advantage."""

WORDINGS = {
    "availability": ("served {} of the operations", "{}"),
    "throughput": ("completed {} operations per second", "{}"),
    "latency-p50": ("had a median latency of {}", "of {}"),
    "latency-p95": ("had a p95 latency of {}", "of {}"),
    "latency-p99": ("had a p99 latency of {}", "of {}"),
    "downtime": ("was down for {}", "for {}"),
    "takeover-time": ("needed {} for the takeover", "{}"),
    "detect-time": ("suspected its leader after {}", "after {}"),
    "recovery-time": ("recovered in {}", "in {}"),
    "convergence-time": ("took {} to make its slowest write visible everywhere", "{}"),
    "in-doubt-time": ("left a participant in doubt for {}", "for {}"),
    "dual-leader-time": ("had several leaders for {}", "for {}"),
    "lost-writes": ("lost {} acknowledged write{s}", "{}"),
    "conflicting-writes": ("acknowledged {} conflicting write{s}", "{}"),
    "stale-reads": ("returned stale data in {} of its reads", "in {}"),
    "abort-rate": ("aborted {} of its transactions", "{}"),
    "elections": ("had {} successful election{s}", "{}"),
    "tasks-recovered": ("had to recover {} task{s} from its workers", "{}"),
    "messages-per-operation": ("sent {} message{s} per operation", "{}"),
    "syncs-per-operation": ("needed {} disk sync{s} per operation", "{}"),
    "messages-per-election": ("sent {} message{s} per election", "{}"),
}
"""Two phrases for each metric: a full one for the first variant of a sentence, and a short one for the second.

For example: "A was down for 3 s, and B for 2 s". `{s}` is the ending of a plural. A metric that is not listed here
appears by its name.
"""


class ComparedVariant(NamedTuple):
    """One of the two variants of a difference. `name` is the part of its label that the other one lacks."""

    name: LabelPart
    column: ColumnSummary
    value: ColumnValue


class Contrast(NamedTuple):
    """A `Difference` with all that its sentence needs. `setting` is what both labels have."""

    metric: ComparedMetric
    higher: ComparedVariant
    lower: ComparedVariant
    setting: list[LabelPart]

    @classmethod
    def of(cls, difference: Difference, document: CompareDocument) -> "Contrast":
        metric = document["metrics"][difference["metric"]]
        higher = document["columns"][difference["higher"]]
        lower = document["columns"][difference["lower"]]
        high, low = metric["values"][difference["higher"]], metric["values"][difference["lower"]]
        assert high, "a difference needs two values"
        assert low, "a difference needs two values"
        parts = list(zip(higher["label"], lower["label"], strict=True))
        differing = [(ours, theirs) for ours, theirs in parts if ours != theirs]
        higher_name, lower_name = differing[0] if differing else parts[0]
        setting = [ours for ours, theirs in parts if ours == theirs]
        return cls(metric, ComparedVariant(higher_name, higher, high), ComparedVariant(lower_name, lower, low), setting)

    def sides_from(self, name: LabelPart) -> tuple[ComparedVariant, ComparedVariant]:
        """Return both variants, beginning with the variant that has this name."""
        return (self.higher, self.lower) if self.higher.name == name else (self.lower, self.higher)

    @property
    def metric_name(self) -> str:
        return self.metric["metric"]

    @property
    def winner(self) -> LabelPart | None:
        """The name of the better variant. None if the metric has no better direction."""
        return {"higher": self.higher.name, "lower": self.lower.name}.get(self.metric["better"])


def sentences(document: CompareDocument) -> list[str]:
    """Return the answer, usually in two sentences. It covers each metric that the user named, and each failure."""
    if "range" in document:
        return range_answer.sentences(document)
    if document["is_interrupted"]:
        return ["The comparison was interrupted, so it shows only the runs that had finished."]
    if len(document["columns"]) == 1:
        return []
    contrasts = main_contrasts(document)
    named = document["named_metrics"]
    too_few = _too_few_seeds(document)
    narrator = _Narrator(document["seeds"])
    lines: list[str] = []
    for name in named:
        largest = _first_about(name, contrasts)
        if largest is None:
            lines += _without_difference(name, document, has_enough_seeds=not too_few)
        else:
            lines += narrator.tell(largest, _counterpart(largest, document) if len(named) == 1 else None)
    # The named metrics come first in `contrasts`. If none of them differs, we tell the main other difference.
    if contrasts and contrasts[0].metric_name not in named:
        first = contrasts[0]
        second = _counterpart(contrasts[0], document)
        if second and second.metric_name == "lost-writes":  # Lost data matters more than what it has bought.
            first, second = second, first
        lines += narrator.tell(first, second)
    lines += narrator.other_failures(document["columns"])
    if too_few:
        lines.append(too_few)
    elif not contrasts and not named:
        lines.append(f"In {document['seeds']} seeds, no median clearly differs. {WHY_UNCLEAR}")
    return [*map(printable, lines), *shared_timers(document)]


def shared_timers(document: CompareDocument) -> list[str]:
    """Return a sentence if some variants got longer default timers than `chaosctl run` would give them."""
    columns = document["columns"]
    changed = [column for column in columns if column["shared_timers"]]
    if not changed:
        return []
    options = dict.fromkeys(f"--set {override}" for column in changed for override in column["shared_timers"])
    names = _listed([_label_text(column["label"]) for column in changed])
    sentence = (
        f"Default timeouts and intervals grow with the latency, so for a fair comparison {names} got those of the "
        f"slowest variant. To get the same from `chaosctl run`, add {' '.join(options)}."
    )
    return [printable(sentence)]


def main_contrasts(document: CompareDocument) -> list[Contrast]:
    """Return the differences that are worth a sentence or a chart.

    We take the largest difference of each metric that the user named, and of up to MAX_METRICS other metrics. If the
    same two variants swap places in another setting or phase, that opposite difference follows.
    """
    named = document["named_metrics"]
    contrasts = [Contrast.of(difference, document) for difference in document["differences"]]
    by_topic: dict[str, list[Contrast]] = {name: [] for name in named}
    # Differences between systems come before differences between the values of a numeric setting. If a comparison has
    # both, its question is how the systems differ.
    contrasts.sort(key=lambda one: (number_of(one.higher.name) is not None, -_size(one, document["highlight"])))
    for contrast in contrasts:
        name = contrast.metric_name
        topic = "latency" if name in LATENCIES and name not in named else name
        by_topic.setdefault(topic, []).append(contrast)

    chosen = []
    main_topics = list(by_topic.values())[: len(named) + MAX_METRICS]
    for of_topic in main_topics:
        if not of_topic:  # A named metric may have no difference.
            continue
        largest, *others = of_topic
        swapped = (largest.lower.name, largest.higher.name)
        opposites = [other for other in others if (other.higher.name, other.lower.name) == swapped]
        chosen += [largest, *opposites[:1]]
    if chosen:
        second = _counterpart(chosen[0], document)
        if second and second not in chosen:
            chosen.append(second)  # The answer quotes it.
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
    weight = 2 if contrast.metric_name in (*CLIENT_METRICS, *highlight) else 1
    return weight * (high - low) / scale


def _counterpart(first: Contrast, document: CompareDocument) -> Contrast | None:
    """Return the difference for the sentence that follows `first`, or None if the two variants have no other.

    In order of preference, we choose:

    1. the opposite result for the same metric, in another setting or phase;
    2. the price that the winner pays in another metric, above all in lost writes;
    3. the same metric in the setting where the variants are closest;
    4. a difference in another metric: availability if it differs, and otherwise the largest.
    """
    highlight = document["highlight"]
    topic = LATENCIES if first.metric_name in LATENCIES else {first.metric_name}
    other_settings, other_metrics, prices = [], [], []
    for other in _between_same_variants(first, document):
        if other.metric_name in topic:
            if other.higher.name == first.lower.name:
                return other
            if other.metric == first.metric:
                other_settings.append(other)
        elif other.setting == first.setting:
            other_metrics.append(other)
            if _is_trade_off(first, other) and _size(other, highlight) >= MIN_PRICE:
                prices.append(other)

    if prices:
        return _first_about("lost-writes", prices) or prices[0]
    if other_settings:
        return other_settings[-1]
    if other_metrics:
        return _first_about("availability", other_metrics) or other_metrics[0]
    return None


def _between_same_variants(first: Contrast, document: CompareDocument) -> list[Contrast]:
    """Return the other differences between the two variants of this one, the largest first."""
    names = (first.higher.name, first.lower.name)
    others = []
    for difference in document["differences"]:
        other = Contrast.of(difference, document)
        if other != first and other.higher.name in names and other.lower.name in names:
            others.append(other)
    return sorted(others, key=lambda other: -_size(other, document["highlight"]))


def _first_about(metric: str, contrasts: Sequence[Contrast]) -> Contrast | None:
    return next((contrast for contrast in contrasts if contrast.metric_name == metric), None)


def _is_trade_off(one: Contrast, other: Contrast) -> bool:
    return bool(one.winner and other.winner) and one.winner != other.winner


class _Mention(NamedTuple):
    """The words for a variant. If they end in ", which failed ...", a `comma` must come before the next verb."""

    words: str
    comma: str = ""


class _Narrator:
    """Turns differences into sentences, and remembers which variants it has mentioned.

    A system that loses data often has the best numbers, so the first mention of a failed variant says what it failed.
    """

    def __init__(self, seeds: int) -> None:
        self._seeds = seeds
        self._introduced: list[ColumnSummary] = []

    def tell(self, first: Contrast, second: Contrast | None) -> Iterator[str]:
        """Yield a sentence for each difference. Both sentences have the same subject."""
        subject = first.higher.name
        opening = f"With {_label_text(first.setting)}, " if first.setting else ""
        basis = "" if self._introduced else f" (medians of {self._seeds} seeds)"  # Only in the first sentence.
        yield f"{opening}{self._claim(first, subject)}{basis}."
        if second is None:
            return
        if second.setting != first.setting:
            opening = f"With {_label_text(second.setting)}, "
        elif _is_trade_off(first, second):
            opening = "In return, " if second.winner == subject else "But "
        else:
            opening = ""
        yield f"{opening}{self._claim(second, subject)}."

    def other_failures(self, columns: Sequence[ColumnSummary]) -> Iterator[str]:
        """Yield one sentence about the failed variants that no other sentence has named."""
        failed = [column for column in columns if "fail" in column["verdicts"] and column not in self._introduced]
        labels = [column["label"] for column in failed]
        names = [join_nonempty(" with ", _label_text(label[:1]), _label_text(label[1:])) for label in labels]
        failures = {_failure_text(column) for column in failed}
        if failed:
            what = failures.pop() if len(failures) == 1 else "failed"
            yield f"{_listed(names)} {what}."

    def _claim(self, contrast: Contrast, subject: LabelPart) -> str:
        """Return a clause with the values of both variants, such as "A was down for 3 s, and B for only 1 s"."""
        metric = contrast.metric
        name = metric["metric"]
        one, other = contrast.sides_from(subject)
        value, other_value = self._value_text(one, metric), self._value_text(other, metric)
        first, second = self._introduce(one), self._introduce(other)
        if name not in WORDINGS:
            what = join_nonempty(" ", name, _scope_text(metric))
            return f"{what} was {value} for {first.words}, and {other_value} for {second.words}"

        wording, short_wording = _wordings(name, one)
        other_wording, _ = _wordings(name, other)
        # The short form needs the same verb for both variants, and cannot follow ", which failed ...,".
        if other_wording != wording or second.comma:
            short_wording = other_wording
        elif self._is_none(other.value, metric):
            other_value = "none"
        elif 0 < 2 * other.value["median"] < one.value["median"]:
            other_value = f"only {other_value}"
        deed = wording.format(value, s=plural(one.value["median"], ""))
        other_deed = short_wording.format(other_value, s=plural(other.value["median"], ""))
        deed = join_nonempty(" ", deed, _scope_text(metric))
        return f"{first.words}{first.comma} {deed}, and {second.words}{second.comma} {other_deed}"

    def _value_text(self, side: ComparedVariant, metric: ComparedMetric) -> str:
        value = side.value
        coverage = f" (in {value['seeds']} of {self._seeds} seeds)" if value["seeds"] < self._seeds else ""
        return format_median(value, _unit_after_value(metric), at_least="at least") + coverage

    def _is_none(self, value: ColumnValue, metric: ComparedMetric) -> bool:
        """Return whether "none" can stand for a value: a count or a share that is exactly 0 in all seeds."""
        if _unit_after_value(metric) in PRINTED_UNITS or value["seeds"] < self._seeds:
            return False
        is_exact = not value["at_least"] and not value["upper_bound"]
        return is_exact and value["median"] == value["max"] == 0

    def _introduce(self, side: ComparedVariant) -> _Mention:
        """Return the words for a variant, and remember that the reader now knows it."""
        name = _label_text([side.name])
        is_new = side.column not in self._introduced
        self._introduced.append(side.column)
        if is_new and "fail" in side.column["verdicts"]:
            return _Mention(f"{name}, which {_failure_text(side.column)}", comma=",")
        return _Mention(name)


def _unit_after_value(metric: ComparedMetric) -> str:
    return "" if metric["metric"] == "throughput" else metric["unit"]  # The wording of throughput has its unit.


def _wordings(metric: str, side: ComparedVariant) -> tuple[str, str]:
    if metric == "availability" and side.column["is_closed_loop"]:
        return f"was available for {{}} {OF_CLIENT_TIME}", "for {}"
    return WORDINGS[metric]


def _scope_text(metric: ComparedMetric) -> str:
    """Return "on the minority side" or "in region eu during faults"."""
    words = []
    for part in metric["slice"]:
        if part in SIDES:
            words.append(f"on the {slice_label(part, has_quorum=metric.get('has_quorum', True))}")
        elif part.startswith(REGION_PREFIX):
            words.append(f"in {part}")
        else:
            words.append(f"({SLICE_LABELS.get(part, part)})")
    if metric["phase"] != "all":
        words.append(PHASE_LABELS[metric["phase"]])
    return " ".join(words)


def _label_text(label: Sequence[LabelPart]) -> str:
    """Return "tcc and hot=1". The name of a pattern needs no key."""
    texts = []
    for part in label:
        setting = part["value"] if part["key"] == "pattern" else label_text([part])
        texts.append(setting.replace('"', ""))  # Only TOML needs the quotes.
    return " and ".join(texts)


def _failure_text(column: ColumnSummary) -> str:
    """Return words such as "failed the linearizable check". If only some seeds failed, add "in 2 of 9 seeds"."""
    failed = column["verdicts"]["fail"]
    seeds = sum(column["verdicts"].values())
    always = [name for name, count in column["violated"].items() if count == failed]
    checks = [name for name in always if name not in METRICS]
    names, noun = (checks, "check") if checks else (always, "threshold")
    what = f"the {_listed(names)} {plural(len(names), noun)}" if names else ""
    how_often = f"in {failed} of {seeds} seeds" if failed < seeds else ""
    return join_nonempty(" ", "failed", what, how_often)


def _listed(names: Sequence[str]) -> str:
    if len(names) > MAX_NAMES:
        names = [*names[:MAX_NAMES], f"{len(names) - MAX_NAMES} more"]
    *others, last = names
    return join_nonempty(" and ", ", ".join(others), last)


def _without_difference(name: str, document: CompareDocument, *, has_enough_seeds: bool) -> Iterator[str]:
    """Say why a metric that the user named shows no difference."""
    compared: list[ColumnValue] = []
    for metric in document["metrics"]:
        values = [value for value in metric["values"] if value]
        if metric["metric"] == name and len(values) > 1:
            compared += values
    if not compared:
        yield f"{name} was not compared: fewer than two variants measured it."
    elif any(value["at_least"] for value in compared):
        yield f"No difference in {name} is proven: some of its medians are only lower bounds."
    elif has_enough_seeds:
        yield f"The medians of {name} do not clearly differ. {WHY_UNCLEAR}"


def _too_few_seeds(document: CompareDocument) -> str:
    """Return a sentence if some variant has too few usable runs to prove a difference."""
    needed, seeds = document["seeds_needed"], document["seeds"]
    if seeds < needed:
        count = "1 seed is" if seeds == 1 else f"{seeds} seeds are"
        # We suggest two seeds more than are needed now. With more seeds, more metrics vary, and each of those metrics
        # is another statistical test, which raises the number of seeds that we need.
        return f"{count} too few to tell a difference from chance. Use --seeds {needed + 2} or more."
    usable = min(
        sum(column["verdicts"].values()) - column["verdicts"].get("broken", 0) - column["disturbed"]
        for column in document["columns"]
    )
    if usable < needed:
        return f"Only {usable} of {seeds} runs of one variant ended undisturbed: too few to find all differences."
    return ""
