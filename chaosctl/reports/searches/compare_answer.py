"""The *answer* of a comparison: the sentences that tell its largest difference that chance does not explain.

    eventual, which failed the linearizable check, lost 46 acknowledged writes, and multi-paxos none (medians of 9
    seeds). In return, eventual served 100 % of the operations on the minority side during faults, and
    multi-paxos none.

contrasts.py chooses the differences, and this module words them.
"""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from chaosctl.analysis.metrics import METRICS
from chaosctl.experiment.model import SIDES
from chaosctl.recording.files.measurements import REGION_PREFIX
from chaosctl.recording.files.search_documents import (
    ColumnSummary,
    ColumnValue,
    ComparedMetric,
    CompareDocument,
    LabelPart,
    label_text,
)
from chaosctl.reports.searches.contrasts import (
    ComparedVariant,
    Contrast,
    counterpart,
    first_about,
    is_trade_off,
    main_contrasts,
)
from chaosctl.reports.wording.formatting import (
    OF_CLIENT_TIME,
    PHASE_LABELS,
    PRINTED_UNITS,
    SLICE_LABELS,
    format_median,
    join_nonempty,
    slice_label,
)
from chaosctl.search.seed_job import RUN_ERROR_VERDICT
from chaosctl.support.text import plural, printable

MAX_NAMES = 3
"""How many failed variants, or failed checks, one sentence names."""


WHY_UNCLEAR = "Any difference is negligible, or may be noise."


class _Wording(NamedTuple):
    """The phrases for the two variants of a sentence, as in "A was down for 3 s, and B for 2 s".

    `{}` is the value, and `{s}` in the full phrase is the ending of a plural.
    """

    full: str
    short: str


WORDINGS = {
    "availability": _Wording("served {} of the operations", "{}"),
    "throughput": _Wording("completed {} operations per second", "{}"),
    "latency-p50": _Wording("had a median latency of {}", "of {}"),
    "latency-p95": _Wording("had a p95 latency of {}", "of {}"),
    "latency-p99": _Wording("had a p99 latency of {}", "of {}"),
    "downtime": _Wording("was down for {}", "for {}"),
    "failover-time": _Wording("needed {} for the failover", "{}"),
    "detection-time": _Wording("suspected its leader after {}", "after {}"),
    "recovery-after-fault": _Wording("recovered in {}", "in {}"),
    "convergence-time": _Wording("took {} to make its slowest write visible everywhere", "{}"),
    "in-doubt-time": _Wording("left a participant in doubt for {}", "for {}"),
    "dual-leader-time": _Wording("had several leaders for {}", "for {}"),
    "lost-writes": _Wording("lost {} acknowledged write{s}", "{}"),
    "conflicting-writes": _Wording("acknowledged {} conflicting write{s}", "{}"),
    "stale-reads": _Wording("returned stale data in {} of its reads", "in {}"),
    "abort-rate": _Wording("aborted {} of its transactions", "{}"),
    "leader-changes": _Wording("had {} successful election{s}", "{}"),
    "tasks-recovered": _Wording("had to recover {} task{s} from its workers", "{}"),
    "messages-per-operation": _Wording("sent {} message{s} per operation", "{}"),
    "fsyncs-per-operation": _Wording("needed {} fsync{s} per operation", "{}"),
    "messages-per-election": _Wording("sent {} message{s} per election", "{}"),
}
"""A metric that is not listed here appears by its name."""


