"""The name of a threshold in every report, which is its condition, such as "availability >= 90% during faults"."""

import re
from collections.abc import Iterable
from itertools import chain

from chaosctl.experiment.model import SIDES
from chaosctl.experiment.short_forms import THRESHOLD_SYNTAX
from chaosctl.recording.files.verdict_document import ThresholdResult
from chaosctl.reports.wording.formatting import PHASE_LABELS, join_nonempty
from chaosctl.reports.wording.metric_names import metric_noun
from chaosctl.reports.wording.numbers import limit_text
from chaosctl.support.text import printable


def threshold_text(threshold: ThresholdResult, unit: str) -> str:
    """Return a threshold as the user wrote it. If that was a table, return the string that means the same."""
    if threshold.text:
        return printable(threshold.text)
    low, high = (_compact_limit(limit, unit) for limit in (threshold.min, threshold.max))
    or_equal = "" if threshold.strict else "="
    if low == high:
        comparison = f"== {low}"
    else:
        comparison = join_nonempty(" and ", low and f">{or_equal} {low}", high and f"<{or_equal} {high}")
    return printable(join_nonempty(" ", threshold.metric, comparison, scope_text(threshold)))


def missed_threshold_clause(threshold: ThresholdResult, unit: str, value: str) -> str:
    """Return words such as "the downtime was 0.34–0.40 s, against a limit of 0.1 s", for the text of a `value`."""
    quantity = join_nonempty(" ", metric_noun(threshold.metric, unit), scope_text(threshold))
    return f"the {quantity} was {value}, against a limit of {missed_limit_text(threshold, unit)}"


def missed_limit_text(threshold: ThresholdResult, unit: str) -> str:
    """Return the limit that a threshold has missed, in the unit in which the user wrote it."""
    if written := re.match(THRESHOLD_SYNTAX, threshold.text):
        _metric, _operator, limit, *_scope = written.groups()
        return re.sub(r"(?<=\d)(?=[a-z%])", " ", re.sub(r"m$", "min", limit))
    if threshold.max is None or (threshold.min is not None and (threshold.value or 0) <= threshold.min):
        return limit_text(threshold.min or 0, unit)
    return limit_text(threshold.max, unit)


def limits_on(metric: str, thresholds: Iterable[ThresholdResult]) -> list[float]:
    """Return the limits on a metric, which a rounded value must not seem to cross."""
    pairs = [(threshold.min, threshold.max) for threshold in thresholds if threshold.metric == metric]
    return [limit for limit in chain(*pairs) if limit is not None]


def scope_text(threshold: ThresholdResult) -> str:
    """Return words such as "for write on the minority side", or "" for all requests of the whole run."""
    words = [f"for {part}" for part in (threshold.f, threshold.type, threshold.fault) if part]
    if threshold.side in SIDES:  # A side exists only during its fault, so the phase would add nothing.
        return " ".join([*words, f"on the {threshold.side} side"])
    if threshold.side:
        words.append(f"on {threshold.side}")
    if threshold.region:
        words.append(f"in {threshold.region}")
    if threshold.phase != "all":
        words.append(PHASE_LABELS[threshold.phase])
    return " ".join(words)


def _compact_limit(limit: float | None, unit: str) -> str:
    return "" if limit is None else limit_text(limit, unit).replace(" ", "")
