"""Decides whether a real program has got worse than its baseline, from the recorded numbers alone.

The saved runs give each loss (`baselines/real.py`) a *limit*. A job whose first run stays clear of them has passed.
Otherwise it makes RUN_COUNT runs, and a loss is a regression if all of this holds:

1. Its median exceeds the limit.
2. Chance does not explain that, by a rank-sum test of the new runs against the saved ones.
3. The machine does not explain it. If it may, the result is unknown.

We cannot see whether a program waited for a timer or for the CPU. So we assume that the whole loss grows as the machine
slows down, and that a much slower machine can cause any loss, because it lets the program's own timeouts expire.
The machine can also inflate the saved losses, and every later job would pass. `why_unusable` rejects such a baseline.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from math import comb, floor
from statistics import median, median_high

from msgspec.structs import replace

from chaosctl.analysis import metrics
from chaosctl.recording.files.search_documents import BaselineChange, BaselineComparison, Sensitivity
from chaosctl.search.baselines.real import DIGITS, RUN_COUNT, BaselineRun, ClientLoss, LossKey
from chaosctl.search.statistics import failure_rate_interval, rank_sum_p_value

DEFAULT_TOLERANCE = 0.15
"""How much a median may grow, as a fraction of the saved one. It is half of the 30 % that a job should detect."""

LATENCY_TOLERANCE = 1.0
"""A latency must at least double, because it depends on the machine more than the other losses do."""

MIN_GROWTH = {"downtime": 0.1, "availability": 0.0025, "dropped-requests": 0.5, "latency-p50": 0.02}
"""By metric, with times in seconds. Smaller changes are tolerated even if the saved loss is 0."""

DETECTED_FAILURE_RATIO = 0.02
"""The ratio of failed requests that a job should detect."""

ALPHA = 0.015
"""The level of each test, at which one run in RUN_COUNT may be an outlier. The tests of single faults share it."""

MIN_RUNS = 5
"""With fewer new values of a loss, the result is unknown."""

MAX_SLOWNESS = 1.3
"""A machine that is slower than the baseline's by more than this factor may explain any loss."""

PROBE_ERROR = 1.1
"""A program may slow down by this factor more than the probe of the CPU does."""

PROBE_ALPHA = 0.05
"""The level of the test for a slightly slower CPU. Probes of one idle virtual machine differ by a tenth or more."""

MAX_FSYNC_SLOWNESS = 3
FAST_FSYNC_S = 0.003
"""A disk that is slower by this factor may explain any loss too, unless an fsync is still this fast."""

MIN_IDLE_SHARE = 0.8
"""A machine is busy if the probe gets less than this ratio of its cores."""


def why_unusable(runs: Sequence[BaselineRun], tolerance: float | None) -> str:
    """Return why these runs must not be saved, or "". They must not if the machine's noise may hide a regression.

    Noise on an idle machine is the program's own, such as a random election timeout, and no repetition would remove it.
    """
    if not (_is_busy(runs) or _is_disturbed(runs)):
        return ""
    references = [each for each in _references(runs, tolerance) if not each.key.fault]
    advice = "Save it on an idle machine, or lower workload.rate and raise duration"
    for downtime in (each for each in references if each.is_downtime):
        if downtime.noise > 2 * downtime.tolerated_growth:
            low_s, high_s = downtime.spread
            return f"the machine was overloaded, and downtime varied from {low_s:.2f} s to {high_s:.2f} s. {advice}"
    hidden_ratio = min((each.limit - each.values[0] for each in references if each.is_ratio), default=0)
    if hidden_ratio > DETECTED_FAILURE_RATIO:
        return f"the machine was overloaded, and {100 * hidden_ratio:.0f} % more errors would go unnoticed. {advice}"
    return ""


def needs_more_runs(saved: Sequence[BaselineRun], so_far: Sequence[BaselineRun], tolerance: float | None) -> bool:
    """Return False if most of a job's runs so far are clear of each limit, so that one outlier costs only two more."""
    for reference in _references(saved, tolerance):
        values = [loss.value for loss in _losses(so_far, reference.key)]
        if not values or len(values) < len(so_far) or median_high(values) > reference.limit_of_first_run:
            return True
    return False


def judge(
    comparison: BaselineComparison, saved: Sequence[BaselineRun], now: Sequence[BaselineRun], tolerance: float | None
) -> BaselineComparison:
    """Return `comparison` with the result of the new runs. Its `real_runs` counts the unknown runs too."""
    references = _references(saved, tolerance)
    if not references:
        return replace(comparison, why_unknown="The baseline has no metrics.")
    fault_count = sum(bool(reference.key.fault) for reference in references)
    changes = []
    why_unknown = ""
    for reference in references:
        key = reference.key
        losses = _losses(now, key)
        if len(losses) < min(MIN_RUNS, comparison.real_runs):
            why_unknown = (
                f"Only {len(losses)} of {comparison.real_runs} runs had a verdict and all the saved metrics. "
                "Repeat the job on an idle machine."
            )
            continue
        if median(loss.value for loss in losses) <= reference.limit:
            continue
        change = reference.change_to(now)
        alpha = ALPHA / fault_count if key.fault else ALPHA
        if not reference.is_significantly_below(losses, alpha):
            change.spread = reference.spread
        elif excuse := _machine_excuse(reference, saved, now):
            change.may_be_machine = True
            why_unknown = (
                f"{excuse}, which may explain the change. "
                "Repeat the job on an idle machine, or save the baseline of the old code on this one."
            )
        else:
            change.is_worse = True
        changes.append(change)

    return replace(
        comparison,
        changes=sorted(changes, key=lambda change: not change.is_worse),
        worse=len({change.what for change in changes if change.is_worse}),
        why_unknown=why_unknown,
        sensitivity=sensitivity_of(saved, now, tolerance),
    )


