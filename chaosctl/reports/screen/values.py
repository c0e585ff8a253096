"""Writes the measurements of a run, so that a quantity has the same text wherever a report shows it."""

from chaosctl.recording.files.measurements import MeasuredValue
from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.recording.files.verdict_document import ThresholdResult
from chaosctl.reports.wording.numbers import at_least_text, bounds_text, value_text

NOT_MEASURED = "not measured"

PHASE_HEADINGS = {"before": "before", "faults": "during faults", "after": "after", "all": "whole run"}


def measured_text(run: StoredRun, metric: str, measured: MeasuredValue | ThresholdResult | None) -> str:
    """Return one value of a metric with the sign of its doubt, or "" if there is no value."""
    if measured is None or measured.value is None or run.metrics is None:
        return ""
    unit = run.metrics[metric].unit if metric in run.metrics else ""
    thresholds = [each for each in run.thresholds if each.metric == metric]
    limits = [limit for each in thresholds for limit in (each.min, each.max) if limit is not None]
    bounds = measured.bounds
    if isinstance(measured, MeasuredValue) and metric == "availability" and measured.is_lower_bound:
        return bounds_text((measured.value, measured.extra["at_most"]), unit, limits)
    if measured.is_lower_bound:
        return at_least_text(min(bounds, default=measured.value), unit, limits)
    if not bounds:
        return value_text(measured.value, unit, limits)
    return bounds_text(bounds, unit, limits)
