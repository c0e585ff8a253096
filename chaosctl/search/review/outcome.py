"""What one occurrence of a fault costs a design at the real length, and whether that meets the budget.

This is a pure function of the short runs. Times are projected (projection.py), and counts follow from times and rates,
because a line through the counts themselves would magnify their noise.
"""

import math
from collections.abc import Iterator, Mapping
from functools import cached_property
from itertools import accumulate
from typing import NamedTuple

from chaosctl.analysis.verdict.thresholds import threshold_of
from chaosctl.experiment.model import Threshold
from chaosctl.recording.files.verdict_document import ThresholdResult, Verdict
from chaosctl.search.review.document import LOSS_TIME
from chaosctl.search.review.long_times import Gaps, LongTimes
from chaosctl.search.review.projection import ProjectedTime, ValueRange, covering, project
from chaosctl.search.review.short_run import DOWNTIME, LASTING_METRICS, HarmKey, ShortRun
from chaosctl.search.statistics import ALPHA

LOST_WRITES = "lost-writes"

SLOWING_ALPHA = ALPHA / 50
"""The significance level of one cell, such that chance makes at most 5 % of the tables with 50 cells unknown."""


class Ruling(NamedTuple):
    """The result of one check, threshold or other condition, with a sentence on why it is not a pass."""

    result: Verdict
    why: str = ""


class _Stretch(NamedTuple):
    """A gap during the fault."""

    skipped_s: float
    """By how much it is longer in reality than in the longest run."""
    failing_share: float
    is_partial_outage: bool
    slowing_p_value: float


