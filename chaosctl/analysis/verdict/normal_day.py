"""What a design costs while nothing is broken: its latency before the faults, in the region that waits longest.

A percentile of all clients would hide a remote region behind the local ones, so each region counts by itself.
"""

from collections.abc import Sequence
from operator import attrgetter
from typing import NamedTuple

from msgspec.structs import replace

from chaosctl.analysis.facts.run.phases import BEFORE
from chaosctl.analysis.metrics import load, measure
from chaosctl.analysis.metrics.demand import Sample, Slice, demand_of
from chaosctl.analysis.metrics.latencies import Latencies
from chaosctl.analysis.verdict.thresholds import judge_thresholds
from chaosctl.experiment.model import Threshold
from chaosctl.recording.calls import READ_ONLY_TXN
from chaosctl.recording.files.verdict_document import ThresholdResult, Verdict
from chaosctl.recording.recording import Recording
from chaosctl.support.grouping import grouped
from chaosctl.support.units import NS_PER_S


class RegionLatency(NamedTuple):
    """The latency of all operations that change something, as the metrics `latency-p50` and `latency-p99` count it."""

    p50_s: float
    p99_s: float
    region: str
    """Empty if the clients have no regions."""


def write_latency(recording: Recording) -> RegionLatency | None:
    """Return the latency before the faults in the region with the highest p99, or None if no write has one."""
    read_only = {*recording.info.load.read_only, READ_ONLY_TXN}
    writes = [sample for sample in _samples_before_faults(recording) if sample.call.kind not in read_only]
    by_region = []
    for region, samples in grouped(writes, attrgetter("call.region")).items():
        latencies = Latencies(samples, ended_by_repair=set(), was_any_served=True)
        p50, p99 = latencies.percentile(50), latencies.percentile(99)
        if p50 and p99:
            by_region.append(RegionLatency(p50.latency_ns / NS_PER_S, p99.latency_ns / NS_PER_S, region))
    return max(by_region, key=attrgetter("p99_s", "p50_s"), default=None)


def judge_normal_day(thresholds: Sequence[Threshold], recording: Recording) -> list[ThresholdResult]:
    """Return the result of each threshold in its worst region, unless it selects a region or a node itself."""
    metrics = measure(recording, dict.fromkeys(threshold.metric for threshold in thresholds))
    regions = sorted({sample.call.region for sample in _samples_before_faults(recording)} - {""})
    results = []
    for threshold in thresholds:
        if len(regions) > 1 and _holds_in_each_region(threshold):
            in_regions = [threshold.model_copy(update={"region": region}) for region in regions]
            worst = _worst(judge_thresholds(in_regions, metrics, recording))
            worst.set_reason(f"In {worst.region}: {worst.claim}", worst.detail)
            results.append(replace(worst, region=None))  # A result names the threshold as the file has it.
        else:
            results += judge_thresholds([threshold], metrics, recording)
    return results


def _holds_in_each_region(threshold: Threshold) -> bool:
    """Return whether a threshold is about what each client experiences. A throughput is a sum of all regions."""
    metric = load(threshold.metric)
    return "region" in metric.dimensions and metric.unit != "1/s" and not (threshold.region or threshold.side)


def _worst(results: Sequence[ThresholdResult]) -> ThresholdResult:
    verdict = Verdict.worst([each.result for each in results])
    deciding = [each for each in results if each.result == verdict]
    choose = min if deciding[0].max is None else max
    return choose(deciding, key=lambda each: each.value or 0)


def _samples_before_faults(recording: Recording) -> list[Sample]:
    return demand_of(recording).by_slice.get(Slice(BEFORE), [])
