"""The statistics behind searches: significance tests and confidence intervals.

Two runs with the same seed have the same workload and the same faults, so samples are compared in pairs, seed by seed.
Comparisons and baselines both use `is_significantly_higher` to decide whether a metric got worse.
Sweeps use the two `failure_rate` functions to say how often a system fails.
"""

import math
from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import lru_cache
from itertools import combinations
from statistics import NormalDist, median
from typing import NamedTuple

from chaosctl.node.seeds import random_stream

Sample = Mapping[int, float]
"""The values of one metric, by seed."""

ALPHA = 0.05
"""The significance level. All intervals have a confidence of 95 %."""

MIN_SIGNED_RANK_SEEDS = 6
"""With fewer seeds, a two-sided signed-rank test cannot reach ALPHA.

Even if all of 5 pairs differ in the same direction, the p-value is 2 / 2**5 = 0.0625.
"""

MAX_EXACT_PAIRS = 50
"""The exact signed-rank distribution takes cubic time. Larger samples use the normal approximation."""

MIN_BOOTSTRAP_SEEDS = 5
RESAMPLES = 400

BISECTION_STEPS = 30
"""Enough for nine digits of a rate."""


class ValueRange(NamedTuple):
    """The least and the most that a value may be. `high` is infinite for a lower bound."""

    low: float
    high: float


def is_significantly_higher(sample: Sample, reference: Sample, alpha: float) -> bool:
    """Test, one-sided at level `alpha`, whether `sample` is higher than `reference`.

    A sample that is too small for the signed-rank test also counts if all its values exceed all those of the
    reference. Two samples of size n separate like that by chance in one of C(2n, n) cases.
    """
    if signed_rank_p_value(sample[seed] - reference[seed] for seed in sample if seed in reference) <= alpha:
        return True
    size = min(len(sample), len(reference))
    if not 0 < size < MIN_SIGNED_RANK_SEEDS:
        return False
    return min(sample.values()) > max(reference.values()) and 1 / math.comb(2 * size, size) <= alpha


def difference_p_value(higher: Sample, lower: Sample) -> float:
    """Return the two-sided p-value of a difference between two samples.

    With few seeds, samples that do not overlap prove more than the signed-rank test can. We take the better of these
    two tests, in the better of two directions, and pay for that with a factor of 4.
    """
    p_value = signed_rank_p_value(higher[seed] - lower[seed] for seed in higher if seed in lower)
    if min(higher.values()) > max(lower.values()):
        p_value = min(p_value, 1 / math.comb(len(higher) + len(lower), len(lower)))
    return min(1.0, 4 * p_value)


def seeds_needed(alpha: float) -> int:
    """Return the fewest seeds with which `difference_p_value` can reach `alpha`."""
    seeds = 1
    while difference_p_value(dict.fromkeys(range(seeds), 1), dict.fromkeys(range(seeds), 0)) > alpha:
        seeds += 1
    return seeds


def signed_rank_p_value(differences: Iterable[float]) -> float:
    """Return the one-sided p-value for paired differences being positive. Zeros are ignored.

    Frank Wilcoxon, "Individual Comparisons by Ranking Methods" (1945).
    """
    nonzero = [difference for difference in differences if difference]
    sizes = sorted(map(abs, nonzero))
    # Equal sizes share their mean rank: the sizes 3, 5, 5 have the ranks 1, 2.5, 2.5. We double all ranks, to 2, 5, 5,
    # so that their sums are exact integers. A doubled rank is the first plus the last position of its size, from 1.
    rank_of = {size: bisect_left(sizes, size) + bisect_right(sizes, size) + 1 for size in sizes}
    ranks = [rank_of[size] for size in sizes]
    observed = sum(rank_of[difference] for difference in nonzero if difference > 0)

    if len(ranks) > MAX_EXACT_PAIRS:
        return _approximate_chance_of_sum(ranks, at_least=observed)
    return _exact_chance_of_sum(ranks, at_least=observed)


def rank_sum_p_value(higher: Sequence[float], lower: Sequence[float]) -> float:
    """Return the exact one-sided p-value for one unpaired sample being higher than another (Wilcoxon, 1945).

    It tries every way to split the values into two such samples, so each should have at most ten.
    """
    values = sorted([*higher, *lower])
    rank_of = {value: bisect_left(values, value) + bisect_right(values, value) for value in values}
    observed = sum(rank_of[value] for value in higher)
    splits = combinations([rank_of[value] for value in values], len(higher))
    return sum(sum(ranks) >= observed for ranks in splits) / math.comb(len(values), len(higher))