class RealOutcome:
    """The harms of a cell at its real length. `runs` are those of `gaps_to_simulate`, in that order."""

    def __init__(self, times: LongTimes, runs: Mapping[Gaps, ShortRun]) -> None:
        self.times = times
        self.runs = runs
        *_, self._longest_gaps = runs
        self._longest_run = runs[self._longest_gaps]
        self.is_projected = self._longest_gaps != times.real_gaps
        rate = times.design.experiment.rate
        assert rate, "every design of a review has a rate"
        self._rate = rate

    # Times.

    @cached_property
    def harms(self) -> dict[HarmKey, ProjectedTime | None]:
        """Each harm that any run has measured. It is None if the runs do not agree."""
        keys: dict[HarmKey, None] = {}
        for run in self.runs.values():
            keys |= dict.fromkeys(run.harms)
        return {key: self._project(key.name, [run.harms.get(key) for run in self.runs.values()]) for key in keys}

    def worst(self, name: str) -> ProjectedTime | None:
        """Return a harm for its worst region, or None if it is unknown for any."""
        by_region = [harm for key, harm in self.harms.items() if key.name == name]
        known = [harm for harm in by_region if harm]
        if not known or len(known) < len(by_region):
            return None
        seconds = ValueRange(max(each.seconds.low for each in known), max(each.seconds.high for each in known))
        return ProjectedTime(seconds, grows=any(each.grows for each in known))

    def _project(self, name: str, measured: list[ValueRange | None]) -> ProjectedTime | None:
        by_gaps = {gaps: each for gaps, each in zip(self.runs, measured, strict=True) if each}
        if len(by_gaps) < len(self.runs):
            return None
        if self.is_projected and name not in (DOWNTIME, LOSS_TIME):
            # A wait of the nodes is exact for its run, so it has no bounds that allow for another run.
            by_gaps = {gaps: each.widened(self.times.retry_tolerance_s) for gaps, each in by_gaps.items()}
        projected = project(by_gaps, self.times.real_gaps)
        if projected is None:
            return None
        if not self.is_projected:
            projected = projected._replace(grows=projected.seconds.high >= self.times.fault.duration_s)
        return projected._replace(seconds=self._as_far_as_proven(projected.seconds))

    def _as_far_as_proven(self, value: ValueRange) -> ValueRange:
        return value.without_upper_bound() if self._why_only_lower_bounds else value

    @cached_property
    def _why_only_lower_bounds(self) -> str:
        for run in self.runs.values():
            if run.why_untested:
                return run.why_untested
        if self.is_projected and self.times.may_worsen_unseen:
            return "Short runs prove no limit here, because a queue may fill, or a rare event come, much later."
        if self._is_slowing(SLOWING_ALPHA):
            return "Requests became ever slower during the fault, so they may time out later."
        return ""

    def _is_slowing(self, alpha: float) -> bool:
        """Return whether the latency kept rising in a gap that we have shortened, as behind a queue that grows."""
        return any(stretch.skipped_s and stretch.slowing_p_value <= alpha for stretch in self._stretches)

    @property
    def needs_longer_runs(self) -> bool:
        """Whether the runs disagree, or hint at a rising latency that they are too short to prove."""
        return None in self.harms.values() or (self._is_slowing(ALPHA) and not self._why_only_lower_bounds)

    # Counts.

    @property
    def failing_share(self) -> float:
        return max(stretch.failing_share for stretch in self._stretches)

    @property
    def is_partial_outage(self) -> bool:
        return any(stretch.is_partial_outage for stretch in self._stretches)

    @property
    def bad_minutes(self) -> ValueRange | None:
        """The failed requests, divided by the requests of a minute. An unknown outage fails an unknown number."""
        downtime = self.worst(DOWNTIME)
        if downtime is None:
            return None
        simulated_s = sum(request.has_failed for request in self._longest_run.requests) / self._rate
        minutes = (simulated_s + sum(each.failing_share * each.skipped_s for each in self._stretches)) / 60
        return ValueRange(minutes, math.inf if math.isinf(downtime.seconds.high) else minutes)

    @cached_property
    def _stretches(self) -> list[_Stretch]:
        """In the time that we skip, requests fail as they did in the second half of that gap.

        By then the system has reacted to the start of the gap. The last requests are left out, because they may have
        waited for its end.
        """
        run, gaps = self._longest_run, self._longest_gaps
        timeout_s = self.times.design.experiment.workload.timeout
        stretches = []
        for end_s, gap_s, real_gap_s in zip(accumulate(gaps), gaps, self.times.real_gaps, strict=True):
            steady_s = gap_s / 2 - timeout_s
            share = run.failing_share(end_s - gap_s / 2, end_s - timeout_s)
            is_partial_outage = share > 0 and not run.regions_down_for(steady_s)
            slowing_p_value = run.slowing_p_value(end_s - gap_s + self.times.settling_s, end_s - timeout_s)
            stretches.append(_Stretch(real_gap_s - gap_s, share, is_partial_outage, slowing_p_value))
        return stretches[: self.times.real_times_s.index(self.times.fault.duration_s) + 1]

    @property
    def lost_writes(self) -> ValueRange | None:
        """The likely number of lost writes, at the mean rate at which the runs have lost them."""
        loss_time = self.worst(LOSS_TIME)
        if loss_time is None or not (self.is_projected and loss_time.grows):
            return self._possible_lost_writes
        counts = [run.lost_writes.low - 1 for run in self.runs.values()]  # The first loss only begins the time.
        spans_s = [run.harms[HarmKey(LOSS_TIME)].low for run in self.runs.values()]
        count = round(sum(counts) / sum(spans_s) * loss_time.seconds.low)
        return self._as_far_as_proven(ValueRange(count, count))

    @property
    def _possible_lost_writes(self) -> ValueRange | None:
        """The bounds by which a threshold is judged. At most, every request within the time of the losses is lost."""
        loss_time = self.worst(LOSS_TIME)
        if loss_time is None:
            return None
        counted = covering([run.lost_writes for run in self.runs.values()])
        if any(run.checks_with(Verdict.UNKNOWN) for run in self.runs.values()):  # It may have missed a loss.
            counted = counted.without_upper_bound()
        if not self.is_projected:
            return self._as_far_as_proven(counted)
        if math.isinf(loss_time.seconds.high):
            return counted.without_upper_bound()
        if not loss_time.grows:
            return counted
        losses_per_s = []
        for run in self.runs.values():
            if run.lost_writes.low:
                losses_per_s.append(run.lost_writes.low / run.harms[HarmKey(LOSS_TIME)].high)
        return ValueRange(min(losses_per_s) * loss_time.seconds.low, self._rate * loss_time.seconds.high)

    # The verdict.

    @property
    def failed_checks(self) -> list[str]:
        names: dict[str, None] = {}
        for run in self.runs.values():
            names |= dict.fromkeys(run.checks_with(Verdict.FAIL))
        return list(names)

    @cached_property
    def thresholds(self) -> list[tuple[Threshold, Ruling]]:
        """Each threshold of the budget, with its result at the real length."""
        results_by_threshold = zip(*(run.verdict.thresholds for run in self.runs.values()), strict=True)
        return [(threshold_of(results[0]), self._judge_threshold(results)) for results in results_by_threshold]

    @property
    def ruling(self) -> Ruling:
        """The worst result of all, with the first reason for it."""
        rulings = list(self._rulings())
        worst = Verdict.worst([each.result for each in rulings])
        return next((each for each in rulings if each.result == worst), Ruling(Verdict.PASS))

    def _rulings(self) -> Iterator[Ruling]:
        if self._why_only_lower_bounds:
            yield Ruling(Verdict.UNKNOWN, self._why_only_lower_bounds)
        for run in self.runs.values():
            for name, check in run.verdict.checks.items():
                if check.result != Verdict.PASS:
                    yield Ruling(check.result, f"{name}: {check.claim}")
        for _threshold, ruling in self.thresholds:
            yield ruling
        for key, harm in self.harms.items():
            if harm is None:
                yield Ruling(Verdict.UNKNOWN, f"The runs do not agree on how {key.name} grows with the fault.")
            elif math.isinf(harm.seconds.high):
                yield Ruling(Verdict.UNKNOWN, f"The runs show only a lower bound of {key.name}.")

    def _judge_threshold(self, results: tuple[ThresholdResult, ...]) -> Ruling:
        threshold = threshold_of(results[0])
        name = threshold.text or threshold.metric
        value = self._real_value(threshold, results)
        minimum, maximum = threshold.allowed
        if value and (value.low > maximum or value.high < minimum):
            return Ruling(Verdict.FAIL, f"{name} is not met.")
        if not self.is_projected:
            return Ruling(results[0].result, "" if results[0].result == Verdict.PASS else f"{name}: {results[0].claim}")
        if value is None and all(result.value is not None for result in results):
            return Ruling(Verdict.UNKNOWN, f"{name}: the runs do not show its value at the real length.")
        for result in results:
            if result.result == Verdict.UNKNOWN:  # A run may know of more doubts than its bounds show.
                return Ruling(Verdict.UNKNOWN, f"{name}: {result.claim}")
        assert value, "a run without a value is unknown"
        if value.low < minimum or value.high > maximum or _has_excess(results, maximum):
            return Ruling(Verdict.UNKNOWN, f"{name}: the limit lies within the bounds of its value.")
        return Ruling(Verdict.PASS)

    def _real_value(self, threshold: Threshold, results: tuple[ThresholdResult, ...]) -> ValueRange | None:
        """Return the value that a threshold limits at the real length, or None if the runs do not show it."""
        measured = [_range_of(result) for result in results]
        selectors = (threshold.side, threshold.region, threshold.fault, threshold.f, threshold.type)
        covers_all = threshold.phase == "all" and not any(selectors)
        if threshold.metric in LASTING_METRICS:
            projected = self.worst(threshold.metric) if covers_all else self._project(threshold.metric, measured)
            return projected.seconds if projected else None
        if threshold.metric == LOST_WRITES and covers_all and all(measured):
            return self._possible_lost_writes
        # Any other value is known only if the length of the fault makes no difference to it.
        if measured[0] and len(set(measured)) == 1:
            return self._as_far_as_proven(measured[0])
        return None


def _has_excess(results: tuple[ThresholdResult, ...], maximum: float) -> bool:
    """Return whether a short run was above the limit already."""
    return any(result.result == Verdict.FAIL and (result.value or 0) > maximum for result in results)


def _range_of(result: ThresholdResult) -> ValueRange | None:
    if result.value is None:
        return None
    low, high = result.bounds or (result.value, result.value)
    return ValueRange(low, math.inf if result.is_lower_bound else high)
