"""What one occurrence of a fault costs at its real length and rate, as a pure function of one run.

If the run is steady at its end, the skipped rest of the fault counts like its window. If it is not, the run proves only
lower bounds.
"""

import math
from collections.abc import Iterator
from functools import cached_property

from chaosctl.analysis.facts.run.phases import Phases
from chaosctl.analysis.metrics import measure
from chaosctl.analysis.metrics.consistency import lost_writes
from chaosctl.analysis.metrics.demand import Slice
from chaosctl.analysis.metrics.outage_estimate import OutageEstimate
from chaosctl.analysis.metrics.outages import outages_of
from chaosctl.analysis.metrics.recovery_point import RecoveryPoint, SkippedTime, recovery_point_of
from chaosctl.analysis.metrics.window import SIGMAS, SteadyWindow
from chaosctl.analysis.verdict.inconclusive import coverage_gaps
from chaosctl.analysis.verdict.permanent_damage import permanent_damage
from chaosctl.recording.calls import workload_calls
from chaosctl.runner.result import RunResult
from chaosctl.search.review.document import DOWNTIME
from chaosctl.search.review.schedule import CellSchedule
from chaosctl.search.review.year import CONVERGENCE
from chaosctl.search.statistics import ALPHA, ValueRange, signed_rank_p_value
from chaosctl.support.units import NS_PER_S, S_PER_MINUTE, to_ns

WAITS = ("in-doubt-time", CONVERGENCE, "lock-hold-time")
"""The metrics besides downtime that measure the longest of some waits, each of which a fault can prolong."""

SLOWING_ALPHA = ALPHA / 50
"""The significance level of one cell, such that chance repeats a run in at most 5 % of the tables with 50 cells."""


