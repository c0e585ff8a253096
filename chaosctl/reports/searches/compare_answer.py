"""The answer of a comparison: the largest difference that a client can feel, and what the better variant pays for it.

    eventual lost 46 acknowledged writes, and multi-paxos 0.
    But multi-paxos was down for 1.49 s on the minority side, and eventual for < 0.07 s.

`search/compare/differences.py` finds the differences. This module ranks them: data comes first, then downtime,
availability, latency and throughput. Within one metric, the larger difference comes first.
"""

import math
from collections import Counter
from collections.abc import Sequence
from typing import NamedTuple

from chaosctl.analysis.checks.evidence import count_text
from chaosctl.analysis.facts.run.phases import ALL, FAULTS
from chaosctl.analysis.metrics import ANOMALY_METRICS, INTERNAL_WORK, METRICS, measures_damage
from chaosctl.experiment.model import SIDES
from chaosctl.recording.files.search_documents import ColumnSummary, ColumnValue, ComparedMetric, CompareDocument
from chaosctl.reports.wording.formatting import PHASE_LABELS, slice_label
from chaosctl.reports.wording.metric_names import MEASURED_UNITS, metric_noun
from chaosctl.reports.wording.numbers import TIMED_OUT, at_least_text, bounds_text, quantity_text
from chaosctl.support.text import as_sentence, printable

CLIENT_METRICS = ("downtime", "availability", "latency-p50", "latency-p95", "throughput")
FELT_METRICS = (*ANOMALY_METRICS, *CLIENT_METRICS)
"""What a client can feel, the most important first."""

DESIGN_METRICS = ("decision-latency", "convergence-time", "in-doubt-time", "failover-time")

SENTENCES = {
    "lost-writes": "{worse} lost {bad} acknowledged {writes}{scope}, and {better} {good}.",
    "stale-reads": "{worse} returned stale data in {bad} of its reads{scope}, and {better} in {good}.",
    "downtime": "{worse} was down for {bad}{scope}, and {better} for {good}.",
    "availability": "{worse} completed {bad} of the requests{scope}, and {better} {good}.",
}
ANY_SENTENCE = "{the} {noun}{scope} was {bad} with {worse}, and {good} with {better}."
TIMEOUT_SENTENCE = "{worse} had requests that timed out{scope}, whereas the {noun} of {better} was {good}."


class Contrast(NamedTuple):
    """One metric in two variants. `worse` and `better` are the numbers of their columns."""

    row: ComparedMetric
    worse: int
    better: int
    is_proven: bool

    @property
    def metric(self) -> str:
        return self.row["metric"]


class Conclusion(NamedTuple):
    """The sentences of a comparison, and the differences that they quote."""

    text: str
    contrasts: Sequence[Contrast] = ()


def answer_of(document: CompareDocument, names: Sequence[str]) -> Conclusion:
    """Return at most two sentences. `names` has a name for each variant.

    A variant that did not pass is never left out, because a system that loses data often has the best numbers.
    """
    if document["is_interrupted"]:
        return Conclusion("The comparison was interrupted, so it shows only the runs that had finished.")
    named = document["named_metrics"]
    ranked = _ranked_contrasts(document)
    asked_for = [each for each in ranked if each.metric in (*FELT_METRICS, *named)]
    worst = _worst_column(document)
    if worst is not None and not (ranked and _explains(ranked[0], document["columns"][worst], document)):
        loser, opening = worst, _verdict_sentence(document["columns"][worst], names[worst], document["seeds"])
        quoted = seconds = asked_for[:1]
    elif len(names) == 1:
        return Conclusion(f"{names[0]} passed, and is the only variant.")
    elif not any(each.metric == "lost-writes" for each in ranked) and (loss := _rare_loss(document, names)):
        loser, opening = None, loss
        quoted = seconds = asked_for[:1]
    elif named and not asked_for:
        return Conclusion(printable(f"No variant was clearly better, for clients or in {', '.join(named)}."))
    elif not ranked:
        return Conclusion("No variant was clearly better than another.")
    elif ranked[0].metric in INTERNAL_WORK:
        loser, opening = None, "For clients, no variant was clearly better."
        quoted = seconds = ranked[:1]
    else:
        loser, opening = ranked[0].worse, _contrast_sentence(ranked[0], document, names)
        seconds = _counterparts(ranked, named)[:1]
        quoted = [ranked[0], *seconds]
    sentences = [_contrast_sentence(each, document, names, is_reversal=each.better == loser) for each in seconds]
    if not sentences and not any(each.metric in ("downtime", "availability") for each in ranked):
        sentences = _shared_availability(document)
    return Conclusion(printable(" ".join([opening, *sentences])), quoted)


