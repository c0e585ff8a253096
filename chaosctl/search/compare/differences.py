"""Find the differences between the variants of a comparison that are neither negligible nor chance.

Two variants are compared if they differ in one thing, which is then the cause: tcc with saga at equal contention, and
tcc at two levels of contention. That makes hundreds of tests, of which some would succeed by chance. So all tests share
one significance level (Bonferroni).
"""

import math
from collections.abc import Collection, Iterator, Mapping, Sequence
from itertools import combinations
from statistics import median, median_high, median_low
from typing import NamedTuple

from chaosctl.analysis.facts.run.phases import ALL, FAULTS
from chaosctl.analysis.metrics import depends_on_time
from chaosctl.experiment.model import SIDES
from chaosctl.recording.files.measurements import REGION_PREFIX, MetricKey
from chaosctl.recording.files.search_documents import ComparedMetric, Difference
from chaosctl.search.compare import Column, ColumnResult
from chaosctl.search.seed_job import median_bound
from chaosctl.search.statistics import ALPHA, Sample, difference_p_value, seeds_needed
from chaosctl.search.tolerance import tolerated_difference

METRICS_DURING_FAULTS = {"availability", "latency-p50", "latency-p95", "throughput"}
"""Also tested for the time of the faults. For the others only the whole run counts, as they can outlast a fault."""

SHOWN_SLICES = {*SIDES, "ok", "fail", "info"}
"""`--metric` shows the slices by side of a partition and by outcome, and those by region."""


def is_shown_on_request(metric: ComparedMetric) -> bool:
    """Return whether `--metric` shows a value. Only `--json` has those by operation, and the phases of a side."""
    if metric["phase"] != ALL and not set(metric["slice"]).isdisjoint(SIDES):  # A side exists only during its fault.
        return False
    return all(part in SHOWN_SLICES or part.startswith(REGION_PREFIX) for part in metric["slice"])


class Values(NamedTuple):
    """The values of one key in one column."""

    measured: Sample
    at_most: Sample
    """The same, with infinity for each lower bound: if the run ended during an outage, that may never have ended."""
    upper_bound: float = 0
    """The median of the upper bounds of the seeds, or 0."""
    lower_bound: float = 0
    timeouts: Collection[float] = ()
    """The latencies among `measured` that are only the length of a timeout."""

    @classmethod
    def of(cls, name: str, results: Mapping[int, ColumnResult]) -> "Values":
        measured = {seed: result.metrics[name] for seed, result in results.items() if name in result.metrics}
        at_most = measured | {seed: math.inf for seed in measured if name in results[seed].lower_bounds}
        lower_bounds = [result.shortest[name] for result in results.values() if name in result.shortest]
        upper_bound = median_bound(name, (result.upper_bounds for result in results.values()))
        timeouts = {measured[seed] for seed in measured if name in results[seed].timeouts}
        return cls(measured, at_most, upper_bound, median(lower_bounds or [0]), timeouts)

    @property
    def highest_median(self) -> float:
        """The most that the median may be, whatever its bounds hide."""
        return max(self.upper_bound, median(self.at_most.values()))

    @property
    def is_median_exact(self) -> bool:
        """The median of 1, 2 and "at least 9" is exactly 2. That of 1, "at least 2" and 9 is only a lower bound."""
        return median(self.measured.values()) == median(self.at_most.values())

    @property
    def is_median_timeout(self) -> bool:
        """With an even number of seeds, both in the middle must have timed out."""
        return all(middle(self.measured.values()) in self.timeouts for middle in (median_low, median_high))


class Differences(NamedTuple):
    """The keys `differences`, `unproven_differences` and `seeds_needed` of a `CompareDocument`."""

    significant: list[Difference]
    unproven: list[Difference]
    seeds_needed: int


def find_differences(
    columns: Sequence[Column], metrics: Sequence[ComparedMetric], named: Collection[str], tolerance: float
) -> Differences:
    """Return the differences of the metrics that every comparison tests, and of the `named` ones."""
    pairs = [(a, b) for a, b in combinations(range(len(columns)), 2) if _differ_in_one_thing(columns[a], columns[b])]
    tests = []
    separate = []
    for index, metric in enumerate(metrics):
        if not _is_tested(metric, named):
            continue
        values = [_undisturbed_values(metric, column) for column in columns]
        for higher, lower in _unequal_pairs(metric, values, pairs):
            difference = Difference(metric=index, higher=higher, lower=lower)
            high, low = values[higher], values[lower]
            is_clear = is_clearly_higher(high, low, tolerance, metric["unit"], metric["better"])
            tests.append((difference, difference_p_value(high.measured, low.at_most) if is_clear else 1.0))
            if is_clear and min(high.measured.values()) > max(low.at_most.values()):
                separate.append(difference)
    alpha = ALPHA / max(1, len(tests))
    significant = [difference for difference, p_value in tests if p_value <= alpha]
    return Differences(significant, [each for each in separate if each not in significant], seeds_needed(alpha))


def _unequal_pairs(
    metric: ComparedMetric, values: Sequence[Values], pairs: Sequence[tuple[int, int]]
) -> Iterator[tuple[int, int]]:
    """Yield the pairs of columns that both have values, but not the same ones. The higher median comes first."""
    medians = {column: value["median"] for column, value in enumerate(metric["values"]) if value}
    for a, b in pairs:
        one, other = values[a], values[b]
        if one.measured and other.measured and (one.measured, one.at_most) != (other.measured, other.at_most):
            yield (a, b) if medians[a] > medians[b] else (b, a)


def is_clearly_higher(higher: Values, lower: Values, tolerance: float, unit: str, better: str) -> bool:
    """Return whether one median exceeds the other by more than the tolerance, and whatever the other's bounds hide."""
    high, low = median(higher.measured.values()), median(lower.measured.values())
    if high <= lower.highest_median:
        return False
    best = high if better == "higher" else low
    return high - low > tolerated_difference(best, tolerance, unit, better)


def _differ_in_one_thing(one: Column, other: Column) -> bool:
    return sum(ours != theirs for ours, theirs in zip(one.label, other.label, strict=True)) <= 1


def _is_tested(metric: ComparedMetric, named: Collection[str]) -> bool:
    """Every test makes the others stricter, so only a metric that the user names is tested in all phases."""
    name, slices = metric["metric"], set(metric["slice"])
    if name in named:
        return is_shown_on_request(metric)
    if metric["phase"] == FAULTS:
        return name in METRICS_DURING_FAULTS and not slices
    is_side = name in ("availability", "downtime") and slices.issubset(SIDES)
    return metric["phase"] == ALL and (not slices or is_side)


def _undisturbed_values(metric: ComparedMetric, column: Column) -> Values:
    results = column.results
    if depends_on_time(metric["metric"]):
        results = {seed: result for seed, result in results.items() if not result.is_disturbed}
    return Values.of(str(MetricKey(metric["metric"], metric["phase"], tuple(metric["slice"]))), results)
