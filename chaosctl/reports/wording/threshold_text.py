"""The name of a threshold in every report, which is its condition, such as "availability >= 90% during faults"."""

from chaosctl.experiment.model import SIDES
from chaosctl.recording.files.verdict_document import ThresholdResult
from chaosctl.reports.wording.formatting import PHASE_LABELS, format_limit, join_nonempty
from chaosctl.support.text import printable


def threshold_text(threshold: ThresholdResult, unit: str) -> str:
    """Return a threshold as the user wrote it. If that was a table, return the string that means the same."""
    if threshold.text:
        return printable(threshold.text)
    low, high = (_limit_text(limit, unit) for limit in (threshold.min, threshold.max))
    or_equal = "" if threshold.strict else "="
    if low == high:
        comparison = f"== {low}"
    else:
        comparison = join_nonempty(" and ", low and f">{or_equal} {low}", high and f"<{or_equal} {high}")
    return printable(join_nonempty(" ", threshold.metric, comparison, scope_text(threshold)))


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


def _limit_text(limit: float | None, unit: str) -> str:
    return "" if limit is None else format_limit(limit, unit).replace(" ", "")