def _rare_loss(document: CompareDocument, names: Sequence[str]) -> str:
    """Return a sentence if one variant has lost writes and another has not, even if the medians do not differ."""
    for row in document["metrics"]:
        if (row["metric"], row["phase"]) == ("lost-writes", ALL) and not row["slice"]:
            most_lost = {name: value["max"] for name, value in zip(names, row["values"], strict=True) if value}
            intact = [name for name, count in most_lost.items() if not count]
            if intact and any(most_lost.values()):
                worst = max(most_lost, key=most_lost.__getitem__)
                writes = count_text(int(most_lost[worst]), "acknowledged write")
                return f"{worst} lost {writes} in its worst run, and {intact[0]} none in any run."
    return ""


def _shared_availability(document: CompareDocument) -> list[str]:
    """Return a sentence on what clients got, for variants whose availability does not differ."""
    for row in document["metrics"]:
        if (row["metric"], row["phase"]) == ("availability", ALL) and not row["slice"] and all(row["values"]):
            lowest = min(_median(row, column) for column in range(len(row["values"])))
            opening = "With each variant, about" if len(row["values"]) > 1 else "About"
            return [f"{opening} {quantity_text(lowest, 'share')} of the requests succeeded."]
    return []


def _ranked_contrasts(document: CompareDocument) -> list[Contrast]:
    """Return the differences of the whole run and of the faults, the most important first."""
    contrasts = []
    for difference in document["differences"] + document["unproven_differences"]:
        row = document["metrics"][difference["metric"]]
        higher, lower = difference["higher"], difference["lower"]
        worse, better = (higher, lower) if row["better"] == "lower" else (lower, higher)
        if row["better"] and row["phase"] in (ALL, FAULTS):
            contrasts.append(Contrast(row, worse, better, is_proven=difference in document["differences"]))
    # Of two variants that are equally good in a metric, the one to name is that which loses less often elsewhere.
    defeats = Counter(contrast.worse for contrast in contrasts if contrast.metric in FELT_METRICS)
    order = [*FELT_METRICS, *document["named_metrics"], *DESIGN_METRICS, *document["highlight"]]

    def rank(contrast: Contrast) -> tuple[float, ...]:
        row, worse, better, _is_proven = contrast
        place = order.index(contrast.metric) if contrast.metric in order else len(order)
        if _is_tolerated(contrast, document):
            place = len(FELT_METRICS)
        is_internal = contrast.metric in INTERNAL_WORK and contrast.metric not in document["named_metrics"]
        # The first part of a label is what the user compares, and the others are the conditions.
        is_of_condition = document["columns"][worse]["label"][0] == document["columns"][better]["label"][0]
        # The total downtime leaves out the clients that a partition has isolated, so each side ranks as high.
        is_part = bool(row["slice"]) and contrast.metric != "downtime"
        size = abs(_median(row, worse) - _median(row, better))
        return is_internal, place, is_of_condition, row["phase"] != ALL, is_part, -size, defeats[better]

    return sorted(contrasts, key=rank)


def _median(row: ComparedMetric, column: int) -> float:
    value = row["values"][column]
    assert value, "a difference needs two values"
    return value["median"]


def _is_tolerated(contrast: Contrast, document: CompareDocument) -> bool:
    """Return whether this is an anomaly that the better variant has too, without failing: the designs allow it."""
    has_failed = "fail" in document["columns"][contrast.better]["verdicts"]
    return contrast.metric in ANOMALY_METRICS and _median(contrast.row, contrast.better) > 0 and not has_failed


def _counterparts(ranked: Sequence[Contrast], named: Sequence[str]) -> list[Contrast]:
    """Return the differences that may follow the first one, the best first.

    If the same metric is the other way round elsewhere, as on the other side of a partition, the first one alone would
    mislead. Next come the metrics that the user has named, and the price that clients pay for the better variant.
    After damage to the data, any difference that clients of the same two variants feel will do.
    """
    first, *others = ranked
    asked_for = [each for each in others if each.metric in named and first.metric not in named]
    costs = [each for each in others if (each.worse, each.better) == (first.better, first.worse)]
    opposites = [each for each in costs if each.metric == first.metric]
    if first.metric in ANOMALY_METRICS:
        costs += [each for each in others if (each.worse, each.better) == (first.worse, first.better)]
    return opposites + asked_for + [each for each in costs if each.metric in CLIENT_METRICS]