def sensitivity_of(saved: Sequence[BaselineRun], now: Sequence[BaselineRun], tolerance: float | None) -> Sensitivity:
    """Return the smallest regressions that a comparison with these saved runs detects in about nine jobs of ten."""
    references = _references(saved, tolerance)
    downtimes_s = [each.visible_growth for each in references if each.is_downtime]
    ratios = [each.visible_growth for each in references if each.is_ratio]
    latencies_s = [each.visible_growth for each in references if each.is_latency]
    is_faster_now = bool(now) and _slowness(now, saved) > MAX_SLOWNESS
    return Sensitivity(
        downtime_s=max(downtimes_s, default=None),  # It holds for whichever fault gets worse.
        failure_ratio=min(ratios, default=None),  # Scattered errors show in every part of a run.
        latency_s=max(latencies_s, default=None),
        is_saved_on_slow_machine=_is_busy(saved) or is_faster_now,
    )


def differences(saved: Sequence[BaselineRun], now: Sequence[BaselineRun]) -> list[BaselineChange]:
    """Return the medians that differ between two baselines, without judging them."""
    changes = [each.change_to(now) for each in _references(saved, None) if _losses(now, each.key)]
    changed = [change for change in changes if change.before != change.now]
    return sorted(changed, key=lambda change: bool(change.fault))


@dataclass(frozen=True)
class _Reference:
    """One loss in all saved runs."""

    key: LossKey
    losses: list[ClientLoss]
    tolerance: float

    @property
    def is_downtime(self) -> bool:
        return self.key.metric == "downtime"

    @property
    def is_ratio(self) -> bool:
        return self.key.metric == "availability"

    @property
    def is_latency(self) -> bool:
        return self.key.metric == "latency-p50"

    @property
    def values(self) -> list[float]:
        return sorted(loss.value for loss in self.losses)

    @property
    def tolerated_growth(self) -> float:
        usual = median(self.values)
        growth = max(usual * self.tolerance, MIN_GROWTH[self.key.metric])
        if self.is_latency:  # Exactly twice the latency counts, so stay half a stored digit below it.
            return max(growth, usual * LATENCY_TOLERANCE) - 0.1**DIGITS / 2
        return growth

    @property
    def noise(self) -> float:
        """How much the saved runs differ, without the worst one."""
        return self.values[-2] - self.values[0]

    @property
    def limit(self) -> float:
        """The highest loss that is as good as the baseline. The worst saved run is ignored, as it may be an outlier."""
        return self._limit_with(part_of_tolerance=1)

    @property
    def limit_of_first_run(self) -> float:
        """A downtime is a single observation, and a lucky one must not end the job. So it gets half the tolerance."""
        return self._limit_with(part_of_tolerance=0.5) if self.is_downtime else self.limit

    @property
    def visible_growth(self) -> float:
        """The growth that takes even the best saved run beyond the limit, and beyond all other saved runs."""
        highest = max(self.limit, self.values[-1])
        if self.is_ratio:  # Errors are random, so a run may have fewer than their rate suggests.
            requests = min(loss.requests for loss in self.losses)
            _, highest = failure_rate_interval(min(requests, floor(highest * requests)), requests)
        return highest - self.values[0]

    @property
    def spread(self) -> tuple[float, float]:
        values = [self._as_metric(value) for value in self.values]
        return min(values), max(values)

    def is_significantly_below(self, losses: list[ClientLoss], alpha: float) -> bool:
        """Test the new losses against the saved ones. Samples that do not overlap count at any `alpha`."""
        lowest_p_value = 1 / comb(RUN_COUNT + len(losses), RUN_COUNT)
        return rank_sum_p_value([loss.value for loss in losses], self.values) <= max(alpha, lowest_p_value)

    def change_to(self, now: Sequence[BaselineRun]) -> BaselineChange:
        return BaselineChange(
            what=self.key.metric,
            phase=self.key.phase,
            fault=self.key.fault,
            operation=self.key.operation,
            is_worse=False,
            seed=now[0].seed,
            before=self._as_metric(median(self.values)),
            now=self._as_metric(median(loss.value for loss in _losses(now, self.key))),
            unit=metrics.load(self.key.metric).unit,
        )

    def _limit_with(self, part_of_tolerance: float) -> float:
        usual = median(self.values)
        upper_bound = median(loss.upper_bound for loss in self.losses)
        return max(usual + part_of_tolerance * self.tolerated_growth, upper_bound, self.values[-2])

    def _as_metric(self, loss: float) -> float:
        if self.is_latency:
            return 1000 * loss  # The metric is in milliseconds.
        return 1 - loss if self.is_ratio else loss


