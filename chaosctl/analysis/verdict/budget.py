"""The *budget* of a run on a running cluster is its limits on `downtime`. The run stops once one is exceeded.

The runner and the verdict both ask `judge_thresholds`, so they agree on what an outage is, and whose outages count.
"""

from bisect import bisect_left
from collections.abc import Iterable, Sequence
from dataclasses import replace
from operator import attrgetter

from chaosctl.analysis.findings.result import Verdict
from chaosctl.analysis.metrics import measure, measures_damage
from chaosctl.analysis.verdict.thresholds import judge_thresholds, threshold_of
from chaosctl.experiment.model import Threshold
from chaosctl.recording.files.verdict_document import ThresholdResult
from chaosctl.recording.recording import Recording

DOWNTIME = "downtime"

MIN_ROWS = 500
"""Even a slow load is judged by this many rows of its history, because a few failures could be chance.

The number is a choice, which trades the work of each look against its evidence. It decides only whether the run stops
early.
"""


def downtime_limits(thresholds: Iterable[Threshold]) -> list[Threshold]:
    """Return the thresholds that set a maximum for `downtime`."""
    return [each for each in thresholds if each.metric == DOWNTIME and each.max is not None]


def exceeded_limit(
    limits: Sequence[Threshold], prefix: Recording, since_ns: int, client_regions: Sequence[str] = ()
) -> ThresholdResult | None:
    """Return a limit that the lower bound of an outage exceeds in the recording so far, or None.

    Only the operations from `since_ns` on count, so the work does not grow with the length of the run. A limit counts
    even if a busy machine may be to blame, because the cluster's clients may be suffering all the same.
    """
    rows = prefix.operations
    first = min(bisect_left(rows, since_ns, key=attrgetter("time")), max(0, len(rows) - MIN_ROWS))
    recent = replace(prefix, operations=rows[first:])
    results = judge_thresholds(limits, measure(recent, [DOWNTIME]), recent, client_regions)
    missed = (each for each in results if each.result is Verdict.FAIL or each.is_suspected)
    return next(filter(_is_above_maximum, missed), None)


def outlasts_stop(threshold: ThresholdResult) -> bool:
    """Return whether a threshold is missed whatever the rest of a stopped run would have brought.

    The longest outage and the damage to the data can only grow.
    """
    can_only_grow = threshold.metric == DOWNTIME or measures_damage(threshold.metric)
    return can_only_grow and threshold.result is Verdict.FAIL and _is_above_maximum(threshold)


def _is_above_maximum(missed: ThresholdResult) -> bool:
    """Return whether a missed threshold has too high a value, and not too low a one."""
    minimum, _ = threshold_of(missed).allowed
    return missed.value is not None and missed.max is not None and missed.value >= minimum
