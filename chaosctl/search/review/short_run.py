"""Simulates one run of a cell, and keeps what the projection needs of it."""

import math
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import pairwise
from typing import NamedTuple, Self

from chaosctl.analysis.facts.phases import Phases
from chaosctl.analysis.metrics import measure
from chaosctl.analysis.metrics.consistency import lost_writes
from chaosctl.analysis.metrics.vulnerable_step import trigger_for
from chaosctl.analysis.verdict.inconclusive import coverage_gaps
from chaosctl.experiment.values import TomlTable
from chaosctl.recording.calls import workload_calls
from chaosctl.recording.files.measurements import MeasuredValue
from chaosctl.recording.files.verdict_document import Verdict, VerdictDocument
from chaosctl.recording.recording import Recording
from chaosctl.runner.result import RunResult
from chaosctl.runner.search_runs import simulate_once
from chaosctl.search.review.document import LOSS_TIME
from chaosctl.search.review.long_times import Gaps, LongTimes
from chaosctl.search.review.projection import ValueRange
from chaosctl.search.seed_job import SeedJob, plan_of
from chaosctl.search.statistics import signed_rank_p_value
from chaosctl.support.units import NS_PER_S

DOWNTIME = "downtime"

LASTING_METRICS = (DOWNTIME, "in-doubt-time", "convergence-time", "lock-hold-time")
"""The metrics that measure the longest of some waits, each of which a fault can prolong. Only they are projected."""


class HarmKey(NamedTuple):
    """Names a harm, and the region of its clients, or "" for all."""

    name: str
    region: str = ""


class RequestFate(NamedTuple):
    """A request of the load that had not ended when the fault began."""

    due_s: float
    """Counted from the start of the fault."""
    has_failed: bool
    latency_ns: int
    route: tuple[str, str]
    """The kind of operation and the client's node. Requests with the same route take about equally long."""


@dataclass(frozen=True)
class ShortRun:
    """The result of one run."""

    verdict: VerdictDocument
    why_untested: str
    """Why the run does not show what the fault does, such as that the fault had no effect. Otherwise ""."""
    harms: dict[HarmKey, ValueRange]
    requests: list[RequestFate]
    lost_writes: ValueRange
    trigger: TomlTable | None
    """The `when` with which this fault would be sure to catch a transaction, if there is one."""

    @classmethod
    def simulate(cls, times: LongTimes, gaps: Gaps, seed: int) -> Self:
        """Raises RunError if the run cannot be carried out, and BadInput if its experiment is invalid."""
        run = simulate_once(plan_of(SeedJob(times.experiment_toml(gaps), seed)))
        recording = run.recording
        faults = Phases.of(recording).faults
        start_ns = faults[0].start_ns if faults else 0
        requests = []
        for call in workload_calls(recording):
            if call.ended_ns > start_ns:  # Earlier ones may have failed because no leader was elected yet.
                due_s = (call.due_ns - start_ns) / NS_PER_S
                requests.append(RequestFate(due_s, not call.is_in_time, call.latency_ns, (call.kind, call.home)))

        losses = lost_writes(recording)
        perhaps_count = math.inf if losses.perhaps_count is None else losses.perhaps_count
        return cls(
            verdict=run.verdict,
            why_untested=_why_untested(recording, times.fault_length_s(gaps)),
            harms={**dict(_measured_harms(run)), HarmKey(LOSS_TIME): _loss_time(recording)},
            requests=requests,
            lost_writes=ValueRange(losses.lost_count, losses.lost_count + perhaps_count),
            trigger=trigger_for(faults[0].row, recording) if faults else None,
        )

    def checks_with(self, result: Verdict) -> list[str]:
        return [name for name, check in self.verdict.checks.items() if check.result == result]

    def regions_down_for(self, seconds: float) -> list[str]:
        """Return the regions whose longest outage may have lasted this long."""
        return [key.region for key, harm in self.harms.items() if key.name == DOWNTIME and harm.high >= seconds]

    def failing_share(self, start_s: float, end_s: float) -> float:
        """Return the ratio of failures among the requests that were due in this time."""
        outcomes = [request.has_failed for request in self.requests if start_s <= request.due_s < end_s]
        return sum(outcomes) / len(outcomes) if outcomes else 0.0

    def slowing_p_value(self, start_s: float, end_s: float) -> float:
        """Return the p-value for the successes of this time becoming slower, from its first half to its second."""
        latencies_by_route: defaultdict[tuple[str, str], list[int]] = defaultdict(list)
        for request in self.requests:
            if start_s <= request.due_s < end_s and not request.has_failed:
                latencies_by_route[request.route].append(request.latency_ns)
        rises_ns = []
        for latencies_ns in latencies_by_route.values():
            half = len(latencies_ns) // 2
            rises_ns += [latencies_ns[index + half] - latencies_ns[index] for index in range(half)]
        return signed_rank_p_value(rises_ns)


def _why_untested(recording: Recording, fault_length_s: float) -> str:
    if gaps := coverage_gaps(recording):
        return gaps[0].reason
    fault, *_commands = Phases.of(recording).faults
    if fault.end_ns - fault.start_ns < round(fault_length_s * NS_PER_S) - 1:
        return "The fault began too late to last for its whole duration. Raise workload.rate."
    return ""


def _measured_harms(run: RunResult) -> Iterator[tuple[HarmKey, ValueRange]]:
    """Yield the downtime of each region, and the other waits of a transaction or of the budget."""
    recording = run.recording
    in_budget = {threshold.metric for threshold in run.verdict.thresholds}
    has_transactions = recording.info.contract.vulnerable_step is not None
    others = [name for name in LASTING_METRICS[1:] if has_transactions or name in in_budget]
    metrics = measure(recording, [DOWNTIME, *others])

    regions = [region for region in recording.info.regions if metrics.find(DOWNTIME, region=region)]
    keys = [HarmKey(DOWNTIME, region) for region in regions or [""]] + [HarmKey(name) for name in others]
    for key in keys:
        measured = metrics.find(key.name, region=key.region)
        if measured and measured.value is not None:
            yield key, _range_of(measured)


def _range_of(measured: MeasuredValue) -> ValueRange:
    low, high = measured.ends
    return ValueRange(low, math.inf if high is None else high)


def _loss_time(recording: Recording) -> ValueRange:
    """Return the time from the first lost write to the last.

    The run would have lost a write somewhat earlier or later too, had a client sent one. At each end, that may hide as
    much time as lies between any two successive lost writes.
    """
    losses = lost_writes(recording)
    times_s = sorted(write.time_ns / NS_PER_S for write in losses.writes)
    if losses.unidentified:  # The run does not show when they were sent.
        return ValueRange(0, math.inf)
    if not times_s:
        return ValueRange(0, 0)
    span_s = times_s[-1] - times_s[0]
    mean_pause_s = recording.info.end_ns / NS_PER_S / losses.samples
    widest_pause_s = max([mean_pause_s, *(later - earlier for earlier, later in pairwise(times_s))])
    return ValueRange(span_s, span_s + 2 * widest_pause_s)