def cell_text(row: ComparedMetric, column: int, seeds: int) -> str:
    """Return the median of one variant, or "-" if it has none. `seeds` is how many seeds ran."""
    value, unit = row["values"][column], row["unit"]
    if value is None:
        return "-"
    if value["at_least"]:
        text = TIMED_OUT if value.get("timed_out") else at_least_text(value["median"], unit)
    elif measures_damage(row["metric"]) and not value["median"] and value["max"]:  # It would hide a rare loss.
        text = f"0, at worst {quantity_text(value['max'], unit)}"
    elif value["upper_bound"]:
        text = bounds_text((value["lower_bound"], max(value["lower_bound"], value["upper_bound"])), unit)
    else:
        text = quantity_text(_median_in_whole_numbers(value, unit), unit)
    return text if value["seeds"] == seeds else f"{text} ({value['seeds']} of {seeds} seeds)"


def _median_in_whole_numbers(value: ColumnValue, unit: str) -> float:
    """Return the median, but no half of something that is counted, such as 0.5 lost writes.

    With an even number of seeds, any value between the two in the middle is a median. Rounding up hides no damage.
    """
    is_count = unit not in MEASURED_UNITS and value["min"] % 1 == value["max"] % 1 == 0
    return math.ceil(value["median"]) if is_count and value["median"] % 1 == 1 / 2 else value["median"]


def _contrast_sentence(
    contrast: Contrast, document: CompareDocument, names: Sequence[str], *, is_reversal: bool = False
) -> str:
    row = contrast.row
    bad, good = (cell_text(row, column, document["seeds"]) for column in (contrast.worse, contrast.better))
    scope = [f" on the {part} side" if part in SIDES else f" for {slice_label(part)}" for part in row["slice"]]
    if row["phase"] != ALL:
        scope.append(f" {PHASE_LABELS[row['phase']]}")
    worse = row["values"][contrast.worse]
    template = TIMEOUT_SENTENCE if worse and worse.get("timed_out") else SENTENCES.get(contrast.metric, ANY_SENTENCE)
    return (f"But {template}" if is_reversal else template).format(
        the="the" if is_reversal else "The",
        noun=metric_noun(contrast.metric, row["unit"]),
        scope="".join(scope),
        worse=names[contrast.worse],
        better=names[contrast.better],
        bad=bad,
        good="none" if good == "0" else good,
        writes="write" if bad == "1" else "writes",
    )


# Variants that did not pass.


def worst_verdict(column: ColumnSummary) -> str:
    """Return "error", "fail", "unknown" or "pass". A variant without any finished run has an error."""
    return next((each for each in ("error", "fail", "unknown", "pass") if each in column["verdicts"]), "error")


def only_missed_limits(column: ColumnSummary) -> str:
    """Return the metrics whose thresholds have failed a variant in which no check has failed, or else ""."""
    has_only_metrics = worst_verdict(column) == "fail" and METRICS.keys() >= column["violated"].keys()
    return ", ".join(column["violated"]) if has_only_metrics else ""


def _worst_column(document: CompareDocument) -> int | None:
    """Return the number of the variant that most needs an explanation, or None if all have passed as expected."""
    severities = [_severity(column) for column in document["columns"]]
    return severities.index(max(severities)) if any(max(severities)) else None


def _severity(column: ColumnSummary) -> tuple[bool, bool, bool]:
    has_failed_check = any(name not in METRICS for name in column["violated"])
    return bool(column["exit_code"]), has_failed_check, worst_verdict(column) != "pass"


def _explains(contrast: Contrast, worst: ColumnSummary, document: CompareDocument) -> bool:
    """Return whether a difference tells of damage in a variant that has failed as badly as the worst one."""
    is_damage = contrast.metric in ANOMALY_METRICS and not _is_tolerated(contrast, document)
    loser = document["columns"][contrast.worse]
    return is_damage and worst_verdict(loser) == "fail" and _severity(loser) == _severity(worst)


def _verdict_sentence(column: ColumnSummary, name: str, seeds: int) -> str:
    verdict = worst_verdict(column)
    for reason in column["died"].values():
        return f"{name} crashed a worker process: {as_sentence(reason)}"
    if verdict == "pass":
        return f"{name} is expected to fail, but these faults exposed no bug in it."
    if missed := only_missed_limits(column):
        is_intact = not any(map(measures_damage, column["violated"]))
        return f"{name} {'passed its checks of the data, but ' if is_intact else ''}missed its limit on {missed}."
    example = column["why"][verdict]
    what = {"error": "could not run", "fail": "failed", "unknown": "was inconclusive"}[verdict]
    seed = f" with seed {example['seed']}" if seeds > 1 else ""
    return f"{name} {what}{seed}: {as_sentence(example['claim'])}"