def sentences(document: CompareDocument) -> list[str]:
    """Return the answer, usually in two sentences. It covers each metric that the user named, and each failure."""
    if document["is_interrupted"]:
        return ["The comparison was interrupted, so it shows only the runs that had finished."]
    if len(document["columns"]) == 1:
        return []
    contrasts = main_contrasts(document)
    named = document["named_metrics"]
    too_few = _too_few_seeds(document)
    narrator = _Narrator(document["seeds"])
    lines: list[str] = []
    for metric_name in named:
        largest = first_about(metric_name, contrasts)
        if largest is None:
            lines += _without_difference(metric_name, document, has_enough_seeds=not too_few)
        else:
            # Several named metrics get one sentence each. A single one leaves room for what its difference costs.
            second = counterpart(largest, document) if len(named) == 1 else None
            lines += narrator.tell(largest, second)
    # The named metrics come first in `contrasts`. If none of them differs, we tell the main other difference.
    if contrasts and contrasts[0].metric_name not in named:
        first = contrasts[0]
        second = counterpart(first, document)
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
        subject = first.higher.label_part
        opening = f"With {_label_text(first.setting)}, " if first.setting else ""
        basis = "" if self._introduced else f" (medians of {self._seeds} seeds)"  # Only in the first sentence.
        yield f"{opening}{self._claim(first, subject)}{basis}."
        if second is None:
            return
        if second.setting != first.setting:
            opening = f"With {_label_text(second.setting)}, "
        elif is_trade_off(first, second):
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
        row = contrast.row
        one, other = contrast.variants_from(subject)
        value, other_value = self._value_text(one, row), self._value_text(other, row)
        first, second = self._introduce(one), self._introduce(other)
        if contrast.metric_name not in WORDINGS:
            what = join_nonempty(" ", contrast.metric_name, _scope_text(row))
            return f"{what} was {value} for {first.words}, and {other_value} for {second.words}"

        wording, other_wording = _wording(contrast.metric_name, one), _wording(contrast.metric_name, other)
        deed = wording.full.format(value, s=plural(one.value["median"], ""))
        deed = join_nonempty(" ", deed, _scope_text(row))
        # The short form needs the same verb for both variants, and can follow only a bare name.
        if other_wording == wording and second.words == _label_text([other.label_part]):
            other_deed = wording.short.format(self._stressed_value_text(other, row, beside=one))
        else:
            other_deed = other_wording.full.format(other_value, s=plural(other.value["median"], ""))
        return f"{first.words}{first.comma} {deed}, and {second.words}{second.comma} {other_deed}"

    def _stressed_value_text(self, variant: ComparedVariant, row: ComparedMetric, beside: ComparedVariant) -> str:
        """Return "none" for 0, "only 1 s" for less than half of the other value, and otherwise the plain value."""
        if self._is_none(variant.value, row):
            return "none"
        text = self._value_text(variant, row)
        return f"only {text}" if 0 < 2 * variant.value["median"] < beside.value["median"] else text

    def _value_text(self, variant: ComparedVariant, row: ComparedMetric) -> str:
        value = variant.value
        coverage = f" (in {value['seeds']} of {self._seeds} seeds)" if value["seeds"] < self._seeds else ""
        return format_median(value, _unit_after_value(row), at_least="at least") + coverage

    def _is_none(self, value: ColumnValue, row: ComparedMetric) -> bool:
        """Return whether "none" can stand for a value: a count or a share that is exactly 0 in all seeds."""
        if _unit_after_value(row) in PRINTED_UNITS or value["seeds"] < self._seeds:
            return False
        is_exact = not value["at_least"] and not value["upper_bound"]
        return is_exact and value["median"] == value["max"] == 0

    def _introduce(self, variant: ComparedVariant) -> _Mention:
        """Return the words for a variant, and remember that the reader now knows it."""
        label = _label_text([variant.label_part])
        if label == "none":  # The sentences use this word for a value of 0.
            label = 'the variant "none"'
        is_new = variant.column not in self._introduced
        self._introduced.append(variant.column)
        if is_new and "fail" in variant.column["verdicts"]:
            return _Mention(f"{label}, which {_failure_text(variant.column)}", comma=",")
        return _Mention(label)


def _unit_after_value(row: ComparedMetric) -> str:
    return "" if row["metric"] == "throughput" else row["unit"]  # The wording of throughput has its unit.