class CellOutcome:
    """The harms of one run, at the real length of its fault."""

    def __init__(self, schedule: CellSchedule, run: RunResult) -> None:
        self.schedule = schedule
        self.verdict = run.verdict
        self.recording = run.recording
        self.gaps = coverage_gaps(run.recording)
        self.permanent_damage = permanent_damage(run.recording, run.verdict)
        self.faults = Phases.of(run.recording).faults
        self._start_ns = self.faults[0].start_ns if self.faults else to_ns(schedule.start_s)
        until_ns = self._start_ns + to_ns(schedule.length_s - schedule.timeout_s)
        # The real repair falls at another point of each timeout, so the recovery can differ by a whole one.
        self._recovery_error_s = schedule.timers.longest_timeout_s if schedule.skipped_s else 0
        self.window = SteadyWindow(run.recording, max(self._start_ns, until_ns - to_ns(schedule.window_s)), until_ns)

    @cached_property
    def is_untouched(self) -> bool:
        """Whether the run has neither a fault nor a failed request, so that no outage hides between two requests."""
        return self.schedule.fault_keys is None and all(call.is_in_time for call in workload_calls(self.recording))

    # Whether the window stands for the rest.

    @cached_property
    def is_conclusive(self) -> bool:
        """Whether the run shows the whole fault at the full rate, or stands for it. A thin load can hide a queue."""
        schedule = self.schedule
        if not schedule.saves_work:
            return True
        if "cpu" in schedule.design.data or (schedule.injected and schedule.injected.may_worsen_with_time()):
            return False
        return self.window.fails_evenly() and not self.is_slowing and not self._has_late_outage()

    @property
    def is_slowing(self) -> bool:
        return signed_rank_p_value(self.window.latency_rises_ns()) <= SLOWING_ALPHA

    def _has_late_outage(self) -> bool:
        """Return whether an outage began after every timer had fired once. It may recur, as when leaders flap."""
        schedule, timers = self.schedule, self.schedule.timers
        calm_ns = self._start_ns + to_ns(schedule.operator_s + timers.lag_s + timers.longest_s + schedule.timeout_s)
        starts_ns = [outage.earliest_start_ns for outage in self._outages_of_regions() if outage.is_proven]
        return any(calm_ns < start_ns < self.window.until_ns for start_ns in starts_ns)

    @property
    def _added_s(self) -> float:
        return self.schedule.skipped_s if self.is_conclusive else 0

    def _proven(self, low: float, high: float) -> ValueRange:
        return ValueRange(low, high if self.is_conclusive and not self.gaps else math.inf)

    # Times.

    def _outages_of_regions(self) -> Iterator[OutageEstimate]:
        for region in self.schedule.design.regions:
            yield from outages_of(self.recording).counted_for_slice(Slice(region=region))

    @property
    def stays_down(self) -> bool:
        """Whether a region may still be down when the fault of this run ends."""
        return any(map(self.window.may_end_in, self._outages_of_regions()))

    @cached_property
    def harms(self) -> dict[str, ValueRange]:
        """The downtime of the worst region, and the other waits."""
        return {DOWNTIME: self.worst_downtime(Slice()), **self.waits}

    def worst_downtime(self, clients: Slice) -> ValueRange:
        """Return the downtime of these clients in their worst region, unless they are selected by their place."""
        if clients.region or clients.side or clients.node:
            return self.downtime(clients)
        by_region = [self.downtime(clients._replace(region=region)) for region in self.schedule.design.regions]
        return ValueRange(max(each.low for each in by_region), max(each.high for each in by_region))

    def downtime(self, clients: Slice) -> ValueRange:
        if self.is_untouched:
            return ValueRange(0, 0)
        lows_s, highs_s = [0.0], []
        for outage in outages_of(self.recording).counted_for_slice(clients):
            low_s, high_s = outage.proven_s, math.inf if outage.is_open else outage.gap_s
            if self._added_s and self.window.is_filled_by(outage):
                recovery_s = max(0, (outage.at_least[1] - self._start_ns) / NS_PER_S - self.schedule.length_s)
                low_s += self._added_s - min(recovery_s, self._recovery_error_s)
                high_s += self._added_s + self._recovery_error_s
            lows_s.append(low_s)
            highs_s.append(high_s)
        return self._proven(max(lows_s), max(highs_s, default=math.inf))

    @cached_property
    def waits(self) -> dict[str, ValueRange]:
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
            is_endless = name == CONVERGENCE and self.permanent_damage
            waits[name] = self._proven(low_s, math.inf if is_endless else high_s)
        return waits

    @cached_property
    def _recovery_point(self) -> RecoveryPoint | None:
        steady = self.window.since_ns, self.window.until_ns
        return recovery_point_of(self.recording, SkippedTime(steady, self._added_s))

    @property
    def rpo_s(self) -> ValueRange | None:
        """None if the workload cannot show a lost write."""
        return self._recovery_point and self._proven(self._recovery_point.low_s, self._recovery_point.high_s)

    @property
    def loses_all_data(self) -> bool:
        return self._recovery_point is not None and self._recovery_point.is_all_data

    # Counts.

    def _weight(self, time_ns: int) -> float:
        """Return for how many real requests one at this time stands."""
        weight = self.schedule.weight(time_ns / NS_PER_S)
        if time_ns in self.window and self.window.calls:
            return weight + self._added_s * self.schedule.design.rate / len(self.window.calls)
        return weight

    @property
    def bad_minutes(self) -> ValueRange:
        """The failed requests, divided by those of a minute. Those before the fault may have waited for a leader."""
        calls = [call for call in workload_calls(self.recording) if call.ended_ns > self._start_ns]
        failed_s = sum(self._weight(call.due_ns) for call in calls if not call.is_in_time) / self.schedule.design.rate
        error_s = self._added_s * self.window.failing_share_error + self._recovery_error_s * self.window.failing_share
        return self._proven(max(0, failed_s - error_s) / S_PER_MINUTE, (failed_s + error_s) / S_PER_MINUTE)

    @cached_property
    def lost_writes(self) -> ValueRange:
        losses = lost_writes(self.recording)
        weights = [self._weight(write.time_ns) for write in losses.writes]
        error = SIGMAS * math.sqrt(sum(weight * (weight - 1) for weight in weights))
        low = max(losses.lost_count, math.floor(sum(weights) - error))
        if self.loses_all_data or losses.perhaps_count is None or (losses.unidentified and self.schedule.saves_work):
            return ValueRange(low, math.inf)
        perhaps = losses.perhaps_count * max(weights, default=self.schedule.design.rate / self.schedule.thin_rate)
        return self._proven(low, math.ceil(sum(weights) + losses.unidentified + error + perhaps))
