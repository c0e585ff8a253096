"""Writes the measurements of a run, so that a quantity has the same text wherever a report shows it."""

from collections.abc import Sequence

from chaosctl.analysis.metrics.recovery_point import ALL_DATA
from chaosctl.analysis.verdict.thresholds import excludes_isolated_clients, region_of, threshold_of
from chaosctl.recording.files.measurements import MeasuredValue, RunMetrics
from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.recording.files.verdict_document import ThresholdResult
from chaosctl.reports.wording.numbers import TIMED_OUT, TIMED_OUT_AT_LIMIT, bounds_text
from chaosctl.reports.wording.threshold_text import limits_on

NOT_MEASURED = "not measured"
ALL_DATA_TEXT = "all data"
WITHOUT_ISOLATED = "without the isolated minority"

PHASE_HEADINGS = {"before": "before", "faults": "during faults", "after": "after", "all": "whole run"}


def measured_text(run: StoredRun, metric: str, measured: MeasuredValue | ThresholdResult | None) -> str:
    """Return one value of a metric with its bounds, or "" if there is no value.

    If a threshold has got the value of the worst region, the text names it, as in "3.01–3.05 s in west".
    """
    if measured is None or measured.value is None or run.metrics is None:
        return ""
    if any(value.extra.get(ALL_DATA) for value in run.metrics.values_of(metric)):  # Such a metric has one value.
        return ALL_DATA_TEXT
    text = number_text(run, metric, measured, run.metrics[metric].unit if metric in run.metrics else "")
    if isinstance(measured, MeasuredValue):
        return TIMED_OUT if measured.is_timeout else text
    source = _source_of(measured, run.metrics, run.experiment.workload.regions)
    text = TIMED_OUT_AT_LIMIT.format(text) if source.is_timeout else text
    return f"{text} in {source.region}" if source.region and not measured.region else text


def excluded_clients_text(run: StoredRun, threshold: ThresholdResult) -> str:
    """Return whose outage a threshold has not counted, or "" if all clients count."""
    is_excluding = excludes_isolated_clients(threshold, run.recording, run.experiment.workload.regions)
    return WITHOUT_ISOLATED if is_excluding else ""


def _source_of(threshold: ThresholdResult, metrics: RunMetrics, regions: Sequence[str]) -> MeasuredValue:
    """Return the value that a threshold has judged, or an empty one if the stored verdict was based on another."""
    side, f, fault = threshold.side or "", threshold.f or "", threshold.fault or ""
    region = region_of(threshold_of(threshold), metrics, regions) or ""
    measured = metrics.find(threshold.metric, phase=threshold.phase, side=side, f=f, region=region, fault=fault)
    return measured if measured and measured.bounds == threshold.bounds else MeasuredValue(None)


def number_text(run: StoredRun, metric: str, measured: MeasuredValue | ThresholdResult, unit: str) -> str:
    """Return a value, with the digits that the thresholds on its metric need. The run need not have ended."""
    limits = limits_on(metric, run.thresholds)
    value = measured.value or 0
    # A lower bound of a ratio would seem worse than it may be, so it gets its upper bound too, if that is known.
    if isinstance(measured, MeasuredValue) and unit == "share" and "at_most" in measured.extra:
        return bounds_text((value, measured.extra["at_most"]), unit, limits)
    return bounds_text(measured.bounds or (value, value), unit, limits, is_open=measured.is_lower_bound)