def _references(saved: Sequence[BaselineRun], tolerance: float | None) -> list[_Reference]:
    """Return the losses that every saved run has."""
    if tolerance is None:
        tolerance = DEFAULT_TOLERANCE
    references = [_Reference(loss.key, _losses(saved, loss.key), tolerance) for loss in saved[0].losses]
    return [each for each in references if len(each.losses) == len(saved)]


def _losses(runs: Sequence[BaselineRun], key: LossKey) -> list[ClientLoss]:
    losses = []
    for run in runs:
        losses += [loss for loss in run.losses if loss.key == key]
    return losses


# The machine.


def _machine_excuse(reference: _Reference, saved: Sequence[BaselineRun], now: Sequence[BaselineRun]) -> str:
    """Return how the machine may have caused a higher loss, or "" if it cannot have."""
    if _slower_cpu_explains(reference, saved, now):
        return f"This machine was {_slowness(saved, now):.2f} times as slow as the baseline's"
    if _fsync_s(now) > max(FAST_FSYNC_S, MAX_FSYNC_SLOWNESS * _fsync_s(saved)):
        return f"An fsync took {1000 * _fsync_s(now):.1f} ms instead of {1000 * _fsync_s(saved):.1f} ms"
    if _stalls_explain(reference, saved, now) or _slower_requests_explain(reference, saved, now):
        return "This machine was busy or slow"
    if _shorter_runs_explain(reference, saved, now):
        return "The runs were shorter on this faster machine"
    return ""


def _slower_cpu_explains(reference: _Reference, saved: Sequence[BaselineRun], now: Sequence[BaselineRun]) -> bool:
    slowness = _slowness(saved, now)
    if slowness > MAX_SLOWNESS:
        return True
    loss_now = median(loss.value for loss in _losses(now, reference.key))
    return slowness > 1 and loss_now <= median(reference.values) * slowness * PROBE_ERROR


def _stalls_explain(reference: _Reference, saved: Sequence[BaselineRun], now: Sequence[BaselineRun]) -> bool:
    """The load of a busy machine varies, so a probe after a run says little about a restart in it."""
    is_newly_disturbed = _is_disturbed(now) and not _is_disturbed(saved)
    is_less_reliable = _is_busy(now) or is_newly_disturbed or _slowness(saved, now) > PROBE_ERROR
    loss_if_idle = median(loss.if_idle for loss in _losses(now, reference.key))
    return is_less_reliable and loss_if_idle <= reference.limit


def _slower_requests_explain(reference: _Reference, saved: Sequence[BaselineRun], now: Sequence[BaselineRun]) -> bool:
    """A latency may consist wholly of waits for the CPU or the disk, each too short to be recorded as a stall."""
    if not reference.is_latency:
        return False
    slowness = _slowness(saved, now)
    if _fsync_s(now) > FAST_FSYNC_S and _fsync_s(saved):
        slowness = max(slowness, _fsync_s(now) / _fsync_s(saved))
    latency_s = median(loss.value for loss in _losses(now, reference.key))
    return _is_busy(now) or latency_s <= reference.limit * slowness


def _shorter_runs_explain(reference: _Reference, saved: Sequence[BaselineRun], now: Sequence[BaselineRun]) -> bool:
    """The default plan ends sooner on a faster machine, so the same failures make a higher ratio."""
    losses = _losses(now, reference.key)
    relative_length = median(loss.weight for loss in losses) / median(loss.weight for loss in reference.losses)
    loss_at_saved_length = median(loss.value for loss in losses) * relative_length
    return _slowness(now, saved) > PROBE_ERROR and loss_at_saved_length <= reference.limit


def _slowness(saved: Sequence[BaselineRun], now: Sequence[BaselineRun]) -> float:
    """Return how many times as long work takes now, on one core or on all of them, whichever is worse."""
    speeds_before = [run.cpu.per_core for run in saved]
    speeds_now = [run.cpu.per_core for run in now]
    one_core = median(speeds_before) / median(speeds_now)
    if 1 < one_core <= MAX_SLOWNESS and rank_sum_p_value(speeds_before, speeds_now) > PROBE_ALPHA:
        one_core = 1
    return one_core * max(1, saved[0].cpu.cores / now[0].cpu.cores)


def _fsync_s(runs: Sequence[BaselineRun]) -> float:
    return median(run.fsync_s for run in runs)


def _is_busy(runs: Sequence[BaselineRun]) -> bool:
    return median(run.cpu.share for run in runs) < MIN_IDLE_SHARE


def _is_disturbed(runs: Sequence[BaselineRun]) -> bool:
    return sum(run.is_disturbed for run in runs) > len(runs) / 2
