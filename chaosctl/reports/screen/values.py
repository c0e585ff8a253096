"""Writes the measurements of a run, so that a quantity has the same text wherever a report shows it."""

from chaosctl.analysis.metrics.outages import outages_of
from chaosctl.analysis.verdict.thresholds import region_of, threshold_of
from chaosctl.recording.files.measurements import MeasuredValue
from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.recording.files.verdict_document import ThresholdResult
from chaosctl.reports.wording.numbers import at_least_text, bounds_text

NOT_MEASURED = "not measured"

PHASE_HEADINGS = {"before": "before", "faults": "during faults", "after": "after", "all": "whole run"}


def measured_text(run: StoredRun, metric: str, measured: MeasuredValue | ThresholdResult | None) -> str:
    """Return one value of a metric with the sign of its doubt, or "" if there is no value.

    If a threshold has got the value of the worst region, the text names it, as in "3.01–3.05 s in west".
    """
    if measured is None or measured.value is None or run.metrics is None:
        return ""
    text = number_text(run, metric, measured, run.metrics[metric].unit if metric in run.metrics else "")
    if isinstance(measured, ThresholdResult) and (region := _worst_region(run, measured)):
        return f"{text} in {region}"
    return text


def left_out_words(run: StoredRun, threshold: ThresholdResult) -> str:
    """Return whose outage a threshold on the downtime of the system has not counted, or "" if all clients count."""
    is_of_system = threshold.metric == "downtime" and not threshold.side and not threshold.region
    if not is_of_system or threshold.value is None or run.experiment.workload.regions:
        return ""
    return "without the isolated minority" if outages_of(run.recording).has_isolated_clients else ""


def _worst_region(run: StoredRun, threshold: ThresholdResult) -> str:
    if threshold.region or run.metrics is None:
        return ""
    region = region_of(threshold_of(threshold), run.metrics, run.experiment.workload.regions) or ""
    measured = run.metrics.find(
        threshold.metric, phase=threshold.phase, f=threshold.f or "", region=region, fault=threshold.fault or ""
    )
    # The stored verdict is what counts, and it may have been based on another value.
    return region if measured and measured.bounds == threshold.bounds else ""


def number_text(run: StoredRun, metric: str, measured: MeasuredValue | ThresholdResult, unit: str) -> str:
    """Return a value, with the digits that the thresholds on its metric need. The run need not have ended."""
    thresholds = [each for each in run.thresholds if each.metric == metric]
    limits = [limit for each in thresholds for limit in (each.min, each.max) if limit is not None]
    value = measured.value or 0
    if isinstance(measured, MeasuredValue) and metric == "availability" and measured.is_lower_bound:
        return bounds_text((value, measured.extra["at_most"]), unit, limits)
    if measured.is_lower_bound:
        return at_least_text(min(measured.bounds, default=value), unit, limits)
    return bounds_text(measured.bounds or (value, value), unit, limits)