def _exact_chance_of_sum(ranks: list[int], at_least: int) -> float:
    """Return the probability that a random subset of the ranks has at least this sum.

    If only chance is at work, each difference is positive with a probability of 1/2. So all subsets are equally likely.
    """
    subsets_by_sum = Counter({0: 1})
    for rank in ranks:  # Each subset so far stays as it is, and also gives a new one with this rank.
        subsets_by_sum += Counter({total + rank: count for total, count in subsets_by_sum.items()})
    return sum(count for total, count in subsets_by_sum.items() if total >= at_least) / 2.0 ** len(ranks)


def _approximate_chance_of_sum(ranks: list[int], at_least: int) -> float:
    """Approximate `_exact_chance_of_sum` with a normal distribution of the same mean and variance."""
    rank_sum = NormalDist(mu=sum(ranks) / 2, sigma=math.hypot(*ranks) / 2)
    continuity_correction = min(ranks) / 2  # Real sums move in steps, so the tail begins half a step earlier.
    return 1 - rank_sum.cdf(at_least - continuity_correction)


def bootstrap_interval(reference: Sample, sample: Sample) -> tuple[float, float] | None:
    """Return a confidence interval for median(sample) - median(reference), or None if they share too few seeds.

    This is a paired percentile bootstrap: Bradley Efron, "Bootstrap Methods: Another Look at the Jackknife" (1979).
    """
    seeds = sorted(sample.keys() & reference.keys())
    if len(seeds) < MIN_BOOTSTRAP_SEEDS:
        return None
    old = [reference[seed] for seed in seeds]
    new = [sample[seed] for seed in seeds]
    if len(set(old)) == len(set(new)) == 1:  # Every resample would be the same.
        difference = new[0] - old[0]
        return difference, difference

    def difference_of_medians(indexes: tuple[int, ...]) -> float:
        return median(new[i] for i in indexes) - median(old[i] for i in indexes)

    differences = sorted(map(difference_of_medians, _resamples(len(seeds))))
    tail = round(RESAMPLES * ALPHA / 2)
    return differences[tail], differences[-1 - tail]


def failure_rate_bound(passes: int) -> float:
    """Return the upper confidence bound of a failure rate after `passes` runs without a failure: about 3 / passes."""
    # This solves (1 - rate) ** passes = ALPHA. At any higher rate, so many passes in a row would be too unlikely.
    return -math.expm1(math.log(ALPHA) / passes)


def failure_rate_interval(failures: int, runs: int) -> tuple[float, float]:
    """Return the exact binomial confidence interval of a failure rate.

    C. J. Clopper, E. S. Pearson, "The Use of Confidence or Fiducial Limits" (1934).
    """
    # Below `low`, at least this many failures would be too unlikely. Above `high`, at most this many would be.
    low = _lowest_rate(lambda rate: 1 - _binomial_cdf(failures - 1, runs, rate) > ALPHA / 2)
    high = _lowest_rate(lambda rate: _binomial_cdf(failures, runs, rate) < ALPHA / 2)
    return low, high


@lru_cache(maxsize=64)
def _resamples(size: int) -> tuple[tuple[int, ...], ...]:
    """Draw indexes with replacement. The seed is fixed, so the same samples always give the same interval."""
    random = random_stream(0, f"bootstrap/{size}")
    return tuple(tuple(random.choices(range(size), k=size)) for _ in range(RESAMPLES))


def _binomial_cdf(failures: int, runs: int, rate: float) -> float:
    """Return the probability of at most `failures` failures, for 0 < rate < 1."""
    return math.fsum(_binomial_pmf(count, runs, rate) for count in range(failures + 1))


def _binomial_pmf(failures: int, runs: int, rate: float) -> float:
    # Add logarithms: from 1,030 runs on, the binomial coefficient can exceed the largest float.
    passes = runs - failures
    log_coefficient = math.lgamma(runs + 1) - math.lgamma(failures + 1) - math.lgamma(passes + 1)
    return math.exp(log_coefficient + failures * math.log(rate) + passes * math.log1p(-rate))


def _lowest_rate(condition: Callable[[float], bool]) -> float:
    """Find the rate at which a monotonic condition becomes true. Return 1 if it never does."""
    low, high = 0.0, 1.0
    for _ in range(BISECTION_STEPS):
        middle = (low + high) / 2
        if condition(middle):
            high = middle
        else:
            low = middle
    return high
