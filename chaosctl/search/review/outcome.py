"""What one occurrence of a fault costs at its real length and rate, as a pure function of one run.

If the run is steady at its end, the skipped rest of the fault counts like its window. If it is not, the run proves only
lower bounds.
"""

import math
from functools import cached_property
from operator import attrgetter
from typing import NamedTuple

from chaosctl.analysis.facts.phases import Phases
from chaosctl.analysis.metrics import measure
from chaosctl.analysis.metrics.consistency import lost_writes
from chaosctl.analysis.metrics.demand import Slice
from chaosctl.analysis.metrics.outage_estimate import OutageEstimate
from chaosctl.analysis.metrics.outages import outages_of
from chaosctl.analysis.metrics.recovery_point import RecoveryPoint, SkippedTime, recovery_point_of
from chaosctl.analysis.verdict.inconclusive import coverage_gaps
from chaosctl.recording.calls import Call, workload_calls
from chaosctl.runner.result import RunResult
from chaosctl.search.review.document import DOWNTIME
from chaosctl.search.review.schedule import Schedule
from chaosctl.search.statistics import ALPHA, signed_rank_p_value
from chaosctl.support.grouping import grouped
from chaosctl.support.units import NS_PER_S, to_ns

WAITS = ("in-doubt-time", "convergence-time", "lock-hold-time")
"""The metrics besides downtime that measure the longest of some waits, each of which a fault can prolong."""

SLOWING_ALPHA = ALPHA / 50
"""The significance level of one cell, such that chance repeats a run in at most 5 % of the tables with 50 cells."""

SIGMAS = 3
"""A count from a sample is given with this many standard deviations, which cover 99.7 % of all samples."""


class Bounds(NamedTuple):
    """The least and the most that a value may be. `high` is infinite for a lower bound."""

    low: float
    high: float


