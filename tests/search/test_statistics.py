"""Significance tests and confidence intervals agree with arithmetic and published tables.

A sample maps each seed to the value of a metric. Two samples are paired by seed.
"""

import pytest

from chaosctl.node.seeds import random_stream
from chaosctl.search.statistics import (
    bootstrap_interval,
    failure_rate_interval,
    is_significantly_higher,
    signed_rank_p_value,
)

REPETITIONS = 40
"""How many pairs of samples the tests of an interval draw."""


def draw_samples(seed, difference):
    """Return two samples of 20 seeds with shared noise, whose medians differ by `difference`."""
    random = random_stream(seed, "test")
    shared = {number: random.gauss(0, 5) for number in range(20)}
    first = {number: 100 + noise + random.gauss(0, 1) for number, noise in shared.items()}
    second = {number: 100 + difference + noise + random.gauss(0, 1) for number, noise in shared.items()}
    return first, second


@pytest.mark.thorough
@pytest.mark.parametrize("difference", [0, 8])
def test_interval_covers_the_true_difference(difference):
    intervals = [bootstrap_interval(*draw_samples(seed, difference)) for seed in range(REPETITIONS)]
    covered = sum(low <= difference <= high for low, high in intervals)
    assert covered >= 0.85 * REPETITIONS  # 95 % on average.


@pytest.mark.thorough
def test_interval_excludes_zero_for_a_real_difference():
    intervals = [bootstrap_interval(*draw_samples(seed, 8)) for seed in range(REPETITIONS)]
    above_zero = sum(low > 0 for low, _high in intervals)
    assert above_zero >= 0.75 * REPETITIONS


def test_interval_is_repeatable():
    assert bootstrap_interval(*draw_samples(1, 3)) == bootstrap_interval(*draw_samples(1, 3))
    assert bootstrap_interval(dict.fromkeys(range(9), 2.0), dict.fromkeys(range(9), 5.0)) == (3.0, 3.0)


def test_interval_needs_enough_shared_seeds():
    first = {number: float(number) for number in range(8)}
    assert bootstrap_interval(first, dict.fromkeys(range(4), 1.0)) is None
    assert bootstrap_interval(first, dict.fromkeys(range(4, 20), 1.0)) is None


def test_signed_rank_matches_wilcoxons_table():
    """With 10 pairs, a negative rank sum of 8 has p = 25 / 1024."""
    assert signed_rank_p_value([1, 2, 3, 4, 5, 6, 7, -8, 9, 10]) == 25 / 1024


def test_large_tied_sample_matches_the_binomial():
    """At least 60 heads in 100 tosses have p = 0.0284."""
    assert signed_rank_p_value([1] * 60 + [-1] * 40) == pytest.approx(0.0284, abs=0.001)


@pytest.mark.parametrize(("seeds", "is_significant"), [(3, False), (4, True)])
def test_separated_samples_need_four_seeds(seeds, is_significant):
    high, low = dict.fromkeys(range(seeds), 2.0), dict.fromkeys(range(seeds), 1.0)
    assert is_significantly_higher(high, low, 0.025) == is_significant
    assert not is_significantly_higher(low, high, 0.025)


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize(
    ("failures", "runs", "interval"),
    [
        (5, 10, (0.1871, 0.8129)),
        (200, 10_000, (0.01739, 0.02299)),  # Wilson's interval with continuity correction, which is close here.
        (2000, 2000, (0.025 ** (1 / 2000), 1)),
    ],
)
def test_failure_rate_interval(failures, runs, interval):
    assert failure_rate_interval(failures, runs) == pytest.approx(interval, abs=1e-4)
