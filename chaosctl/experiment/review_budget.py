"""The budget of a design review: its thresholds, each of which holds under each fault, on a normal day, or in a year.

    "downtime < 5s"                       under each fault
    "latency-p99 < 50ms before faults"    on a normal day
    "availability >= 99.99% per year"     in a year

The ordinary loader validates all of them. Only the first kind stays in the experiment of a design.
"""

import re
from collections.abc import Sequence
from copy import deepcopy

from chaosctl.experiment.model import Threshold
from chaosctl.experiment.short_forms import ASCII_OPERATORS, THRESHOLD_SYNTAX, YEARLY_SYNTAX, thresholds_in
from chaosctl.experiment.toml.diagnostics import Diagnostics
from chaosctl.experiment.values import TomlTable

YEARLY_EXAMPLE = "availability >= 99.99% per year"


def is_yearly(threshold: Threshold) -> bool:
    return re.match(YEARLY_SYNTAX, threshold.text) is not None


def is_about_normal_day(threshold: Threshold) -> bool:
    return threshold.phase == "before"


def as_one_run(data: TomlTable, diagnostics: Diagnostics) -> TomlTable:
    """Return a copy of a design that the ordinary loader can validate: it has no year, and a time before its faults."""
    data = deepcopy(data)
    thresholds = thresholds_in(data)
    for number, text in _yearly_texts(data).items():
        comparison = re.sub(YEARLY_SYNTAX, r"\1", text)
        if problem := _yearly_error(comparison):
            diagnostics.add(("expect", "thresholds", number), problem)
            diagnostics.raise_if_any()
        thresholds[number] = comparison
    for fault in data["faults"]:
        if "when" not in fault:
            fault["at"] = "1s"  # Any time will do, because a review chooses it anew for each run.
    return data


def take_budget(data: TomlTable, validated: Sequence[Threshold]) -> list[Threshold]:
    """Return all thresholds with their texts as written, and leave in `data` only those that hold under each fault."""
    texts = _yearly_texts(data)
    budget = [each.with_text(texts.get(number, each.text)) for number, each in enumerate(validated)]
    written = thresholds_in(data)
    for number, threshold in reversed(list(enumerate(budget))):
        if is_yearly(threshold) or is_about_normal_day(threshold):
            del written[number]
    return budget


def _yearly_texts(data: TomlTable) -> dict[int, str]:
    texts = {}
    for number, text in enumerate(thresholds_in(data)):
        if isinstance(text, str) and re.match(YEARLY_SYNTAX, text):
            texts[number] = text.translate(ASCII_OPERATORS).strip()
    return texts


def _yearly_error(comparison: str) -> str:
    example = f'as in "{YEARLY_EXAMPLE}"'
    parts = re.match(THRESHOLD_SYNTAX, comparison)
    if not parts:
        return f"must compare the availability with a bound, {example}."
    metric, operator, _bound, *scope = parts.groups()
    if metric != "availability":
        return f"only the availability has a limit per year, {example}. Any other limit holds for each fault."
    if any(scope):
        return f"a year counts all requests of all clients, so it has no other scope, {example}."
    if operator not in (">", ">="):
        return f"must give the lowest availability that you accept, {example}."
    return ""