class Outcome:
    """The harms of one run, at the real length of its fault."""

    def __init__(self, schedule: Schedule, run: RunResult) -> None:
        self.schedule = schedule
        self.verdict = run.verdict
        self.recording = run.recording
        self.gaps = coverage_gaps(run.recording)
        self.faults = Phases.of(run.recording).faults
        self._start_ns = self.faults[0].start_ns if self.faults else to_ns(schedule.start_s)
        until_ns = self._start_ns + to_ns(schedule.length_s - schedule.timeout_s)
        self._window = max(self._start_ns, until_ns - to_ns(schedule.window_s)), until_ns
        # Earlier requests may have failed because no leader was elected yet.
        self._calls = [call for call in workload_calls(run.recording) if call.ended_ns > self._start_ns]
        self._steady_calls = [call for call in self._calls if self._is_in_window(call.due_ns)]

    def _is_in_window(self, time_ns: int) -> bool:
        return self._window[0] <= time_ns < self._window[1]

    # Whether the window stands for the rest.

    @cached_property
    def is_conclusive(self) -> bool:
        """Whether the run shows the whole fault at the full rate, or stands for it. A thin load can hide a queue."""
        schedule = self.schedule
        if not schedule.saves_work:
            return True
        if "cpu" in schedule.design.data or schedule.injected.may_worsen_with_time():
            return False
        return self._fails_evenly() and not self._is_slowing() and not self._has_late_outage()

    def _fails_evenly(self) -> bool:
        """Return whether both halves of the window have the same ratio of failures, as far as chance allows."""
        half = len(self._steady_calls) // 2
        if not half:
            return False
        early, late = _failing_share(self._steady_calls[:half]), _failing_share(self._steady_calls[half:])
        mean = (early + late) / 2
        return abs(early - late) <= SIGMAS * math.sqrt(2 * mean * (1 - mean) / half)

    def _is_slowing(self) -> bool:
        """Return whether successes take longer in the second half of the window, as behind a queue that grows."""
        successes = [call for call in self._steady_calls if call.is_in_time]
        rises_ns = []
        for calls in grouped(successes, attrgetter("kind", "home", "region")).values():
            half = len(calls) // 2
            rises_ns += [calls[index + half].latency_ns - calls[index].latency_ns for index in range(half)]
        return signed_rank_p_value(rises_ns) <= SLOWING_ALPHA

    def _has_late_outage(self) -> bool:
        """Return whether an outage began after every timer had fired once. It may recur, as when leaders flap."""
        schedule, timers = self.schedule, self.schedule.timers
        calm_ns = self._start_ns + to_ns(schedule.operator_s + timers.lag_s + timers.longest_s + schedule.timeout_s)
        outages = [outage for region in self.regions for outage in self._outages(Slice(region=region))]
        return any(each.is_proven and calm_ns < each.earliest_start_ns < self._window[1] for each in outages)

    @property
    def _added_s(self) -> float:
        return self.schedule.skipped_s if self.is_conclusive else 0

    def _proven(self, low: float, high: float) -> Bounds:
        return Bounds(low, high if self.is_conclusive and not self.gaps else math.inf)

    # Times.

    @property
    def regions(self) -> list[str]:
        """The regions that have clients, or "" for all clients."""
        return list(dict.fromkeys(self.schedule.design.experiment.workload.regions)) or [""]

    def _outages(self, clients: Slice) -> list[OutageEstimate]:
        return outages_of(self.recording).counted_for_slice(clients)

    def _lasts(self, outage: OutageEstimate) -> bool:
        """Return whether an outage fills the window: requests failed in it, and none succeeded."""
        since_ns, until_ns = self._window
        has_failures = any(call.ended_ns > since_ns for call in outage.missed)
        return has_failures and outage.earliest_start_ns <= since_ns and until_ns <= outage.latest_end_ns

    def stays_down(self, region: str) -> bool:
        """Return whether a region may still be down when the fault of this run ends."""
        outages = self._outages(Slice(region=region))
        return any(each.is_proven and each.start_ns <= self._window[1] <= each.latest_end_ns for each in outages)

    def downtime(self, clients: Slice) -> Bounds:
        lows_s, highs_s = [0.0], []
        for outage in self._outages(clients):
            added_s = self._added_s if self._lasts(outage) else 0
            lows_s.append(outage.proven_s + added_s)
            highs_s.append(math.inf if outage.is_open else outage.gap_s + added_s)
        return self._proven(max(lows_s), max(highs_s, default=math.inf))

    @cached_property
    def waits(self) -> dict[str, Bounds]:
        """The other waits of a transaction or of the budget. One that outlasts every reaction ends with the fault."""
        timers = self.schedule.timers
        in_budget = {threshold.metric for threshold in self.verdict.thresholds}
        names = [name for name in WAITS if timers.subject.pattern.vulnerable_step or name in in_budget]
        metrics = measure(self.recording, names)
        waits = {}
        for name in names:
            measured = metrics.find(name)
            if measured is None or measured.value is None:
                continue
            low_s, high_s = measured.ends[0], math.inf if measured.is_lower_bound else measured.ends[1] or 0
            reaction_s = self.schedule.operator_s + timers.reaction_s
            retry_s = timers.subject.timeouts.retry_tolerance_s  # The repair falls at another point between retries.
            if self._added_s and low_s >= reaction_s:
                low_s += max(0, self._added_s - retry_s)
            if self._added_s and high_s >= reaction_s:
                high_s += self._added_s + retry_s
            waits[name] = self._proven(low_s, high_s)
        return waits

    @cached_property
    def _recovery_point(self) -> RecoveryPoint | None:
        return recovery_point_of(self.recording, SkippedTime(self._window, self._added_s))

    @property
    def rpo_s(self) -> Bounds | None:
        """None if the workload cannot show a lost write."""
        return self._recovery_point and self._proven(self._recovery_point.low_s, self._recovery_point.high_s)

    @property
    def loses_all_data(self) -> bool:
        return self._recovery_point is not None and self._recovery_point.is_all_data

    # Counts.

    def _weight(self, time_ns: int) -> float:
        """Return for how many real requests one at this time stands."""
        weight = self.schedule.weight(time_ns / NS_PER_S)
        if self._is_in_window(time_ns) and self._steady_calls:
            return weight + self._added_s * self.schedule.rate / len(self._steady_calls)
        return weight

    @property
    def failing_share(self) -> float:
        return _failing_share(self._steady_calls)

    @property
    def bad_minutes(self) -> Bounds:
        """The failed requests, divided by those of a minute. Where only some fail, the window is a sample of them."""
        failed_s = sum(self._weight(call.due_ns) for call in self._calls if not call.is_in_time) / self.schedule.rate
        variance = 0.0
        for calls in grouped(self._steady_calls, attrgetter("home", "region")).values():
            variance += len(calls) * _failing_share(calls) * (1 - _failing_share(calls))
        error_s = self._added_s * SIGMAS * math.sqrt(variance) / max(1, len(self._steady_calls))
        return self._proven(max(0, failed_s - error_s) / 60, (failed_s + error_s) / 60)

    @cached_property
    def lost_writes(self) -> Bounds:
        losses = lost_writes(self.recording)
        weights = [self._weight(write.time_ns) for write in losses.writes]
        error = SIGMAS * math.sqrt(sum(weight * (weight - 1) for weight in weights))
        low = max(losses.lost_count, math.floor(sum(weights) - error))
        if self.loses_all_data or losses.perhaps_count is None or (losses.unidentified and self.schedule.saves_work):
            return Bounds(low, math.inf)
        perhaps = losses.perhaps_count * max(weights, default=self.schedule.rate / self.schedule.thin_rate)
        return self._proven(low, math.ceil(sum(weights) + losses.unidentified + error + perhaps))

    @cached_property
    def harms(self) -> dict[str, Bounds]:
        """The downtime of the worst region, and the other waits."""
        return {DOWNTIME: self.worst_downtime(Slice()), **self.waits}

    def worst_downtime(self, clients: Slice) -> Bounds:
        """Return the downtime of these clients in their worst region, unless they are selected by their place."""
        if clients.region or clients.side or clients.node:
            return self.downtime(clients)
        by_region = [self.downtime(clients._replace(region=region)) for region in self.regions]
        return Bounds(max(each.low for each in by_region), max(each.high for each in by_region))


def _failing_share(calls: list[Call]) -> float:
    return sum(not call.is_in_time for call in calls) / len(calls) if calls else 0.0