def _wording(metric_name: str, variant: ComparedVariant) -> _Wording:
    if metric_name == "availability" and variant.column["is_closed_loop"]:
        return _Wording(f"was available for {{}} {OF_CLIENT_TIME}", "for {}")
    return WORDINGS[metric_name]


def _scope_text(row: ComparedMetric) -> str:
    """Return "on the minority side" or "in region eu during faults"."""
    words = []
    for part in row["slice"]:
        if part in SIDES:
            words.append(f"on the {slice_label(part)}")
        elif part.startswith(REGION_PREFIX):
            words.append(f"in {part}")
        else:
            words.append(f"({SLICE_LABELS.get(part, part)})")
    if row["phase"] != "all":
        words.append(PHASE_LABELS[row["phase"]])
    return " ".join(words)


def _label_text(label: Sequence[LabelPart]) -> str:
    """Return "tcc and hotspot=1". The name of a pattern needs no key."""
    texts = []
    for part in label:
        setting = part["value"] if part["key"] == "pattern" else label_text([part])
        texts.append(setting.replace('"', ""))  # Only TOML needs the quotes.
    return " and ".join(texts)


def _failure_text(column: ColumnSummary) -> str:
    """Return words such as "failed the linearizable check". If only some seeds failed, add "in 2 of 9 seeds"."""
    failed = column["verdicts"]["fail"]
    seeds = sum(column["verdicts"].values())
    # Name only what all failed seeds have violated. A missed threshold is listed under the name of its metric.
    always = [name for name, count in column["violated"].items() if count == failed]
    checks = [name for name in always if name not in METRICS]
    names, noun = (checks, "check") if checks else (always, "threshold")
    what = ""
    if len(names) > MAX_NAMES:
        what = f"{len(names)} {plural(len(names), noun)}"
    elif names:
        what = f"the {_listed(names)} {plural(len(names), noun)}"
    how_often = f"in {failed} of {seeds} seeds" if failed < seeds else ""
    return join_nonempty(" ", "failed", what, how_often)


def _listed(names: Sequence[str]) -> str:
    if len(names) > MAX_NAMES:
        names = [*names[:MAX_NAMES], f"{len(names) - MAX_NAMES} more"]
    *others, last = names
    return join_nonempty(" and ", ", ".join(others), last)


def _without_difference(metric_name: str, document: CompareDocument, *, has_enough_seeds: bool) -> Iterator[str]:
    """Say why a metric that the user named shows no difference."""
    compared: list[ColumnValue] = []
    for row in document["metrics"]:
        values = [value for value in row["values"] if value]
        if row["metric"] == metric_name and len(values) > 1:
            compared += values
    if not compared:
        yield f"{metric_name} was not compared: fewer than two variants measured it."
    elif any(value["at_least"] for value in compared):
        yield f"No difference in {metric_name} is proven: some of its medians are only lower bounds."
    elif has_enough_seeds:
        yield f"The medians of {metric_name} do not clearly differ. {WHY_UNCLEAR}"


def _too_few_seeds(document: CompareDocument) -> str:
    """Return a sentence if some variant has too few usable runs to prove a difference."""
    needed, seeds = document["seeds_needed"], document["seeds"]
    if seeds < needed:
        count = "1 seed is" if seeds == 1 else f"{seeds} seeds are"
        # We suggest two seeds more than are needed now. With more seeds, more metrics vary, and each of those metrics
        # is another statistical test, which raises the number of seeds that we need.
        return f"{count} too few to tell a difference from noise. Use --seeds {needed + 2} or more."
    usable = min(
        sum(column["verdicts"].values()) - column["verdicts"].get(RUN_ERROR_VERDICT, 0) - column["disturbed"]
        for column in document["columns"]
    )
    if usable < needed:
        return f"Only {usable} of {seeds} runs of one variant ended undisturbed: too few to find all differences."
    return ""
